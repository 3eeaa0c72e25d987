#!/usr/bin/python3
"""The backend rallypoint-embedded, on three hosts in network namespaces. It needs root.

    RALLYPOINT_TORCH_PYTHON=.../bin/python tests/bench/embedded.py [start] [loss] [busy] [aged]

start  Seconds from the launch to the first all_reduce, in pairs with c10d whose order alternates.
loss   Seconds from the loss of the first host to the start of the next workers, in 20 runs. In every second one the host
       goes silent. The workers are idle, so only the members can notice the loss.
busy   For two minutes, each node has two workers per core that compute and report ten steps a second. It counts elections
       and freezes, and takes the members' peak memory and files.
aged   The same sizes after one worker has reported 200,000 steps.
"""

import argparse
import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import find_binary, wait_for
from lan_job import WORKER, LanJob

FIRST_STEP = (
    "import torch, torch.distributed as dist\ndist.init_process_group('gloo')\ndist.all_reduce(torch.ones(1))\n"
)
COMPUTE = """
import itertools, rallypoint
job, steps = rallypoint.Job.current(), itertools.count()
def compute():
    until = time.monotonic() + 0.1
    while time.monotonic() < until:
        pass
    job.report(next(steps))
"""


@contextlib.contextmanager
def new_job() -> Iterator[LanJob]:
    with tempfile.TemporaryDirectory() as folder, contextlib.closing(LanJob(pathlib.Path(folder))) as job:
        yield job


def seconds_to_first_step(nodes: str, endpoint: str, backend: str) -> float:
    with new_job() as job:
        (job.folder / "worker.py").write_text(FIRST_STEP + WORKER)
        began = time.time()
        job.start(nodes, f"--nnodes={len(nodes)}", f"--rdzv_endpoint={endpoint}", f"--rdzv_backend={backend}")
        return max(float(worker["time"]) for worker in job.next_workers(len(nodes)).values()) - began


def start() -> None:
    for nodes, endpoint in (("a", ""), ("abc", "a"), ("abc", "a,b,c")):
        sides = [(endpoint[:1], "c10d"), (endpoint, "rallypoint-embedded")]
        seconds: dict[tuple[str, str], list[float]] = {side: [] for side in sides}
        for pair in range(6):
            for side in reversed(sides) if pair % 2 else sides:
                seconds[side].append(seconds_to_first_step(nodes, *side))
        theirs, ours = seconds.values()
        later = sorted(own - other for own, other in zip(ours, theirs, strict=True))
        print(
            f"{len(nodes)} nodes, endpoint {endpoint!r}: c10d {statistics.median(theirs):.2f} s; embedded is "
            f"{statistics.median(later):+.2f} s later ({later[0]:+.2f} to {later[-1]:+.2f})"
        )


def seconds_to_next_round(number: int) -> float:
    time.sleep(15 * number)  # The runs overlap only while they wait.
    with new_job() as job:
        job.start("abc", "--nnodes=2:3", "--rdzv_endpoint=a,b,c")
        job.next_workers(3)
        time.sleep(1 + number / 3)  # The loss falls on different moments between two pings.
        began = time.time()
        job.lose("a", is_silent=bool(number % 2))
        seconds = max(float(worker["time"]) for worker in job.next_workers(2).values()) - began
        job.finish()
        return seconds


def loss() -> None:
    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        seconds = list(pool.map(seconds_to_next_round, range(20)))
    for kind, times in (("killed", seconds[::2]), ("silent", seconds[1::2])):
        print(f"{kind}:", *(f"{one:.1f}" for one in sorted(times)))


def print_sizes(job: LanJob) -> None:
    for host in "abc":
        peak = re.findall(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{job.members(host)[0]}/status").read_text())[0]
        files = job.run(host, f"du -sk {host}").split()[0]
        print(f"member {host}: {int(peak) * 1024e-6:.0f} MB of memory, {int(files) * 1024e-6:.0f} MB of files")


def aged() -> None:
    with new_job() as job:
        job.start("abc", "--nnodes=3", "--rdzv_endpoint=a,b,c")
        job.execute(
            job.next_workers(3)["a"], COMPUTE + "for step in range(200_000): job.report(step)\nos.mkdir('done')"
        )
        wait_for("the reports", (job.folder / "done").exists, 900)
        print_sizes(job)
        job.finish()


def busy() -> None:
    workers = 2 * len(os.sched_getaffinity(0))
    with new_job() as job:
        (job.folder / "worker.py").write_text(COMPUTE + WORKER.replace("time.sleep(0.05)", "compute()"))
        job.start("abc", "--nnodes=3", f"--nproc_per_node={workers}", "--rdzv_endpoint=a,b,c")
        job.next_workers(3 * workers)
        time.sleep(120)
        status = json.loads(job.run("a", f"{find_binary()} status --endpoints=a:29400 -w json"))
        print(
            f"{3 * workers} busy workers: term {status[0]['Status']['raftTerm']}, {job.output().count('frozen')} freezes"
        )
        print_sizes(job)
        job.finish()


if __name__ == "__main__":
    parts = {part.__name__: part for part in (start, loss, busy, aged)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", choices=[[], *parts], metavar="PART")
    for name in parser.parse_args().parts or parts:
        parts[name]()
