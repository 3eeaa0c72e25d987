"""Watches: where they begin, where they can be resumed, their callbacks and what they cost."""

import asyncio
import gc
import os
import queue

import pytest
import rallypoint
from rallypoint import Client, aio


def test_revision_names_only_what_was_delivered(shared: Client, prefix: str) -> None:
    revisions = [shared.put(f"{prefix}{number}", "v") for number in range(3)]
    shared.delete(prefix, prefix=True)  # three events with one revision
    with shared.watch(prefix, prefix=True, start_revision=revisions[0]) as watch:
        assert watch.revision == revisions[0] - 1
        seen = [watch.next(10) and watch.revision for _ in range(6)]
    assert seen == [*revisions, revisions[2], revisions[2], revisions[2] + 1]


def test_an_empty_range_is_an_invalid_argument(shared: Client) -> None:
    with pytest.raises(rallypoint.InvalidArgument):
        shared.watch("b", "a")


def test_a_watch_begins_when_it_is_created(shared: Client, prefix: str) -> None:
    async def main() -> None:
        async with aio.Client(shared.endpoints) as client:
            watch = client.watch(prefix)
            await client.put(prefix, "early")
            assert (await watch.next(5)).value == b"early"

    asyncio.run(main())


def test_waiting_tasks_need_no_threads_and_leave_no_descriptors(shared: Client, prefix: str) -> None:
    def count(what: str) -> int:
        return len(os.listdir(f"/proc/self/{what}"))

    async def main() -> None:
        async with aio.Client(shared.endpoints) as client:
            watches = await asyncio.gather(*(client.watch(prefix) for _ in range(200)))
            waits = asyncio.gather(*(watch.next() for watch in watches))
            await client.get(prefix)
            assert count("task") <= threads + 2
            await client.put(prefix, "v")
            assert [event.value for event in await waits] == [b"v"] * 200

    threads, descriptors = count("task"), count("fd")
    asyncio.run(main())
    gc.collect()
    assert count("fd") <= descriptors


def test_a_callback_may_fail_and_may_use_the_client(shared: Client, prefix: str) -> None:
    seen: queue.Queue[object] = queue.Queue()

    def callback(event: rallypoint.Event) -> None:
        seen.put((int(event.previous.value), shared.exists("nothing")))

    with shared.watch(prefix, only="DELETE", prev_kv=True).subscribe(callback, seen.put):
        for value in ("text", 7):
            shared.put(prefix, value)
            shared.delete(prefix)
        assert isinstance(seen.get(timeout=10), ValueError) and seen.get(timeout=10) == (7, False)
    shared.compact(shared.revision())
    shared.watch(prefix, start_revision=1).subscribe(callback, seen.put)
    assert isinstance(seen.get(timeout=10), rallypoint.OutOfRange)


def test_a_reader_with_a_backlog_lets_other_tasks_run(shared: Client, prefix: str) -> None:
    async def main() -> None:
        async with aio.Watch(shared, prefix) as watch:
            for number in range(5):
                shared.put(prefix, number)
            turns: list[int] = []
            for number in range(5):
                asyncio.get_running_loop().call_soon(turns.append, number)
                await watch.next(30)
            assert turns

    asyncio.run(main())
