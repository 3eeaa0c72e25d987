"""rallypoint.aio on a cluster of three: cancellation, many waiting tasks, forks and the end of the program."""
import asyncio
import multiprocessing
import os
import pathlib
import subprocess
import sys

import pytest
from programs import start_forked

import rallypoint
from rallypoint import aio

PACKAGE = str(pathlib.Path(rallypoint.__file__).parents[1])


def test_asyncio_waits_without_holding_up_its_loop(endpoints):
    async def main():
        async with aio.Client(endpoints) as client:
            await client.put("k", "v")
            assert await client.get("k") == b"v"
            async with client.watch("k") as watch:
                task = asyncio.ensure_future(watch.next())
                ticks = 0
                while ticks < 10:
                    await asyncio.sleep(0.01)
                    ticks += 1
                assert not task.done()
                await client.put("k", "w")
                assert (await asyncio.wait_for(task, 5)).value == b"w"
            async with client.lock("l") as lock:
                assert lock.fence > 0
            async with client.lease(10) as lease:
                await client.put("leased", "v", lease=lease)
                assert await lease.remaining() > 0
            assert await client.get("leased") is None
            assert (await client.lease(10)).id > 0
            job = aio.Job(client, "async-job")
            await job.submit()
            async with job.checkpointing():
                assert (await job.show()).state == "QUEUED"  # nothing runs
            await job.params.set("lr", 0.5)
            async for value, _ in job.params.watch("lr"):
                assert value == 0.5
                break
            results = await asyncio.gather(*(client.put(f"many/{i}", str(i)) for i in range(100)))
            assert len(set(results)) == 100

    asyncio.run(main())


async def cancelled(coroutine):
    """Its task, cancelled in the middle of its wait."""
    task = asyncio.ensure_future(coroutine)
    await asyncio.sleep(0.3)
    assert not task.done()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


def test_whoever_is_cancelled_gets_no_lock_later(endpoints):
    async def enter(lock):
        async with lock:
            raise AssertionError("it is held")

    async def main():
        async with aio.Client(endpoints) as client:
            async with client.lock("l"):
                lock = client.lock("l")
                await cancelled(enter(lock))
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(lock.acquire(), 0.3)
                async with aio.Election(client, "l") as election:
                    await cancelled(election.campaign("me"))
                    while len(await client.range("l/", prefix=True)) > 1:  # its member is told, and takes it out of the queue
                        await asyncio.sleep(0.01)
            assert await lock.acquire(timeout=0)
            await lock.release()

    asyncio.run(main())


def test_who_is_cancelled_lets_go_of_nothing_that_another_task_holds(endpoints):
    async def main():
        async with aio.Client(endpoints) as client:
            lock = client.lock("l")  # one object for both
            first, second = asyncio.ensure_future(lock.acquire()), asyncio.ensure_future(lock.acquire())
            await asyncio.wait([first, second], return_when=asyncio.FIRST_COMPLETED)
            waits = second if first.done() else first
            waits.cancel()
            await asyncio.wait([waits])
            assert not await client.lock("l").acquire(timeout=0)
            await lock.release()

    asyncio.run(main())


def test_what_came_in_the_moment_of_cancelling_is_given_back(shared, prefix):
    async def main():
        async with aio.Client(shared.endpoints) as client:
            task = asyncio.ensure_future(client.lock(prefix, ttl=600).acquire())
            while not shared.count(prefix, prefix=True):  # This blocks the loop, so the task has not heard that it won.
                await asyncio.sleep(0)
            if task.cancel():
                await asyncio.wait([task])
                assert await client.lock(prefix).acquire(timeout=10)

    asyncio.run(main())


def test_a_cancelled_wait_for_an_event_loses_none(endpoints):
    async def main():
        async with aio.Client(endpoints) as client, client.watch("k") as watch:
            for value in range(3):
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(watch.next(), 0.1)
                with pytest.raises(rallypoint.DeadlineExceeded):
                    await watch.next(timeout=0.1)
                await client.put("k", str(value))
                assert (await watch.next()).value == str(value).encode()

    asyncio.run(main())


def test_more_tasks_wait_than_any_pool_has_threads(endpoints):
    """Who holds the lock must be able to let it go."""
    async def main():
        inside = []

        async def work(client):
            async with client.lock("l", ttl=60):
                inside.append(1)
                assert len(inside) == 1
                inside.pop()
            return 1

        async with aio.Client(endpoints, timeout=60) as client:
            assert sum(await asyncio.wait_for(asyncio.gather(*(work(client) for _ in range(300))), 120)) == 300

    asyncio.run(main())


def _child(client, queue):
    async def main():
        await client.put("child", str(os.getpid()))
        queue.put(await client.get("child"))

    asyncio.run(main())


def test_a_forked_child_can_use_the_client_on_its_own_loop(endpoints):
    client, context = aio.Client(endpoints), multiprocessing.get_context("fork")

    async def main():
        await asyncio.gather(*(client.put("parent", "1") for _ in range(10)))

    asyncio.run(main())
    queue = context.Queue()
    child = context.Process(target=_child, args=(client, queue))
    start_forked(child)
    try:
        assert queue.get(timeout=20) == str(child.pid).encode()
        child.join(20)
        assert child.exitcode == 0
    finally:
        child.kill()
    asyncio.run(main())


def test_a_program_ends_though_its_tasks_still_wait(endpoints):
    script = """
import asyncio, sys
sys.path.insert(0, sys.argv[1])
from rallypoint import aio

async def follow(job, printed):
    async for value, _ in job.params.watch("lr"):
        print(value, flush=True)
        printed.set()

async def main():
    client = aio.Client(sys.argv[2])
    job = aio.Job(client, "j")
    await job.submit()
    await job.params.set("lr", 0.5)
    watch = await client.watch("k")
    printed = asyncio.Event()
    waits = [asyncio.ensure_future(wait) for wait in (follow(job, printed), watch.next(), aio.Job(client, "other").wait())]
    await printed.wait()
    await asyncio.sleep(0.5)
    assert not any(task.done() for task in waits)

asyncio.run(main())
"""
    ended = subprocess.run([sys.executable, "-c", script, PACKAGE, endpoints], capture_output=True, text=True, timeout=20, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "0.5\n", "")
