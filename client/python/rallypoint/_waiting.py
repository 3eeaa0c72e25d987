"""Waiting, for threads and for asyncio.

Each operation is written once, as a coroutine in rallypoint.aio, and waits only through this module. On an event
loop, a wait suspends the task until the loop's poller reports the stream. Inside run(), the same wait blocks the
thread, so the coroutine finishes in one step and needs no event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import math
import os
import random
import select
import threading
import time
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from typing import Any, TypeVar

from ._library import Handle, invoke, lib
from .errors import InvalidArgument, ResourceExhausted

T = TypeVar("T")

_MAIN_SLICE_SECONDS = 0.1  # Python runs signal handlers only between two calls of the library.
_SLICE_SECONDS = 1.0
_CALLS_AT_ONCE_MAX = 256  # per event loop; further calls wait, and their timeout starts later
_TAGS_PER_TURN = 1024


class _Mode(threading.local):
    is_blocking = False


_mode = _Mode()


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine of this package to its end, blocking the thread."""
    before = _mode.is_blocking
    try:
        _mode.is_blocking = True
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    finally:
        _mode.is_blocking = before
    raise RuntimeError("a blocking call has waited for an object of rallypoint.aio")


def outside_run(callback: Callable[[T], object]) -> Callable[[T], None]:
    """Wraps a user's function that is called from inside run(). It may start an event loop of its own."""

    def call(argument: T) -> None:
        try:
            _mode.is_blocking = False
            callback(argument)
        finally:
            _mode.is_blocking = True

    return call


def iterate(generator: AsyncGenerator[T, None]) -> Iterator[T]:
    """Does for a generator what run() does for a coroutine."""
    try:
        with contextlib.suppress(StopAsyncIteration):
            while True:
                yield run(generator.__anext__())
    finally:
        run(generator.aclose())


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


class Deadline:
    def __init__(self, timeout: float | None) -> None:
        if timeout is not None and math.isnan(timeout):
            raise InvalidArgument("timeout: nan is not a number of seconds")
        self._end = math.inf if timeout is None else time.monotonic() + timeout

    @property
    def left(self) -> float:
        """The remaining seconds, which may be infinite."""
        return max(0.0, self._end - time.monotonic())

    @property
    def call_timeout(self) -> float:
        """The same for Native.request(), where 0 would select the client's timeout."""
        return -1.0 if self._end == math.inf else max(self.left, 0.001)


class Backoff:
    """Growing pauses between tries."""

    def __init__(self, seconds_max: float = 1.0, first: float = 0.05) -> None:
        self._seconds, self._seconds_max = first, seconds_max

    async def pause(self) -> None:
        seconds = self._seconds * random.SystemRandom().uniform(0.5, 1.0)
        self._seconds = min(2 * self._seconds, self._seconds_max)
        if _mode.is_blocking:
            time.sleep(seconds)  # noqa: ASYNC251
        else:
            await asyncio.sleep(seconds)


class _Poller:
    """Calls functions when their streams have a message or have ended."""

    def __init__(self) -> None:
        pointer, text = invoke(lib().rp_poller_open)
        if not pointer:
            raise ResourceExhausted(text)
        self._handle = Handle(pointer, lib().rp_poller_close)
        self.descriptor: int = lib().rp_poller_descriptor(pointer)
        self._callbacks: dict[int, list[Callable[[], object]]] = {}
        self._tags = (ctypes.c_uint64 * _TAGS_PER_TURN)()

    def add(self, stream: Handle, callback: Callable[[], object]) -> None:
        with stream as pointer:
            self._callbacks.setdefault(stream.number, []).append(callback)
            lib().rp_poller_arm(self._handle.pointer, pointer, stream.number)

    def remove(self, stream: Handle, callback: Callable[[], object]) -> None:
        others = [other for other in self._callbacks.pop(stream.number, ()) if other is not callback]
        if others:
            self._callbacks[stream.number] = others

    def dispatch(self) -> None:
        if self._handle.is_inherited:  # The descriptor is shared with the parent, which needs its signal.
            return
        for tag in self._tags[: lib().rp_poller_take(self._handle.pointer, self._tags, _TAGS_PER_TURN)]:
            for callback in self._callbacks.pop(tag, ()):
                callback()


class _LoopPoller(_Poller):
    """Its event loop owns it, and frees it when it is closed."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self.loop = loop
        self.call_slots = asyncio.Semaphore(_CALLS_AT_ONCE_MAX)
        self.waiters: set[Callable[[], None]] = set()
        loop.add_reader(self.descriptor, self.dispatch)

    def dispatch(self) -> None:
        try:
            super().dispatch()
        except BaseException:
            # The library does not report a stream again, and the loop may be run again after Ctrl-C.
            for wake in self.waiters:
                wake()
            raise


class _ThreadPoller(_Poller):
    def serve(self) -> None:
        readable = select.poll()
        readable.register(self.descriptor, select.POLLIN)
        while readable.poll():
            self.dispatch()


_loop_pollers: weakref.WeakValueDictionary[tuple[int, int], _LoopPoller] = weakref.WeakValueDictionary()
_thread_pollers: dict[int, _ThreadPoller] = {}  # by process


def _loop_poller() -> _LoopPoller:
    loop = asyncio.get_running_loop()
    key = os.getpid(), id(loop)
    return _loop_pollers.get(key) or _loop_pollers.setdefault(key, _LoopPoller(loop))


def call_slots() -> asyncio.Semaphore | None:
    """Limits the open calls of the event loop, so that a large gather() does not time out in a queue."""
    return None if _mode.is_blocking else _loop_poller().call_slots


def in_background(stream: Handle, callback: Callable[[], object]) -> None:
    """Calls `callback` when the stream is ready. All callbacks share one thread and must neither wait nor raise."""
    pid = os.getpid()
    if pid not in _thread_pollers:
        poller = _ThreadPoller()
        if _thread_pollers.setdefault(pid, poller) is poller:
            threading.Thread(target=poller.serve, name="rallypoint-leases", daemon=True).start()
    _thread_pollers[pid].add(stream, callback)


async def readable(stream: Handle, seconds: float) -> None:
    """Waits at most `seconds` until the stream has a message or has ended. It may return early."""
    if _mode.is_blocking:
        is_main = threading.current_thread() is threading.main_thread()
        with stream as pointer:
            lib().rp_stream_wait(pointer, min(seconds, _MAIN_SLICE_SECONDS if is_main else _SLICE_SECONDS))
        return
    poller = _loop_poller()
    woken = poller.loop.create_future()

    def wake() -> None:
        if not woken.done():
            woken.set_result(None)

    poller.add(stream, wake)
    timer = None if seconds == math.inf else poller.loop.call_later(seconds, wake)
    try:
        poller.waiters.add(wake)
        await woken
    finally:
        poller.waiters.discard(wake)
        poller.remove(stream, wake)
        if timer is not None:
            timer.cancel()
