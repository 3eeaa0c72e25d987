"""Defers the effect of SIGTERM in a worker and its children, so that a signal to every process still leads to a save.

    OFF --first should_save()--> READY --the agent got a signal--> DEFERRING --it stops the workers--> RELEASED

READY      A signal waits for a moment, because the agent may be about to get one too. Then it takes effect.
DEFERRING  A signal waits for RELEASED.
RELEASED   Signals take effect at once. The parent's death leads here too.
ENDING     Likewise, but the parent's own signal comes first. A DataLoader's process exits with 0 only for that one.

The effect is the end of the process, or what the script's handler raises. That handler itself runs at once.

Each process has a socket to its parent, which for a worker is the agent. The parent sends each mode as one byte. The
child sends one byte when it begins to catch a fatal signal, and shuts its direction down when it stops that.

A signal from the agent takes effect at once, and so does one that a worker sends to itself or its child with
Process.terminate(), os.kill() or psutil. A process that has no handler and holds the GIL is then killed after 1 s. A
signal to a grandchild, or from the program kill, is deferred like the scheduler's.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found, unused-ignore]
import _thread
import atexit
import contextlib
import enum
import math
import os
import select
import signal
import socket
import threading
import time
import weakref
from collections.abc import Callable, Iterable
from types import FrameType
from typing import Any

from .sigterm_catcher import SigtermCatcher, blocking, keeping_action

AGENT_DELAY_SECONDS = 2.0  # A scheduler may signal the agent this much later than its workers.
_PARENT_DELAY_SECONDS = 0.5  # A parent that is about to signal a process, or has the same signal, may act first.
# The script may save where it catches its handler's exception. Schedulers often kill 30 s after their signal, so the
# exception waits only this long for a planned save to begin.
_EXCEPTION_SECONDS = 15.0
_ANSWER_SECONDS = 1.0
_POLL_SECONDS = 0.1
_SIGTERM = int(signal.SIGTERM)


class Mode(enum.IntEnum):
    OFF = 0
    READY = 1
    DEFERRING = 2
    RELEASED = 3
    ENDING = 4


def has_green_threads() -> bool:
    """Such a thread runs only when the script yields, so a deferred signal might never take effect."""
    return str(getattr(_thread.start_new_thread, "__module__", "")).startswith(("gevent", "eventlet"))


def _wait(connection: socket.socket, event: int, seconds: float | None) -> bool:
    poller = select.poll()
    poller.register(connection, event)
    return bool(poller.poll(None if seconds is None else max(0.0, 1000 * seconds)))


def _send(connection: socket.socket, mode: Mode) -> None:
    with contextlib.suppress(OSError):  # The other process has ended.
        connection.send(bytes([mode]), socket.MSG_NOSIGNAL)


class Child:
    """The parent's end of the socket."""

    def __init__(self, connection: socket.socket, pid: int = 0) -> None:
        connection.setblocking(False)
        self.connection, self.pid, self.is_loader = connection, pid, False

    def __del__(self) -> None:
        self.connection.close()

    def tell(self, mode: Mode) -> None:
        _send(self.connection, mode)

    def ask(self) -> socket.socket:
        """Returns the socket on which the child says whether it waits for work (writers.py)."""
        ours, theirs = socket.socketpair()
        with theirs, contextlib.suppress(OSError):
            if _wait(self.connection, select.POLLOUT, 0):  # Unread questions must leave room for the modes.
                socket.send_fds(self.connection, [bytes([Mode.OFF])], [theirs.fileno()], socket.MSG_NOSIGNAL)
        return ours


def prepare_for_sigterm(children: Iterable[Child]) -> None:
    """Waits until children that were released have stopped catching the signal.

    A child that keeps the GIL cannot do that. It has no handler to run, so it is killed.
    """
    deadline = time.monotonic() + _ANSWER_SECONDS
    for child in children:
        with contextlib.suppress(OSError, ValueError):
            has_begun = child.pid > 0 and _wait(child.connection, select.POLLIN, 0)
            if has_begun and not _wait(child.connection, select.POLLRDHUP, deadline - time.monotonic()):
                os.kill(child.pid, signal.SIGKILL)


class _Handler:
    """Stands in for a handler of the script."""

    def __init__(self, own: Callable[..., Any]) -> None:
        self.__wrapped__ = own

    def __call__(self, number: int, frame: FrameType | None) -> Any:
        if number != _SIGTERM:
            return self.__wrapped__(number, frame)
        return DEFERRAL.run_handler(self.__wrapped__, frame)


class Deferral:
    """The state of this process. Thread-safe."""

    def __init__(self) -> None:
        self._catcher = SigtermCatcher()
        self._reset()
        self._fork = threading.local()
        os.register_at_fork(before=self._begin_fork, after_in_parent=self._end_fork, after_in_child=self._leave_parent)

    def _reset(self) -> None:
        self._lock = threading.RLock()  # Signal handlers and finalizers use this object too.
        self.mode = Mode.OFF  # It only rises.
        self._parents: list[socket.socket] = []  # A child that calls should_save() itself has two.
        self._children: weakref.WeakSet[Child] = weakref.WeakSet()
        self.is_saving = False  # from a should_save() that returns True until the worker goes on
        self._is_catching = False
        self._delay_seconds = AGENT_DELAY_SECONDS + _PARENT_DELAY_SECONDS
        self._signalled_at = math.inf
        self._seen_handler: object = None
        self._raised: BaseException | None = None  # by the script's handler
        self._actions: list[Callable[[], None]] = []

    def _begin_fork(self) -> None:
        """The child inherits the catcher, which would swallow a signal that comes before _leave_parent()."""
        if self._is_catching:
            self._fork.has_blocked = _SIGTERM not in signal.pthread_sigmask(signal.SIG_BLOCK, {_SIGTERM})

    def _end_fork(self) -> None:
        if vars(self._fork).pop("has_blocked", False):
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {_SIGTERM})

    def _leave_parent(self) -> None:
        for connection in [*self._parents, *(child.connection for child in self._children)]:
            connection.close()
        was_off = self.mode == Mode.OFF
        self._reset()
        if not was_off:
            self._catcher.update(False)
            self._catcher.has_caught = False
        self._end_fork()

    # ---- modes ----

    def follow_agent(self, agent: socket.socket) -> None:
        self._delay_seconds = AGENT_DELAY_SECONDS
        self.follow(agent, Mode.READY)
        self.wrap_handler()
        atexit.register(self.finish)

    def follow(self, parent: socket.socket, mode: Mode, answer: Callable[[int], None] = os.close) -> None:
        if has_green_threads():
            parent.close()
            return
        parent.setblocking(False)
        parent.set_inheritable(False)
        with self._lock:
            self._parents.append(parent)
            self._enter(mode)
        with blocking(*signal.valid_signals()):  # The script's signals keep going to its own threads.
            _thread.start_new_thread(self._follow, (parent, mode, answer))

    def add_child(self, child: Child) -> Mode:
        """The child is told of each mode after the returned one, as long as the caller keeps the object."""
        with self._lock:
            self._children.add(child)
            return self.mode

    def children(self) -> list[Child]:
        with self._lock:
            return list(self._children)

    def install_fatal_handler(self, install: Callable[[], None]) -> None:
        """A handler that only ends the process is deferred like the default action."""
        with self._lock, blocking(_SIGTERM):
            self._enter(self.mode)  # The new handler erases the record of an earlier signal.
            install()
            self._catcher.note_fatal_handler()
            self._enter(self.mode)

    def _follow(self, parent: socket.socket, told: Mode, answer: Callable[[int], None]) -> None:
        while self.mode < Mode.RELEASED:
            if _wait(parent, select.POLLIN, None if told == Mode.OFF else _POLL_SECONDS):
                try:
                    message, questions, *_ = socket.recv_fds(parent, 1, 1)
                    told = max(told, Mode(message[0]))
                    for question in questions:
                        answer(question)
                except (OSError, IndexError, ValueError):
                    if told == Mode.OFF:
                        return
                    told = Mode.RELEASED
            self._enter(told)
            if self._is_overdue():
                self._enter(Mode.RELEASED)
        self._run_actions()
        if self.mode == Mode.ENDING or self._raised is not None:
            time.sleep(_PARENT_DELAY_SECONDS)
        self._repeat_signal()

    def _is_overdue(self) -> bool:
        seconds = time.monotonic() - self._signalled_at
        if self.mode == Mode.READY:
            return seconds >= self._delay_seconds
        return self._raised is not None and not self.is_saving and seconds >= _EXCEPTION_SECONDS

    def _enter(self, mode: Mode) -> None:
        """Also notices a signal, and that the script has installed or removed a handler."""
        with self._lock:
            if mode > self.mode:
                self.mode = mode
                for child in self._children:
                    child.tell(min(mode, Mode.RELEASED))
            was_catching, self._is_catching = self._is_catching, self._catcher.update(self._is_on())
            for parent in self._parents if self._is_catching != was_catching else ():
                if self._is_catching:
                    _send(parent, self.mode)
                else:
                    with contextlib.suppress(OSError):
                        parent.shutdown(socket.SHUT_WR)
            if self._catcher.has_caught:
                self._signalled_at = min(self._signalled_at, time.monotonic())

    def _is_on(self) -> bool:
        return self.mode in (Mode.READY, Mode.DEFERRING)

    def _wait_for_agent(self) -> bool:
        """Returns whether the signal is deferred. It takes no lock, because signal handlers call it."""
        deadline = time.monotonic() + self._delay_seconds
        while self.mode == Mode.READY and time.monotonic() < deadline:
            time.sleep(0.01)
        return self.mode == Mode.DEFERRING

    # ---- effects ----

    def _repeat_signal(self) -> None:
        with self._lock:
            self._enter(Mode.RELEASED)
            if self._catcher.has_caught or self._raised is not None:
                self._catcher.has_caught = False
                os.kill(os.getpid(), _SIGTERM)

    def stop_catching(self) -> None:
        """Lets the next signal end this process at once. Nothing changes if the script has a handler."""
        with self._lock:
            self._enter(self.mode)
            if self._is_catching:
                self._enter(Mode.RELEASED)

    def finish(self) -> None:
        """Call it when the process exits. A signal that no save follows must still decide the exit code."""
        self._enter(self.mode)
        if self._catcher.has_caught:
            self._wait_for_agent()
        if self.mode != Mode.DEFERRING:
            self._raised = None
            self._repeat_signal()

    def wrap_handler(self) -> None:
        """Is called in each step, because the script may install a handler at any time."""
        handler = _signal.getsignal(_SIGTERM)  # The public function takes microseconds.
        if handler is self._seen_handler:
            return
        if callable(handler) and not isinstance(handler, _Handler):
            if not self._is_on() or threading.current_thread() is not threading.main_thread():
                return
            with keeping_action():
                signal.signal(_SIGTERM, handler := _Handler(handler))
        self._seen_handler = handler

    def run_handler(self, handler: Callable[..., Any], frame: FrameType | None) -> None:
        if self._raised is None:  # Otherwise it has run, and does not expect to run again.
            try:
                handler(_SIGTERM, frame)
            except BaseException as error:
                if not self._wait_for_agent():
                    self._enter(Mode.RELEASED)
                    raise
                self._raised, self._signalled_at = error, time.monotonic()
        if self._raised is not None and self.mode >= Mode.RELEASED:
            raised, self._raised = self._raised, None
            raise raised

    def when_signal_takes_effect(self, action: Callable[[], None]) -> None:
        """For a handler that must not end the training before the save. Any thread may run the action."""
        with self._lock:
            self._actions.append(action)
            self._signalled_at = min(self._signalled_at, time.monotonic())
            if not self._is_on():
                self._run_actions()

    def _run_actions(self) -> None:
        with self._lock:
            while self._actions:
                self._actions.pop()()


DEFERRAL = Deferral()
