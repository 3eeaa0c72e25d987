"""The Python package on a cluster of three: keys, leases, watches, locks, elections; forks and dead members. test_aio.py has asyncio."""
import multiprocessing
import os
import threading
import time

import pytest

import rallypoint
from cluster import wait_for
from programs import start_forked
from rallypoint._waiting import run


def test_keys_are_put_read_listed_and_deleted(client):
    first = client.put("a/1", b"\0\xff")
    assert client.get("a/1") == b"\0\xff" and client.get("nothing") is None
    assert client.put("a/2", "two") == first + 1
    assert [(kv.key, kv.value) for kv in client.range("a/", prefix=True)] == [(b"a/1", b"\0\xff"), (b"a/2", b"two")]
    assert client.get("a/2", revision=first + 1) == b"two"
    assert client.put_if_absent("a/1", "other") is False
    assert client.compare_and_set("a/2", "two", "three") and not client.compare_and_set("a/2", "two", "four")
    assert client.get_kv("a/2").version == 2
    assert client.delete("a/", prefix=True) == 2 and client.range("a/", prefix=True) == []
    with pytest.raises(rallypoint.OutOfRange):
        client.get("a/2", revision=client.revision() + 1000)


def test_ways_to_name_a_cluster(cluster, endpoints):
    ports = [node.client_port for node in cluster.nodes]
    credentials = rallypoint.EtcdClientCredentials(username="me", password="secret")
    for made in (rallypoint.Client(host="localhost", port=ports[0]), rallypoint.Client(members=[f"127.0.0.1:{port}" for port in ports]),
                 rallypoint.Client(host="127.0.0.1", port=ports[1]), rallypoint.Client(endpoints=endpoints.split(",")), rallypoint.Client(f"http://127.0.0.1:{ports[2]}")):
        with made as client:
            client.put("k", "v")
            assert client.get("k") == b"v"
    assert "secret" not in repr(credentials)
    with pytest.raises(rallypoint.InvalidArgument):
        rallypoint.Client(host="localhost", members=["127.0.0.1:1"])


def test_nobody_there_is_an_error_in_time():
    began = time.monotonic()
    with rallypoint.Client("127.0.0.1:1", timeout=1.0) as client, pytest.raises((rallypoint.Unavailable, rallypoint.DeadlineExceeded)):
        client.get("k")
    assert time.monotonic() - began < 9, "not the default of 10 s"


def test_a_client_goes_on_when_the_leader_is_killed(client, cluster, figure):
    writes, errors, stop = [], [], threading.Event()

    def write():
        while not stop.is_set():
            try:
                writes.append(client.put("n", str(len(writes))))
            except rallypoint.RallypointError as error:
                errors.append(error)

    thread = threading.Thread(target=write)
    thread.start()
    wait_for("writes", lambda: len(writes) > 50, 10)
    cluster.leader().kill()
    killed, before = time.monotonic(), len(writes)
    wait_for("writes under another leader", lambda: len(writes) > before + 50, 10)
    figure(f"50 writes within {time.monotonic() - killed:.2f} s of the leader's death, {len(errors)} errors")
    stop.set()
    thread.join(10)
    assert not errors and writes == sorted(set(writes)), "each write was executed once, in order"


def test_a_watch_tells_each_change_once_over_a_dead_member(client, cluster):
    with client.watch("w/", prefix=True) as watch:
        client.put("w/1", "a")
        assert (watch.next(5).key, watch.revision) == (b"w/1", client.revision())
        for node in (cluster.nodes[0], cluster.nodes[1]):
            node.kill()
            client.put("w/2", node.name)
            client.delete("w/2")
            events = [watch.next(10), watch.next(10)]
            assert [(event.type, event.key, event.value) for event in events] == [("PUT", b"w/2", node.name.encode()), ("DELETE", b"w/2", b"")]
            node.start().wait_healthy()
        with pytest.raises(rallypoint.DeadlineExceeded):
            watch.next(0.2)
        late = []
        thread = threading.Thread(target=lambda: late.append(watch.next()))
        thread.start()
        watch.close()
        thread.join(5)
        assert late == [None]
    client.compact(client.revision())
    with pytest.raises(rallypoint.OutOfRange, match="compacted"):
        client.watch("w/", prefix=True, start_revision=1).next(5)


def test_a_slow_watcher_costs_no_more_memory_than_it_may(client):
    """Above 16 MiB a plain stream ends. A watch pauses, and continues when its reader has caught up."""
    values = [bytes([number]) * 1_000_000 for number in range(32)]
    request = {"create_request": {"key": "aw==", "start_revision": client.revision() + 1}}  # k
    stream = client._native.stream("/etcdserverpb.Watch/Watch", request)
    with client.watch("k") as watch, client.watch("k") as quick:
        for value in values:
            client.put("k", value)
        assert [quick.next(10).value for _ in values] == values  # so the others have been sent theirs, too
        messages = []
        with pytest.raises(rallypoint.Unavailable, match="not taken"):
            while True:
                messages.append(run(stream.receive(5)))
        assert 8 < sum(len(message["events"]) for message in messages) < 24
        assert [watch.next(10).value for _ in values] == values


def test_a_member_without_the_others_keeps_no_stream(cluster):
    """It would be as silent as one on which nothing happens."""
    node = cluster.nodes[0]
    with rallypoint.Client(port=node.client_port) as client:
        stream = client._native.stream("/etcdserverpb.Watch/Watch", {"create_request": {"key": "aw=="}})
        assert run(stream.receive(5))["created"]
        for other in cluster.others(node):
            other.kill()
        with pytest.raises(rallypoint.Unavailable, match="no leader"):
            run(stream.receive(20))


def test_a_lease_outlives_a_member_that_hangs(cluster):
    with rallypoint.Client([f"127.0.0.1:{node.client_port}" for node in cluster.followers()]) as client:
        lease = client.lease(6)
        client.put("leased", "v", lease=lease)
        cluster.node_with_port(int(client._native.endpoint().rsplit(":", 1)[1])).pause()  # its connection lives for 7 s
        time.sleep(7)
        assert not lease.lost and client.get("leased") == b"v"


def test_a_lease_is_kept_alive_and_its_loss_is_told(client):
    lost = threading.Event()
    lease = client.lease(6, on_lost=lost.set)  # A busy machine can delay a renewal by 2 s.
    client.put("leased", "v", lease=lease)
    time.sleep(7)
    assert client.get("leased") == b"v" and lease.remaining() >= 0 and not lease.lost  # whole seconds; -1 = gone
    client._call("/etcdserverpb.Lease/LeaseRevoke", {"ID": lease.id})
    assert lost.wait(15) and lease.lost and client.get("leased") is None
    with client.lease(5) as second:
        client.put("leased", "w", lease=second)
    assert client.get("leased") is None


def test_a_lock_has_one_holder_and_a_growing_fence(client, endpoints):
    fences, inside = [], []

    def work():
        with rallypoint.Client(endpoints) as own, rallypoint.Lock(own, "l") as lock:
            inside.append(1)
            assert len(inside) == 1
            fences.append(lock.fence)
            time.sleep(0.05)
            inside.pop()

    threads = [threading.Thread(target=work) for _ in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(20)
    assert len(fences) == 6 and fences == sorted(set(fences))
    with rallypoint.Lock(client, "l") as lock:
        assert rallypoint.Lock(client, "l").acquire(timeout=0.3) is False
        assert not lock.lost
    assert rallypoint.Lock(client, "l").acquire(timeout=5)


def test_a_lock_that_may_not_wait_is_got_if_it_is_free(client):
    lock, other, election = rallypoint.Lock(client, "l"), rallypoint.Lock(client, "l"), rallypoint.Election(client, "l")
    assert lock.acquire(timeout=0)
    began = time.monotonic()
    assert other.acquire(timeout=0) is False and election.campaign("me", timeout=0) is False
    assert time.monotonic() - began < 9, "not the client's 10 s"
    first = lock.fence
    lock.release()
    assert election.campaign("me", timeout=0) and election.leader() == b"me" and election.fence > first
    election.proclaim("I")
    assert election.leader() == b"I" and other.acquire(timeout=0) is False
    election.resign()
    assert other.acquire(timeout=0) and other.fence > first
    election.close()
    other.release()


def test_a_lock_that_was_got_and_then_failed_is_let_go(client, monkeypatch):
    def interrupted(*_):
        raise KeyboardInterrupt
    lock = rallypoint.Lock(client, "l")
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(rallypoint.aio.Lock, "_place_of", interrupted)
        with lock:
            pass
    assert lock.acquire(timeout=0)
    lock.release()


def test_an_election_has_one_leader_who_is_told_of(client):
    seen = []
    observer = rallypoint.Election(client, "e").observe()
    thread = threading.Thread(target=lambda: seen.extend(next(observer) for _ in range(3)), daemon=True)
    thread.start()
    with rallypoint.Election(client, "e") as first, rallypoint.Election(client, "e") as second:
        assert first.campaign("one") and first.leader() == b"one"
        assert second.campaign("two", timeout=0.3) is False
        wait_for("the first is seen", lambda: seen == [b"one"], 5)
        first.proclaim("uno")
        wait_for("its new word is seen", lambda: seen == [b"one", b"uno"], 5)
        first.resign()
        assert second.campaign("two", timeout=5) and second.fence > 0
        wait_for("the second is seen", lambda: seen == [b"one", b"uno", b"two"], 5)
    assert client.range("e/", prefix=True) == []


def _child(client, queue):
    client.put("child", str(os.getpid()))
    queue.put(client.get("child").decode())


def test_a_forked_child_has_a_connection_of_its_own(client):
    client.put("parent", "1")
    context = multiprocessing.get_context("fork")
    queue = context.Queue()
    children = [context.Process(target=_child, args=(client, queue)) for _ in range(3)]
    for child in children:
        start_forked(child)
    told = [queue.get(timeout=20) for _ in children]
    for child in children:
        child.join(20)
        assert child.exitcode == 0
    assert len(told) == 3 and client.get("parent") == b"1"


def test_waiting_lets_other_threads_run(client):
    """The interpreter's lock is not held by whoever waits in the library."""
    with client.watch("silent") as watch:
        held = threading.Thread(target=lambda: watch.next())
        held.start()
        counted, until = 0, time.monotonic() + 0.2
        while time.monotonic() < until:
            counted += 1
        watch.close()
        held.join(5)
    assert counted > 10000


def test_closing_a_client_ends_what_waits_on_it(endpoints):
    client = rallypoint.Client(endpoints)
    lease, watch = client.lease(5), client.watch("k")
    told = []

    def tells(function):
        try:
            told.append(function())
        except rallypoint.RallypointError as error:
            told.append(type(error))

    threads = [threading.Thread(target=tells, args=(function,)) for function in
               (watch.next, lambda: rallypoint.Job(client, "j").wait(), lambda: rallypoint.Lock(client, "l").acquire(), *[lambda: client.put("x", "y") and None] * 3)]
    with rallypoint.Lock(rallypoint.Client(endpoints), "l"):
        for thread in threads:
            thread.start()
        time.sleep(0.3)
        wait_for("the puts", lambda: told.count(None) == 3, 10)
        client.close()
        for thread in threads:
            thread.join(10)
    assert sorted(map(str, told)) == sorted(map(str, [rallypoint.Cancelled] * 3 + [None] * 3))
    wait_for("the lease is given up", lambda: lease.lost, 5)
    with pytest.raises(rallypoint.Cancelled):
        client.get("k")
    watch.close()
    client.close()
