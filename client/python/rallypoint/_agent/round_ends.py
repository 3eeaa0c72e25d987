"""Why a round has ended, and which node that costs a restart."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from ..errors import InvalidArgument, NotFound, RallypointError
from .known_texts import is_worker_failure

if TYPE_CHECKING:
    from .membership import Membership, Message

_WORKER_FAILED_DOUBT = 1  # Run.cause_doubt


def previous_from_history(membership: Membership) -> Message:
    """Stands in for JoinResponse.previous, which clusters before version 3 do not send."""
    if membership.round.number:
        with contextlib.suppress(RallypointError):
            newest = int(membership.call("Jobs/Show", {"job": membership.run})["job"]["events"])
            events = membership.call("Jobs/History", {"job": membership.run, "after": max(0, newest - 4)})["events"]
            for event in reversed(events):
                if event["to"] == "JOB_RESTARTING":
                    kind = "WORKER_FAILED" if is_worker_failure(event["cause"]) else ""
                    return {"cause": event["cause"], "kind": kind}
    return {}


def has_caused_end(membership: Membership) -> bool:
    """Returns whether a worker of this node ended the round, and that costs a restart. Its workers must have ended.

    When a machine dies, the workers of other nodes fail before the cluster notices the death. So the node that
    reported the first failure waits here until each other node has rejoined or was found lost.
    """
    request = {"run": membership.run, "node": membership.name, "brief": True, "cause_of_round": membership.round.number}
    began = time.monotonic()
    while True:
        try:
            answer = membership.hold("Rendezvous/Describe", request)
        except (NotFound, InvalidArgument):  # The cluster has lost its data.
            return False
        if (ended := answer.get("ended")) and int(ended["round"]) == membership.round.number:
            return costs_restart(ended) and (ended["reporter"] or ended["culprit"]) == membership.name
        # Clusters before version 3 do not hold the call. Only one node per run polls like this.
        if not _is_suspected(membership, answer["run"]):
            return False
        answer = membership.call_patiently("Rendezvous/Describe", {"run": membership.run})
        waited = time.monotonic() - began
        is_late = waited > 0.8 * int(answer["run"]["config"]["rejoin_ms"]) / 1000  # It would lose its seat soon.
        if is_late or names_in(answer, "SEATED") <= {membership.name}:
            return _is_suspected(membership, answer["run"])
        time.sleep(0.1 + waited / 10)


def _is_suspected(membership: Membership, run: Message) -> bool:
    found = int(run["last_round"]), run["culprit"], run["cause_doubt"]
    return found == (membership.round.number, membership.name, _WORKER_FAILED_DOUBT)


def costs_restart(end: Message) -> bool:
    """Takes a RoundEnd. A hang, and a failure after which a spare takes the culprit's seat, cost only the budget."""
    return end.get("kind") == "WORKER_FAILED" and not end.get("hung") and not end.get("replaced")


def names_in(description: Message, *states: str) -> set[str]:
    return {member["node"]["name"] for member in description["members"] if member["state"] in states}
