"""At SIGTERM a member finishes its open requests, and tells their clients to go elsewhere.

Each test keeps a request open by sending only its beginning, and sends the rest when the member has begun to stop.
"""

import socket
import struct

import pytest
from cluster import Cluster
from grpc_client import GrpcConnection, field
from v3 import V3

pytestmark = pytest.mark.alone  # The member waits for only a second.
GOAWAY = 7
HEADERS = 1


def test_an_open_http_request_is_answered_and_its_connection_closed(cluster: Cluster) -> None:
    node, other = cluster.leader(), cluster.followers()[0]
    head = "PUT /v2/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-www-form-urlencoded\r\n"
    with socket.create_connection(("127.0.0.1", node.client_port), 30) as connection:
        connection.sendall(f"{head}Content-Length: 7\r\nExpect: 100-continue\r\n\r\n".encode())
        assert connection.recv(100).startswith(b"HTTP/1.1 100")
        witness = GrpcConnection(node.client_port)
        witness.unary("/etcdserverpb.KV/Range", field(1, b"k"))
        node.process.terminate()
        while not witness.gone:
            witness.pump()
        connection.sendall(b"value=v")
        answer = connection.makefile("rb").read()
    assert answer.startswith(b"HTTP/1.1 201") and b"Connection: close" in answer
    node.wait_ended(60)
    assert node.process.returncode == 0 and other.read("/k").value == "v"


def test_an_open_grpc_call_is_answered_after_the_goaway(cluster: Cluster) -> None:
    node = cluster.followers()[0]
    connection = GrpcConnection(node.client_port)
    headers = [(":method", "POST"), (":scheme", "http"), (":path", "/etcdserverpb.KV/Put"), (":authority", "localhost")]
    connection.http2.send_headers(1, [*headers, ("content-type", "application/grpc"), ("te", "trailers")])
    connection.unary("/etcdserverpb.KV/Range", field(1, b"k"))
    message = field(1, b"k") + field(2, b"v")
    connection.http2.send_data(1, b"\0" + struct.pack(">I", len(message)) + message, end_stream=True)
    rest = connection.http2.data_to_send()
    node.process.terminate()
    # The h2 library refuses all frames after a GOAWAY, so they are read by hand.
    frames = connection.socket.makefile("rb")

    def skip_to(kind: int) -> None:
        while True:
            head = frames.read(9)
            assert head, "the member has closed the connection"
            frames.read(struct.unpack(">I", b"\0" + head[:3])[0])
            if head[3] == kind:
                return

    skip_to(GOAWAY)
    connection.socket.sendall(rest)
    skip_to(HEADERS)
    node.wait_ended(60)
    assert V3(cluster.others(node)[0]).get("k") == "v"
