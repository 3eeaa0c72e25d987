#!/usr/bin/python3
"""What counted steps cost.

    RALLYPOINT_TORCH_PYTHON=.../bin/python tests/bench/steps.py [hook] [cluster]

hook     The time that counting adds to optimizer.step(), with an optimizer that does nothing, 30 frames deep.
cluster  The CPU time of three members together while 10,000 simulated nodes with 8 workers report as agents do, in jobs
         of several sizes. They share 300 connections of our library, and send no heartbeats. The idle time is shown beside it.
"""

import argparse
import asyncio
import os
import pathlib
import resource
import subprocess
import sys
import time
import types
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import Cluster, find_release, wait_for_newest_version
from torch_job import PACKAGE, PYTHON, package_environment

os.environ.update(package_environment())
sys.path.insert(0, str(PACKAGE))
import rallypoint.aio
from rallypoint._agent.hangs import Diagnosis
from rallypoint._agent.steps import _MARK_SECONDS, _SharedCounts, first_report_seconds

NODES = 10_000
STEPS_PER_SECOND = 4
HOOK = """
import statistics, sys, time, timeit, torch
class Idle(torch.optim.Optimizer):
    def step(self):
        pass
optimizer = Idle([torch.zeros(1)], {})
hooks = sys.modules["torch.optim.optimizer"]._global_optimizer_post_hooks
ours = dict(hooks)
def measure(depth, wanted):
    if depth:
        return measure(depth - 1, wanted)
    hooks.clear()
    hooks.update(wanted)
    return timeit.timeit(optimizer.step, number=10_000, timer=time.thread_time) * 100
pairs = [(measure(30, {}), measure(30, ours)) for _ in range(21)]
added = statistics.median(counted - plain for plain, counted in pairs)
print(f"counting adds {added:.1f} µs to {min(pairs)[0]:.1f} µs a step (the median of 21 pairs of 10,000 steps)")
"""


def measure_hook() -> None:
    diagnosis = Diagnosis(types.SimpleNamespace(run="bench", asks_for_diagnosis=True), None)
    with diagnosis.starting(None, types.SimpleNamespace(spec=types.SimpleNamespace(entrypoint=PYTHON))):
        shared = _SharedCounts(diagnosis.folder, 0, 1)
        subprocess.run([PYTHON, "-c", HOOK], env={**os.environ, "RANK": "0"}, check=True)
    assert shared.read()[0][0] == 210_000
    diagnosis.close()


class Agent:
    reports = 0

    def __init__(self, client: Any, job: str, name: str) -> None:
        self.client, self.job, self.name = client, job, name
        self.joined: Any = None

    async def call(self, method: str, request: dict[str, Any]) -> Any:
        return await self.client._native.request("/rallypoint.v1." + method, request, 60, True)

    async def join(self, size: int, delay: float) -> None:
        await asyncio.sleep(delay)
        config = {"min_nodes": size, "max_nodes": size, "heartbeat_ms": 86_400_000, "reconnect_ms": 86_400_000}
        node = {"name": self.name, "incarnation": 1, "local_world_size": 8}
        self.joined = await self.call("Rendezvous/Join", {"run": self.job, "node": node, "config": config})

    async def report(self, began: float, delay: float) -> None:
        wait, sent = delay + first_report_seconds(self.joined["seat"].get("group_rank", 0)), 1
        while wait:
            await asyncio.sleep(wait)
            count = 1 + int((time.monotonic() - began) * STEPS_PER_SECOND)
            counts = [*range(sent, count, int(_MARK_SECONDS * STEPS_PER_SECOND))][-63:] + [count]
            marks = [{"count": one, "age_us": (count - one) * 1_000_000 // STEPS_PER_SECOND} for one in counts]
            request = {"job": self.job, "attempt": self.joined["round"]["attempt"], "node": self.name}
            answer = await self.call("Jobs/CountSteps", {**request, "counts": [count] * 8, "marks": marks})
            wait, sent = answer.get("next_ms", 0) / 1000, count
            Agent.reports += 1


async def load(cluster: Cluster, size: int, seconds: float) -> None:
    async def measure(length: float) -> str:
        reports, cpu = Agent.reports, sum(node.cpu_seconds() for node in cluster.nodes)
        await asyncio.sleep(length)
        used = sum(node.cpu_seconds() for node in cluster.nodes) - cpu
        return f"{100 * used / length:.1f} % of a core for {(Agent.reports - reports) / length:.0f} reports/s"

    clients = [rallypoint.aio.Client(f"127.0.0.1:{cluster.nodes[i % 3].client_port}") for i in range(300)]
    agents = [Agent(clients[i % len(clients)], f"job{i // size}", f"node{i}") for i in range(NODES)]
    await asyncio.gather(*(agent.join(size, i / 2000) for i, agent in enumerate(agents)))
    await asyncio.sleep(5)
    idle = await measure(10)
    # The jobs make their first steps within 10 s.
    began = time.monotonic()
    tasks = [asyncio.create_task(agent.report(began, 0.01 + i // size * size / 1000)) for i, agent in enumerate(agents)]
    await asyncio.sleep(15)
    print(f"{NODES // size} jobs of {size} nodes: {await measure(seconds)}; idle: {idle}", flush=True)
    for task in tasks:
        if not task.cancel():
            task.result()
    for client in clients:
        await client.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=["hook", "cluster"])
    parser.add_argument("--sizes", type=int, nargs="+", default=[NODES, 8, 1])
    parser.add_argument("--seconds", type=float, default=400)
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    if "hook" in options.parts:
        measure_hook()
    for size in options.sizes if "cluster" in options.parts else []:
        with Cluster(3, binary=find_release()) as cluster:
            wait_for_newest_version(cluster.nodes[0])
            asyncio.run(load(cluster, size, options.seconds))


if __name__ == "__main__":
    main()
