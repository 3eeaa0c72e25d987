"""A member with little memory: what it says, and what happens to clients that need more than its pools have."""

import concurrent.futures
import re
import struct
from typing import Any

import pytest
from cluster import Node, free_ports, slowness, wait_for
from grpc_client import GrpcConnection, GrpcError, field, fields, first
from tcpstore import SET, TcpStoreClient, number, text

MIB = 1 << 20
JOIN = "/rallypoint.v1.Rendezvous/Join"


def start_member(make_cluster: Any, *options: str) -> tuple[Node, int]:
    """Its receiving and waiting pools have 8 MiB each. The number is its TCPStore port."""
    (port,) = free_ports(1)
    arguments = [f"--memory-bytes={64 * MIB}", f"--listen-tcpstore-urls=run=tcp://127.0.0.1:{port}"]
    return make_cluster(1, *arguments, *options).nodes[0], port


@pytest.fixture
def member(make_cluster: Any) -> tuple[Node, int]:
    return start_member(make_cluster)


def parts(node: Node, kind: str) -> dict[str, float]:
    pattern = rf'rallypoint_memory_bytes{{kind="{kind}",part="(\w+)"}} (\S+)'
    return {part: float(value) for part, value in re.findall(pattern, node.get("/metrics").body.decode())}


def test_it_shows_its_parts_and_says_that_the_data_may_not_fit(member: tuple[Node, int]) -> None:
    node, _ = member
    assert sum(parts(node, "limit").values()) == 64 * MIB
    node.wait_logged("accepts more data than this member has memory for")
    client = GrpcConnection(node.client_port)
    wait_for("the finding", lambda: b"has memory for 29.4 MB" in client.unary("/rallypoint.v1.Doctor/Examine", b""), 20)


def test_an_answer_may_exceed_its_pool_but_not_half_of_the_memory(member: tuple[Node, int]) -> None:
    client = GrpcConnection(member[0].client_port)
    for key in range(10, 50):
        client.unary("/etcdserverpb.KV/Put", field(1, str(key)) + field(2, bytes(MIB)))
    with pytest.raises(GrpcError, match="memory-bytes"):
        client.unary("/etcdserverpb.KV/Range", field(1, "1") + field(2, "5"))
    assert len(client.unary("/etcdserverpb.KV/Range", field(1, "1") + field(2, "2"))) > 10 * MIB


def test_tcpstore_clients_wait_for_memory_and_none_fails(member: tuple[Node, int]) -> None:
    node, port = member
    clients = [TcpStoreClient(port, timeout=60) for _ in range(16)]

    def set_and_get(client: TcpStoreClient) -> int:
        client.set("key", bytes(3 * MIB))
        return len(client.get("key"))

    with concurrent.futures.ThreadPoolExecutor(len(clients)) as threads:
        assert set(threads.map(set_and_get, clients)) == {3 * MIB}
    wait_for("empty pools", lambda: sum(parts(node, "used").values()) == 0, 20)


def peak_bytes(node: Node) -> int:
    with open(f"/proc/{node.process.pid}/status") as status:
        return int(status.read().split("VmHWM:")[1].split()[0]) << 10


def join_request(name: str, nodes: int, more_of_node: bytes) -> bytes:
    """It asks for all seats."""
    node = field(1, name) + b"\x11" + struct.pack("<Q", 7) + field(4, 1) + more_of_node
    return field(1, "job") + field(2, node) + field(3, field(1, nodes) + field(2, nodes)) + field(7, 1)


def test_the_answers_to_first_and_repeated_joins_wait_for_memory(member: tuple[Node, int]) -> None:
    node, nodes = member[0], 200
    clients = [GrpcConnection(node.client_port, timeout=60) for _ in range(4)]
    before = peak_bytes(node)

    def join(client: GrpcConnection) -> set[int]:
        names = [f"node-{clients.index(client)}-{number}" for number in range(nodes // len(clients))]
        calls = [client.start(JOIN, join_request(name, nodes, field(6, "d" * 4000))) for name in names]
        rounds = (first(client.finish(call).messages.pop(), 1) for call in calls)
        return {sum(number == 3 for number, _ in fields(round_)) for round_ in rounds}

    with concurrent.futures.ThreadPoolExecutor(len(clients)) as threads:
        for _ in range(2):
            assert list(threads.map(join, clients)) == [{nodes}] * len(clients)
    # All answers together have 160 MB.
    assert peak_bytes(node) - before < 64 * MIB or slowness() > 1, "sanitizers keep what was freed"


@pytest.mark.parametrize(("number", "name"), [(3, "node.address"), (5, "node.topology")])
def test_a_long_address_or_label_is_refused(member: tuple[Node, int], number: int, name: str) -> None:
    client = GrpcConnection(member[0].client_port)
    with pytest.raises(GrpcError, match=f"{name} has 1025 bytes; allowed are 0 to 1024"):
        client.unary(JOIN, join_request("a", 1, field(number, "x" * 1025)))
    client.unary(JOIN, join_request("a", 1, field(number, "x" * 1024)))


@pytest.mark.parametrize("threads", [1, 8])
def test_tcpstore_clients_that_stall_in_a_message_are_ended(make_cluster: Any, threads: int) -> None:
    node, port = start_member(make_cluster, f"--threads={threads}")
    stalled = [TcpStoreClient(port) for _ in range(5)]
    for client in stalled:
        client.send(SET, text("key"), number(2 * MIB), bytes(MIB))
    assert TcpStoreClient(port).add("small", 1) == 1
    wait_for("an end", lambda: "too many large requests" in node.log_tail(), 40)
    # The member logs the end before it releases the memory.
    wait_for("the release", lambda: parts(node, "used")["receiving"] < 5 * MIB, 20)
    # Several net loops may see the excess at once, and then each of them ends a client.
    if threads == 1:
        assert parts(node, "used")["receiving"] == 4 * MIB
