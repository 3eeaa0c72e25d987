"""Jobs under torchrun whose workers import no torch and run the code that a test sends them."""

import json
import pathlib
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import rallypoint
from cluster import wait_for
from training import Training, command_line

# It writes its environment to NODE.ROUND.env, and runs the code that appears in NODE.ROUND.code.
WORKER = """
import json, os, pathlib, signal, sys, time
base = f"{sys.argv[1]}/{os.environ['RALLYPOINT_NODE']}.{os.environ['RALLYPOINT_ROUND']}"
pathlib.Path(base).write_text(json.dumps({**os.environ, "pid": os.getpid()}))
os.rename(base, base + ".env")
code = pathlib.Path(base + ".code")
for _ in range(6000):
    if code.exists():
        try:
            exec(code.read_text())
        finally:
            code.unlink()
    time.sleep(0.05)
"""


class Nodes(Training):
    job: rallypoint.Job

    def worker(self, node: str, round_number: int = 1) -> dict[str, Any]:
        path = self.directory / f"{node}.{round_number}.env"
        wait_for(f"the worker of {node} in round {round_number}", path.exists, 90)
        return json.loads(path.read_text())

    def execute(self, node: str, code: str, round_number: int = 1) -> None:
        pid = self.worker(node, round_number)["pid"]
        (self.directory / f"{node}.draft").write_text(code)
        path = (self.directory / f"{node}.draft").rename(self.directory / f"{node}.{round_number}.code")
        wait_for(f"{node} has run the code", lambda: not path.exists() or not command_line(pid), 60)

    def wait_for_output(self, text: str) -> None:
        wait_for(text, lambda: text in self.output(), 60)

    def by_rank(self) -> list[str]:
        return sorted(self.agents, key=lambda node: self.worker(node)["RANK"])


Start = Callable[..., Nodes]


@pytest.fixture
def start(endpoints: str, client: rallypoint.Client, tmp_path: pathlib.Path) -> Iterator[Start]:
    made = []

    def start_nodes(size: str, names: str, conf: str = "", restarts: int = 0) -> Nodes:
        (tmp_path / "worker.py").write_text(WORKER)
        launcher = [f"--max_restarts={restarts}", "--monitor_interval=0.1"]
        script = [str(tmp_path / "worker.py"), str(tmp_path)]
        nodes = Nodes(tmp_path, size, endpoints, "train", conf=conf, launcher=launcher, script=script)
        nodes.job = rallypoint.Job(client, "train")
        made.append(nodes)
        for name in names:
            nodes.start_agent(name)
        return nodes

    yield start_nodes
    for nodes in made:
        print(nodes.log_tail())
        nodes.stop()


def is_frozen(pid: int) -> bool:
    return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"
