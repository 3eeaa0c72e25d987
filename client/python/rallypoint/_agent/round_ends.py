"""Why a round has ended, and which node that costs a restart."""

from __future__ import annotations

import contextlib
import time
from typing import Any, Protocol

from ..errors import InvalidArgument, NotFound, RallypointError
from .known_texts import is_worker_failure

Message = dict[str, Any]  # a protobuf message as JSON
_WORKER_FAILED_DOUBT = 1  # Run.cause_doubt


class Node(Protocol):
    """All that these functions need of the membership."""

    run: str
    name: str

    def call(self, method: str, request: Message, timeout: float | None = None) -> Message: ...

    def call_patiently(self, method: str, request: Message) -> Message: ...

    def hold(self, method: str, request: Message) -> Message: ...


def previous_from_history(node: Node, round_number: int) -> Message:
    """Stands in for JoinResponse.previous, which clusters before version 3 do not send."""
    if round_number:
        with contextlib.suppress(RallypointError):
            newest = int(node.call("Jobs/Show", {"job": node.run})["job"]["events"])
            events = node.call("Jobs/History", {"job": node.run, "after": max(0, newest - 4)})["events"]
            for event in reversed(events):
                if event["to"] == "JOB_RESTARTING":
                    kind = "WORKER_FAILED" if is_worker_failure(event["cause"]) else ""
                    return {"cause": event["cause"], "kind": kind}
    return {}


def has_caused_end(node: Node, round_number: int) -> bool:
    """Returns whether a worker of this node ended the round, and that costs a restart. Its workers must have ended.

    When a machine dies, the workers of other nodes fail before the cluster notices the death. So the node that
    reported the first failure waits here until each other node has rejoined or was found lost.
    """
    request = {"run": node.run, "node": node.name, "brief": True, "cause_of_round": round_number}
    began = time.monotonic()
    while True:
        try:
            answer = node.hold("Rendezvous/Describe", request)
        except (NotFound, InvalidArgument):  # The cluster has lost its data.
            return False
        if (ended := answer.get("ended")) and int(ended["round"]) == round_number:
            return costs_restart(ended) and (ended["reporter"] or ended["culprit"]) == node.name
        # Clusters before version 3 do not hold the call. Only one node per run polls like this.
        if not _is_suspected(node, round_number, answer["run"]):
            return False
        answer = node.call_patiently("Rendezvous/Describe", {"run": node.run})
        waited = time.monotonic() - began
        is_late = waited > 0.8 * int(answer["run"]["config"]["rejoin_ms"]) / 1000  # It would lose its seat soon.
        if is_late or names_in(answer, "SEATED") <= {node.name}:
            return _is_suspected(node, round_number, answer["run"])
        time.sleep(0.1 + waited / 10)


def _is_suspected(node: Node, round_number: int, run: Message) -> bool:
    found = int(run["last_round"]), run["culprit"], run["cause_doubt"]
    return found == (round_number, node.name, _WORKER_FAILED_DOUBT)


def costs_restart(end: Message) -> bool:
    """Takes a RoundEnd. A hang, and a failure after which a spare takes the culprit's seat, cost only the budget."""
    return end.get("kind") == "WORKER_FAILED" and not end.get("hung") and not end.get("replaced")


def names_in(description: Message, *states: str) -> set[str]:
    return {member["node"]["name"] for member in description["members"] if member["state"] in states}
