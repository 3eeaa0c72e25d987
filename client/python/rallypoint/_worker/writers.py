"""The threads and child processes that a worker has started during a save. They may be writing it.

The agent sees open files. But a writer may not have opened its file yet, or may send the checkpoint over the network.

A save is assumed to be complete when the threads that have become busy have ended, or wait for work in a pool or at a
queue, and when the new children have ended. Those of a DataLoader do not count. The agent must also have seen no file
being written for 0.5 s.

Some threads and children never end, so they also count as done when they are quiet. They are quiet if, for 10 s, they
and all their descendants have together read and written less than 1 MiB, and have used less than 10 ms of CPU time.
Before a move, a thread that is not a daemon must end. If the workers go on, it may be quiet, and is awaited again in
later saves.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import gc
import importlib
import math
import os
import sys
import threading
import time
import traceback
from pathlib import Path
from types import FrameType

from .children import loader_pids
from .compat import Compat, read_compat

_QUIET_SECONDS = 10.0  # A thread or a child may never end. It is quiet if it does no more than a logger for so long.
_LOGGER_BYTES = 1 << 20
# Linux counts no bytes for send(), so only CPU time shows an upload through a plain socket. In the quiet time, one of
# 10 MiB/s takes about 20 ms, and a logger with a line per second takes 3 ms.
_LOGGER_CPU_SECONDS = 0.01
_WAITS_FOR_WORK = {  # by module and function
    ("queue", "get"),
    ("queue", "put"),
    ("multiprocessing.queues", "get"),
    ("multiprocessing.queues", "_feed"),
    ("concurrent.futures.process", "wait_result_broken_or_wakeup"),
    ("tqdm._monitor", "run"),
}
_POOL = "concurrent.futures.thread"


class Progress(enum.IntEnum):
    WRITING = 0
    QUIET = 1  # All are quiet, but one is a thread that is no daemon, which Python would await before it exits.
    WRITTEN = 2


@dataclasses.dataclass
class _Work:
    bytes_moved: int = 0
    cpu_seconds: float = 0.0


def _read(path: Path) -> bytes:
    with contextlib.suppress(OSError):
        return path.read_bytes()
    return b""


def _children_of(pid: int) -> set[int]:
    with contextlib.suppress(OSError):
        return {
            int(child) for task in Path(f"/proc/{pid}/task").iterdir() for child in _read(task / "children").split()
        }
    return set()


def _child_pids() -> set[int]:
    """Includes those that the fork server has started for this process."""
    started = importlib.import_module("multiprocessing").active_children()
    return _children_of(os.getpid()) | {child.pid for child in started}


def _functions(top: FrameType) -> list[tuple[object, str]]:
    return [(frame.f_globals.get("__name__"), frame.f_code.co_name) for frame, _ in traceback.walk_stack(top)]


def _busy_threads() -> set[threading.Thread]:
    """Leaves out the caller, and threads that wait for work."""
    collects = gc.isenabled()
    gc.disable()  # A collection within sys._current_frames() can deadlock (gh-106883).
    try:
        stacks = {ident: _functions(frame) for ident, frame in sys._current_frames().items()}
    finally:
        if collects:
            gc.enable()
    stacks.pop(threading.get_ident(), None)  # With gevent, this is the id of a greenlet.
    busy = {key for key, stack in stacks.items() if stack[0] != (_POOL, "_worker") and not _WAITS_FOR_WORK & {*stack}}
    return {thread for thread in threading.enumerate() if thread.ident in busy}


def _interval(thread: threading.Thread) -> float | None:
    return thread.interval if isinstance(thread, threading.Timer) else None


def _work_of(threads: set[threading.Thread], children: set[int]) -> dict[int, _Work]:
    """Covers all descendants of the children. The keys are the ids of threads and processes."""
    pids = list(children)
    for pid in pids:
        pids += _children_of(pid)
    # The times in /proc have steps of 10 ms. So these are the clocks of clock_getcpuclockid(), which Python lacks, and
    # of pthread_getcpuclockid(), which may crash if the thread has ended.
    work = {pid: _read_work(Path(f"/proc/{pid}"), ~pid << 3 | 2) for pid in pids}
    ids = [thread.native_id for thread in threads if thread.native_id]
    return work | {id_: _read_work(Path(f"/proc/self/task/{id_}"), ~id_ << 3 | 6) for id_ in ids}


def _read_work(folder: Path, clock: int) -> _Work:
    work = _Work(sum(map(int, _read(folder / "io").split()[1:4:2])))
    with contextlib.suppress(OSError):  # It has just ended.
        work.cpu_seconds = time.clock_gettime(clock)
    return work


class Writers:
    """Create it when the save begins."""

    def __init__(self, earlier: Writers | None = None) -> None:
        """A quiet thread of the `earlier` save may get this one too, as that of a pool does."""
        unfinished = {thread for thread in earlier.threads if not thread.daemon} if earlier else set()
        self._other_threads = {*_busy_threads(), threading.main_thread()} - unfinished
        self._logger_cpu_seconds = _LOGGER_CPU_SECONDS if read_compat() == Compat.NONE else math.inf
        # A timer that starts its own successor would be a new writer for ever.
        self._other_intervals = {*map(_interval, threading.enumerate())} - {None}
        self._other_pids = _child_pids()
        self._writers: tuple[set[threading.Thread], set[int]] = set(), set()  # at the last look
        self._totals: dict[int, _Work] = {}  # likewise
        self._active_at = 0.0
        self._recent = _Work()  # since _active_at

    @property
    def threads(self) -> set[threading.Thread]:
        """Those of the last look."""
        return self._writers[0]

    def look(self) -> Progress:
        threads = _busy_threads() - self._other_threads
        threads = {thread for thread in threads if _interval(thread) not in self._other_intervals}
        pids = _child_pids() - self._other_pids - loader_pids()
        pids = {pid for pid in pids if _read(Path(f"/proc/{pid}/cmdline"))}  # A zombie has none.
        if not threads and not pids:
            self._writers = threads, pids
            return Progress.WRITTEN
        self._add_work(_work_of(threads, pids))
        has_worked = self._recent.bytes_moved >= _LOGGER_BYTES or self._recent.cpu_seconds >= self._logger_cpu_seconds
        if has_worked or (threads, pids) != self._writers:
            self._writers, self._recent, self._active_at = (threads, pids), _Work(), time.monotonic()
        if time.monotonic() < self._active_at + _QUIET_SECONDS:
            return Progress.WRITING
        return Progress.WRITTEN if all(thread.daemon for thread in threads) else Progress.QUIET

    def _add_work(self, totals: dict[int, _Work]) -> None:
        """The start of a process adds nothing, or a shell that logs in a loop with `sleep` would never be quiet."""
        for id_ in totals.keys() & self._totals.keys():
            self._recent.bytes_moved += max(0, totals[id_].bytes_moved - self._totals[id_].bytes_moved)
            self._recent.cpu_seconds += max(0.0, totals[id_].cpu_seconds - self._totals[id_].cpu_seconds)
        self._totals = totals
