#!/usr/bin/python3
"""How well the slow node is named, and what that costs.

    tests/bench/slow_nodes.py traces FOLDER
    RALLYPOINT_TORCH_PYTHON=.../bin/python tests/bench/slow_nodes.py cost

traces  Replays each FOLDER/*.csv.gz through the agent's code and a member, and prints whom the member names. A row is one
        operation: step,rank,stage,operation,start_us,duration_us. ByteDance has published such traces of pipeline jobs
        under the Apache License 2.0, as Parquet files in ByteDance-Seed/StragglerAnalysis. They are not in this repository.
cost    The time of one sample with a full flight recorder, while the worker's main thread runs Python code.
"""

import argparse
import collections
import copy
import csv
import gzip
import os
import pathlib
import statistics
import subprocess
import sys
import time
import types

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import Cluster, Node, find_release, wait_for, wait_for_newest_version
from rally import call
from scripted_job import ScriptedJob
from torch_job import PACKAGE, PYTHON, package_environment

os.environ.update(package_environment())
sys.path.insert(0, str(PACKAGE))
from rallypoint._agent.hangs import Diagnosis
from rallypoint._agent.recorder import Entry, entries_of
from rallypoint._agent.step_times import StepTimes
from rallypoint._agent.steps import _SharedCounts
from rallypoint._agent.worker import Worker, ask

WORK = ("forward-compute", "backward-compute", "optimizer")  # A flight recorder would not show these.
AMONG_REPLICAS = ("params-all-gather", "grads-reduce-scatter")
STAGE_OFFSETS = {"forward-send": 1, "backward-recv": 1, "forward-recv": -1, "backward-send": -1}
SAMPLES, SAMPLE_INTERVAL_SECONDS = 30, 60
WORKER = """
import time, torch, torch.distributed as dist
dist.init_process_group("gloo", store=dist.HashStore(), rank=0, world_size=1)
optimizer = torch.optim.SGD([torch.zeros(1, requires_grad=True)], lr=0.1)
for _ in range(100):
    for _ in range(40):
        dist.all_reduce(torch.ones(1))
    optimizer.step()
print(flush=True)
while True:
    pass
"""
Row = collections.namedtuple("Row", "step rank stage operation start_us duration_us")


def times_of_trace(rows: list[Row], ranks: list[int]) -> list[dict[str, int]]:
    """Puts the steps behind each other. A trace has only some ranks, so their indexes in `ranks` stand for them."""
    lengths_us: dict[int, int] = collections.defaultdict(int)
    for row in rows:
        lengths_us[row.step] = max(lengths_us[row.step], row.start_us + row.duration_us)
    ends, begins_ns = [(0, 0)], {}
    for count, step in enumerate(sorted(lengths_us), 1):
        begins_ns[step] = ends[-1][1]
        ends.append((count, ends[-1][1] + 1000 * lengths_us[step]))
    world, width = list(range(len(ranks))), len(ranks) // len({row.stage for row in rows})
    entries: list[list[Entry]] = [[] for _ in ranks]
    for row in sorted(row for row in rows if row.operation not in WORK):
        rank, offset = ranks.index(row.rank), STAGE_OFFSETS.get(row.operation)
        group, members = ("world", world)
        if row.operation in AMONG_REPLICAS:
            group, members = "replicas", world[row.stage * width : (row.stage + 1) * width]
        peer = rank + offset * width if offset else None
        entry = Entry(group, members, "nccl", row.operation, 0, bool(offset), peer, "", is_finished=True)
        entry.created_ns, entry.duration_ns = begins_ns[row.step] + 1000 * row.start_us, 1000 * row.duration_us
        entries[rank].append(entry)
    found = []
    for rank, own in enumerate(entries):
        own.sort(key=lambda entry: entry.created_ns)
        own[0].is_first = True
        times = StepTimes(rank)
        times.add(ends, own)
        figures = times.figures()
        assert figures is not None, f"rank {ranks[rank]} has too few steps"
        found.append(figures)
    return found


def replay(path: pathlib.Path, node: Node) -> None:
    with gzip.open(path, "rt") as file:
        lines = [[line[name] for name in Row._fields] for line in csv.DictReader(file)]
    rows = [Row(*(int(cell) if cell.isdigit() else cell for cell in line)) for line in lines]
    ranks = sorted({row.rank for row in rows})
    times = times_of_trace(rows, ranks)
    job = ScriptedJob(node, path.name, workers=2, min_nodes=len(ranks) // 2)
    job.meet(*(f"node{number:03}" for number in range(len(ranks) // 2)))
    job.sample(times)
    time.sleep(2)  # A result that names nobody changes nothing that could be waited for.
    result = "nobody is named"
    if slow := call(node, "/jobs/detail", {"job": job.name})["summary"].get("slow_rank"):
        result = (
            f"rank {ranks[slow.get('rank', 0)]} is named, and {slow.get('more_ranks', 0)} more; "
            f"lead {slow['lead_percent']} %, least cost {slow.get('least_cost_percent', 0)} %, "
            f"{'slow' if slow.get('slows_job') else 'only waited for'}"
        )
    print(f"{path.name}: {len(ranks)} ranks in {len({one['role'] for one in times})} roles: {result}")


def read_clocks(pid: int, probe: int) -> tuple[float, float, float]:
    """Returns the CPU seconds of the probe and of this thread, and a clock that runs while the main thread is blocked."""
    probe_ns, main_ns = (
        list(map(int, pathlib.Path(f"/proc/{pid}/task/{thread}/schedstat").read_text().split()[:2]))
        for thread in (probe, pid)
    )
    return probe_ns[0] / 1e9, time.thread_time(), time.monotonic() - sum(main_ns) / 1e9


def measure_cost() -> None:
    diagnosis = Diagnosis(types.SimpleNamespace(run="bench"), None)
    with diagnosis.starting(None, types.SimpleNamespace(spec=types.SimpleNamespace(entrypoint=PYTHON))):
        shared = _SharedCounts(diagnosis.folder, 0, 1)
        environment = {**os.environ, "RANK": "0", "GLOO_SOCKET_IFNAME": "lo"}
        process = subprocess.Popen([PYTHON, "-c", WORKER], env=environment, stdout=subprocess.PIPE)
    try:
        assert process.stdout is not None and process.stdout.readline(), "the worker has failed"
        worker = Worker(0, process.pid, diagnosis.folder)
        thread = wait_for("the probe", lambda: ask([copy.copy(worker)])[0], 60)["thread"]
        costs = []
        for _ in range(SAMPLES):
            time.sleep(0.3)
            before = read_clocks(process.pid, thread)
            answer = wait_for("a sample", lambda: ask([copy.copy(worker)], b"d")[0], 60)
            times, entries = StepTimes(0), entries_of(answer)
            times.add(answer["step_ends"], entries)
            assert times.figures() and len(entries) == 2000
            after = read_clocks(process.pid, thread)
            costs.append([end - begin for begin, end in zip(before, after, strict=True)])
    finally:
        process.kill()
        process.wait()
        shared.close()
        diagnosis.close()
    names = ("CPU of the worker's probe", "CPU of the agent", "stall of the worker's main thread")
    for name, seconds in zip(names, zip(*costs, strict=True), strict=True):
        median, share = statistics.median(seconds), 100 * statistics.mean(seconds) / SAMPLE_INTERVAL_SECONDS
        print(f"{name}: median {1000 * median:.0f} ms, most {1000 * max(seconds):.0f} ms; {share:.3f} % of the time")
    print(f"load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parts = parser.add_subparsers(dest="part", required=True)
    parts.add_parser("traces").add_argument("folder", type=pathlib.Path)
    parts.add_parser("cost")
    options = parser.parse_args()
    if options.part == "cost":
        return measure_cost()
    if not (paths := sorted(options.folder.glob("*.csv.gz"))):
        parser.error(f"{options.folder} has no file *.csv.gz")
    with Cluster(1, binary=find_release()) as cluster:
        wait_for_newest_version(cluster.nodes[0])
        for path in paths:
            replay(path, cluster.nodes[0])


if __name__ == "__main__":
    main()
