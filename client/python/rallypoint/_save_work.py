"""What other callbacks and plug-ins of a framework begin during a save. huggingface.py and lightning.py wait for it.

writers.py finds busy threads and processes. It cannot see a task that waits in a pool's queue, or tell a failure from
a success. So while a save lasts, the futures and children that the saving thread creates are recorded too.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import multiprocessing.pool
import multiprocessing.process
import os
import signal
import subprocess
import threading
import time
from typing import Any

from ._worker.save_point import POINT

_KINDS = (
    concurrent.futures.Future,
    multiprocessing.pool.ApplyResult,
    multiprocessing.process.BaseProcess,
    subprocess.Popen,
)
_WAKE_SECONDS = 0.05  # A thread that has just been given work still stands at its queue.


def _is_pending(work: Any) -> bool:
    if isinstance(work, concurrent.futures.Future):
        return not work.done()
    return isinstance(work, multiprocessing.pool.ApplyResult) and not work.ready()


def _failure_of(work: Any) -> str:
    if isinstance(work, concurrent.futures.Future):
        error = None if work.cancelled() else work.exception()
        return "" if error is None else f"a task has raised {error!r}"
    if isinstance(work, multiprocessing.pool.ApplyResult):
        return "" if work.successful() else "a task of a pool has failed"
    with contextlib.suppress(AttributeError, ValueError):  # It has never started, or the script has closed it.
        is_program = isinstance(work, subprocess.Popen)
        code = work.poll() if is_program else work.exitcode
        if code and (is_program or code != -signal.SIGTERM):  # A pool ends its processes with that signal.
            return f"process {work.pid} has ended with code {code}"
    return ""


class SaveWork:
    """Follows the script's periodic saves too: a thread that still uploads one of them may get the planned one next."""

    def __init__(self) -> None:
        self._patches: contextlib.ExitStack | None = None  # set during a save
        self.forget_results()

    def forget_results(self) -> None:
        self._created: list[Any] = []
        self._errors: list[str] = []  # of threads

    def begin(self) -> None:
        """Call it before each save. It does nothing during one."""
        if self._patches is not None:
            return
        POINT.writers.begin_save()
        self._patches, self._saver = contextlib.ExitStack(), (os.getpid(), threading.get_ident())
        for kind in _KINDS:
            self._patch(kind, "__init__", self._note_creation)
        self._patch(threading, "excepthook", self._note_exception)

    def end(self) -> None:
        """Call it after each save."""
        if self._patches is not None:
            time.sleep(_WAKE_SECONDS)
            POINT.writers.look()
            self._patches.close()
            self._patches = None
            self.forget_results()

    def wait(self) -> str:
        """Waits for the work on a planned save. Returns why that save must not be confirmed, or nothing."""
        # The script knows the exit code of a program that it has waited for.
        created = [work for work in self._created if getattr(work, "returncode", None) is None]
        if not POINT.await_writers(lambda: ["a task of a pool"] if any(map(_is_pending, created)) else []):
            return "the save was called off before its background work had ended"
        return next(filter(None, [*self._errors, *map(_failure_of, created)]), "")

    def _patch(self, owner: Any, name: str, observer: Any) -> None:
        original = getattr(owner, name)

        @functools.wraps(original)
        def observed(first: Any, /, *arguments: Any, **named: Any) -> None:
            original(first, *arguments, **named)
            observer(first)

        def restore() -> None:
            if getattr(owner, name) is observed:  # Otherwise the script has put its own function over this one.
                setattr(owner, name, original)

        assert self._patches is not None
        setattr(owner, name, observed)
        self._patches.callback(restore)

    def _note_creation(self, work: Any) -> None:
        if self._patches is not None and (os.getpid(), threading.get_ident()) == self._saver:
            self._created.append(work)

    def _note_exception(self, event: Any) -> None:
        is_own = self._patches is not None and event.thread not in POINT.writers.other_threads
        if is_own and event.exc_type is not SystemExit:
            self._errors.append(f"thread {event.thread.name} has raised {event.exc_value!r}")
