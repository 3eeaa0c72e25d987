"""Watches. The library resumes them on another member and pauses them for slow readers (client/watch.h)."""

from __future__ import annotations

import asyncio
import collections
import inspect
import threading
from collections.abc import AsyncGenerator, Callable, Generator
from typing import TYPE_CHECKING, Any, Optional

from .._client_base import ClientBase
from .._reports import log
from .._waiting import Deadline, readable
from ..errors import Cancelled, DeadlineExceeded, InvalidArgument, RallypointError, Unavailable
from ..keys import Event, EventType, Text, key_range

if TYPE_CHECKING:
    from typing import Self

OnEvent = Callable[[Event], object]
OnError = Optional[Callable[[Exception], object]]

_FILTERS = {None: [], "PUT": ["NODELETE"], "DELETE": ["NOPUT"]}
_subscriptions: set[asyncio.Task[None]] = set()  # An event loop refers to its tasks only weakly.


def log_error(error: Exception) -> None:
    log.error("a watch with a callback has failed", exc_info=error)


async def _call(function: Callable[[Any], object], argument: object) -> None:
    if inspect.isawaitable(result := function(argument)):
        await result


class Watch:
    """The changes of a key or a range, in order and once each, also when members die.

    The request is sent at once, and later writes through the same client wait for it. `await watch` and `async with`
    return when the cluster has confirmed it. See rallypoint.Client.watch() for the arguments.
    """

    def __init__(
        self,
        client: ClientBase,
        key: Text,
        range_end: Text | None = None,
        prefix: bool = False,
        start_revision: int = 0,
        prev_kv: bool = False,
        *,
        only: EventType | None = None,
    ) -> None:
        if only not in _FILTERS:
            raise InvalidArgument(f"only={only!r} is neither 'PUT' nor 'DELETE'")
        request = key_range(key, range_end, prefix)
        request.update(start_revision=start_revision, prev_kv=prev_kv, filters=_FILTERS[only], progress_notify=True)
        self._native = client._native
        self._stream = self._native.watch(request)
        self._lock = threading.RLock()  # It keeps the events in order if several threads read.
        self._events: collections.deque[Event] = collections.deque()  # the rest of one message
        self._messages = 0  # The number of messages that have been decoded.
        self._received = max(start_revision, 0) - 1  # All events up to this revision have been received.
        self._has_started = self._is_closed = False
        self._delay_reason = "no member has answered"
        client._on_new_watch(self)

    @property
    def revision(self) -> int:
        """All events up to this revision have been returned. A new watch can resume at `revision + 1`."""
        with self._lock:
            return self._events[0].kv.mod_revision - 1 if self._events else self._received

    async def next(self, timeout: float | None = None) -> Event | None:
        """Returns the next event, or None after close().

        Raises DeadlineExceeded after `timeout` seconds, and OutOfRange if the next revision has been compacted.
        """
        taken: list[Event] = []
        try:
            return await self._next(timeout, taken)
        except BaseException:
            self._put_back(taken)
            raise

    def subscribe(self, callback: OnEvent, on_error: OnError = None) -> Self:
        """Calls `callback` for each event, in a task, until the watch is closed. Both functions may be async.

        `on_error` gets each exception of `callback`, and the error that ends the watch. By default they are logged.
        """
        task = asyncio.get_running_loop().create_task(self._deliver(callback, on_error or log_error))
        _subscriptions.add(task)
        task.add_done_callback(_subscriptions.discard)
        return self

    async def close(self) -> None:
        """Ends the watch. Waiting calls of next() return None."""
        self._is_closed = True
        self._stream.close()

    async def __aiter__(self) -> AsyncGenerator[Event, None]:
        # Signal handlers run at calls and backward jumps, so neither may come between next() and the yield.
        while True:
            if (event := await self.next()) is None:
                return
            yield event

    def __await__(self) -> Generator[Any, None, Self]:
        return self._started().__await__()

    async def __aenter__(self) -> Self:
        return await self._started()

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _next(self, timeout: float | None, taken: list[Event]) -> Event | None:
        """Also stores the event in `taken`. The outermost function must put it back if it is interrupted."""
        deadline = Deadline(timeout)
        try:
            if not self._has_started and deadline.left > self._native.timeout:
                await self._started()
            while not self._pop(taken):
                await readable(self._stream.handle, deadline.left)  # This also lets other tasks run.
                while self._receive():
                    pass
                if not self._events and not deadline.left:
                    raise DeadlineExceeded("no event in time")
            return taken[0]
        except Cancelled:
            if self._is_closed:
                return None
            raise

    def _pop(self, taken: list[Event]) -> bool:
        with self._stream.handle, self._lock:
            if self._events:
                # There is no call between these statements, because Python runs signal handlers at calls.
                taken[:] = [self._events[0]]
                del self._events[0]
            return bool(taken)

    def _put_back(self, taken: list[Event]) -> None:
        with self._lock:
            self._events.extendleft(taken)

    def _receive(self) -> bool:
        """Takes one message unless events are waiting. Returns whether it took one."""
        with self._lock:
            response = None if self._events else self._stream.read(self._messages)
            if response is None:
                return False
            events = collections.deque(map(Event._of, response["events"]))
            received = int(response["header"]["revision"])
            # An interrupt has changed nothing up to here, and no call follows.
            self._events, self._received, self._messages = events, received, self._messages + 1
            self._has_started |= response["created"]
            self._delay_reason = response["cancel_reason"]
            return True

    async def _started(self) -> Self:
        deadline = Deadline(self._native.timeout)
        while not self._has_started:
            if not deadline.left:
                raise Unavailable(f"the watch has not started in {self._native.timeout:g} s: {self._delay_reason}")
            await readable(self._stream.handle, deadline.left)
            if not self._has_started:
                self._receive()
        return self

    async def _deliver(self, callback: OnEvent, on_error: Callable[[Exception], object]) -> None:
        try:
            while not self._is_closed and (event := await self.next()) is not None:
                try:
                    await _call(callback, event)
                except Exception as error:  # noqa: BLE001
                    await _call(on_error, error)
        except RallypointError as error:
            if not self._native.handle.is_released:
                await _call(on_error, error)
        finally:
            await self.close()
