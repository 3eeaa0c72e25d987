"""How long an agent keeps its member after its own part of the job has ended.

An agent that has finished keeps it until the job has ended, or has too few nodes to go on. One that got a signal keeps
it until the workers of the other nodes have saved and ended. After the job's end, it stays until all agents have ended
their workers, because a new launch could otherwise take their ranks.
"""

from __future__ import annotations

import dataclasses
import enum
import time

from ...client import Client
from ...errors import NotFound, RallypointError
from ..membership import Message, log
from .hosts import Host
from .presence import count_agents

_SIGNAL_SPREAD_SECONDS = 2.0  # The other nodes may get the same signal this much later.
_SILENCE_SECONDS = 30.0  # Members that are reachable have elected a leader long before.
_NOTICE_SECONDS = 3.0  # A shorter wait is not logged.
_PAUSE_SECONDS_MIN, _PAUSE_SECONDS_MAX = 0.05, 1.0


class Stay(enum.Enum):
    """The value ends the sentence of the log."""

    FOR_SAVES = "while the workers of other nodes save and end"
    FOR_JOB = "until the other nodes have finished"


@dataclasses.dataclass(frozen=True)
class Others:
    """The other nodes of the run."""

    is_closed: bool = False
    are_present: bool = False
    have_workers: bool = False
    are_ending: bool = False  # Their round is over, or one of them was told to stop.
    can_go_on: bool = False

    @classmethod
    def of(cls, description: Message, own_incarnation: int) -> Others:
        run = description["run"]
        if run["state"] == "CLOSED":
            return cls(is_closed=True)
        rows = [row for row in description["members"] if int(row["node"]["incarnation"]) != own_incarnation]
        seated = [row for row in rows if row["state"] == "SEATED"]
        staying = [row for row in rows if row["state"] in ("SEATED", "WAITING", "SPARE") and not row["is_leaving"]]
        are_ending = run["state"] != "RUNNING" or any(row["is_leaving"] for row in seated)
        can_go_on = not are_ending or len(staying) >= int(run["config"]["min_nodes"])
        return cls(are_present=bool(staying), have_workers=bool(seated), are_ending=are_ending, can_go_on=can_go_on)

    def need_member(self, stay: Stay, waited: float) -> bool:
        if stay == Stay.FOR_JOB:
            return self.have_workers or self.can_go_on
        return self.have_workers and (self.are_ending or waited < _SIGNAL_SPREAD_SECONDS)


class Departure:
    def __init__(self, client: Client, hosts: list[Host], run: str, incarnation: int) -> None:
        self._client, self._hosts, self._run, self._incarnation = client, hosts, run, incarnation
        self._answered_at = time.monotonic()

    def wait_for_workers(self, stay: Stay, seconds: float) -> Others | None:
        """Returns the last that was seen of the other nodes, or None if the members are gone."""
        began, has_told = time.monotonic(), False
        while True:
            waited = time.monotonic() - began
            try:
                answer = self._client.call("/rallypoint.v1.Rendezvous/Describe", {"run": self._run}, repeatable=True)
                others, self._answered_at = Others.of(answer, self._incarnation), time.monotonic()
                if waited >= seconds or not others.need_member(stay, waited):
                    return others
            except RallypointError as error:
                if isinstance(error, NotFound) or self._are_members_gone():
                    return None
            if waited >= _NOTICE_SECONDS and not has_told:
                has_told = True
                log.warning("run %s: this agent keeps its member %s (Ctrl-C ends it)", self._run, stay.value)
            time.sleep(min(_PAUSE_SECONDS_MIN + waited / 50, _PAUSE_SECONDS_MAX))

    def wait_for_agents(self, seconds: float) -> None:
        """After the job's end, an agent that has not heard of it would wait for the members in vain."""
        began, has_told = time.monotonic(), False
        while (waited := time.monotonic() - began) < seconds:
            try:
                if not count_agents(self._client):
                    return
                self._answered_at = time.monotonic()
            except RallypointError:
                if self._are_members_gone():
                    return
            if waited >= _NOTICE_SECONDS and not has_told:
                has_told = True
                log.warning("run %s: this agent keeps its member until the other agents have ended", self._run)
            time.sleep(_PAUSE_SECONDS_MIN)

    def _are_members_gone(self) -> bool:
        reachable = sum(not host.connection_error() for host in self._hosts)
        return 2 * reachable < len(self._hosts) or time.monotonic() - self._answered_at > _SILENCE_SECONDS
