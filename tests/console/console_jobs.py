"""Jobs without torch. One object plays the agents and workers of all nodes of a job, over the JSON gateway."""

import http.client
import itertools
import json
import random
import threading
import time
from collections.abc import Iterable
from typing import Any

from cluster import UNKNOWN_OUTCOME, Node, wait_for
from rally import RallyError, call

DAY_MS = 86_400_000
WORKERS_PER_NODE = 8
WAIT_SECONDS = 120
_incarnations = itertools.count(1)


def rack_of(name: str) -> str:
    digits = name.rpartition("-")[2]
    return f"rack-{int(digits) // 8 + 1:02}" if digits.isdigit() else name


def gpus(first: int, count: int) -> list[str]:
    return [f"gpu-{number:02}" for number in range(first, first + count)]


def start_call(member: Node, path: str, body: dict[str, Any]) -> http.client.HTTPConnection:
    """Sends a call that the member holds, and leaves its answer unread."""
    connection = http.client.HTTPConnection("127.0.0.1", member.client_port, timeout=WAIT_SECONDS)
    connection.request("POST", "/rallypoint/v1" + path, json.dumps(body))
    return connection


class Job:
    """The first worker of each node reports, every `report_seconds`."""

    def __init__(
        self, member: Node, name: str, size: int, steps_per_report: int = 4, report_seconds: float = 0.25, **config: int
    ) -> None:
        self.member, self.name = member, name
        self.steps_per_report, self.report_seconds = steps_per_report, report_seconds
        # Only a connection that breaks makes a node lost, however busy the machine is.
        self.config = {"min_nodes": size, "max_nodes": size, "heartbeat_ms": DAY_MS, "rejoin_ms": DAY_MS, **config}
        self.incarnations: dict[str, int] = {}
        self.calls: dict[str, http.client.HTTPConnection] = {}  # the Join or Watch that each agent has open
        self.ranks: dict[str, int] = {}
        self.round = self.attempt = self.step = 0
        self.lags: dict[str, int] = {}
        self.slow: set[str] = set()  # These nodes make half as many steps. Afterwards they catch up.
        self.stopping = threading.Event()
        self.workers: threading.Thread | None = None

    def join(self, names: Iterable[str]) -> "Job":
        for name in names:
            is_back = name in self.incarnations
            incarnation = self.incarnations.setdefault(name, next(_incarnations))
            node = {
                "name": name,
                "incarnation": incarnation,
                "local_world_size": WORKERS_PER_NODE,
                "topology": [rack_of(name)],
            }
            node["address"] = f"10.0.4.{name[4:].lstrip('0') or 0}" if name.startswith("gpu-") else name
            request = {"run": self.name, "node": node, "config": self.config, "after_round": self.round * is_back}
            self.replace_call(name, "/rendezvous/join", request)
        return self

    def replace_call(self, name: str, path: str, request: dict[str, Any]) -> None:
        """The old call has been answered, so closing its connection does not make the node lost."""
        old = self.calls.get(name)
        self.calls[name] = start_call(self.member, path, request)
        if old:
            old.close()

    def begin_round(self) -> "Job":
        self.ranks = {}
        for name, connection in list(self.calls.items()):
            answer = json.loads(connection.getresponse().read())
            assert "round" in answer, answer
            self.round, self.attempt = int(answer["round"]["number"]), int(answer["round"]["attempt"])
            self.ranks[name] = answer["seat"].get("first_rank", 0)
            agent = {"run": self.name, "node": name, "incarnation": self.incarnations[name]}
            self.replace_call(name, "/rendezvous/watch", {**agent, "round": self.round, "seen": answer["serial"]})
        return self

    def train(self) -> "Job":
        self.stopping.clear()
        self.workers = threading.Thread(target=self.report_until_stopped, daemon=True)
        self.workers.start()
        return self

    def report_until_stopped(self) -> None:
        jitter = random.Random(self.name)
        while not self.stopping.is_set():
            try:
                self.report()
            except (*UNKNOWN_OUTCOME, RallyError):
                pass  # The member is away, or the job was cancelled.
            self.stopping.wait(self.report_seconds * jitter.uniform(0.85, 1.15))

    def report(self) -> None:
        step, half = self.step + self.steps_per_report, self.steps_per_report // 2
        for name in self.ranks:
            self.lags[name] = max(0, self.lags.get(name, 0) + (half if name in self.slow else -2 * half))
        workers = [
            {
                "rank": rank,
                "node": name,
                "step": step - self.lags[name],
                "data": json.dumps({"loss": round(9 / step**0.2, 3)}),
            }
            for name, rank in self.ranks.items()
        ]
        requests = [{"job": self.name, "attempt": self.attempt, "worker": worker} for worker in workers]
        for connection in [start_call(self.member, "/jobs/report", request) for request in requests]:
            connection.getresponse().read()
            connection.close()
        self.step = step

    def count_steps(self, *marks: tuple[int, float]) -> None:
        """The first agent has counted so many optimizer steps, so many seconds ago."""
        request = {"job": self.name, "attempt": self.attempt, "node": next(iter(self.ranks)), "counts": [marks[-1][0]]}
        timed = [{"count": count, "age_us": int(age * 1e6)} for count, age in marks]
        call(self.member, "/jobs/steps", {**request, "marks": timed})

    def run_steps(self, steps: int) -> None:
        wanted = self.step + steps
        wait_for(
            f"step {wanted} of {self.name}", lambda: self.step >= wanted, WAIT_SECONDS + steps * self.report_seconds
        )

    def stop_workers(self) -> None:
        self.stopping.set()
        if self.workers:
            self.workers.join()

    def await_break(self) -> None:
        for connection in self.calls.values():
            news = json.loads(connection.getresponse().read())
            assert news.get("broken"), news

    def lose(self, name: str) -> None:
        self.stop_workers()
        self.calls.pop(name).close()
        del self.incarnations[name]
        self.await_break()

    def fail_worker(self, name: str, error: str) -> None:
        self.stop_workers()
        call(self.member, "/rendezvous/fail", {"run": self.name, "node": name, "round": self.round, "reason": error})
        self.await_break()

    def finish(self) -> None:
        self.stop_workers()
        for name, incarnation in self.incarnations.items():
            call(
                self.member,
                "/rendezvous/leave",
                {"run": self.name, "node": name, "incarnation": incarnation, "finished": True},
            )

    def summary(self) -> dict[str, Any]:
        return call(self.member, "/jobs/detail", {"job": self.name})["summary"]

    def wait_trouble(self, trouble: str) -> None:
        def has_it() -> bool:
            time.sleep(0.2)  # wait_for alone would ask a hundred times a second.
            return self.summary().get("trouble", "NONE") == trouble

        wait_for(f"{self.name} has the trouble {trouble}", has_it, WAIT_SECONDS)

    def close(self) -> None:
        self.stop_workers()
        for connection in self.calls.values():
            connection.close()
