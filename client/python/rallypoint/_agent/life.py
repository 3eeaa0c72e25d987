"""The life of an agent as a state machine. Lost contact is no state, because it can happen in each one (fence.py).

                    +---------------------- JOIN -----------------------+
                    v                                                   |
    NEW --JOIN--> JOINING --START--> RUNNING --END--> ENDING --STOP--> STOPPED
                                      |  |             ^  ^
                                      |  +--FAIL--> FAILED |
                                      +-----RERUN--> EXITED

CLOSE leads from each state to CLOSED.
"""

from __future__ import annotations

import enum
import threading


class Phase(enum.Enum):
    NEW = enum.auto()  # The cluster has not heard of this agent.
    JOINING = enum.auto()  # A handler that is used without torch's agent stays here.
    RUNNING = enum.auto()
    FAILED = enum.auto()  # A worker has failed, and torch has not seen that yet.
    EXITED = enum.auto()  # All workers have exited with 0, but must run again in the next round.
    ENDING = enum.auto()  # ending_rule.py decides about the workers, and their exits are no failures.
    STOPPED = enum.auto()
    CLOSED = enum.auto()


class Event(enum.Enum):
    JOIN = enum.auto()
    START = enum.auto()
    FAIL = enum.auto()
    RERUN = enum.auto()
    END = enum.auto()
    STOP = enum.auto()
    CLOSE = enum.auto()


_WITH_WORKERS = {Phase.RUNNING, Phase.FAILED, Phase.EXITED}
# An event -> the phases in which it counts, and the phase after it.
_TRANSITIONS = {
    Event.JOIN: ({Phase.NEW, Phase.STOPPED}, Phase.JOINING),
    Event.START: ({Phase.NEW, Phase.JOINING, Phase.STOPPED}, Phase.RUNNING),  # An own agent may skip the join.
    Event.FAIL: ({Phase.RUNNING}, Phase.FAILED),
    Event.RERUN: ({Phase.RUNNING}, Phase.EXITED),
    Event.END: (_WITH_WORKERS, Phase.ENDING),
    Event.STOP: ({*_WITH_WORKERS, Phase.ENDING}, Phase.STOPPED),
    Event.CLOSE: (set(Phase) - {Phase.CLOSED}, Phase.CLOSED),
}


class Life:
    """Thread-safe."""

    def __init__(self) -> None:
        self.phase = Phase.NEW
        self._lock = threading.Lock()

    def take(self, event: Event) -> bool:
        """Returns False if the event changes nothing. Torch repeats some steps, and several threads see one failure."""
        sources, target = _TRANSITIONS[event]
        with self._lock:
            is_taken = self.phase in sources
            self.phase = target if is_taken else self.phase
            return is_taken
