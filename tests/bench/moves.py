#!/usr/bin/python3
"""Planned moves under torchrun, on a cluster of three members.

    RALLYPOINT_TORCH_PYTHON=.../bin/python tests/bench/moves.py [call] [agreements] [moves] [warm]

call        The time of an ordinary should_save() in a worker.
agreements  `job save` again and again on two nodes with two workers each. During every 25th, the leader is killed, the
            leader is stopped for a moment, or a worker is killed. A split is a save at different steps, or on only some
            workers of a round that goes on.
moves       Drains and signals in turn, on two nodes with gloo and a spare. The weights are compared with an undisturbed run.
warm        The same with DDP and warm restarts: seconds from the end of the save to the end of the next step on all ranks.
"""

import argparse
import collections
import contextlib
import os
import pathlib
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import Cluster, find_release, wait_for
from torch_job import PACKAGE, PYTHON, package_environment

os.environ.update(package_environment(), GLOO_SOCKET_IFNAME="lo")
sys.path.insert(0, str(PACKAGE))
import rallypoint
from moving_job import MovingJob
from rallypoint._agent.processes import descendants
from rallypoint._worker._warm_worker import READY_NAME

CALL = """
import rallypoint, timeit
job = rallypoint.Job.current()
times = timeit.repeat("job.should_save()", globals=globals(), number=200_000, repeat=9)
print(f"should_save() takes {sorted(times)[4] / 0.2:.2f} µs (the median of 9 times 200,000 calls)")
"""


class Bench:
    def __init__(self, cluster: Cluster, folder: pathlib.Path) -> None:
        self.cluster, self.folder = cluster, folder
        self.endpoints = ",".join(f"127.0.0.1:{node.client_port}" for node in cluster.nodes)
        self.client = rallypoint.Client(self.endpoints, timeout=60)

    @contextlib.contextmanager
    def job(self, name: str, names: str, **options: Any) -> Iterator[MovingJob]:
        job = MovingJob(self.folder / name, self.client, self.endpoints, "2", **options)
        try:
            for node in names:
                job.start_agent(node)
            yield job
        except BaseException:
            print(job.log_tail(), file=sys.stderr)
            raise
        finally:
            job.stop()

    def call(self, _: int) -> None:
        (self.folder / "call.py").write_text(CALL)
        meeting = ["--rdzv_id=call", f"--rdzv_endpoint={self.endpoints}"]
        subprocess.run([PYTHON, "-m", "rallypoint.torchrun", *meeting, self.folder / "call.py"], check=True)

    def _disturb(self, job: MovingJob, fault: int, round_number: int, leader: Any, chance: random.Random) -> None:
        time.sleep(chance.uniform(0, 0.012))
        if fault == 0:
            leader.kill()
            self.cluster.leader()
            leader.start().wait_healthy()
        elif fault == 1:
            leader.pause()
            time.sleep(1.5)
            leader.resume()
        else:
            os.kill(chance.choice(job.events("start", round_number))["pid"], signal.SIGKILL)
            job.wait_for_steps(round_number + 1, 4)

    def agreements(self, count: int) -> None:
        count, chance, outcomes, seconds = count or 1000, random.Random(1), collections.Counter[str](), []
        launcher = ("--max_restarts=1000", "--nproc_per_node=2")
        with self.job("agreements", "ab", style="next", launcher=launcher) as job:
            for number in range(1, count + 1):
                round_number = int(job.describe()["last_round"]) if number > 1 else 1
                job.wait_for_steps(round_number, 4)
                leader = self.cluster.leader() if number % 25 == 0 else None
                before, began = len(job.events("saved", round_number)), time.time()
                self.client.call("/rallypoint.v1.Rendezvous/Save", {"run": job.run})
                if leader is not None:
                    self._disturb(job, number // 25 % 3, round_number, leader, chance)
                run = job.wait_for_save()
                saves = job.events("saved", round_number)[before:]
                goes_on = run["state"] == "RUNNING" and int(run["last_round"]) == round_number
                is_split = len({event["step"] for event in saves}) > 1 or (goes_on and len(saves) not in (0, 4))
                outcomes["split" if is_split else run["save"]["phase"].lower().replace("_", " ")] += 1
                if not goes_on:
                    job.wait_for_steps(round_number + 1, 4)
                elif leader is None and saves:
                    seconds.append(max(event["time"] for event in saves) - began)
            print(f"{count} saves with {count // 25} faults, in {job.describe()['last_round']} rounds: ", end="")
        print(f"{outcomes['saved']} saved, {outcomes['called off']} called off, {outcomes['split']} split")
        print(f"from the request until four workers have saved: {1000 * statistics.median(seconds):.0f} ms (median)")

    @staticmethod
    def _move(job: MovingJob, round_number: int, is_warm: bool) -> tuple[str, float]:
        """Returns how the job was moved, and the seconds from the end of the save to the end of the next step."""
        job.wait_for_steps(round_number, 2)
        seated = [event["node"] for event in sorted(job.events("start", round_number), key=lambda one: one["rank"])]
        job.wait_for_spare(*set(job.agents) - set(seated))
        if is_warm:
            wait_for("warm interpreters", lambda: all(has_warm_one(agent.pid) for agent in job.agents.values()), 120)
        node, is_drain = seated[round_number // 2 % 2], round_number % 2 == 0
        job.drain(node) if is_drain else job.agents[node].terminate()
        job.wait_for_steps(round_number + 1, 2)
        if is_drain:
            job.drain(node, False)
        else:
            job.agents[node].wait(60)
            job.start_agent(node)
        steps = job.events("step", round_number + 1)
        stepped_at = max(event["time"] for event in steps if event["step"] == steps[0]["step"])
        saved_at = max((event["time"] for event in job.events("saved", round_number)), default=float("nan"))
        return "drain" if is_drain else "signal", stepped_at - saved_at

    def _train(self, name: str, count: int, kind: str, conf: str) -> None:
        with self.job(name, "abc", kind=kind, conf=conf) as job:
            seconds = collections.defaultdict(list)
            for round_number in range(1, count + 1):
                how, took = self._move(job, round_number, bool(conf))
                seconds[how].append(took)
            job.end_at(last := max(job.steps_of("step", count + 1)) + 100)
            wait_for("the end", lambda: len(job.events("done")) == 2, 120)
            steps = collections.Counter((event["rank"], event["step"]) for event in job.events("step"))
            weights, failures = job.events("done")[0]["result"], job.describe()["failures"]
        (self.folder / f"{name}-undisturbed").mkdir()
        (self.folder / f"{name}-undisturbed" / "hurry").touch()
        with self.job(f"{name}-undisturbed", "ab", kind=kind, steps=last) as job:
            is_equal = wait_for("the end", lambda: job.events("done"), 600)[0]["result"] == weights
        print(
            f"{count} moves in {last} steps: {steps.total() - len(steps)} steps repeated, {failures} failures;", end=""
        )
        print(f" the weights {'equal' if is_equal else 'DIFFER FROM'} those of an undisturbed run")
        for how, all_seconds in seconds.items():
            spread = f"{min(all_seconds):.2f} to {max(all_seconds):.2f}"
            print(f"  {how}: {statistics.median(all_seconds):.2f} s ({spread}) from the save to the next step")

    def moves(self, count: int) -> None:
        self._train("moves", count or 100, "gloo", "")

    def warm(self, count: int) -> None:
        self._train("warm", count or 8, "ddp", "warm_restarts=true")


def has_warm_one(agent: int) -> bool:
    with contextlib.suppress(OSError):
        names = [pathlib.Path(f"/proc/{pid}/comm").read_bytes().strip() for pid in descendants(agent)]
        return os.fsencode(READY_NAME) in names
    return False


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("works", nargs="*", default=["call", "agreements", "moves", "warm"])
    parser.add_argument("--count", type=int, default=0, help="of agreements or moves, in place of 1000, 100 and 8")
    options = parser.parse_args()
    with Cluster(3, binary=find_release()) as cluster, tempfile.TemporaryDirectory() as folder:
        bench = Bench(cluster, pathlib.Path(folder))
        for work in options.works:
            getattr(bench, work)(options.count)


if __name__ == "__main__":
    main()
