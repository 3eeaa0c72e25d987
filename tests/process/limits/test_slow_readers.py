"""Clients that read large answers slowly get all of them, and delay nobody."""

import base64
import http.client
import json
import re
import socket
from typing import Any

import pytest
from cluster import Node, wait_for
from grpc_client import Call, GrpcConnection, field, first
from http2_client import Http2Client

MIB = 1 << 20
VALUE = bytes(range(1, 251)) * 4000


@pytest.fixture
def node(make_cluster: Any) -> Node:
    """A connection's share is 2 MiB, and all large answers get 32 MiB. The keys 10 to 31 have 1 MB each."""
    member = make_cluster(1, f"--memory-bytes={64 * MIB}").nodes[0]
    client = GrpcConnection(member.client_port)
    for key in range(10, 32):
        client.unary("/etcdserverpb.KV/Put", field(1, str(key)) + field(2, VALUE))
    return member


class Window:
    """Lets the server send only one window of an HTTP/2 stream at a time."""

    def __init__(self, client: GrpcConnection | Http2Client, stream: int) -> None:
        self.http2, self.stream = client.http2, stream
        self.acknowledge = self.http2.acknowledge_received_data
        self.withheld = 0
        self.http2.acknowledge_received_data = self._received  # type: ignore[method-assign,assignment]

    def _received(self, size: int, stream: int) -> None:
        if stream == self.stream:
            self.withheld += size
        else:
            self.acknowledge(size, stream)

    def open(self) -> None:
        self.http2.acknowledge_received_data = self.acknowledge  # type: ignore[method-assign]
        self.acknowledge(self.withheld, self.stream)


def start_list(client: GrpcConnection, keys: int) -> Call:
    return client.start("/etcdserverpb.KV/Range", field(1, "10") + field(2, str(10 + keys)))


def read_part_of_list(node: Node, keys: int, part_bytes: int) -> tuple[GrpcConnection, Call, Window]:
    client = GrpcConnection(node.client_port, stream_window=part_bytes)
    listing = start_list(client, keys)
    window = Window(client, listing.stream)
    while window.withheld < part_bytes:
        client.pump()
    return client, listing, window


def count_values(client: GrpcConnection, listing: Call) -> int:
    client.flush()
    assert client.finish(listing, 60).status == 0, listing.text
    return listing.messages[0].count(VALUE)


def unread_bytes(node: Node) -> float:
    return float(re.findall(r'memory_bytes{kind="used",part="answers"} (\S+)', node.get("/metrics").body.decode())[0])


def json_keys(keys: int) -> dict[str, str]:
    return {"key": base64.b64encode(b"10").decode(), "range_end": base64.b64encode(b"%d" % (10 + keys)).decode()}


def test_other_calls_pass_a_half_read_list_whose_memory_is_released(node: Node) -> None:
    client, listing, window = read_part_of_list(node, 15, 6 * MIB)
    wait_for("the release", lambda: unread_bytes(node) < 15 * len(VALUE) - 4 * MIB, 10)
    watch = client.start("/etcdserverpb.Watch/Watch", field(1, field(1, "a")), end=False)
    while not watch.messages:
        client.pump()
    client.unary("/etcdserverpb.KV/Put", field(1, "a") + field(2, VALUE))
    while watch.bytes < len(VALUE):
        client.pump()
    assert count_values(client, start_list(client, 3)) == 3
    window.open()
    assert count_values(client, listing) == 15


def test_a_list_that_fits_only_later_waits_and_lets_others_pass(node: Node) -> None:
    slow, slow_list, window = read_part_of_list(node, 13, 1 << 16)
    client = GrpcConnection(node.client_port)
    waiting = start_list(client, 22)
    assert count_values(client, start_list(client, 3)) == 3
    other = GrpcConnection(node.client_port)
    assert count_values(other, start_list(other, 3)) == 3
    window.open()
    assert count_values(slow, slow_list) == 13
    assert count_values(client, waiting) == 22


def test_three_slow_readers_do_not_fill_the_pool(node: Node) -> None:
    slow = [read_part_of_list(node, 4, 1 << 16) for _ in range(3)]
    client = GrpcConnection(node.client_port)
    assert count_values(client, start_list(client, 4)) == 4
    for reader, listing, window in slow:
        window.open()
        assert count_values(reader, listing) == 4


@pytest.mark.parametrize("protocol", ["http/1.1", "h2"])
def test_a_gateway_watcher_gets_a_revision_far_above_its_share(node: Node, protocol: str) -> None:
    client = GrpcConnection(node.client_port)
    revision = first(first(client.unary("/etcdserverpb.KV/DeleteRange", field(1, "10") + field(2, "20")), 1), 3)
    create = {**json_keys(10), "start_revision": revision, "prev_kv": True, "fragment": True}
    request = json.dumps({"create_request": create}).encode()

    def pause() -> None:
        """Ends when the gateway has converted what it converts without a reader: a larger job comes last."""
        wait_for("the events", lambda: unread_bytes(node) > 3 * MIB, 20)
        other = http.client.HTTPConnection("127.0.0.1", node.client_port, timeout=30)
        for _ in range(2):
            other.request("POST", "/v3/kv/range", json.dumps({**json_keys(3), "revision": revision - 1}))
            assert len(other.getresponse().read()) > 3 * len(VALUE)

    if protocol == "h2":
        http2 = Http2Client(node.client_port)
        answer = http2.start("POST", "/v3/watch", request)
        answer.body = bytearray()  # type: ignore[assignment]
        pause()
        while not answer.body.endswith(b"\n") or answer.body.count(b"prev_kv") < 10:
            assert not answer.has_ended
            http2.receive()
        lines = answer.body.splitlines()[1:]
    else:
        link = http.client.HTTPConnection("127.0.0.1", node.client_port, timeout=30)
        link.connect()
        link.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 17)
        link.request("POST", "/v3/watch", request)
        pause()
        response = link.getresponse()
        lines = [response.readline() for _ in range(11)][1:]
    events = [event for line in lines for event in json.loads(line)["result"]["events"]]
    assert [base64.b64decode(event["prev_kv"]["value"]) == VALUE for event in events] == [True] * 10


def test_a_v2_stream_and_a_snapshot_go_on_beside_a_half_read_list(node: Node) -> None:
    client = Http2Client(node.client_port)
    client.http2.increment_flow_control_window(1 << 30)
    listing = client.start("POST", "/v3/kv/range", json.dumps(json_keys(9)).encode())
    window = Window(client, 1)
    while not listing.body:
        client.receive()
    stream = client.start("GET", "/v2/keys/a?wait=true&stream=true")
    client.read_until(stream)
    for value in ("x" * 200_000, "y" * 200_000, "last"):
        node.put("/a", value)
    client.read_until(stream, b"last")
    snapshot = client.start("POST", "/v3/maintenance/snapshot", b"{}")
    snapshot.body = bytearray()  # type: ignore[assignment]
    last = json.loads(client.finish(snapshot).body.splitlines()[-1])
    assert "remaining_bytes" not in last["result"]
    listing.body = bytearray(listing.body)  # type: ignore[assignment]
    window.open()
    assert {base64.b64decode(pair["value"]) for pair in json.loads(client.finish(listing).body)["kvs"]} == {VALUE}
