"""Computes the RankTimes of rendezvous/diagnosis.proto from a worker's steps and flight recorders. Pure.

The cluster compares them to find the rank that the others wait for; rendezvous/DIAGNOSIS.md has the rule.
"""

from __future__ import annotations

import bisect
import collections
import hashlib
import statistics
from typing import NamedTuple

from .recorder import Entry

STEPS_MIN = 16  # With fewer, the quartiles of healthy ranks differ too often.
_STEPS_KEPT = 30
_MICROSECONDS_MAX = 2**32 - 1

StepEnd = tuple[int, int]  # a count of steps, and when it was reached, in nanoseconds of the wall clock


class _Step(NamedTuple):
    length_ns: int
    own_ns: int
    longest_ns: int  # of its operations


def _measure(begin_ns: int, end_ns: int, entries: list[Entry]) -> _Step | None:
    """`entries` were created in the step. Returns None if there are none, or if a duration is not known."""
    waited_ns = longest_ns = 0
    covered_ns = begin_ns  # Operations of gloo overlap, and the time up to here is counted.
    previous: Entry | None = None
    for entry in entries:
        if entry.duration_ns is None:
            return None
        longest_ns = max(longest_ns, entry.duration_ns)
        if entry.backend == "gloo":
            from_ns = max(covered_ns, entry.created_ns)
            covered_ns = max(from_ns, min(end_ns, entry.created_ns + entry.duration_ns))
            waited_ns += covered_ns - from_ns
        elif not (previous and _are_one_batch(previous, entry)):
            waited_ns += entry.duration_ns
        previous = entry
    # On a GPU, operations of several streams overlap, so their sum may exceed the step.
    return _Step(end_ns - begin_ns, max(0, end_ns - begin_ns - waited_ns), longest_ns) if entries else None


def _are_one_batch(first: Entry, second: Entry) -> bool:
    return first.is_p2p and second.is_p2p and (first.group, first.duration_ns) == (second.group, second.duration_ns)


def _recorded_since_ns(entries: list[Entry]) -> int:
    """A full recorder has lost its oldest entries, and their waits would look like work."""
    oldest = {entry.backend: entry for entry in reversed(entries)}
    return max((entry.created_ns for entry in oldest.values() if not entry.is_first), default=0)


def _role(rank: int, entries: list[Entry]) -> int:
    """Stages of a pipeline differ in their work, so only the replicas of one stage get the same number."""
    if not any(entry.is_p2p for entry in entries):
        return 0
    peers = {entry.peer for entry in entries if entry.peer is not None}
    groups = {entry.group: entry.ranks for entry in entries if not entry.is_p2p}
    replicas = [sorted(ranks) for ranks in groups.values() if peers.isdisjoint(ranks)]
    # Without replicas the rank is alone, although the middle stages of a pipeline have equal offsets.
    largest = max(replicas, key=lambda ranks: (len(ranks), ranks[-1] - ranks[0]), default=[rank])
    text = repr((sorted(peer - rank for peer in peers), largest))
    return int.from_bytes(hashlib.sha256(text.encode()).digest()[:8], "big")


def _microseconds(nanoseconds: float) -> int:
    return min(round(nanoseconds / 1000), _MICROSECONDS_MAX)


class StepTimes:
    """The last complete steps of one rank. They may come from several samples, because a recorder holds only some."""

    def __init__(self, rank: int) -> None:
        self._rank, self._role = rank, 0
        self._steps: collections.deque[_Step] = collections.deque(maxlen=_STEPS_KEPT)
        self._newest = 0  # the count of the newest one in `_steps`

    def add(self, ends: list[StepEnd], entries: list[Entry]) -> None:
        """Takes one sample. Both lists have the oldest first, and `ends` has no gaps."""
        since_ns, created = _recorded_since_ns(entries), [entry.created_ns for entry in entries]
        new = [(begin, end, count) for (_, begin), (count, end) in zip(ends, ends[1:]) if count > self._newest]
        used: list[Entry] = []
        for begin_ns, end_ns, count in new:
            own = entries[bisect.bisect_left(created, begin_ns) : bisect.bisect_left(created, end_ns)]
            if begin_ns >= since_ns and (step := _measure(begin_ns, end_ns, own)):
                self._steps.append(step)
                self._newest = count
                used += own
        if used:
            self._role = _role(self._rank, used)
        elif len(new) >= STEPS_MIN:  # The steps can no longer be measured, and the kept ones are out of date.
            self._steps.clear()

    def figures(self) -> dict[str, int] | None:
        """Returns a RankTimes, or None if too few steps are known."""
        if len(self._steps) < STEPS_MIN:
            return None
        lengths, own, longest = zip(*self._steps)
        low, _, high = statistics.quantiles(own, n=4)
        return {
            "rank": self._rank,
            "role": self._role,
            "step_us": max(1, _microseconds(statistics.median(lengths))),
            "own_low_us": _microseconds(low),
            "own_high_us": _microseconds(high),
            "longest_us": _microseconds(statistics.median(longest)),
        }
