"""Ctrl-C or a cancellation at any point of a read loses no event and repeats none."""

import asyncio
import contextlib
import itertools
import sys
from collections.abc import Callable, Iterator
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

    The points are those at which Python runs signal handlers: when a function begins, and when a C function returns.
    """

    def __init__(self, point: int) -> None:
        self.left = point

    def __call__(self, frame: FrameType, what: str, _: object) -> None:
        is_ours = any(one and one.f_code.co_filename.startswith(str(PACKAGE)) for one in (frame, frame.f_back))
        if what in ("call", "c_return") and is_ours and frame.f_code.co_name != "__del__":
            self.left -= 1
            if self.left == -1:
                raise KeyboardInterrupt

    @contextlib.contextmanager
    def active(self) -> Iterator[None]:
        sys.setprofile(self)
        try:
            yield
        except KeyboardInterrupt:
            pass
        finally:
            sys.setprofile(None)


def write_batch(client: Client, prefix: str) -> None:
    """One message with three events, and a second one that marks the end."""
    client.txn(Txn().then(*(txn.put(prefix + name, name) for name in BATCH)))
    client.put(prefix + "end", "end")


def read_async(watch: rallypoint.Watch) -> Event | None:
    """Drives the coroutine of rallypoint.aio by hand, so that all points are in the package."""
    before, _waiting._mode.is_blocking = _waiting._mode.is_blocking, True
    try:
        watch._aio.next(30).send(None)
    except StopIteration as stop:
        event: Event | None = stop.value
        return event
    finally:
        _waiting._mode.is_blocking = before
    raise AssertionError("the coroutine was suspended")


READERS: dict[str, Callable[[rallypoint.Watch, Iterator[Event]], Event | None]] = {
    "next": lambda watch, _: watch.next(30),
    "iterator": lambda _, events: next(events),
    "coroutine": lambda watch, _: read_async(watch),
}


@pytest.mark.parametrize("reader", READERS)
def test_an_interrupted_read_loses_no_event(shared: Client, prefix: str, reader: str) -> None:
    with shared.watch(prefix, prefix=True) as watch:
        for point in itertools.count():
            write_batch(shared, prefix)
            interrupter, events, before = Interrupter(point), iter(watch), watch.revision
            seen: list[Any] = []
            with interrupter.active():
                seen.append(READERS[reader](watch, events))
            assert watch.revision == before, f"point {point}"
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
        read = asyncio.ensure_future((await aio.Watch(shared, prefix)).next())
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
