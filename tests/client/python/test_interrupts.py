"""Ctrl-C or a cancellation at any point of a read loses no event and repeats none."""

import asyncio
import contextlib
import dis
import functools
import itertools
import sys
from collections.abc import Awaitable, Callable, Iterator
from types import FrameType
from typing import Any

import pytest
import rallypoint
from programs import PACKAGE
from rallypoint import Client, Event, Txn, _waiting, aio, txn

# An interrupt can come between the creation of a coroutine and its start.
pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")

BATCH = ["a", "b", "c"]


class Interrupter:
    """Raises KeyboardInterrupt once, at the point with this number.

    The points are those at which Python runs signal handlers: when a function begins, when a C function returns, and at
    a backward jump.
    """

    def __init__(self, point: int) -> None:
        self.left = point

    def __call__(self, frame: FrameType, what: str, _: object) -> None:
        is_ours = any(one and one.f_code.co_filename.startswith(str(PACKAGE)) for one in (frame, frame.f_back))
        if what in ("call", "c_return", "jump") and is_ours and frame.f_code.co_name != "__del__":
            self.left -= 1
            if self.left == -1:
                raise KeyboardInterrupt

    def trace(self, frame: FrameType, what: str, _: object) -> Any:
        frame.f_trace_opcodes = True
        if what == "opcode":
            name = dis.opname[frame.f_code.co_code[frame.f_lasti]]
            if "JUMP_BACKWARD" in name and "NO_INTERRUPT" not in name:
                self(frame, "jump", None)
        return self.trace

    @contextlib.contextmanager
    def active(self) -> Iterator[None]:
        sys.setprofile(self)
        sys.settrace(self.trace)
        try:
            yield
        except KeyboardInterrupt:
            pass
        finally:
            sys.settrace(None)
            sys.setprofile(None)


def write_batch(client: Client, prefix: str) -> None:
    """One message with three events, and a second one that marks the end."""
    client.txn(Txn().then(*(txn.put(prefix + name, name) for name in BATCH)))
    client.put(prefix + "end", "end")


def finish(read: Awaitable[Any]) -> Event:
    """Drives a coroutine of rallypoint.aio by hand, so that all points are in the package."""
    before, _waiting._mode.is_blocking = _waiting._mode.is_blocking, True
    try:
        read.__await__().send(None)
    except StopIteration as stop:
        event: Event = stop.value
        return event
    finally:
        _waiting._mode.is_blocking = before
    raise AssertionError("the coroutine was suspended")


# Each makes a function that reads the next event.
READERS: dict[str, Callable[[rallypoint.Watch], Callable[[], Event | None]]] = {
    "next": lambda watch: watch.next,
    "iterator": lambda watch: iter(watch).__next__,
    "coroutine": lambda watch: lambda: finish(watch._aio.next()),
    "async iterator": lambda watch: functools.partial(lambda events: finish(anext(events)), aiter(watch._aio)),
}


@pytest.mark.parametrize("reader", READERS)
def test_an_interrupted_read_loses_no_event(shared: Client, prefix: str, reader: str) -> None:
    with shared.watch(prefix, prefix=True) as watch:
        for point in itertools.count():
            interrupter, read = Interrupter(point), READERS[reader](watch)
            shared.put(prefix, "first")  # An iterator takes another path to its first event.
            read()
            write_batch(shared, prefix)
            seen: list[Any] = []
            with interrupter.active():
                seen.append(read())
            while not seen or seen[-1].value != b"end":
                seen.append(watch.next(30))
            assert [event.value.decode() for event in seen] == [*BATCH, "end"], f"point {point}"
            if interrupter.left >= 0:
                break
    assert point > 20


def test_a_task_that_is_cancelled_at_any_step_loses_no_event(shared: Client, prefix: str) -> None:
    async def main() -> None:
        async with aio.Client(shared.endpoints) as client, client.watch(prefix) as watch:
            for steps in range(6):
                read = asyncio.ensure_future(watch.next(30))
                await asyncio.sleep(0)
                shared.put(prefix, steps)
                with watch._stream.handle as pointer:
                    rallypoint._library.lib().rp_stream_wait(pointer, 30.0)
                for _ in range(steps):
                    await asyncio.sleep(0)
                event = await (watch.next(30) if read.cancel() else read)
                assert event is not None and int(event.value) == steps

    asyncio.run(main())


def test_a_task_gets_its_event_if_the_loop_is_interrupted_while_it_wakes_the_task(
    shared: Client, prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    library = rallypoint._library.lib()
    take = library.rp_poller_take

    def take_and_interrupt(*arguments: object) -> None:
        take(*arguments)
        monkeypatch.undo()
        raise KeyboardInterrupt

    async def start() -> "asyncio.Task[Event | None]":
        watch = await aio.Watch(shared, prefix)
        with pytest.raises(rallypoint.DeadlineExceeded):  # After this, only an event wakes the reader.
            await watch.next(0)
        read = asyncio.ensure_future(watch.next())
        await asyncio.sleep(0)
        return read

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        read = loop.run_until_complete(start())
        monkeypatch.setattr(library, "rp_poller_take", take_and_interrupt)
        shared.put(prefix, "v")
        with pytest.raises(KeyboardInterrupt):
            loop.run_until_complete(read)
        event = loop.run_until_complete(asyncio.wait_for(read, 30))
    assert event is not None and event.value == b"v"
