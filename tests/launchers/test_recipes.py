"""Runs the code blocks of client/python/LAUNCHERS.md, with only the members' ports replaced."""

import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import rallypoint
import yaml
from cluster import REPOSITORY, Cluster, wait_for
from processes import Process

HERE = Path(__file__).parent
HOSTS = ["train-0", "train-1"]
WAIT_SECONDS_MAX = 240


def read_recipe(heading: str) -> str:
    section = (REPOSITORY / "client" / "python" / "LAUNCHERS.md").read_text().split(f"\n## {heading}\n")[1]
    return section.split("```")[1].partition("\n")[2]


class Site:
    """Hosts that share a folder and a cluster. A host is a process with a host name of its own."""

    def __init__(self, folder: Path, cluster: Cluster) -> None:
        self.folder = folder
        self.endpoints = ",".join(f"{name}:{node.client_port}" for name, node in zip("abc", cluster.nodes))
        self.processes: list[Process] = []
        self.variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "OMP_NUM_THREADS": "1",
            "SLURM_CONF": str(HERE / "slurm.conf"),
            "HF_HUB_OFFLINE": "1",
            "HF_HUB_DISABLE_TELEMETRY": "1",
        }
        shutil.copy(HERE / "scripts" / "model.py", folder)
        self.use_script("plain.py")

    def use_script(self, name: str) -> None:
        shutil.copy(HERE / "scripts" / name, self.folder / "train.py")

    def replace_members(self, text: str) -> str:
        return text.replace("a:2379,b:2379,c:2379", self.endpoints)

    def start(self, host: str, *command: str, **variables: str) -> Process:
        command = (
            "unshare",
            "--uts",
            "sh",
            "-c",
            'hostname "$0" && exec "$@"',
            host,
            *map(self.replace_members, command),
        )
        variables = {**self.variables, **{name: self.replace_members(value) for name, value in variables.items()}}
        with open(self.folder / f"{host}.out", "ab") as log:
            process = Process(
                command,
                cwd=self.folder,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.processes.append(process)
        return process

    def start_pod(self, host: str, *command: str, **variables: str) -> Process:
        """Without a headless Service, a pod cannot resolve the names of the others."""
        hosts = self.folder / f"{host}.hosts"
        hosts.write_text("".join(f"127.0.0.1 {name}\n" for name in (host, "localhost", "a", "b", "c")))
        mount = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts)]
        return self.start(host, *mount, *command, **variables)

    def read_output(self) -> str:
        return "".join(f"--- {path.name}\n{path.read_text()}" for path in sorted(self.folder.glob("*.out")))

    def wait_for_workers(self, count: int, world_size: int = 2) -> set[tuple[str, str]]:
        """Waits until so many workers have started in all, and returns their distinct (host, rank) pairs."""
        pattern = re.compile(rf"(train\S*) is rank (\d) of {world_size}")
        wait_for(f"{count} workers", lambda: len(pattern.findall(self.read_output())) >= count, WAIT_SECONDS_MAX)
        return set(pattern.findall(self.read_output()))

    def finish(self, processes: list[Process], run: str = "train") -> None:
        (self.folder / "finish").touch()
        assert [process.wait(WAIT_SECONDS_MAX) for process in processes] == [0] * len(processes)
        with rallypoint.Client(self.endpoints) as client:
            assert rallypoint.Job(client, run).wait(timeout=30)["state"] == "SUCCEEDED"

    def read_causes(self, run: str = "train") -> str:
        with rallypoint.Client(self.endpoints) as client:
            return "\n".join(event["cause"] for event in rallypoint.Job(client, run).history())

    def read_weights(self) -> list[str]:
        return [path.read_text() for path in self.folder.glob("weight-*")]


@pytest.fixture
def site(tmp_path: Path, make_cluster: Callable[..., Cluster], request: pytest.FixtureRequest) -> Iterator[Site]:
    cluster = make_cluster(3, start=False)
    cluster.nodes[0].more_arguments = getattr(request, "param", [])
    made = Site(tmp_path, cluster.start())
    yield made
    for process in made.processes:
        process.kill_group()
    print(made.read_output())


def start_slurm(site: Site) -> None:
    Path("/run/munge").mkdir()
    subprocess.run(["mungekey", "--keyfile=/run/munge/key"], check=True)
    site.start("login", "munged", "--foreground", "--key-file=/run/munge/key", "--seed-file=/run/munge/seed")
    wait_for("munged", Path("/run/munge/munge.socket.2").exists, WAIT_SECONDS_MAX)
    site.start("login", "slurmctld", "-D")
    for host in HOSTS:
        site.start(host, "slurmd", "-D", "-N", host)


def test_slurm_job_trains_and_a_cancelled_one_leaves(site: Site) -> None:
    start_slurm(site)
    (site.folder / "job.sh").write_text(site.replace_members(read_recipe("Slurm")))
    assert site.start("login", "sbatch", "job.sh").wait() == 0
    assert {host for host, _ in site.wait_for_workers(2)} == set(HOSTS)
    assert site.start("login", "scancel", "1").wait() == 0
    second = site.start("login", "sbatch", "--wait", "job.sh")
    site.wait_for_workers(4)
    site.finish([second], "slurm-2")
    assert " left" in site.read_causes("slurm-1")


def test_pytorchjob_continues_without_an_evicted_pod(site: Site) -> None:
    job = yaml.safe_load(read_recipe("PyTorchJob"))
    policy, workers = job["spec"]["elasticPolicy"], job["spec"]["pytorchReplicaSpecs"]["Worker"]
    # Source: kubeflow/training-operator, pkg/controller.v1/pytorch/elastic.go.
    variables = {
        "PET_RDZV_BACKEND": policy["rdzvBackend"],
        "PET_RDZV_ENDPOINT": f"{policy['rdzvHost']}:{policy['rdzvPort']}",
        "PET_RDZV_ID": policy["rdzvId"],
        "PET_NNODES": f"{policy['minReplicas']}:{policy['maxReplicas']}",
    }
    command = workers["template"]["spec"]["containers"][0]["command"]
    hosts = [f"{job['metadata']['name']}-worker-{index}" for index in range(workers["replicas"])]
    evicted, *others = [site.start_pod(host, *command, **variables) for host in hosts]
    site.wait_for_workers(2)
    evicted.terminate()
    assert site.wait_for_workers(1, world_size=1) == {(hosts[1], "0")}
    site.finish(others)


@pytest.mark.parametrize("library", ["accelerate", "lightning", "deepspeed"])
def test_library_trains_on_two_nodes(site: Site, library: str) -> None:
    site.use_script(f"with_{library}.py")
    recipe = read_recipe("Accelerate" if library == "accelerate" else "Lightning and DeepSpeed")
    site.finish([site.start(host, "sh", "-ec", recipe) for host in HOSTS])
    assert site.read_weights() == ["1.5", "1.5"]


@pytest.mark.parametrize("site", [["--listen-tcpstore-urls=train=tcp://0.0.0.0:29500"]], indirect=True)
def test_ray_train_uses_the_store(site: Site) -> None:
    site.use_script("with_ray.py")
    (site.folder / "recipe.py").write_text(read_recipe("Ray Train"))
    # Without this file Ray asks the clouds' metadata services, even if its usage statistics are off.
    (site.folder / "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")
    variables = {
        "RAY_USAGE_STATS_ENABLED": "0",
        "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # Ray takes loopback instead of looking for a route to the internet
        "RAY_TMPDIR": "/run",
    }
    assert site.start("login", "python", "train.py", **variables).wait(WAIT_SECONDS_MAX) == 0
    assert site.read_weights() == ["1.5", "1.5"]
