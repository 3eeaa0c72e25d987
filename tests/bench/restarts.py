#!/usr/bin/python3
"""Seconds from a fault to the next DDP step of all ranks: warm restarts, cold restarts and torchrun's own c10d backend.

    RALLYPOINT_TORCH_PYTHON=.../bin/python tests/bench/restarts.py
    RALLYPOINT_TORCH_PYTHON=.../bin/python tests/bench/restarts.py --modes warm --raises 5 --keep /tmp/logs

Each mode runs one job with --nnodes=2:3, one worker per node, one spare, and otherwise the defaults of its backend. A worker
raises; then a machine is killed and the spare takes its seat; then another one is killed, and two nodes go on. A killed
machine is SIGKILL for an agent and all that it has started. Each fault comes when the processes are idle again. The c10d
store runs in a process of its own, so that no fault hits it.
"""

import argparse
import contextlib
import os
import pathlib
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import Cluster, WaitTimeout, find_release, free_ports, wait_for
from torch_job import PACKAGE, PYTHON, package_environment

sys.path.insert(0, str(PACKAGE))
from rallypoint._agent.processes import descendants
from rallypoint._worker._warm_worker import READY_NAME

WORKER = pathlib.Path(__file__).with_name("restart_worker.py")
ROWS = ("a worker raises", "a machine is killed, and a spare waits", "a machine is killed, and the job goes on smaller")
STORE = "import sys, torch.distributed as d; s = d.TCPStore('127.0.0.1', int(sys.argv[1]), None, True); print(flush=True); input()"


class Job:
    def __init__(self, mode: str, endpoint: str, folder: pathlib.Path, limit: float) -> None:
        self.mode, self.endpoint, self.folder, self.limit = mode, endpoint, folder, limit
        self.agents: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, node: str) -> None:
        environment = {**os.environ, **package_environment(), "OMP_NUM_THREADS": "1", "GLOO_SOCKET_IFNAME": "lo"}
        options = ["--rdzv_backend=rallypoint", f"--rdzv_conf=node_name={node},warm_restarts={self.mode == 'warm'}"]
        if self.mode == "c10d":
            options = ["--rdzv_backend=c10d", "--rdzv_conf=is_host=false"]
            # With the shared store, restarted workers read the addresses of the last round and fail.
            environment["TORCH_DISABLE_SHARE_RDZV_TCP_STORE"] = "1"
        main = "torch.distributed.run" if self.mode == "c10d" else "rallypoint.torchrun"
        command = [PYTHON, "-m", main, "--nnodes=2:3", "--max_restarts=100", "--local_addr=127.0.0.1", *options]
        command += [f"--rdzv_endpoint={self.endpoint}", f"--rdzv_id={self.mode}", f"--log_dir={self.folder / node}"]
        with open(self.folder / f"agent.{node}", "wb") as log:
            self.agents[node] = subprocess.Popen(
                [*command, str(WORKER), str(self.folder), node], env=environment, stdout=log, stderr=log
            )

    def kill(self, node: str) -> float:
        agent = self.agents.pop(node)
        pids, moment = descendants(agent.pid), time.time()
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        agent.wait()
        return moment

    def raise_in(self, node: str) -> float:
        raised = self.folder / "raised"
        raised.unlink(missing_ok=True)
        (self.folder / f"fault.{node}").touch()
        return float(wait_for("the worker raises", lambda: raised.exists() and raised.read_text(), self.limit))

    def first_steps(self, moment: float, size: int) -> dict[str, float]:
        """Returns, by node, the first step of workers that started after the moment, in a world of this size."""
        found = {}
        for path in self.folder.glob("steps.*"):
            for line in path.read_text().split("\n")[:-1]:
                at, start, world = line.split()
                if float(start) > moment and int(world) == size:
                    found[path.suffix[1:]] = float(at)
                    break
        return found

    def recovery(self, moment: float, size: int) -> float:
        deadline = time.monotonic() + self.limit
        while len(steps := self.first_steps(moment, size)) < size:
            if time.monotonic() > deadline or any(agent.poll() is not None for agent in self.agents.values()):
                raise WaitTimeout(f"an agent has ended, or {size} ranks made no step within {self.limit:g} s")
            time.sleep(0.25)
        return max(steps.values()) - moment

    def wait_until_idle(self) -> None:
        def is_ready(agent: subprocess.Popen[bytes]) -> bool:
            with contextlib.suppress(OSError):
                names = [pathlib.Path(f"/proc/{pid}/comm").read_bytes().strip() for pid in descendants(agent.pid)]
                return READY_NAME in names
            return False

        if self.mode == "warm":
            wait_for("all interpreters wait", lambda: all(map(is_ready, self.agents.values())), 5 * self.limit)
        time.sleep(1.0)

    def measure(self, raises: int) -> Iterator[tuple[str, float]]:
        for node in "abc":
            self.start(node)
        self.recovery(0.0, 3)
        for number in range(raises):
            self.wait_until_idle()
            yield ROWS[0], self.recovery(self.raise_in("abc"[number % 3]), 3)
        self.start("d")
        if self.mode == "c10d":
            time.sleep(10.0)  # It does not log that it waits.
        else:
            wait_for("the spare waits", lambda: "is a spare" in (self.folder / "agent.d").read_text(), self.limit)
        for row, node, size in ((ROWS[1], "c", 3), (ROWS[2], "b", 2)):
            self.wait_until_idle()
            yield row, self.recovery(self.kill(node), size)


@contextlib.contextmanager
def service(mode: str) -> Iterator[str]:
    """Yields the endpoint for the mode's backend."""
    if mode != "c10d":
        with Cluster(3, binary=find_release()) as cluster:
            yield ",".join(f"127.0.0.1:{node.client_port}" for node in cluster.nodes)
        return
    port = free_ports(1)[0]
    with subprocess.Popen([PYTHON, "-c", STORE, str(port)], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as store:
        try:
            assert store.stdout is not None and store.stdout.readline(), "the c10d store did not start"
            yield f"127.0.0.1:{port}"
        finally:
            store.kill()


def run_mode(mode: str, folder: pathlib.Path, raises: int, limit: float) -> dict[str, list[float]]:
    results: dict[str, list[float]] = {row: [] for row in ROWS}
    folder.mkdir(parents=True)
    with service(mode) as endpoint:
        job = Job(mode, endpoint, folder, limit)
        try:
            for row, seconds in job.measure(raises):
                print(f"{mode}: {row}: {seconds:.2f} s", flush=True)
                results[row].append(seconds)
        except WaitTimeout as error:
            print(f"{mode}: {error}; --keep keeps the logs", flush=True)
        finally:
            for node in list(job.agents):
                job.kill(node)
    return results


def cell(values: list[float]) -> str:
    if not values:
        return "not reached"
    spread = f" ({min(values):.1f} to {max(values):.1f})" if len(values) > 1 else ""
    return f"{statistics.median(values):.1f} s{spread}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--modes", default="warm,cold,c10d", help="some of warm, cold and c10d")
    parser.add_argument("--raises", type=int, default=3, help="how often a worker raises in each mode")
    parser.add_argument("--limit", type=float, default=90.0, help="seconds after which a mode is given up")
    parser.add_argument("--keep", type=pathlib.Path, help="a new folder for the logs")
    options = parser.parse_args()
    modes = options.modes.split(",")
    if not set(modes) <= {"warm", "cold", "c10d"}:
        parser.error(f"--modes={options.modes}: allowed are warm, cold and c10d")
    with tempfile.TemporaryDirectory() as scratch:
        top = options.keep or pathlib.Path(scratch)
        results = [run_mode(mode, top / mode, options.raises, options.limit) for mode in modes]
    print(f"\n| fault | {' | '.join(modes)} |\n|---|{'---|' * len(modes)}")
    for row in ROWS:
        print(f"| {row} | {' | '.join(cell(result[row]) for result in results)} |")


if __name__ == "__main__":
    main()
