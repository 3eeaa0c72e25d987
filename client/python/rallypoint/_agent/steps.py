"""Reports the optimizer steps that the workers count (_probe/_rallypoint_steps.py), at the pace that the cluster sets."""

from __future__ import annotations

import array
import contextlib
import math
import os
import tempfile
import threading
import time
from collections.abc import Iterator
from typing import Any

from .._worker._probe._rallypoint_steps import (
    COUNT,
    FIRST_TIME,
    SLOT_DOUBLES,
    STEPS_BEFORE,
    STEPS_WITH_READS,
    TIMES,
    TIMES_KEPT,
)
from ..errors import DeadlineExceeded, RallypointError, Unavailable
from .hangs import Diagnosis
from .hooks import WorkerHooks
from .membership import Membership, Message, log
from .worker import Worker

# These three are the limits of rendezvous/job/job_counts.h.
_WORKERS_MAX = 64
_MARKS_MAX = 64
_FIRST_NODES = 16
_LATER_NODE_SECONDS = 0.02
_MARK_SECONDS = 4.0  # It is below the shortest pause, so both ends of a pause are kept.
_POLL_SECONDS = 0.5
_CALL_SECONDS = 2.0  # The times in a report are too late by as much as it is delayed.
_LAST_CALL_SECONDS = 1.0  # The last report of a round delays the restart.
_RETRY_SECONDS_MAX = 60.0  # An older cluster, or one with a full quota, is asked ever less often.
_FIRST_STEPS_SECONDS = 5.0
_BUSY_SECONDS = 5.0

Mark = tuple[int, float]  # a count of steps, and when it was reached


def first_report_seconds(group_rank: int) -> float:
    """Returns the delay after the first step. Later nodes matter only if the first ones make no steps."""
    return 0.0 if group_rank < _FIRST_NODES else _CALL_SECONDS + group_rank * _LATER_NODE_SECONDS


class Marks:
    """The steps that are not reported yet, reduced to those between which the pace was even."""

    def __init__(self) -> None:
        self.kept: list[Mark] = []  # The last one is the newest step.

    def add(self, count: int, at: float) -> None:
        kept = self.kept
        at = max(at, kept[-1][1]) if kept else at
        if len(kept) >= 2 and at - kept[-2][1] < _MARK_SECONDS:
            kept.pop()
        kept.append((count, at))
        if len(kept) > _MARKS_MAX:
            del kept[min(range(1, len(kept) - 1), key=self._error_without)]

    def _error_without(self, index: int) -> float:
        """Returns how far the mark is from the line between its neighbours. That keeps both ends of a pause."""
        (count_before, before), (count, at), (count_after, after) = self.kept[index - 1 : index + 2]
        return abs(before + (after - before) * (count - count_before) / (count_after - count_before) - at)

    def forget_before(self, count: int) -> None:
        self.kept = [mark for mark in self.kept if mark[0] >= count]


class _SharedCounts:
    """The memory in which the workers of one round count. It has no name, so a killed agent leaves nothing behind."""

    def __init__(self, folder: str, first_rank: int, slots: int) -> None:
        # A mapped file on a full disk could kill the worker with SIGBUS.
        self._file = tempfile.TemporaryFile(dir="/dev/shm", buffering=0)  # noqa: SIM115
        doubles = array.array("d", [-1.0 if index == STEPS_BEFORE else 0.0 for index in range(SLOT_DOUBLES)]) * slots
        self._bytes = len(doubles) * doubles.itemsize
        if self._file.write(doubles) != self._bytes:
            raise OSError("/dev/shm is full")
        descriptor, found = self._file.fileno(), os.fstat(self._file.fileno())
        with open(os.path.join(folder, "steps"), "w", encoding="ascii") as file:
            file.write(f"/proc/{os.getpid()}/fd/{descriptor} {found.st_dev} {found.st_ino} {first_rank} {slots}")

    def read(self) -> list[array.array[float]]:
        doubles = array.array("d", os.pread(self._file.fileno(), self._bytes, 0))
        return [doubles[start : start + SLOT_DOUBLES] for start in range(0, len(doubles), SLOT_DOUBLES)]

    def close(self) -> None:
        self._file.close()


class Steps(WorkerHooks):
    def __init__(self, membership: Membership, diagnosis: Diagnosis) -> None:
        self._membership, self._diagnosis = membership, diagnosis
        self._counts: _SharedCounts | None = None
        self._reporter: _Reporter | None = None
        self._has_warned = False

    @contextlib.contextmanager
    def starting(self, agent: Any, group: Any) -> Iterator[None]:
        self.stopped()
        try:
            if folder := self._diagnosis.folder:
                slots = min(len(group.workers), _WORKERS_MAX)
                self._counts = _SharedCounts(folder, group.workers[0].global_rank, slots)
        except OSError as error:
            if not self._has_warned:
                log.warning(
                    "run %s: steps are not counted, because that needs /dev/shm: %s", self._membership.run, error
                )
            self._has_warned = True
        yield

    def watch(self, workers: list[Worker]) -> None:
        if self._counts is not None:
            self._reporter, self._counts = _Reporter(self._membership, self._counts, workers), None

    def report_last_steps(self) -> None:
        """Call it when the workers have ended, and before the cluster may begin a round or end the job."""
        if (reporter := self._reporter) is not None:
            reporter.report_last_steps()

    def stopped(self) -> None:
        self.report_last_steps()
        for part in (self._reporter, self._counts):
            if part is not None:
                part.close()
        self._reporter = self._counts = None

    def close(self) -> None:
        self.stopped()


class _Reporter:
    """A thread for one round."""

    def __init__(self, membership: Membership, counts: _SharedCounts, workers: list[Worker]) -> None:
        self._membership, self._shared, self._workers = membership, counts, workers
        self._round = membership.round
        self._is_closed = threading.Event()
        self._lock = threading.Lock()  # protects the rest, and is not held during a call
        self._marks = Marks()
        self._counts: list[int] = []
        self._steps_before = -1
        self._sent_count = 0  # in the newest report that was answered
        self._tried_count = 0  # in the newest call of report_last_steps()
        self._due_at: float | None = None  # None until the first step
        self._pause_seconds = math.inf  # while reports fail, too
        self._has_reported_pause = False
        self._retry_seconds = _POLL_SECONDS
        threading.Thread(target=self._run, name="rallypoint-steps", daemon=True).start()

    def close(self) -> None:
        with self._lock:
            self._is_closed.set()
            self._shared.close()

    def report_last_steps(self) -> None:
        with self._lock:
            self._read()
            count = max(self._counts, default=0)
            is_wanted = self._due_at != math.inf and (self._sent_count != 0 or self._round.rank < _FIRST_NODES)
            if not is_wanted or count in (self._sent_count, self._tried_count):
                return
            self._tried_count = count
        if not self._membership.is_frozen and not self._membership.outages.seconds:
            self._report(_LAST_CALL_SECONDS)

    def _run(self) -> None:
        wait = _POLL_SECONDS
        while not self._is_closed.wait(wait) and self._due_at != math.inf:
            with self._lock:
                self._read()
                is_due = self._is_due(time.monotonic())
            if is_due:
                self._report(_CALL_SECONDS)
            wait = max(0.01, min(_POLL_SECONDS, (self._due_at or math.inf) - time.monotonic()))

    def _read(self) -> None:
        if self._is_closed.is_set():
            return
        slots = self._shared.read()
        self._counts = [int(slot[COUNT]) for slot in slots]
        count = max(self._counts)
        slot = slots[self._counts.index(count)]
        if count and not self._marks.kept:
            self._marks.add(1, slot[FIRST_TIME])
        self._steps_before = max(int(slot[STEPS_BEFORE]) for slot in slots)
        known = self._marks.kept[-1][0] if count else 0
        # The worker may be overwriting the oldest times.
        for step in range(max(known, count - TIMES_KEPT // 2) + 1, count + 1):
            self._marks.add(step, slot[TIMES + step % TIMES_KEPT])

    def _is_due(self, now: float) -> bool:
        if not self._marks.kept:
            return False
        if self._due_at is None:
            # The first report fixes the number of earlier steps, which the worker may still correct.
            if self._marks.kept[-1][0] <= STEPS_WITH_READS and now - self._marks.kept[0][1] < _FIRST_STEPS_SECONDS:
                return False
            self._due_at = now + first_report_seconds(self._round.rank)
        is_paused = now - self._marks.kept[-1][1] >= self._pause_seconds
        return now >= self._due_at or is_paused != self._has_reported_pause

    def _request(self, now: float) -> Message:
        is_busy = any(worker.is_visible and now - worker.moved_at < _BUSY_SECONDS for worker in self._workers)
        return {
            "job": self._membership.run,
            "attempt": self._round.attempt,
            "node": self._membership.name,
            "counts": self._counts,
            "marks": [{"count": count, "age_us": max(0, round((now - at) * 1e6))} for count, at in self._marks.kept],
            "is_busy": is_busy and not self._membership.was_just_frozen(),
            **({"steps_before": self._steps_before} if self._steps_before >= 0 else {}),
        }

    def _report(self, timeout: float) -> None:
        with self._lock:
            asked_at = time.monotonic()
            request, (count, last_step_at) = self._request(asked_at), self._marks.kept[-1]
        try:
            answer = self._membership.call("Jobs/CountSteps", request, timeout)
        except RallypointError as error:
            with self._lock:
                is_away = isinstance(error, (Unavailable, DeadlineExceeded))
                self._retry_seconds = _POLL_SECONDS if is_away else min(2 * self._retry_seconds, _RETRY_SECONDS_MAX)
                self._due_at = time.monotonic() + self._retry_seconds
                self._pause_seconds, self._has_reported_pause = math.inf, False
            return
        with self._lock:
            self._marks.forget_before(count)
            self._retry_seconds = _POLL_SECONDS
            self._sent_count = max(self._sent_count, count)
            self._due_at = time.monotonic() + answer["next_ms"] / 1000 if answer["next_ms"] else math.inf
            self._pause_seconds = answer["pause_ms"] / 1000
            self._has_reported_pause = asked_at - last_step_at >= self._pause_seconds
