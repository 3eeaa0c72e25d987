"""A job whose agents and workers are played by single calls, so that a test decides each event."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

from cluster import Node
from rally import call

HOUR_MS = 3_600_000


class ScriptedJob:
    """Its agents hold no call open, so they get an hour before they count as lost."""

    def __init__(self, node: Node, name: str, workers: int = 1, **config: int) -> None:
        self.node, self.name, self.workers = node, name, workers
        self.config = {"heartbeat_ms": HOUR_MS, "reconnect_ms": HOUR_MS, **config}
        self.round, self.attempt = 0, 0
        self.first_ranks: dict[str, int] = {}

    def join(self, agent: str, deadline: float | None = None) -> Any:
        node = {"name": agent, "incarnation": 1, "local_world_size": self.workers}
        after_round = self.round if agent in self.first_ranks else 0
        request = {"run": self.name, "node": node, "config": self.config, "after_round": after_round}
        return call(self.node, "/rendezvous/join", request, timeout=60, deadline=deadline)

    def meet(self, *agents: str) -> None:
        """These agents join the next round."""
        with ThreadPoolExecutor(len(agents)) as pool:
            answers = list(pool.map(self.join, agents))
        self.round, self.attempt = int(answers[0]["round"]["number"]), int(answers[0]["round"]["attempt"])
        self.first_ranks = {
            agent: answer["seat"].get("first_rank", 0) for agent, answer in zip(agents, answers, strict=True)
        }

    def report(self, step: int, *agents: str) -> None:
        """The workers of these agents, or of all, report the step."""
        for agent in agents or self.first_ranks:
            for rank in range(self.first_ranks[agent], self.first_ranks[agent] + self.workers):
                worker = {"rank": rank, "node": agent, "step": step}
                call(self.node, "/jobs/report", {"job": self.name, "attempt": self.attempt, "worker": worker})

    def sample(self, times: list[dict[str, int]]) -> None:
        """All agents answer the round's first sample. `times` has a RankTimes for each rank."""
        job = {"job": self.name, "attempt": self.attempt}
        call(self.node, "/jobs/sample", {**job, "node": next(iter(self.first_ranks))})
        for agent, first in self.first_ranks.items():
            ranks = times[first : first + self.workers]
            call(self.node, "/jobs/sample", {**job, "node": agent, "sample": 1, "times": {"ranks": ranks}})

    def fail(self, agent: str, reason: str) -> None:
        call(self.node, "/rendezvous/fail", {"run": self.name, "node": agent, "round": self.round, "reason": reason})

    def finish(self) -> None:
        for agent in self.first_ranks:
            call(self.node, "/rendezvous/leave", {"run": self.name, "node": agent, "finished": True})
