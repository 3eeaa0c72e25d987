"""The calls of different workers at one TCPStore port keep their order, at a member and at an agent."""

from collections.abc import Callable, Iterator

import pytest
from cluster import Cluster, free_ports, wait_for
from own_agents import OwnAgent, in_one_round
from tcpstore import (
    APPEND,
    BARRIER,
    CANCEL_WAIT,
    PING,
    QUEUE_PUSH,
    SET,
    WAIT,
    TcpStoreClient,
    keys,
    number,
    text,
)


@pytest.fixture(params=["member", "member with several net loops", "agent"])
def port(request: pytest.FixtureRequest, make_cluster: Callable[..., Cluster]) -> Iterator[int]:
    cluster = make_cluster(1, start=False)
    own_port = free_ports(1)[0]
    threads = "--threads=4" if "loops" in request.param else "--threads=2"
    cluster.nodes[0].more_arguments = [threads, "--listen-tcpstore-urls", f"job=tcp://127.0.0.1:{own_port}"]
    cluster.start()
    if request.param != "agent":
        yield own_port
        return
    agent = OwnAgent(cluster.nodes, "job", "a", 1, 1)
    try:
        wait_for("the agent's round", lambda: in_one_round([agent]), 20)
        yield agent.port
    finally:
        agent.kill()


def send_behind_writes(client: TcpStoreClient, operation: int, key: str, value: str) -> None:
    """The reply to the PING shows that the port has received the packet."""
    # Appends to different keys are not merged, so each takes a commit.
    appends = (bytes([APPEND]) + text(f"own{i}") + text("v") for i in range(12))
    client.send(PING, b"ping", *appends, bytes([operation]), text(key), text(value))
    assert client.read(4) == b"ping"


def test_no_call_overtakes_a_write_and_waiting_calls_hold_up_nobody(port: int) -> None:
    one, other, waiting, at_barrier = (TcpStoreClient(port) for _ in range(4))
    waiting.send(WAIT, keys(["last"]))
    at_barrier.send(BARRIER, text("barrier"), number(2))

    send_behind_writes(one, SET, "deleted", "v")
    assert other.delete("deleted") == 1 and not one.check("deleted")
    send_behind_writes(one, SET, "counter", "10")
    assert other.add("counter", 1) == 11
    send_behind_writes(one, SET, "replaced", "first")
    other.set("replaced", "second")
    assert [other.get("replaced"), one.get("replaced")] == [b"second"] * 2
    send_behind_writes(one, APPEND, "joined", "a")
    other.append("joined", "b")
    assert other.get("joined") == b"ab"
    send_behind_writes(one, QUEUE_PUSH, "queue", "item")
    assert other.pop("queue") == b"item"
    send_behind_writes(one, SET, "listed", "v")
    assert b"listed" in other.list_keys()

    send_behind_writes(one, SET, "last", "v")
    one.close()
    assert other.barrier("barrier", 2) and other.check("last")
    assert waiting.read(1) == at_barrier.read(1) == b"\0"


def test_a_held_barrier_counts_after_its_worker_has_given_up(port: int) -> None:
    one, cancelling, leaving = (TcpStoreClient(port) for _ in range(3))
    send_behind_writes(one, SET, "barrier", "0")
    leaving.send(BARRIER, text("barrier"), number(3))
    leaving.close()
    cancelling.send(BARRIER, text("barrier"), number(3), bytes([CANCEL_WAIT]))
    assert cancelling.read(1) == b"\1"
    assert one.barrier("barrier", 3)


def test_a_barrier_counts_if_it_is_cancelled_at_once(port: int) -> None:
    worker = TcpStoreClient(port)
    worker.send(BARRIER, text("barrier"), number(2), bytes([CANCEL_WAIT]))
    assert worker.read(1) == b"\1"
    assert worker.barrier("barrier", 2)


def test_merged_writes_keep_the_order_of_each_worker(port: int) -> None:
    workers = {name: TcpStoreClient(port) for name in "abcdef"}
    items = {name: [f"{name}{i} ".encode() for i in range(20)] for name in workers}
    for name, worker in workers.items():
        for operation, key in ((APPEND, "joined"), (QUEUE_PUSH, "queue"), (SET, name)):
            for item in items[name]:
                worker.send(operation, text(key), text(item))
    for name, worker in workers.items():
        assert worker.get(name) == items[name][-1]
    joined = [item + b" " for item in workers["a"].get("joined").split()]
    popped = [workers["a"].pop("queue") for _ in joined]
    for name in workers:
        for seen in (joined, popped):
            assert [item for item in seen if item.startswith(name.encode())] == items[name]
