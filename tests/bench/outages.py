#!/usr/bin/python3
"""Jobs with on_lost=peers while their cluster is away.

    RALLYPOINT_TORCH_PYTHON=.../bin/python tests/bench/outages.py training [--seconds 900] [--silent]
    .../bin/python tests/bench/outages.py calls [--agents 256]

training  Two nodes train with DDP and gloo at five steps a second. Each step calls report() and should_save(), and every
          100th creates a process group. The only member is killed, or stopped with --silent, and never returns. A wait
          is the time between two steps of a rank, without the script's own pause. The same steps then run undisturbed.
calls     The agents' own fence, rule and threads with PyTorch's TCPStore, but without workers or a cluster. Rank 0 has
          a process of its own, and the others share four. All are suspended at one moment, and attend for 20 s.
          Torch looks up a name for each connection. If that is slow, use a network namespace with only loopback.
"""

import argparse
import json
import logging
import multiprocessing
import os
import pathlib
import resource
import sys
import tempfile
import time
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import Cluster, find_release, wait_for
from torch_job import PACKAGE, package_environment
from training import Training

os.environ.update(package_environment(), GLOO_SOCKET_IFNAME="lo")
sys.path.insert(0, str(PACKAGE))
from rallypoint import _torch_versions
from rallypoint._agent.attendance import Attendance, Place
from rallypoint._agent.core.effects import Freeze, Thaw
from rallypoint._agent.core.events import News, Withdraw
from seated_cores import seated_core

PAUSE_SECONDS = 0.2
CALL_SECONDS = 20
WORKER = """
import json, pathlib, sys, time
import rallypoint, torch, torch.distributed as dist
folder, steps, pause = pathlib.Path(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])
dist.init_process_group("gloo")
torch.manual_seed(dist.get_rank())
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(8, 1))
optimizer, job = torch.optim.SGD(model.parameters(), 0.001), rallypoint.Job.current()
waits = []
for step in range(steps):
    began = time.monotonic()
    optimizer.zero_grad()
    (model(torch.randn(4, 8)) - torch.randn(4, 1)).square().mean().backward()
    optimizer.step()
    job.report(step)
    job.should_save()
    if step % 100 == 99:
        dist.barrier(group := dist.new_group())
        dist.destroy_process_group(group)
    if step == 10:
        (folder / "started").touch()
    time.sleep(pause)
    waits.append(time.monotonic() - began - pause)
result = {"waits": waits[10:], "weights": [part.tolist() for part in model.parameters()]}
(folder / f"rank{dist.get_rank()}.json").write_text(json.dumps(result))
dist.barrier()
dist.destroy_process_group()
"""


def train(steps: int, fault: str) -> list[Any]:
    """Returns each rank's result."""
    with tempfile.TemporaryDirectory() as name, Cluster(1, binary=find_release()) as cluster:
        folder, member = pathlib.Path(name), cluster.nodes[0]
        (folder / "worker.py").write_text(WORKER)
        script = [str(folder / "worker.py"), name, str(steps), str(PAUSE_SECONDS if fault else 0)]
        job = Training(folder, "2", f"127.0.0.1:{member.client_port}", conf=fault and "on_lost=peers", script=script)
        try:
            for node in "ab":
                job.start_agent(node)
            wait_for("the first steps", (folder / "started").exists, 180)
            began, lines = time.monotonic(), job.output().count("\n")
            if fault:
                getattr(member, fault)()
            codes = [agent.wait(2 * steps * PAUSE_SECONDS + 120) for agent in job.agents.values()]
            assert codes == [0, 0], job.log_tail()
            if fault:
                lines = job.output().count("\n") - lines
                print(
                    f"both agents exit with 0 after {time.monotonic() - began:.0f} s of outage and {lines} lines of log"
                )
            return [json.loads((folder / f"rank{rank}.json").read_text()) for rank in range(2)]
        finally:
            job.stop()
            member.kill()


def measure_training(seconds: float, is_silent: bool) -> None:
    steps = 10 + round(seconds / PAUSE_SECONDS)
    results = train(steps, "pause" if is_silent else "kill")
    for rank, result in enumerate(results):
        longest = ", ".join(f"{wait:.2f} s" for wait in sorted(result["waits"], reverse=True)[:3])
        print(f"rank {rank}: the longest waits in {steps} steps are {longest}", flush=True)
    assert results[0]["weights"] == train(steps, "")[0]["weights"], "the weights differ"
    print("the weights equal those of an undisturbed run")


def attend(ranks: range, agents: int, place: Place, start: Any, results: Any) -> None:
    """Puts the seconds until all these agents had a lease, their later freezes, and their calls into `results`."""
    logging.disable()
    cores = [seated_core(rank, agents) for rank in ranks]
    changes: list[list[float]] = [[] for _ in ranks]
    for core, times in zip(cores, changes):
        # A freeze is repeated while it lasts.
        core.execute_with(Freeze, lambda _, times=times: len(times) % 2 or times.append(time.monotonic()))
        core.execute_with(Thaw, lambda _, times=times: times.append(time.monotonic()))
    attendances = [Attendance(core, place) for core in cores]
    start.wait(300)
    began = time.monotonic()
    for core in cores:
        core.post(News("suspended"))
    time.sleep(CALL_SECONDS)
    freezes = sum(len(times[2::2]) for times in changes)
    results.put((max(times[1] for times in changes) - began, freezes, attendances[0].roll_call.result.number))
    for core in cores:
        core.post(Withdraw())
    for attendance in attendances:
        attendance.wait_closed()


def measure_calls(agents: int) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    store, context = _torch_versions.serve(0), multiprocessing.get_context("fork")
    shares = [range(first, agents, 4) for first in range(1, min(5, agents))]
    start, results = context.Barrier(len(shares) + 1), context.Queue()
    arguments = (agents, Place("127.0.0.1", store.port, "bench"), start, results)
    processes = [context.Process(target=attend, args=(share, *arguments), daemon=True) for share in shares]
    for process in processes:
        process.start()
    attend(range(1), *arguments)
    seconds, freezes, calls = zip(*(results.get(timeout=60) for _ in range(len(shares) + 1)))
    for process in processes:
        process.join()
    print(
        f"{agents} agents: all have a lease after {max(seconds):.2f} s; {min(calls)} calls in {CALL_SECONDS} s, ",
        end="",
    )
    print(f"{sum(freezes)} expired leases, {store.num_keys()} keys")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=["training", "calls"])
    parser.add_argument("--seconds", type=float, default=900)
    parser.add_argument("--silent", action="store_true")
    parser.add_argument("--agents", type=int, default=256)
    options = parser.parse_args()
    measure_calls(options.agents) if options.part == "calls" else measure_training(options.seconds, options.silent)
