#!/usr/bin/python3
"""How often the cluster names the right rank: 8 ranks of DDP on 4 agents, with each kind of fault at a random rank.

    RALLYPOINT_TORCH_PYTHON=venv/bin/python tests/bench/blame_table.py --runs 100

`--backend nccl_like` uses a process group that behaves as NCCL does (tests/support/nccl_like.py). `--backend nccl` uses
the real one, and needs a machine with 8 GPUs.

Only the first verdict on a fault counts. It is right if it has the rank and its node. Hangs are injected one after
another into the same workers, which are released after the verdict; the benchmark fails if they were restarted. Agents
suspect a hang after `--suspect-after` seconds, and fork their workers (blame_agent.py). Nothing else differs from a job
with the default settings. The last line is the CPU time of the probes in workers that train, with the default settings.
"""

import argparse
import collections
import contextlib
import json
import os
import pathlib
import random
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import Cluster, Node, WaitTimeout, find_release, wait_for
from processes import Process
from rally import call
from torch_job import PYTHON, kill_with_workers, package_environment

AGENTS, WORKERS = 4, 2
# Kind -> its row, and the function that the verdict's line of code must be in.
HANGS = {
    "sleep": ("a rank sleeps, as in a slow checkpoint", "sleep"),
    "evaluation": ("a rank evaluates alone", "evaluation"),
    "loader": ("its DataLoader is stuck", "loader"),
    "stop": ("it gets SIGSTOP", None),
    "gil": ("it blocks with the GIL", "gil"),
    "chain": ("a rank waits for one that waits for it in another group", "sleep"),
    "receive": ("a rank receives from it", "sleep"),
    "mismatch": ("it broadcasts while the others all-reduce", "mismatch"),
    "start": ("it sleeps before init_process_group()", "sleep"),
    "device": ("its device fails, and its CPU goes on", None),
}
FAILURES = {
    "exception": ("it raises", "exception"),
    "slow_exit": ("it raises, and its clean-up is slow or blocks", "slow_exit"),
    "uneven": ("it runs out of batches, and exits with 0", None),
    "timeout": ("it sleeps until the others' collective times out", "sleep"),
    "kill": ("it gets SIGKILL", None),
}
KINDS = {**HANGS, **FAILURES}
HANGS_WITH_NCCL = ("slow_exit", "uneven")  # Its survivors notice nothing.
BACKENDS = ("gloo", "nccl_like", "nccl")
Outcome = tuple[str, str, bool, float]  # kind; right, unknown or wrong; whether the line is right; seconds


class Job:
    def __init__(self, member: Node, folder: pathlib.Path, options: argparse.Namespace) -> None:
        self.member, self.folder, self.name, self.number = member, folder, folder.name, 0
        self.backend, self.timeout = options.backend, options.timeout
        self.agents: list[Process] = []

    @contextlib.contextmanager
    def running(self, conf: str) -> Iterator["Job"]:
        self.folder.mkdir()
        os.mkfifo(self.folder / "fifo")
        self.order("none", 0)
        script = pathlib.Path(__file__).with_name("blame_agent.py")
        options = [f"--nnodes={AGENTS}", f"--nproc_per_node={WORKERS}", "--max_restarts=9999", f"--rdzv_id={self.name}"]
        options += [f"--rdzv_endpoint=127.0.0.1:{self.member.client_port}", f"--log_dir={self.folder}/logs"]
        environment = {**os.environ, **package_environment(), "OMP_NUM_THREADS": "1", "TMPDIR": str(self.folder)}
        try:
            for index in range(AGENTS):
                own = f"--rdzv_conf=node_name=node{index},node_address=127.0.0.1,restart_budget=9999{conf}"
                with open(self.folder / f"node{index}.log", "wb") as log:
                    command = [PYTHON, script, self.folder, self.backend, *options, own]
                    self.agents.append(
                        Process(command, stdout=log, stderr=log, env=environment, start_new_session=True)
                    )
            self.wait_for_training(1)
            yield self
        finally:
            for agent in self.agents:
                kill_with_workers(agent)

    def order(self, kind: str, rank: int) -> None:
        self.number += 1
        order = {"number": self.number, "kind": kind, "rank": rank, "timeout": self.timeout}
        (self.folder / "draft").write_text(json.dumps(order))
        (self.folder / "draft").rename(self.folder / "order")

    def read(self, name: str) -> int:
        with contextlib.suppress(FileNotFoundError):
            return int((self.folder / name).read_text())
        return 0

    def wait_for_training(self, round_number: int) -> None:
        expected = round_number << 32 | self.number
        wait_for(f"training in round {round_number} in {self.folder}", lambda: self.read("training") == expected, 300)

    def round(self) -> dict[str, Any]:
        return call(self.member, "/rendezvous/describe", {"run": self.name})["newest"]

    def end_round(self, number: int) -> None:
        call(self.member, "/rendezvous/fail", {"run": self.name, "node": "node0", "round": number})

    def hang_verdict(self) -> dict[str, Any] | None:
        found = call(self.member, "/jobs/detail", {"job": self.name}).get("diagnosis", {})
        return found if found.get("is_suspected") else None

    def final_verdict(self, number: int) -> dict[str, Any] | None:
        ended = call(self.member, "/rendezvous/describe", {"run": self.name, "brief": True}).get("ended", {})
        return ended if int(ended.get("round", 0)) == number and ended.get("is_final") else None

    def release(self, kind: str, pid: int) -> None:
        (self.folder / f"released-{self.number}").touch()
        if kind == "stop":
            os.kill(pid, signal.SIGCONT)
        elif kind == "gil":
            os.close(os.open(self.folder / "fifo", os.O_WRONLY))

    def try_fault(self, kind: str, rank: int) -> Outcome:
        wait_for("the end of the last suspicion", lambda: not self.hang_verdict(), 60)
        round_ = self.round()
        number, node = int(round_["number"]), round_["seats"][rank // WORKERS]["node"]["name"]
        self.order(kind, rank)
        if kind == "start":
            self.end_round(number)
        pid = wait_for("the fault", lambda: self.read(f"injected-{self.number}"), 120)
        began, verdict = time.monotonic(), {}
        is_hang = kind in HANGS or (kind in HANGS_WITH_NCCL and self.backend != "gloo")
        with contextlib.suppress(WaitTimeout):
            found = wait_for("a verdict", self.hang_verdict if is_hang else lambda: self.final_verdict(number), 120)
            verdict = found.get("verdict", {})
        seconds = time.monotonic() - began
        self.release(kind, pid)
        if is_hang and kind in ("mismatch", "device", *HANGS_WITH_NCCL):  # The workers do not recover from these.
            self.end_round(number)
        self.wait_for_training(number + (kind in ("start", "mismatch", "device", *FAILURES)))
        named = verdict.get("rank"), verdict.get("node") or None
        result = "right" if named == (rank, node) else "unknown" if named == (None, None) else "wrong"
        if result != "right":
            print(f"{result}: {kind} at rank {rank} on {node}, {self.name}, round {number}: {verdict}", file=sys.stderr)
        return kind, result, verdict.get("location", "").endswith(f" in {KINDS[kind][1]}"), seconds

    def probe_seconds(self) -> float:
        """Returns the CPU time of all probes. A probe is the first thread that a worker starts."""
        total = 0.0
        for socket in self.folder.glob("rallypoint-*/*.socket"):
            threads = pathlib.Path(f"/proc/{socket.stem}/task")
            probe = os.listdir(threads)[1]
            total += int((threads / probe / "schedstat").read_text().split()[0]) / 1e9
        return total


def try_faults(job: Job, faults: list[tuple[str, int]], suspect_after: float) -> list[Outcome]:
    outcomes: list[Outcome] = []
    with job.running(f",suspect_after={suspect_after}"):
        try:
            outcomes.extend(job.try_fault(kind, rank) for kind, rank in faults)
        except WaitTimeout as error:  # The other runs have taken long, so their table is still printed.
            print(f"FAILED after {len(outcomes)} of {len(faults)} faults: {error}; see --keep", file=sys.stderr)
    return outcomes


def print_table(outcomes: list[Outcome], kinds: list[str]) -> None:
    print("| fault | right | unknown | wrong | with its line | median time to the verdict |\n|---|---|---|---|---|---|")
    for kind in kinds:
        own = [outcome for outcome in outcomes if outcome[0] == kind]
        counts = collections.Counter(result for _, result, _, _ in own)
        lines = sum(result == "right" and has_line for _, result, has_line, _ in own) if KINDS[kind][1] else ""
        seconds = statistics.median([outcome[3] for outcome in own] or [0.0])
        cells = KINDS[kind][0], counts["right"], counts["unknown"], counts["wrong"], lines, f"{seconds:.1f} s"
        print("|", " | ".join(map(str, cells)), "|", flush=True)


def print_cost(job: Job, seconds: float) -> None:
    with job.running(""):
        before = job.probe_seconds()
        time.sleep(seconds)
        percent = 100 * (job.probe_seconds() - before) / seconds / (AGENTS * WORKERS)
    print(f"\nA probe runs for {percent:.2f} % of the time.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=100, help="of each kind")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, help="all by default; 'device' needs nccl_like")
    parser.add_argument("--backend", choices=BACKENDS, default="gloo")
    parser.add_argument("--timeout", type=float, default=4, help="seconds, of the collective that times out")
    parser.add_argument("--jobs", type=int, default=3, help="that share the runs and the machine")
    parser.add_argument("--suspect-after", type=float, default=0.5)
    parser.add_argument("--cost-seconds", type=float, default=20, help="0 skips that measurement")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--keep", type=pathlib.Path, help="an empty folder that keeps the agents' logs")
    options = parser.parse_args()
    options.kinds = options.kinds or [kind for kind in KINDS if kind != "device" or options.backend == "nccl_like"]
    if "device" in options.kinds and options.backend != "nccl_like":
        parser.error("the kind 'device' needs --backend nccl_like")
    choice = random.Random(options.seed)
    faults = [(kind, choice.randrange(AGENTS * WORKERS)) for kind in options.kinds for _ in range(options.runs)]
    with tempfile.TemporaryDirectory() as temporary, Cluster(1, binary=find_release()) as cluster:
        folder, member = options.keep or pathlib.Path(temporary), cluster.nodes[0]
        is_complete = True
        if faults:
            jobs = [Job(member, folder / f"job{index}", options) for index in range(options.jobs)]
            shares = [faults[index :: options.jobs] for index in range(options.jobs)]
            with ThreadPoolExecutor(options.jobs) as pool:
                outcomes = list(pool.map(try_faults, jobs, shares, [options.suspect_after] * options.jobs))
            print_table([outcome for share in outcomes for outcome in share], options.kinds)
            is_complete = sum(map(len, outcomes)) == len(faults)
        if options.cost_seconds:
            print_cost(Job(member, folder / "cost", options), options.cost_seconds)
    sys.exit(0 if is_complete else 1)


if __name__ == "__main__":
    main()
