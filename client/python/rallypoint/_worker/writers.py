"""The threads and processes that a save has begun, or has given work. They may be writing it.

The agent sees open files. But a writer may not have opened its file yet, or may send the checkpoint over the network.

A thread is busy unless it waits for work, in a pool or at a queue. A child of multiprocessing says that about its own
threads. Any other process is busy unless it only waits for input from a pipe. Those of a DataLoader do not count.
"""

from __future__ import annotations

import contextlib
import gc
import glob
import importlib
import os
import re
import socket
import sys
import threading
import time
import traceback
from types import FrameType

from .deferral import DEFERRAL

_ANSWER_SECONDS = 1.0  # A child that does not answer within this time is busy.
_WAITS_FOR_WORK = re.compile(
    r"queue\.(get|put)|concurrent\.futures\.thread\._worker|tqdm\._monitor\.run"
    r"|multiprocessing\.(queues\.(get|_feed)|connection\.(wait|_recv|accept)|pool\.(worker|_handle_\w+))"
)
_PRIMITIVES = ("threading", "selectors", "socket", "multiprocessing.synchronize")  # The caller shows why they wait.
_HELPER = re.compile(rb"from multiprocessing\.(forkserver|resource_tracker) |^[^\0]*/torch_shm_manager\0")


def _read(path: str) -> bytes:
    with contextlib.suppress(OSError), open(path, "rb") as file:
        return file.read()
    return b""


def _children_of(pid: int) -> set[int]:
    return {int(child) for path in glob.glob(f"/proc/{pid}/task/*/children") for child in _read(path).split()}


def _is_orphan(pid: str) -> bool:
    """True for a process of this worker whose parent has ended, as after os.system("upload &")."""
    marks = {os.fsencode(f"{name}={os.environ.get(name)}") for name in ("RALLYPOINT_SAVES", "RANK")}
    parent = b"".join(re.findall(rb"\nPPid:\s*(\d+)", _read(f"/proc/{pid}/status"))).decode()
    return [marks <= {*_read(f"/proc/{one}/environ").split(b"\0")} for one in (pid, parent)] == [True, False]


def _waits_for_work(top: FrameType) -> bool:
    for frame, _ in traceback.walk_stack(top):
        module, function = frame.f_globals.get("__name__"), frame.f_code.co_name
        if module not in _PRIMITIVES:  # A native task has no frame of its own, but a ThreadPool keeps it in `func`.
            return bool(_WAITS_FOR_WORK.fullmatch(f"{module}.{function}")) and not frame.f_locals.get("func")
    return False


def _busy_threads() -> set[threading.Thread]:
    collects = gc.isenabled()
    gc.disable()  # A collection within sys._current_frames() can deadlock (gh-106883).
    try:
        busy = {ident for ident, frame in sys._current_frames().items() if not _waits_for_work(frame)}
    finally:
        if collects:
            gc.enable()
    return {thread for thread in threading.enumerate() if thread.ident in busy - {threading.get_ident()}}


def _waits_for_input(pid: int) -> bool:
    places = [_read(path) for path in glob.glob(f"/proc/{pid}/task/*/wchan")] or [b""]  # A kernel may lack the file.
    return all(b"pipe_read" in place for place in places) and all(map(_waits_for_input, _children_of(pid)))


def _busy_processes(orphans: set[int]) -> set[int]:
    commands = {pid: _read(f"/proc/{pid}/cmdline") for pid in _children_of(os.getpid()) | orphans}  # A zombie has none.
    pids = {pid for pid, command in commands.items() if command and not _HELPER.search(command)}
    # A fork server is the parent of the children that it has started for this process.
    pids |= {child.pid for child in importlib.import_module("multiprocessing").active_children()}
    pids -= {child.pid for child in DEFERRAL.children() if child.is_loader}
    idle, questions = set(filter(_waits_for_input, pids)), {}
    for child in (child for child in DEFERRAL.children() if child.pid in pids):
        with contextlib.suppress(OSError):  # No descriptor is left.
            questions[child.pid] = child.ask()
    deadline = time.monotonic() + _ANSWER_SECONDS
    for pid, question in questions.items():
        with question, contextlib.suppress(OSError):
            question.settimeout(max(0.0, deadline - time.monotonic()))
            idle |= {pid} if question.recv(1) else set()
    return pids - idle


def answer_parent(descriptor: int) -> None:
    """Sends a byte if this whole process waits for work."""
    with socket.socket(fileno=descriptor) as question, contextlib.suppress(OSError):
        if not _busy_threads() and not _busy_processes(set()):
            question.send(b"w", socket.MSG_NOSIGNAL)


def _interval(thread: threading.Thread) -> float | None:
    return thread.interval if isinstance(thread, threading.Timer) else None


class Writers:
    """Those that a look has found belong to the next save too, because they may take its work after their own."""

    def __init__(self) -> None:
        self._threads: set[threading.Thread] = set()
        self._pids: set[int] = set()

    def begin_save(self) -> None:
        self.other_threads = {*_busy_threads(), threading.main_thread()} - self._threads
        # A timer that starts its own successor would be a new writer for ever.
        self._other_intervals = {*map(_interval, {*threading.enumerate()} - self._threads)} - {None}
        self._older = {*os.listdir("/proc")} - {*map(str, self._pids)}
        self._other_pids = _busy_processes(set()) - self._pids

    def look(self) -> list[str]:
        """Returns the names of the busy ones."""
        threads = _busy_threads() - self.other_threads
        self._threads = {thread for thread in threads if _interval(thread) not in self._other_intervals}
        orphans = {int(name) for name in {*os.listdir("/proc")} - self._older if name.isdigit() and _is_orphan(name)}
        self._pids = _busy_processes(orphans) - self._other_pids
        processes = [f"process {pid} ({os.fsdecode(_read(f'/proc/{pid}/comm')).strip()})" for pid in self._pids]
        return sorted([f"thread {thread.name}" for thread in self._threads] + processes)
