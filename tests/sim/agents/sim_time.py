"""Processes and threads in virtual time. A thread is a generator, which waits with `yield from wait(...)`."""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Callable, Generator
from typing import Any

Steps = Generator[Any, Any, Any]
_STEPS_PER_SECOND = 100  # The simulated cluster has these steps.


def wait(condition: Callable[[], object] | None, seconds: float = math.inf) -> Steps:
    """Returns whether the condition holds."""
    if condition is None or not condition():
        yield condition, seconds
    return condition is not None and bool(condition())


def sleep(seconds: float) -> Steps:
    return wait(None, seconds)


@dataclasses.dataclass(eq=False)
class Thread:
    steps: Steps
    condition: Callable[[], object] | None = None
    deadline: float = 0.0
    exception: Exception | None = None  # It is raised in the thread when that runs next.
    has_ended: bool = False


class Process:
    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.is_alive = True
        self.is_stopped = False  # by SIGSTOP
        self.is_paused = False  # with its machine
        self.threads: list[Thread] = []
        clock.processes.append(self)

    @property
    def runs(self) -> bool:
        return self.is_alive and not self.is_stopped and not self.is_paused

    def start(self, steps: Steps) -> Thread:
        self.threads.append(thread := Thread(steps))
        return thread

    def run_due_threads(self) -> bool:
        """Returns whether there were any."""
        now, has_run = self.clock.now, False
        for thread in list(self.threads):
            is_due = thread.deadline <= now or thread.exception or (thread.condition and thread.condition())
            if is_due and self.runs:
                self._resume(thread)
                has_run = True
        return has_run

    def _resume(self, thread: Thread) -> None:
        exception, thread.exception = thread.exception, None
        try:
            thread.condition, seconds = thread.steps.throw(exception) if exception else next(thread.steps)
        except StopIteration:
            thread.has_ended = True
            self.threads.remove(thread)
            return
        steps = (self.clock.now + seconds) * _STEPS_PER_SECOND
        thread.deadline = math.ceil(steps - 1e-6) / _STEPS_PER_SECOND if steps < math.inf else math.inf


class Clock:
    def __init__(self) -> None:
        self.now = 0.0
        self.processes: list[Process] = []

    def settle(self) -> float:
        """Runs all threads until each one waits. Returns the next deadline."""
        while sum(process.run_due_threads() for process in self.processes if process.runs):
            pass
        self.processes = [process for process in self.processes if process.is_alive]
        return min((one.deadline for each in self.processes if each.runs for one in each.threads), default=math.inf)
