"""Asks the cluster why a round has ended and whether another one follows, in the terms of ending_rule.py."""

from __future__ import annotations

import contextlib
import time

from ..errors import RallypointError
from .core.events import JobEnded
from .core.hosts import Members
from .core.messages import Verdict
from .core.values import JobEnd, costs_restart
from .ending_rule import Cause, NextRound
from .known_texts import NO_RESTART_LEFT
from .membership import Membership, Message

_CALL_SECONDS = 2.0
_PAUSE_SECONDS = 0.2
_PAUSE_SECONDS_PER_NODE = 0.001  # The nodes of a large job ask less often.
_CAUSES = {"WORKER_FAILED": Cause.FAILURE, "NODE_LOST": Cause.FAILURE, "NODE_LEFT": Cause.NODE_LEFT}


class Outlook:
    """Both answers can change, because the cause is provisional at first, and nodes may come."""

    def __init__(self, membership: Membership, allows_restarts: bool) -> None:
        self.cause: Cause | None = None  # None until the cluster knows of the end
        self.next_round = NextRound.FOLLOWS
        self._membership, self._round, self._allows_restarts = membership, membership.round, allows_restarts
        self._verdict = Verdict()
        self._next_at = 0.0

    def blames_for_hang(self, rank: int) -> bool:
        """Takes a rank of this node. A verdict that names only the node is about several of its ranks."""
        verdict = self._verdict
        is_hang = verdict.get("kind") not in (None, "UNKNOWN", "FAILED")
        return is_hang and verdict["node"] == self._membership.name and verdict.get("rank", rank) == rank

    def refresh(self) -> None:
        """Keeps the last answers if it is too early to ask again, or if the cluster is away."""
        if self._membership.end_cause is None or time.monotonic() < self._next_at or self.cause == Cause.TOLD_TO_STOP:
            return
        if self._membership.state.hosts.members == Members.DEAD:
            self.cause, self.next_round = Cause.FAILURE, NextRound.LACKS_NODES
            return
        with contextlib.suppress(RallypointError):
            self._ask()
        self._next_at = time.monotonic() + _PAUSE_SECONDS + _PAUSE_SECONDS_PER_NODE * self._round.nodes

    def _describe(self, node: str) -> Message:
        request = {"run": self._membership.run, "node": node, "brief": True}
        return self._membership.call("Rendezvous/Describe", request, _CALL_SECONDS)

    def _ask(self) -> None:
        membership = self._membership
        answer = self._describe(membership.name)
        run, ended = answer["run"], answer.get("ended") or {}
        if is_known := int(ended.get("round", 0)) == self._round.number:
            self.cause = Cause.HANG if ended["hung"] else _CAUSES.get(ended["kind"], Cause.PLANNED)
            self._verdict = ended.get("verdict") or Verdict()
        if run["state"] == "CLOSED":
            self.next_round = NextRound.NONE
            job = membership.call("Jobs/Show", {"job": membership.run}, _CALL_SECONDS)["job"]
            if (state := job["state"].removeprefix("JOB_")) in ("FAILED", "CANCELLED"):
                membership.core.post(JobEnded(JobEnd(membership.run, state, job["cause"])))
            if state == "CANCELLED":
                self.cause = Cause.TOLD_TO_STOP
        elif is_known and (run["over_budget"] or (costs_restart(ended) and self._ends_job(ended))):
            self.next_round = NextRound.NONE
        elif is_known and int(answer["nodes_present"]) < int(run["config"]["min_nodes"]):
            self.next_round = NextRound.LACKS_NODES
        else:
            self.next_round = NextRound.FOLLOWS

    def _ends_job(self, ended: Message) -> bool:
        """The blamed agent closes the run only when the cause is final."""
        answer = self._describe(ended["reporter"] or ended["culprit"])
        return answer["run"]["state"] == "CLOSED" or any(
            row["state"] == "SEATED" and (row["promise_reason"] == NO_RESTART_LEFT or not self._allows_restarts)
            for row in answer["members"]
        )
