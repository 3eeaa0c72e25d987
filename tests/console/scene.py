#!/usr/bin/python3
"""Fills a cluster with jobs that wait, restart, straggle, hang and finish, and with keys and a lock.

tests/console/scene.py                   starts three members with this scene, and prints the console's address
tests/console/scene.py --files FOLDER    serves the files of the console from FOLDER, through a proxy
"""

import argparse
import concurrent.futures
import json
import pathlib
import signal
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))

from cluster import Cluster, Node
from console_jobs import Job, gpus, start_call
from console_proxy import Proxy
from rally import call, encode
from v3 import V3

ECC_ERROR = "rank 59 exited with code 1: RuntimeError: CUDA error: uncorrectable ECC error encountered"
# Above 2^53, so a page that turned it into a JavaScript number would show another lease.
LOCK_LEASE = 0x7FED_CBA9_8765_4321


class Scene:
    """A scene for people is larger and takes three minutes, so that its plots have something to show."""

    def __init__(self, member: Node, is_for_people: bool = False) -> None:
        self.member, self.is_for_people = member, is_for_people
        self.jobs: dict[str, Job] = {}
        # At least six reports, so that the order of their arrival cannot end a lag and begin it again.
        self.straggler_steps = 100 if is_for_people else 24

    def play(self) -> "Scene":
        parts = [
            self.add_waiting,
            self.add_restarted,
            self.add_recovered,
            self.add_hanging,
            self.add_ended,
            self.add_keys,
        ]
        with concurrent.futures.ThreadPoolExecutor(len(parts)) as pool:
            for done in [pool.submit(part) for part in parts]:
                done.result()
        return self

    def close(self) -> None:
        for job in self.jobs.values():
            job.close()

    def job(self, name: str, nodes: list[str], size: int = 0, **config: int) -> Job:
        if self.is_for_people:
            config = {"steps_per_report": 4 + 2 * len(name), "report_seconds": 1, **config}
        else:
            config = {"reconnect_ms": 200, **config}
        self.jobs[name] = Job(self.member, name, size or len(nodes), **config)
        return self.jobs[name].join(nodes)

    def run(self, job: Job, seconds_for_people: int) -> None:
        job.run_steps(job.steps_per_report * (seconds_for_people if self.is_for_people else 6))

    def restart(self, job: Job, nodes: list[str]) -> None:
        """The workers go on from a checkpoint. The pauses stand for stopping them and for loading the model."""
        job.step -= job.steps_per_report * (5 if self.is_for_people else 3)
        time.sleep(2 * self.is_for_people)
        job.join(nodes).begin_round()
        time.sleep(4 * self.is_for_people)
        job.train()

    def add_waiting(self) -> None:
        self.job("llama", gpus(64, 6), size=8, join_timeout_ms=3_600_000)
        call(self.member, "/jobs/submit", {"job": "nightly-eval"})
        self.job("tokenizer", gpus(72, 2)).begin_round()  # It never reports.

    def add_restarted(self) -> None:
        nodes = gpus(0, 47) if self.is_for_people else [*gpus(6, 3), "gpu-22"]
        job = self.job("resnet", nodes, straggler_steps=self.straggler_steps).begin_round().train()
        call(self.member, "/jobs/param/set", {"job": job.name, "name": "lr", "value": encode("0.0003")})
        self.run(job, 35)
        job.fail_worker("gpu-07", ECC_ERROR)
        self.restart(job, nodes)
        self.run(job, 40)
        job.lose("gpu-07")
        self.restart(job, [name for name in nodes if name != "gpu-07"] + ["gpu-47"])
        self.run(job, 30)
        job.slow.add("gpu-22")
        self.run(job, 20)
        job.wait_trouble("STRAGGLER")

    def add_recovered(self) -> None:
        job = self.job("bert", gpus(56, 4), straggler_steps=self.straggler_steps).begin_round().train()
        self.run(job, 60)
        job.slow.add("gpu-57")
        job.wait_trouble("STRAGGLER")
        job.slow.clear()
        job.wait_trouble("NONE")

    def add_hanging(self) -> None:
        job = self.job("whisper", gpus(80, 4)).begin_round().train()
        self.run(job, 100)
        job.stop_workers()
        for rank in range(3):
            barrier = {"job": job.name, "attempt": job.attempt, "name": "checkpoint", "party": str(rank), "size": 4}
            job.calls[f"barrier {rank}"] = start_call(self.member, "/jobs/barrier", barrier)
        job.wait_trouble("STALLED")

    def add_ended(self) -> None:
        nodes = ["gpu-07", "gpu-60"]
        job = self.job("vit", nodes).begin_round().train()
        self.run(job, 20)
        job.fail_worker("gpu-07", ECC_ERROR)
        self.restart(job, nodes)
        self.run(job, 40)
        job.finish()
        job = self.job("diffusion", gpus(88, 2), restart_budget=0).begin_round().train()
        self.run(job, 10)
        job.stop_workers()
        job.calls.pop("gpu-89").close()

    def add_keys(self) -> None:
        v3 = V3(self.member)
        v3.put("config/lr", "0.001")
        v3.put("config/lr", "0.0003")
        v3.put(
            "config/model",
            json.dumps({"layers": 48, "seed": 2**63 - 1, "optimizer": {"name": "adamw", "betas": [0.9, 0.95]}}),
        )
        for name in gpus(0, 96 if self.is_for_people else 4):
            v3.put(f"nodes/{name}", json.dumps({"gpus": 8, "driver": "550.54", "log": "." * 900}))
        for revision in range(8):
            v3.put("checkpoints/manifest", str(revision) * 60_000)
        for lease in (LOCK_LEASE, 77):  # The holder has the older key, and not the first one.
            v3.post("/lease/grant", {"ID": lease, "TTL": 3600})
            v3.put(f"deploy/{lease:x}", "", lease=lease)
        self.member.put("/torch/elastic/rendezvous/stock-run", "a pickle", ttl=7200)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--files", type=pathlib.Path)
    options = parser.parse_args()
    with Cluster(3) as cluster:
        member = cluster.nodes[0]
        address = Proxy(member.client_port, files=options.files).url if options.files else member.client_url
        print(f"The console is at {address}/console/. Ctrl-C ends it.", flush=True)
        scene = Scene(member, is_for_people=True)  # The connections of the agents end with this object.
        scene.play()
        signal.pause()


if __name__ == "__main__":
    main()
