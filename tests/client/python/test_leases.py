"""What a holder learns when its lease ends. tests/client has the rules of renewal, with simulated time."""

import asyncio
import concurrent.futures
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import rallypoint
from cluster import wait_for
from rallypoint import Client, Election, Lock, aio


def revoke_holder(client: Client, name: str) -> None:
    client._call("/etcdserverpb.Lease/LeaseRevoke", {"ID": client.range(name, prefix=True)[0].lease})


def test_a_lock_counts_as_lost_before_the_cluster_can_give_it_away(make_cluster: Any) -> None:
    node, told = make_cluster(1).nodes[0], threading.Event()
    with Client(port=node.client_port) as client:
        lock = Lock(client, "door", 2, told.set)
        assert lock.acquire() and not lock.lost
        node.kill()
        time.sleep(2)  # The last renewal was sent before the kill.
        assert lock.lost and told.wait(10)


def test_a_lock_that_was_lost_inside_its_block_raises(shared: Client, prefix: str) -> None:
    with pytest.raises(rallypoint.FailedPrecondition, match="was lost"), Lock(shared, prefix):
        revoke_holder(shared, prefix)
    with pytest.raises(rallypoint.LockLost), Lock(shared, prefix) as lock:
        shared.delete(lock.key)
        assert not shared.txn(rallypoint.Txn().when(lock.is_ours()))
    with pytest.raises(ZeroDivisionError), lock:  # The block's own exception takes precedence.
        revoke_holder(shared, prefix)
        raise ZeroDivisionError
    with pytest.raises(rallypoint.FailedPrecondition):
        lock.is_ours()


@pytest.mark.parametrize("is_noticed", [False, True])
def test_an_election_campaigns_again_after_a_loss(shared: Client, prefix: str, is_noticed: bool) -> None:
    with Election(shared, prefix, ttl=2 if is_noticed else 60) as election:
        assert election.campaign("first")
        fence = election.fence
        revoke_holder(shared, prefix)
        if is_noticed:
            wait_for("the loss", lambda: election.lost, 10)
            assert election.fence == 0
        assert election.campaign("second") and election.fence > fence and election.leader() == b"second"


def test_a_lock_that_is_lost_as_it_is_granted_queues_again(shared: Client, prefix: str, monkeypatch: Any) -> None:
    async def revoke_first(*arguments: Any) -> Any:
        monkeypatch.undo()
        revoke_holder(shared, prefix)
        return await aio.Lock._place_of(*arguments)

    monkeypatch.setattr(aio.Lock, "_place_of", revoke_first)
    lock = Lock(shared, prefix)
    assert lock.acquire() and shared.txn(rallypoint.Txn().when(lock.is_ours()))
    lock.release()


def test_an_async_on_lost_is_awaited_on_its_loop(shared: Client, prefix: str) -> None:
    async def main() -> None:
        called = asyncio.get_running_loop().create_future()

        async def on_lost() -> None:
            called.set_result(asyncio.get_running_loop())

        async with aio.Client(shared.endpoints) as client:
            await client.put(prefix, "v", lease=await client.lease(2, on_lost))
            revoke_holder(shared, prefix)
            assert await asyncio.wait_for(called, 10) is asyncio.get_running_loop()

    asyncio.run(main())


def test_a_write_grants_a_lease_that_nobody_awaited(shared: Client, prefix: str) -> None:
    async def main() -> None:
        async with aio.Client(shared.endpoints) as client:
            lease = client.lease(60)
            await asyncio.gather(client.put(prefix + "a", "v", lease), client.put_if_absent(prefix + "b", "v", lease))
            first, second = await client.range(prefix, prefix=True)
            assert first.lease != 0
            assert first.lease == second.lease == lease.id
            with pytest.raises(RuntimeError, match="not granted"):
                rallypoint.txn.put("k", "v", client.lease(60))

    asyncio.run(main())


def test_an_outage_longer_than_the_ttl_returns_nothing_that_is_lost(make_cluster: Any) -> None:
    node, told = make_cluster(1).nodes[0], threading.Event()
    with ThreadPoolExecutor() as pool, Client(port=node.client_port, timeout=30) as client:
        holder, ttl = client.grant(600), 6  # A busy machine can delay a renewal by 2 s.
        for name in ("q/lock/0", "q/election/0"):
            client.put(name, "", holder)
        lock, election = Lock(client, "q/lock", ttl, told.set), Election(client, "q/election", ttl, told.set)
        waits = [pool.submit(lock.acquire), pool.submit(election.campaign)]
        wait_for("both waiters", lambda: client.count("q/", prefix=True) == 4, 10)
        node.kill()
        lease = pool.submit(client.lease, ttl)
        time.sleep(ttl)
        node.start()
        client.revoke(holder)
        assert all(wait.result(30) for wait in waits)
        assert (lock.lost, election.lost, lease.result(30).lost, told.is_set()) == (False,) * 4
        assert client.txn(rallypoint.Txn().when(lock.is_ours(), election.is_ours()))


def test_a_failed_resignation_ends_the_leadership(shared: Client, prefix: str, monkeypatch: Any) -> None:
    give_back = shared._native.give_back

    async def fail_to_resign(method: str, *arguments: Any) -> None:
        if method.endswith("Resign"):
            raise rallypoint.Unavailable("no member answers")
        await give_back(method, *arguments)

    monkeypatch.setattr(shared._native, "give_back", fail_to_resign)
    with shared.election(prefix) as first, shared.election(prefix) as second:
        assert first.campaign()
        with pytest.raises(rallypoint.Unavailable):
            first.resign()
        assert second.campaign(timeout=5)


def test_an_observer_repeats_nothing_after_a_restart(make_cluster: Any) -> None:
    node = make_cluster(1).nodes[0]
    with ThreadPoolExecutor() as pool, Client(port=node.client_port) as client, client.election("e", 60) as election:
        election.campaign("first")
        values = election.observe()
        assert next(values) == b"first"
        node.kill()
        node.start()
        assert election.leader() == b"first"
        following = pool.submit(lambda: next(values))
        with pytest.raises(concurrent.futures.TimeoutError):
            following.result(0.3)
        election.proclaim("second")
        assert following.result(10) == b"second"
