"""The life of an agent and its workers. Lost contact is no phase, because it can happen in each one (fence.py).

                    +--------------------------- Joining ---------------------------+
                    v                                                               |
    NEW --Joining--> JOINING --WorkersStarted--> RUNNING --WorkersEnding--> ENDING --WorkersStopped--> STOPPED
                                                  |  |                       ^  ^
                                                  |  +--WorkerFailed--> FAILED  |
                                                  +-----WorkersMustRerun--> EXITED

Shutdown leads from each phase to CLOSED.
"""

from __future__ import annotations

import dataclasses
import enum

from . import events
from .effects import Finish, ReportFailure
from .seat import Seat
from .turn import Turn


class Phase(enum.Enum):
    NEW = enum.auto()  # The cluster has not heard of this agent.
    JOINING = enum.auto()  # A handler that is used without torch's agent stays here.
    RUNNING = enum.auto()
    FAILED = enum.auto()  # A worker has failed, and torch has not seen that yet.
    EXITED = enum.auto()  # All workers have exited with 0, but must run again in the next round.
    ENDING = enum.auto()  # ending_rule.py decides about the workers, and their exits are no failures.
    STOPPED = enum.auto()
    CLOSED = enum.auto()


BEFORE_ENDING = frozenset({Phase.RUNNING, Phase.FAILED, Phase.EXITED})
BEFORE_STOP = BEFORE_ENDING | {Phase.ENDING}
# An event -> the phases in which it counts, and the phase after it. Torch repeats some steps.
_TRANSITIONS: dict[type[events.Event], tuple[frozenset[Phase], Phase]] = {
    events.Joining: (frozenset({Phase.NEW, Phase.STOPPED}), Phase.JOINING),
    # An own agent may skip the join.
    events.WorkersStarted: (frozenset({Phase.NEW, Phase.JOINING, Phase.STOPPED}), Phase.RUNNING),
    events.WorkerFailed: (frozenset({Phase.RUNNING}), Phase.FAILED),
    events.WorkersMustRerun: (frozenset({Phase.RUNNING}), Phase.EXITED),
    events.WorkersEnding: (BEFORE_ENDING, Phase.ENDING),
    events.WorkersStopped: (BEFORE_STOP, Phase.STOPPED),
    events.Shutdown: (frozenset(Phase), Phase.CLOSED),
}


@dataclasses.dataclass
class Workers:
    phase: Phase = Phase.NEW
    starts: int = 0
    exist: bool = False  # from their start until they are gone
    can_freeze: bool = False
    grace_seconds: float = 30.0
    unfinished: int = 0  # those that have not exited with 0
    has_failed_here: bool = False  # One had failed when the agent began to end them.
    failed_after_freeze: bool = False
    stopped_first: bool = False  # The agent began to end them while their round was intact.
    is_told_to_stop: bool = False

    def take(self, event: events.Event, turn: Turn, seat: Seat, was_just_frozen: bool) -> None:
        if isinstance(event, (events.WorkerSucceeded, events.WorkerFailed)) and event.start != self.starts:
            return
        if isinstance(event, events.WorkersStarted):
            self.starts, self.exist, self.unfinished = self.starts + 1, True, event.count
            self.can_freeze, self.grace_seconds = event.can_freeze, event.grace_seconds
            self.has_failed_here = self.failed_after_freeze = self.is_told_to_stop = False
        elif isinstance(event, events.WorkerSucceeded):
            self._count_success(event, turn, seat)
        elif isinstance(event, events.WorkerFailed):
            if self.phase == Phase.RUNNING:
                self.failed_after_freeze = was_just_frozen
            if self.phase == Phase.RUNNING or not was_just_frozen:
                turn.do(ReportFailure())
        elif isinstance(event, events.WorkersEnding):
            self.has_failed_here |= event.has_failed_here
        elif isinstance(event, events.WorkersGone):
            self.exist = False
        elif isinstance(event, events.Interrupted):
            self.stopped_first |= seat.end_cause is None
        elif isinstance(event, events.ToldToStop):
            self.is_told_to_stop = True
        sources, target = _TRANSITIONS.get(type(event), (frozenset(), self.phase))
        self.phase = target if self.phase in sources else self.phase

    def _count_success(self, event: events.WorkerSucceeded, turn: Turn, seat: Seat) -> None:
        """Reports this node's success without waiting for torch, which polls only every 5 s in old versions."""
        if self.phase != Phase.RUNNING or self.stopped_first:
            return
        self.unfinished -= 1
        if not self.unfinished and event.may_finish and seat.end_cause is None and not seat.newcomers:
            turn.do(Finish())
