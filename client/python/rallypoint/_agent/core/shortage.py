"""Gives up a job that has too few nodes, if nobody is expected to start its agents again. That frees its machines.

Under Slurm, only an agent that has left, or whose connection has closed, is known to be gone. A silent one may return.
A static job without restarts has waited for it already (embedded/silent_nodes.py), so there every loss is final.
"""

from __future__ import annotations

import dataclasses
from typing import NamedTuple

from ..._visible import visible
from ..known_texts import is_agent_gone
from .effects import Call, HostsSeen, ProbeHosts, Task
from .events import Done, Event, Tick
from .messages import DescribeRequest, RunResponse
from .seat import Seat
from .turn import Turn
from .values import Settings

_PAUSE_SECONDS = 1.0
_PAUSE_SECONDS_PER_NODE = 0.02  # An answer has a row for each node, so the nodes of a large job ask less often.
_CALL_SECONDS = 3.0
_NAMES_MAX = 3


class _Limit(NamedTuple):
    seconds: float
    reason: str
    is_any_loss_final: bool = False


# A spare may be on its way.
_OF_SLURM = _Limit(30.0, "Slurm does not start a lost task again; set join_timeout in --rdzv_conf to wait longer")
# With the time to notice a death and to end the workers, such a job ends within 30 s.
_OF_STATIC = _Limit(
    15.0, "To wait longer for a node's return, set --max_restarts, or join_timeout in --rdzv_conf", True
)


def _limit(settings: Settings, seat: Seat) -> _Limit | None:
    """Before its first round, the backend `static` waits too."""
    if settings.ends_with_lost_node and seat.round.number:
        return _OF_STATIC
    return _OF_SLURM if settings.are_tasks_final else None


@dataclasses.dataclass
class Shortage:
    failure: str = ""  # set while the agent must not wait any longer
    since: float | None = None
    are_hosts_gone: bool = False  # by the newest probe
    ask_at: float | None = None  # None while this node works
    task: Task | None = None

    def take(self, event: Event, turn: Turn, seat: Seat, has_left: bool, has_no_work: bool) -> None:
        """`has_no_work` says that the workers are frozen, or must end. Dead members tell of no round's end."""
        if (limit := _limit(turn.settings, seat)) is None:
            return
        if has_left or seat.is_closed or not (seat.is_waiting or seat.end_cause is not None or has_no_work):
            self.failure, self.since, self.ask_at, self.task, self.are_hosts_gone = "", None, None, None, False
        elif self.ask_at is None:
            self._note("", turn, limit)
        elif isinstance(event, Tick) and self.task is None and turn.now >= self.ask_at:
            self.task = turn.do(ProbeHosts())  # A call to dead members would take its whole time.
        elif isinstance(event, Done) and event.task is self.task:
            self._take_answer(event, turn, limit)

    def _describe(self, turn: Turn, is_brief: bool) -> None:
        request = DescribeRequest(run=turn.settings.run, node=turn.settings.name, brief=is_brief)
        self.task = turn.do(Call("Rendezvous/Describe", request, _CALL_SECONDS))

    def _take_answer(self, done: Done, turn: Turn, limit: _Limit) -> None:
        if not isinstance(done.task, Call):
            if (done.result or HostsSeen()).do_most_refuse:
                self._note_lost_hosts("have ended", turn, limit)
            else:
                self._describe(turn, is_brief=True)
            return
        self.are_hosts_gone = False
        if limit.is_any_loss_final and (done.error is not None or not _knows_agent(done.result, turn.settings)):
            self._note_lost_hosts("have ended or are silent", turn, limit)  # A new member serves another launch.
        elif done.error is not None:
            self._note(None, turn, limit)
        elif done.task.request["brief"] and _lacks_nodes(done.result):
            self._describe(turn, is_brief=False)
        else:
            self._note("" if done.task.request["brief"] else _lost_nodes(done.result, limit), turn, limit)

    def _note_lost_hosts(self, predicate: str, turn: Turn, limit: _Limit) -> None:
        self.are_hosts_gone = True
        self._note(f"the agents on {turn.settings.embedded_hosts} {predicate}", turn, limit)

    def _note(self, loss: str | None, turn: Turn, limit: _Limit) -> None:
        """With None, nothing new is known."""
        now, self.task = turn.now, None
        self.ask_at = now + _PAUSE_SECONDS + _PAUSE_SECONDS_PER_NODE * turn.settings.min_nodes
        if loss is None:
            return
        if not loss:
            self.failure, self.since = "", None
        elif self.since is None:
            self.since = now
            turn.log(f"{loss}; the job fails unless it can go on within {limit.seconds:g} s")
        elif now >= self.since + limit.seconds:
            self.failure = f"{loss}, and the job could not go on for {limit.seconds:g} s. {limit.reason}"


def _knows_agent(answer: RunResponse, settings: Settings) -> bool:
    return any(int(row["node"]["incarnation"]) == settings.incarnation for row in answer["members"])


def _lacks_nodes(answer: RunResponse) -> bool:
    return answer["run"]["state"] == "FORMING" and answer["nodes_present"] < answer["run"]["config"]["min_nodes"]


def _lost_nodes(answer: RunResponse, limit: _Limit) -> str:
    """Names the nodes that are gone for good, if all others together are too few."""
    rows, config = answer["members"], answer["run"]["config"]
    nodes = len(rows) if int(answer["run"]["last_round"]) else max(len(rows), config["max_nodes"])  # Some may start.
    is_gone = bool if limit.is_any_loss_final else is_agent_gone
    gone = [visible(row["node"]["name"]) for row in rows if is_gone(row["gone_reason"])]
    if not nodes - len(gone) < config["min_nodes"] <= nodes:
        return ""
    more = f" and {len(gone) - _NAMES_MAX} more" if len(gone) > _NAMES_MAX else ""
    return f"too few nodes are left without {', '.join(gone[:_NAMES_MAX])}{more}"
