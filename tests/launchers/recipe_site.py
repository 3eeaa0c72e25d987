"""The hosts on which the recipes of docs/training/ run."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import rallypoint
from cluster import REPOSITORY, Cluster, wait_for
from processes import Process

HERE = Path(__file__).parent
WAIT_SECONDS_MAX = 240


def read_recipe(page: str, heading: str) -> str:
    """Returns the first code block below a heading."""
    section = (REPOSITORY / "docs" / "training" / page).read_text().split(f"## {heading}\n")[1]
    return section.split("```")[1].partition("\n")[2]


class Site:
    """Hosts that share a folder. A host is a process with a host name of its own."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.endpoints = ""
        self.processes: list[Process] = []
        self.variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "OMP_NUM_THREADS": "1",
            "SLURM_CONF": str(HERE / "slurm.conf"),
            "HF_HUB_OFFLINE": "1",
            "HF_HUB_DISABLE_TELEMETRY": "1",
        }
        for name in ("model.py", "moves.py"):
            shutil.copy(HERE / "scripts" / name, folder)
        self.use_script("plain.py")

    def close(self) -> None:
        for process in self.processes:
            process.kill_group()
        print(self.read_output())

    def use_cluster(self, cluster: Cluster) -> None:
        self.endpoints = ",".join(f"{name}:{node.client_port}" for name, node in zip("abc", cluster.nodes))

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
