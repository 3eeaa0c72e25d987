"""Runs the core: it gives step() the events of all threads, and executes the effects.

There is no queue. The thread that posts an event makes the step, and executes its actions under the same lock. Nothing
else happens under that lock, and no log is written there, so a freeze never waits for a call, a save or a full pipe.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
import traceback
from collections.abc import Callable
from typing import Any, TypeVar

from ..errors import RallypointError, Unavailable
from .core.effects import Action, Decision, Effect, Log, Task
from .core.events import Done, Event, Tick
from .core.step import TICK_SECONDS, State, step
from .core.values import Settings

log = logging.getLogger("rallypoint.torchrun")

_Effect = TypeVar("_Effect", bound=Effect)


def start_thread(name: str, target: Callable[..., object], *arguments: Any) -> threading.Thread:
    thread = threading.Thread(target=target, args=arguments, name=f"rallypoint-{name}", daemon=True)
    thread.start()
    return thread


class Driver:
    """Thread-safe. Reading `state` takes no lock."""

    def __init__(self, settings: Settings) -> None:
        self._state = State(settings)
        self._changed = threading.Condition()  # Its lock is reentrant, because signal handlers post events too.
        self._executors: dict[type[Effect], Callable[[Any], object]] = {}
        self._have_workers: Callable[[], bool] = lambda: False
        self._is_closed = False
        start_thread("ticks", self._tick)

    @property
    def state(self) -> State:
        return self._state

    def execute_with(self, kind: type[_Effect], executor: Callable[[_Effect], object]) -> None:
        """An action without an executor has no effect."""
        self._executors[kind] = executor

    def observe_workers_with(self, have_workers: Callable[[], bool]) -> None:
        self._have_workers = have_workers

    def post(self, event: Event) -> list[Decision]:
        """Returns what the caller must do."""
        effects = self._step(event)
        self._start_tasks(effects)
        self._write(effects)
        return [effect for effect in effects if isinstance(effect, Decision)]

    def wait_for(self, condition: Callable[[State], object], seconds: float | None = None) -> bool:
        """With no time to wait, it takes no lock."""
        if (is_met := bool(condition(self._state))) or (seconds is not None and seconds <= 0):
            return is_met
        with self._changed:
            return bool(self._changed.wait_for(lambda: condition(self._state), seconds))

    def close(self) -> None:
        """The ticks end as soon as no worker is left."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()

    def _step(self, event: Event) -> list[Effect]:
        with self._changed:
            state, effects = step(self._state, event, time.monotonic())
            try:
                for effect in effects:
                    if isinstance(effect, Action) and (executor := self._executors.get(type(effect))):
                        executor(effect)
            finally:  # A signal may raise an exception in torch's thread.
                self._state = state
                self._changed.notify_all()
        return effects

    def _start_tasks(self, effects: list[Effect]) -> None:
        for task in (effect for effect in effects if isinstance(effect, Task)):
            try:
                start_thread("task", self._run, task)
            except RuntimeError as error:
                self.post(Done(task, error=Unavailable(str(error))))

    def _run(self, task: Task) -> None:
        done = Done(task, error=Unavailable("the agent has failed"))
        try:
            done = Done(task, self._executors[type(task)](task))
        except RallypointError as error:
            done = Done(task, error=error)
        finally:
            self.post(done)

    def _write(self, effects: list[Effect]) -> None:
        for line in (effect for effect in effects if isinstance(effect, Log)):
            log.log(line.level, "%s", line.text)

    def _tick(self) -> None:
        while self.wait_for(lambda state: state.needs_ticks or self._is_closed):
            if self._is_closed and not self._state.workers.exist:
                return
            time.sleep(TICK_SECONDS)
            try:
                effects = self._step_with_tick()
            except Exception:  # noqa: BLE001 (Without ticks, no lease would end.)
                effects = [Log(f"the agent has a fault, and goes on:\n{traceback.format_exc()}", logging.ERROR)]
            self._start_tasks(effects)
            if any(isinstance(effect, Log) for effect in effects):
                with contextlib.suppress(RuntimeError):  # This thread must end the next lease even if the log blocks.
                    start_thread("log", self._write, effects)

    def _step_with_tick(self) -> list[Effect]:
        starts = self._state.workers.starts
        have_workers = self._have_workers()
        with self._changed:  # The workers that were seen may be those of the round before.
            return self._step(Tick(have_workers or starts != self._state.workers.starts))
