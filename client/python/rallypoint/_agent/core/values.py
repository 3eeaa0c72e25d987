"""The values that events, effects and the parts of the state share."""

from __future__ import annotations

import dataclasses
from typing import Any

from ..._visible import visible
from ..known_texts import is_plain_cancellation

SAVE_SECONDS = 600.0  # the default of save_timeout
UNIMPLEMENTED = 12  # gRPC's code
_VERBS = {"SUCCEEDED": "has succeeded", "FAILED": "has failed", "CANCELLED": "was cancelled", "CLOSED": "was closed"}


@dataclasses.dataclass(frozen=True)
class Settings:
    run: str
    name: str
    incarnation: int
    is_fenced: bool = True  # False with on_lost=continue
    watches_outages: bool = False
    min_nodes: int = 1
    join_seconds: float = 600.0
    save_seconds: float = SAVE_SECONDS
    reruns: bool = True  # restart_after_signal
    embedded_hosts: str = ""  # as in --rdzv_endpoint; empty for a cluster
    are_tasks_final: bool = False  # Nobody starts an agent of this job again.
    ends_with_lost_node: bool = False  # The command was written for a backend that replaces no node.


@dataclasses.dataclass(frozen=True)
class Round:
    serial: int = 0  # counts this agent's seats, because a cluster that has lost its data gives a number out again
    number: int = 0
    attempt: int = 0
    nodes: int = 0
    world_size: int = 0
    rank: int = 0  # of this node
    previous_cause: str = ""  # why the round before ended
    follows_worker_failure: bool = False


@dataclasses.dataclass(frozen=True)
class JobEnd:
    job: str
    state: str  # a final state of the job, or CLOSED for a run that has outlived its job
    cause: str

    def __str__(self) -> str:
        has_cause = self.cause and not is_plain_cancellation(self.cause)
        return f"job {self.job} {_VERBS[self.state]}" + (f": {visible(self.cause)}" if has_cause else "")


def costs_restart(end: dict[str, Any]) -> bool:
    """Takes a RoundEnd. A hang, and a failure after which a spare takes the culprit's seat, cost only the budget."""
    return end.get("kind") == "WORKER_FAILED" and not end.get("hung") and not end.get("replaced")
