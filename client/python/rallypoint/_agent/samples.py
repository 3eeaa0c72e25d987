"""Sends the times of the workers' last steps when the cluster asks for them, so that it can name the slow rank.

an agent offers samples --> the cluster asks all agents, once a minute --> each reads its recorders and answers
"""

from __future__ import annotations

import copy
import math
import time

from ..errors import DeadlineExceeded, RallypointError, Unavailable
from .membership import Membership, Message, log
from .recorder import entries_of
from .step_times import STEPS_MIN, StepTimes
from .worker import Answer, Worker, ask

_WORKERS_MAX = 64  # The cluster takes no more.
_FIRST_SAMPLE_SECONDS = 20.0  # after the first step; a shorter job pays nothing
_CALL_SECONDS = 2.0  # The same thread looks for hangs.
_ENTRIES_PER_SAMPLE = 2500  # Reading so many stalls a worker for under 0.2 % of the minute between two samples.
_STRIDE_MAX = 64
_RETRY_SECONDS = 60.0  # after a refusal, as by a full quota


class Sampler:
    """For one round. Only the thread that observes the workers uses it."""

    def __init__(self, membership: Membership, workers: list[Worker]) -> None:
        self._membership, self._attempt = membership, membership.round.attempt
        self._workers = workers[:_WORKERS_MAX]
        self._times = {worker.rank: StepTimes(worker.rank) for worker in self._workers}
        self._read_steps: dict[int, int] = {}  # by rank: its count of steps when its recorders were last read
        self._first_step_at: float | None = None
        self._taken = self._answered = 0  # the numbers of samples
        self._stride = 1  # The recorders are read for the samples whose number it divides, so all nodes stall together.
        self._retry_at = 0.0
        self._is_off = False
        self._has_seen_no_durations = False  # although the variable is set

    def follow(self, sample: int) -> None:
        """`sample` is that of the newest InquiryResponse. Call it after the workers were observed. Never raises."""
        if self._is_off or time.monotonic() < self._retry_at:
            return
        try:
            self._follow(sample)
        except (Unavailable, DeadlineExceeded):  # The next call tries again.
            pass
        except RallypointError:
            self._retry_at = time.monotonic() + _RETRY_SECONDS
        except Exception as error:  # noqa: BLE001 (A newer PyTorch may write another format.)
            log.warning("run %s: a slow node cannot be found: %r", self._membership.run, error)
            self._is_off = True

    def _follow(self, sample: int) -> None:
        known = {worker.rank: answer for worker in self._workers if (answer := worker.last_answer) and _trains(answer)}
        now = time.monotonic()
        if known and self._first_step_at is None:
            self._first_step_at = now
        is_old_enough = self._first_step_at is not None and now - self._first_step_at >= _FIRST_SAMPLE_SECONDS
        if self._has_seen_no_durations or any(answer["lacks_durations"] for answer in known.values()):
            if is_old_enough:
                self._send(lacks_durations=True)
                self._is_off = True
        elif not sample:
            self._taken = self._answered = 0  # The numbers begin again after an interruption.
            if is_old_enough and any(answer["steps"] > STEPS_MIN for answer in known.values()):
                self._send()
        elif sample != self._answered:
            if sample != self._taken and sample % self._stride == 0:
                self._taken = sample
                self._read_recorders({rank: answer["steps"] for rank, answer in known.items()})
            ranks = [figures for times in self._times.values() if (figures := times.figures())]
            self._send(sample=sample, times={"ranks": ranks})
            self._answered = sample

    def _read_recorders(self, steps: dict[int, int]) -> None:
        """A worker without a new step has nothing to add. It may evaluate or save, and is left alone."""
        workers = [
            worker for worker in self._workers if steps.get(worker.rank, 0) > self._read_steps.get(worker.rank, 0)
        ]
        # Only the copies note a late answer, which must not count as the silence of a hang.
        strides = []
        for worker, answer in zip(workers, ask(list(map(copy.copy, workers)), b"d")):
            if answer is None:  # Its recorder may be too large.
                strides.append(2 * self._stride)
                continue
            self._read_steps[worker.rank] = steps[worker.rank]
            entries = entries_of(answer)
            strides.append(math.ceil(len(entries) / _ENTRIES_PER_SAMPLE))
            self._times[worker.rank].add(answer["step_ends"], entries)
            durations = [entry.duration_ns for entry in entries if entry.backend != "gloo" and entry.is_finished]
            if len(durations) >= STEPS_MIN and not any(durations):
                self._has_seen_no_durations = True
        self._stride = min(max([1, *strides]), _STRIDE_MAX) if strides else self._stride

    def _send(self, **fields: object) -> Message:
        request = {"job": self._membership.run, "attempt": self._attempt, "node": self._membership.name}
        return self._membership.call("Jobs/Sample", {**request, **fields}, _CALL_SECONDS)


def _trains(answer: Answer) -> bool:
    return bool(answer["steps"] and answer["has_peers"] and answer["has_recorder"])
