"""A scripted job whose agents give evidence: all workers wait for one of them."""

from typing import Any

from cluster import wait_for
from rally import call
from scripted_job import ScriptedJob

WAITING_STACK = "torch/distributed/distributed_c10d.py:2810 in all_reduce\ntrain.py:50 in step\ntrain.py:90 in main"


class HangingJob(ScriptedJob):
    def join(self, agent: str, deadline: float | None = None) -> Any:
        node = {"name": agent, "incarnation": 1, "local_world_size": self.workers, "gives_evidence": True}
        after_round = self.round if agent in self.first_ranks else 0
        request = {"run": self.name, "node": node, "config": self.config, "after_round": after_round}
        return call(self.node, "/rendezvous/join", request, timeout=60, deadline=deadline)

    def inquiry(self) -> dict[str, Any]:
        answer: dict[str, Any] = call(self.node, "/jobs/inquiry", {"job": self.name, "attempt": self.attempt})
        return answer

    def send(self, agent: str, **what: Any) -> None:
        call(self.node, "/jobs/evidence", {"job": self.name, "attempt": self.attempt, "node": agent, **what})

    def hang(self, late_rank: int, location: str, sequence: int = 12, still_ms: int = 10) -> None:
        """Answers the cluster's inquiries until the verdict names the rank."""

        def is_named() -> bool:
            self.send(next(iter(self.first_ranks)), suspects=True)
            number = self.inquiry().get("inquiry", 0)
            for agent, first in self.first_ranks.items():
                evidence = {
                    "groups": [{"name": "0", "ranks": [{"count": len(self.first_ranks) * self.workers}]}],
                    "stacks": [WAITING_STACK, f"{location}\ntrain.py:88 in main"],
                    "workers": [
                        {**_worker(rank, late_rank, location, sequence), "still_ms": still_ms}
                        for rank in range(first, first + self.workers)
                    ],
                }
                self.send(agent, inquiry=number, evidence=evidence)
            return bool(self.inquiry().get("verdict", {}).get("rank") == late_rank)

        wait_for("the verdict", is_named, 120)

    def raise_error(self, agent: str, reason: str, **failure: Any) -> None:
        request = {"run": self.name, "node": agent, "round": self.round, "reason": reason}
        call(self.node, "/rendezvous/fail", {**request, "failure": {"has_exception": True, **failure}})


def _worker(rank: int, late_rank: int, location: str, sequence: int) -> dict[str, Any]:
    worker = {"rank": rank, "state": "STILL", "knows_operations": True}
    if rank == late_rank:
        return {**worker, "location": location, "stack": 1, "cpu_percent": 0}
    return {**worker, "stack": 0, "operations": [{"sequence": sequence, "name": "all_reduce"}]}
