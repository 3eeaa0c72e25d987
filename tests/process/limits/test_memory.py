"""A member with little memory: what it says, and what happens to clients that need more than its pools have."""

import concurrent.futures
import re
from typing import Any

import pytest
from cluster import Node, free_ports, wait_for
from grpc_client import GrpcConnection, GrpcError, field
from tcpstore import SET, TcpStoreClient, number, text

MIB = 1 << 20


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
