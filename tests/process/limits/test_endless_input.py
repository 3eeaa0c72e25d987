"""Every parser on every port gets input without end. The server must end the connection or stop reading, or at least
keep none of the input. It serves other clients afterwards."""

import itertools
import pathlib
import re
import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from typing import Any

import frames
import pytest
import tcpstore
from cluster import Cluster, free_ports, slowness, wait_for
from frames import END_HEADERS, END_STREAM, grpc_headers, grpc_message, http2_frame, peer_frame
from grpc_client import GrpcConnection, field
from own_agents import OwnAgent, in_one_round
from v3 import V3

MIB = 1 << 20
# More than the limits of the parsers, the input that is discarded after a refusal, and the kernel's buffers together.
ENDLESS = 48 * MIB


@pytest.fixture(scope="module")
def member(binary: str) -> Iterator[Any]:
    """`ports` has a port of each kind."""
    cluster = Cluster(1, binary=binary)
    node = cluster.nodes[0]
    metrics, store, tls = free_ports(3)
    node.ports = {"client": node.client_port, "peer": node.peer_port, "metrics": metrics, "store": store, "tls": tls}
    node.more_arguments = [
        f"--listen-metrics-urls=http://127.0.0.1:{metrics},https://127.0.0.1:{tls}",
        f"--listen-tcpstore-urls=job=tcp://127.0.0.1:{store}",
        "--auto-tls",
    ]
    with cluster:
        yield node


@pytest.fixture(autouse=True)
def still_serves(own: bool, request: Any) -> Iterator[None]:
    if not own:
        pytest.skip("etcd has other limits")
    api = V3(request.getfixturevalue("member"))
    yield
    api.put("fine", "yes")


def connect(port: int) -> socket.socket:
    """Small buffers keep the kernel from taking much of the input, or of the answers."""
    connection = socket.socket()
    for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
        connection.setsockopt(socket.SOL_SOCKET, option, 128 << 10)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.settimeout(30)
    connection.connect(("127.0.0.1", port))
    return connection


def repeated(start: bytes, piece: bytes) -> Iterator[bytes]:
    return itertools.chain([start], itertools.repeat(piece * max(1, 16384 // len(piece))))


def flood(connection: socket.socket, pieces: Iterable[bytes], bytes_max: int = ENDLESS, patience: float = 30) -> str:
    """Reads nothing. Returns "ended", "paused" if nothing was taken for `patience` seconds, or "taken"."""
    connection.settimeout(patience)
    try:
        for piece in pieces:
            connection.sendall(piece)
            if (bytes_max := bytes_max - len(piece)) <= 0:
                break
    except TimeoutError:
        return "paused"
    except OSError:
        return "ended"
    return "taken"


def resident_bytes(pid: int) -> int:
    return int(re.findall(r"VmRSS:\s*(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[0]) << 10


def check_bounded(pid: int, connection: socket.socket, pieces: Iterable[bytes], bytes_max: int = ENDLESS) -> None:
    """For input that is allowed to go on. A slow server looks like one that has paused, which can only pass."""
    before = resident_bytes(pid)
    outcome = flood(connection, pieces, bytes_max, patience=0.5)
    # Sanitizers keep freed memory.
    assert slowness() > 1 or resident_bytes(pid) - before < 24 * MIB, outcome


# ---- HTTP/1.1, and the JSON gateway ----

GET = b"GET /version HTTP/1.1\r\nHost: localhost\r\n"
CHUNKED = b"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
HTTP1 = {
    "blank lines": (b"", b"\r\n"),
    "method": (b"", b"A"),
    "target": (b"GET /", b"a"),
    "header": (GET + b"X: ", b"a"),
    "headers": (GET, b"X: a\r\n"),
    "folded header": (GET + b"X: a\r\n", b" a\r\n"),
    "chunk size": (CHUNKED, b"0"),
    "second chunk size": (CHUNKED + b"1\r\n{\r\n", b"0"),
    "chunk extension": (CHUNKED + b"1;", b"a"),
    "chunk extensions": (CHUNKED, b"1;" + b"a" * 8000 + b"\r\n \r\n"),
    "trailer": (CHUNKED + b"0\r\nX: ", b"a"),
    "trailers": (CHUNKED + b"0\r\n", b"X: a\r\n"),
    "JSON string": (CHUNKED + b'2\r\n{"\r\n', b"1000\r\n" + b"a" * 4096 + b"\r\n"),
    "JSON messages": (CHUNKED, b"1000\r\n" + b"{}" * 2048 + b"\r\n"),
}


@pytest.mark.parametrize("port", ["client", "metrics"])
@pytest.mark.parametrize("name", HTTP1)
def test_an_endless_http1_request_is_ended(member: Any, name: str, port: str) -> None:
    with connect(member.ports[port]) as connection:
        assert flood(connection, repeated(*HTTP1[name])) == "ended"


def answer_to(port: int, request: bytes) -> bytes:
    with connect(port) as connection:
        connection.sendall(request)
        return connection.makefile("rb").readline()


def test_the_limit_counts_all_parts_of_a_request_but_not_small_chunks(member: Any) -> None:
    start = GET + b"Transfer-Encoding: chunked\r\n"
    line = b"X: " + b"a" * 40_000 + b"\r\n"
    assert b" 200 " in answer_to(member.client_port, start + line + b"\r\n" + b"1\r\na\r\n" * 20_000 + b"0\r\n\r\n")
    assert b" 431 " in answer_to(member.client_port, start + line + b"\r\n0\r\n" + line + b"\r\n")
    assert b" 431 " in answer_to(member.client_port, b"GET /" + b"a" * 40_000 + GET[4:] + line + b"\r\n")


def test_an_empty_chunked_body_that_is_cut_does_no_harm(member: Any) -> None:
    with connect(member.client_port) as connection:
        connection.sendall(CHUNKED + b"0\r\n")
        connection.shutdown(socket.SHUT_WR)
        assert connection.recv(1) == b""


@pytest.mark.parametrize(
    "start",
    [b"", b"GET /v2/keys/never?wait=true HTTP/1.1\r\nHost: localhost\r\n\r\n"],
    ids=["unread", "behind a watch"],
)
def test_pipelined_requests_are_not_kept(member: Any, start: bytes) -> None:
    with connect(member.client_port) as connection:
        check_bounded(member.process.pid, connection, repeated(start, GET + b"\r\n"))


# ---- HTTP/2 and gRPC ----

RANGE, WATCH = "/etcdserverpb.KV/Range", "/etcdserverpb.Watch/Watch"
HTTP2_START = (
    frames.HTTP2_PREFACE
    + http2_frame(frames.SETTINGS, 0, 0, struct.pack(">HI", 4, 1 << 30))  # the window of each stream
    + http2_frame(frames.WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30))
)
FIELDS = frames.header_block({"x": "a" * 120}) * 100
FULL_DATA = http2_frame(frames.DATA, 0, 1, bytes(16384))
HTTP2 = {
    "header block": (grpc_headers(1, RANGE, 0), http2_frame(frames.CONTINUATION, 0, 1, FIELDS)),
    "header value": (
        http2_frame(frames.HEADERS, 0, 1, b"\0\1x\x7f\xff\xff\xff\x7f"),
        http2_frame(frames.CONTINUATION, 0, 1, b"a" * 16384),
    ),
    "trailers": (grpc_headers(1, WATCH), http2_frame(frames.HEADERS, END_HEADERS, 1, FIELDS)),
    "frame": (b"\xff\xff\xff\0\0\0\0\0\1", b"a"),
    "unknown frames": (b"", http2_frame(99, 0, 0, bytes(16384))),
    "message": (grpc_headers(1, RANGE) + http2_frame(frames.DATA, 0, 1, b"\0\xff\xff\xff\xff"), FULL_DATA),
    "second messages": (grpc_headers(1, RANGE), FULL_DATA),
    "pings": (b"", http2_frame(frames.PING, 0, 0, bytes(8))),
    "settings": (b"", http2_frame(frames.SETTINGS, 0, 0)),
}


@pytest.mark.parametrize("name", HTTP2)
def test_endless_http2_input_is_not_kept(member: Any, name: str) -> None:
    start, piece = HTTP2[name]
    with connect(member.client_port) as connection:
        check_bounded(member.process.pid, connection, repeated(HTTP2_START + start, piece))


def test_calls_of_a_client_that_reads_nothing_are_not_kept(member: Any) -> None:
    """Each call beyond the limit of streams is answered with a reset, which no window holds back."""
    V3(member).put("large", "x" * MIB)
    request = grpc_message(field(1, "large"))
    large = b"".join(grpc_headers(n, RANGE) + http2_frame(frames.DATA, END_STREAM, n, request) for n in range(1, 17, 2))
    calls = (
        b"".join(http2_frame(frames.HEADERS, END_HEADERS, n, b"\x83") for n in range(start, start + 2000, 2))
        for start in itertools.count(17, 2000)
    )
    with connect(member.client_port) as connection:
        connection.sendall(HTTP2_START + large)
        wait_for("the answers fill the socket", lambda: len(connection.recv(65536, socket.MSG_PEEK)) == 65536, 30)
        check_bounded(member.process.pid, connection, calls, 12 * MIB)
        # The member goes on when the client reads again.
        connection.settimeout(30)
        connection.shutdown(socket.SHUT_WR)
        with suppress(ConnectionError):
            while connection.recv(MIB):
                pass


def test_messages_of_streams_do_not_pile_up(make_cluster: Any) -> None:
    """A net loop on its own thread parses them faster than the node handles them."""
    node = make_cluster(1, "--threads=8").nodes[0]
    messages = grpc_message(field(3, b"")) * 2000  # requests for the progress of a watch
    before = resident_bytes(node.process.pid)
    with closing(GrpcConnection(node.client_port, timeout=120)) as client:
        watch = client.start(WATCH, field(3, b""), end=False)
        for _ in range(120):
            while client.http2.local_flow_control_window(watch.stream) < len(messages):
                client.pump()
            client.http2.send_data(watch.stream, messages)
            client.flush()
        client.unary(RANGE, field(1, "k"))
    assert slowness() > 1 or resident_bytes(node.process.pid) - before < 24 * MIB


# ---- TLS ----


def tls_record(kind: int, body: bytes) -> bytes:
    return struct.pack(">BHH", kind, 0x0301, len(body)) + body


TLS = {
    "hello": (tls_record(22, b"\1\xff\xff\xff"), tls_record(22, bytes(16384))),
    "hello of the largest size": (tls_record(22, b"\1\2\0\0"), tls_record(22, bytes(16384))),
    "empty records": (b"", tls_record(22, b"")),
    "warnings": (tls_record(22, b"\1"), tls_record(21, b"\1\x5a")),
    "record": (b"\x16\3\1\xff\xff", b"a"),
    "plain text": (GET, b"a"),
}


@pytest.mark.parametrize("name", TLS)
def test_an_endless_tls_handshake_is_not_kept(member: Any, name: str) -> None:
    with connect(member.ports["tls"]) as connection:
        check_bounded(member.process.pid, connection, repeated(*TLS[name]))


# ---- TCPStore ----

PAIR = tcpstore.text("k") + tcpstore.text(bytes(65536))
STORE = {
    "key": (bytes([tcpstore.GET]) + tcpstore.number(1 << 40), b"a"),
    "value": (bytes([tcpstore.SET]) + tcpstore.text("k") + tcpstore.number(1 << 40), b"a"),
    "keys": (bytes([tcpstore.WAIT]) + tcpstore.number(1 << 40), tcpstore.text("")),
    "pairs": (bytes([tcpstore.MULTI_SET]) + tcpstore.number(100_000), PAIR),
}
STORE_MESSAGES = {
    "sets": bytes([tcpstore.SET]) + tcpstore.text("k") + tcpstore.text("v"),
    "gets": bytes([tcpstore.GET]) + tcpstore.text("large"),
}


@pytest.fixture(scope="module", params=["member", "agent"])
def store(member: Any, request: Any) -> Iterator[tuple[int, int]]:
    """The process and the port of a TCPStore server."""
    if request.param == "member":
        yield member.process.pid, member.ports["store"]
        return
    agent = OwnAgent([member], "proxied", "a", 1, 1)
    try:
        wait_for("the agent's round", lambda: in_one_round([agent]), 30)
        yield agent.process.pid, agent.port
    finally:
        agent.kill()


@pytest.mark.parametrize("name", STORE)
def test_an_endless_store_message_is_refused(store: tuple[int, int], name: str) -> None:
    start, piece = STORE[name]
    with connect(store[1]) as connection:
        flood(connection, repeated(tcpstore.VALIDATE + start, piece))
        with suppress(ConnectionError):
            assert connection.recv(1) == b""


@pytest.mark.parametrize("name", STORE_MESSAGES)
def test_endless_store_messages_are_not_kept(store: tuple[int, int], name: str) -> None:
    client = tcpstore.TcpStoreClient(store[1])
    with client.socket:
        client.set("large", bytes(100_000))
        assert client.check("large")
        check_bounded(store[0], client.socket, repeated(b"", STORE_MESSAGES[name]))


def test_waits_that_replace_each_other_do_not_pile_up(store: tuple[int, int]) -> None:
    """No wait is answered, so no answer holds the next one back."""
    wait = bytes([tcpstore.WAIT]) + tcpstore.keys(["never"])
    with connect(store[1]) as connection:
        connection.sendall(tcpstore.VALIDATE + bytes([tcpstore.NUM_KEYS]))
        connection.recv(8, socket.MSG_WAITALL)
        connection.sendall(wait * 100 + bytes([tcpstore.CANCEL_WAIT]))
        assert connection.recv(1) == b"\1"
        check_bounded(store[0], connection, repeated(b"", wait), 6 * MIB)


# ---- the peer port ----


def greet(member: Any, connection: socket.socket) -> None:
    header = V3(member).post("/maintenance/status")["header"]
    ids = struct.pack("<4Q", int(header["cluster_id"]), 7, int(header["member_id"]), 7)
    connection.sendall(peer_frame(frames.PEER_HELLO, b"RLYP\1\0\0\0" + ids))
    assert connection.recv(12, socket.MSG_WAITALL)[8] == frames.PEER_WELCOME


@pytest.mark.parametrize(("is_greeted", "length"), [(False, 60 * MIB), (True, 1 << 31)])
def test_an_endless_peer_frame_is_ended(member: Any, is_greeted: bool, length: int) -> None:
    with connect(member.peer_port) as connection:
        if is_greeted:
            greet(member, connection)
        head = struct.pack("<III", length, 0, frames.PEER_RAFT if is_greeted else frames.PEER_HELLO)
        assert flood(connection, repeated(head, b"a")) == "ended"


@pytest.mark.parametrize("is_greeted", [False, True])
def test_endless_peer_frames_are_not_kept(member: Any, is_greeted: bool) -> None:
    with connect(member.peer_port) as connection:
        if is_greeted:
            greet(member, connection)
        check_bounded(member.process.pid, connection, repeated(b"", peer_frame(frames.PEER_KEEP_ALIVE, bytes(4000))))
