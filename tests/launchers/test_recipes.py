"""Runs the code blocks of docs/training/, with only the members' ports replaced."""

import os
import re
import shutil
import signal
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
import rallypoint
import yaml
from cluster import Cluster, wait_for
from processes import Process
from recipe_site import HERE, WAIT_SECONDS_MAX, Site, read_recipe

HOSTS = ["train-0", "train-1"]


@pytest.fixture
def site(tmp_path: Path, make_cluster: Callable[..., Cluster], request: pytest.FixtureRequest) -> Iterator[Site]:
    cluster = make_cluster(3, start=False)
    cluster.nodes[0].more_arguments = getattr(request, "param", [])
    with closing(Site(tmp_path)) as made:
        made.use_cluster(cluster.start())
        yield made


def test_pytorchjob_continues_without_an_evicted_pod(site: Site) -> None:
    job = yaml.safe_load(read_recipe("kubernetes.md", "Run a PyTorchJob"))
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
    heading = "Launch with Accelerate" if library == "accelerate" else "Launch Lightning or DeepSpeed"
    recipe = read_recipe("launchers.md", heading)
    site.finish([site.start(host, "sh", "-ec", recipe) for host in HOSTS])
    assert site.read_weights() == ["1.5", "1.5"]


@pytest.mark.parametrize("site", [["--listen-tcpstore-urls=train=tcp://0.0.0.0:29500"]], indirect=True)
def test_ray_train_uses_the_store(site: Site) -> None:
    site.use_script("with_ray.py")
    (site.folder / "recipe.py").write_text(read_recipe("launchers.md", "Use the cluster's store in Ray Train"))
    # Without this file Ray asks the clouds' metadata services, even if its usage statistics are off.
    (site.folder / "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")
    variables = {
        "RAY_USAGE_STATS_ENABLED": "0",
        "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # Ray takes loopback instead of looking for a route to the internet
        "RAY_TMPDIR": "/run",
    }
    assert site.start("login", "python", "train.py", **variables).wait(WAIT_SECONDS_MAX) == 0
    assert site.read_weights() == ["1.5", "1.5"]


@pytest.mark.parametrize(
    ("framework", "package"),
    [("lightning", "lightning.pytorch"), ("lightning", "pytorch_lightning"), ("huggingface", "")],
)
def test_a_callback_loses_nothing_wherever_it_saves(site: Site, framework: str, package: str) -> None:
    program = str(HERE / "scripts" / "moves_everywhere.py")
    assert site.start("login", "python", program, framework, PACKAGE=package).wait() == 0


@pytest.mark.parametrize(
    ("moment", "name"), [("step", "planned"), ("alone", "last"), ("late", "last"), ("validation", "last")]
)
def test_lightning_saves_on_sigterm_with_or_without_a_planned_save(site: Site, moment: str, name: str) -> None:
    site.use_script("lightning_signal.py")
    options = f"--rdzv_backend=rallypoint --rdzv_id=train --rdzv_conf=save_timeout={1 if moment == 'late' else 600}"
    agent = site.start(
        "train-0", "torchrun", *options.split(), "--rdzv_endpoint=a:2379,b:2379,c:2379", "train.py", moment
    )
    assert agent.wait(WAIT_SECONDS_MAX) != 0
    found = [path.name for path in site.folder.glob("checkpoints/last*")]
    assert ["planned" if "planned" in one else "last" for one in found] == [name]


class Training:
    """A job of two nodes and a spare, whose workers wait at gates (scripts/moves.py) for what the test does to them."""

    def __init__(self, site: Site, client: rallypoint.Client, framework: str) -> None:
        self.site, self.client, self.run = site, client, "undisturbed"
        self.agents: dict[str, Process] = {}
        site.use_script(f"moves_{framework}.py")
        site.finish([self.start_agent() for _ in range(2)], self.run)
        self.steps, self.weights = self.read_steps(), site.read_weights()
        shutil.rmtree(site.folder / "checkpoints")
        for path in [*site.folder.glob("passed-*"), *site.folder.glob("weight-*")]:
            path.unlink()
        self.run = "train"

    def start_agent(self, conf: str = "save_timeout=600") -> Process:
        host = f"train-{len(self.agents)}"
        options = f"--nnodes=2 --max_restarts=1 --rdzv_backend=rallypoint --rdzv_id={self.run} --rdzv_conf={conf}"
        command = ["torchrun", *options.split(), "--rdzv_endpoint=a:2379,b:2379,c:2379", "train.py"]
        self.agents[host] = self.site.start(host, *command)
        return self.agents[host]

    def start(self, *gates: str) -> None:
        for gate in gates:
            (self.site.folder / f"gate-{gate}").touch()
        for _ in range(2):
            self.start_agent()

    def wait_at(self, gate: str, spare_conf: str = "save_timeout=600") -> dict[str, int]:
        """Adds a spare when both workers have come. Returns their pids by host, the oldest host first."""
        paths = [self.site.folder / f"at-{gate}-{rank}" for rank in range(2)]
        wait_for(f"the workers at {gate}", lambda: all(path.exists() for path in paths), WAIT_SECONDS_MAX)
        self.start_agent(spare_conf)
        output = self.site.folder / f"{list(self.agents)[-1]}.out"
        wait_for("a spare", lambda: "this node is a spare" in output.read_text(), WAIT_SECONDS_MAX)
        return {host: int(pid) for host, pid in sorted(path.read_text().split() for path in paths)}

    def open(self, gate: str) -> None:
        (self.site.folder / f"gate-{gate}").unlink()

    def open_after_agreement(self, gate: str) -> None:
        def has_agreed() -> bool:
            answer = self.client.call("/rallypoint.v1.Rendezvous/Describe", {"run": self.run})
            return bool(answer["run"].get("save", {}).get("phase") == "SAVING")

        wait_for("the agreement", has_agreed, WAIT_SECONDS_MAX)
        self.open(gate)

    def preempt(self, gate: str, spare_conf: str = "save_timeout=600") -> None:
        agent = self.agents[min(self.wait_at(gate, spare_conf))]
        agent.terminate()
        self.open_after_agreement(gate)
        agent.wait(WAIT_SECONDS_MAX)

    def preempt_without_save(self, gate: str) -> None:
        """The newest node gets the signal, and its worker must end by it."""
        host = max(self.wait_at(gate))
        self.agents[host].terminate()
        self.agents[host].wait(WAIT_SECONDS_MAX)
        output = (self.site.folder / f"{host}.out").read_text()
        assert "closing signal SIGTERM" in output
        assert "forcefully" not in output
        self.open(gate)

    def drain(self, gate: str) -> None:
        self.client.call("/rallypoint.v1.Drains/Set", {"drained": True, "nodes": [min(self.wait_at(gate))]})
        self.open_after_agreement(gate)

    def crash(self, gate: str) -> None:
        os.kill(min(self.wait_at(gate).values()), signal.SIGKILL)
        self.open(gate)

    def read_steps(self) -> list[int]:
        return [int(step) for step in re.findall(r"step-(\d+)", (self.site.folder / "passed-0").read_text())]

    def finish(self, repeated: list[int], saves: int) -> None:
        self.site.finish([agent for agent in self.agents.values() if agent.poll() is None])
        assert self.steps == list(range(1, 19))
        assert sorted(self.read_steps()) == sorted(self.steps + repeated)
        assert self.site.read_weights() == self.weights
        assert self.site.read_causes().count("all workers saved first") == saves


@pytest.mark.timeout(1200)
def test_lightning_goes_through_preemptions_a_drain_and_a_crash(site: Site) -> None:
    with rallypoint.Client(site.endpoints) as client:
        training = Training(site, client, "lightning")
        training.start("start", "step-2", "evaluation-4", "step-6", "step-8", "step-12")
        training.preempt_without_save("start")
        training.preempt("step-2")
        training.preempt("evaluation-4", spare_conf="save_timeout=1")
        training.preempt_without_save("step-6")  # The script has saved step 5.
        training.drain("step-8")  # the last of its epoch
        training.crash("step-12")  # The script has saved step 10.
        training.finish(repeated=[6, 11, 12], saves=3)


@pytest.mark.timeout(1200)
def test_the_trainer_goes_through_a_preemption_a_drain_and_a_crash(site: Site) -> None:
    with rallypoint.Client(site.endpoints) as client:
        training = Training(site, client, "huggingface")
        training.start("step-2", "step-8", "step-12")
        training.preempt("step-2")
        training.drain("step-8")
        training.crash("step-12")
        training.finish(repeated=[11, 12], saves=2)
