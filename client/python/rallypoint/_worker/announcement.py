"""Tells the agent that this process saves, also when the cluster is away or the round is over.

The agent reads the open files of its workers (_agent/writes.py). So the announcement is an open file without content,
whose time of modification says until when it holds. That works in any process of the worker, and ends with it.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
import threading
import time
from collections.abc import Iterator

PREFIX = "rallypoint-announced-save-"  # The id of the thread follows.
_SECONDS_MAX = 24 * 3600.0  # the highest save_timeout


def _open_marker() -> int:
    name = f"{PREFIX}{threading.get_native_id()}-"
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    descriptor, path = tempfile.mkstemp(prefix=name)
    os.unlink(path)
    return descriptor


def _close_marker(descriptor: int, owner: int) -> None:
    with contextlib.suppress(OSError):
        if os.getpid() == owner:  # A child that was forked meanwhile keeps the file open.
            os.utime(descriptor, (0, 0))
        os.close(descriptor)


@contextlib.contextmanager
def announced_save(seconds: float | None) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # The save must run in any case.
            descriptor = _open_marker()
            stack.callback(_close_marker, descriptor, os.getpid())
            os.utime(descriptor, (0, time.time() + min(_SECONDS_MAX, seconds or _SECONDS_MAX)))
        yield
