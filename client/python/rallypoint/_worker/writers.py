"""The threads and child processes that a worker has started during a save. They may be writing it.

The agent sees open files. But a writer may not have opened its file yet, or may send the checkpoint over the network.
"""

from __future__ import annotations

import contextlib
import gc
import importlib
import sys
import threading
import time
import traceback
from pathlib import Path
from types import FrameType

from .children import loader_pids

_QUIET_SECONDS = 10.0  # A daemon thread or a child may never end. It counts until it has been quiet for so long.
_WAITS_FOR_WORK = {  # by module and function
    ("queue", "get"),
    ("queue", "put"),
    ("multiprocessing.queues", "get"),
    ("multiprocessing.queues", "_feed"),
    ("concurrent.futures.process", "wait_result_broken_or_wakeup"),
    ("tqdm._monitor", "run"),
}
_POOL = "concurrent.futures.thread"


def _read(path: Path) -> bytes:
    with contextlib.suppress(OSError):
        return path.read_bytes()
    return b""


def _child_pids() -> set[int]:
    """Includes those that the fork server has started for this process."""
    own = {int(pid) for task in Path("/proc/self/task").iterdir() for pid in _read(task / "children").split()}
    return own | {child.pid for child in importlib.import_module("multiprocessing").active_children()}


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


class Writers:
    """Create it when the save begins."""

    def __init__(self) -> None:
        self._other_threads = {*_busy_threads(), threading.main_thread()}
        # A timer that starts its own successor would be a new writer for ever.
        self._other_intervals = {*map(_interval, threading.enumerate())} - {None}
        self._other_pids = _child_pids()
        self._activity: object = None
        self._active_at = 0.0

    def are_done(self) -> bool:
        threads = _busy_threads() - self._other_threads
        threads = {thread for thread in threads if _interval(thread) not in self._other_intervals}
        if not all(thread.daemon for thread in threads):
            return False
        folders = [Path(f"/proc/{pid}") for pid in _child_pids() - self._other_pids - loader_pids()]
        folders = [folder for folder in folders if _read(folder / "cmdline")]  # A zombie has none.
        folders += [Path(f"/proc/self/task/{thread.native_id}") for thread in threads]
        activity = {folder: _megabytes_moved(folder) for folder in folders}
        if activity != self._activity:
            self._activity, self._active_at = activity, time.monotonic()
        return not activity or time.monotonic() >= self._active_at + _QUIET_SECONDS


def _megabytes_moved(folder: Path) -> int:
    """Counts what was read and written. The unit is so large that a logger counts as quiet."""
    return sum(map(int, _read(folder / "io").split()[1:4:2])) >> 20
