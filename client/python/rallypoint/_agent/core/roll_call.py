"""The rule by which workers run without the cluster (on_lost=peers). It has no I/O, and time is a parameter.

A roll call is a numbered barrier of all agents of a round. Only agents that get no answer from the cluster attend.

    agent a    arrives at call 7 ----------------- its workers may run for 10 s -----------------|
                       call 7 is complete           call 8 is complete, which gives a that lease
    agent b                    arrives at call 8 --------------- it joins no round for 10.5 s -------------|

Each arrival at call 8 is later than all arrivals at call 7. So every lease ends before any of these agents joins
another round, however late a message is. A round of other agents is not prevented, because the cluster cannot tell a
round that is cut off from one whose nodes have all died; see docs/training/outages.md.

tests/client/python/roll_call_simulation.py checks the rule.
"""

from __future__ import annotations

import enum
import math
from typing import NamedTuple

LEASE_SECONDS = 10.0
_MARGIN_SECONDS = 0.5  # the time to freeze the workers, as in raft/base/liveness.h
_PAUSE_SECONDS = 1.0


class Work(enum.IntEnum):
    """The state of a node's workers. That of a round is the lowest one of its nodes."""

    RUNNING = 0
    ENDED = 1
    FINISHED = 2  # All have exited with 0.


class Mark(enum.IntFlag):
    """What an agent would otherwise tell the cluster. A result has the marks of all arrivals."""

    NONE = 0
    NOTICE = 1  # It was told to stop before its workers had finished.
    SAVING = 2  # Its workers have not completed their part of a planned save.
    SAVE_FAILED = 4  # Their part of the newest one has failed.


class Call(NamedTuple):
    """One agent's arrival, or the result of a complete call. Either may be repeated."""

    number: int  # from 1
    work: Work
    marks: Mark = Mark.NONE


class RollCall:
    """One agent's part in the calls of one round. Only one thread at a time may change it."""

    def __init__(self) -> None:
        self.arrival: Call | None = None  # set until its call is complete
        self.result = Call(0, Work.RUNNING)  # of the newest complete call
        self.has_withdrawn = False
        self._arrived_at = [-math.inf] * 3  # the newest is last
        self._lease_until = self._due_at = -math.inf

    def attend(self, now: float, work: Work, marks: Mark = Mark.NONE) -> Call | None:
        """Call it while the cluster does not answer. Returns the arrival to send, or None if none is due."""
        if self.has_withdrawn:
            return None
        if self.arrival is None and now >= self._due_at:
            self.arrival = Call(self.result.number + 1, work, marks)
            self._arrived_at = [*self._arrived_at[1:], now]
        return self.arrival

    def hear(self, now: float, result: Call) -> None:
        if self.arrival is None or result.number != self.arrival.number:
            return
        self.arrival, self.result = None, result
        self._lease_until = self._arrived_at[-2] + LEASE_SECONDS
        # After a gap, an agent that has waited in the first call gets its lease only from the third.
        follows_gap = now - self._arrived_at[0] > LEASE_SECONDS / 2
        self._due_at = now if follows_gap else now + _PAUSE_SECONDS

    def has_lease(self, now: float) -> bool:
        return not self.has_withdrawn and now < self._lease_until

    def withdraw(self) -> float:
        """Ends this agent's lease and its attendance. Returns the time from which it may join another round."""
        self.has_withdrawn = True
        return self._arrived_at[-1] + LEASE_SECONDS + _MARGIN_SECONDS


class Tally:
    """The agent of rank 0 counts the arrivals at one call."""

    def __init__(self, number: int, nodes: int) -> None:
        self.number = number
        self.missing = set(range(nodes))  # ranks of nodes
        self._work, self._marks = Work.FINISHED, Mark.NONE

    def count(self, rank: int, arrival: Call) -> None:
        if arrival.number == self.number:
            self.missing.discard(rank)
            self._work = min(self._work, arrival.work)
            self._marks |= arrival.marks

    def result(self) -> Call | None:
        return None if self.missing else Call(self.number, self._work, self._marks)
