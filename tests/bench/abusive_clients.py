"""The abusive clients of fairness.py. Each runs until its process is ended.

They send prepared frames and decode no answers, because they share the machine with the members. Each is a
generator that yields when it has finished a unit of work.
"""

import base64
import socket
import struct
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from grpc_client import WINDOW_MAX, field

DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, END_HEADERS = 1, 4
PUT, RANGE, WATCH = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range", "/etcdserverpb.Watch/Watch"
TXN, RENEW, STORE = "/etcdserverpb.KV/Txn", "/etcdserverpb.Lease/LeaseKeepAlive", "/rallypoint.v1.Store/Call"


@dataclass(frozen=True)
class Target:
    port: int
    scale: float
    revisions: range  # of the keys below "large/"

    def times(self, count: int) -> range:
        return range(max(1, int(count * self.scale)))


def prefix(text: str) -> bytes:
    """The key and range end of a directory, as in RangeRequest and WatchCreateRequest."""
    return field(1, text + "/") + field(2, text + "0")


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


class Frames:
    """A gRPC connection on which each stream may send `window` bytes."""

    def __init__(self, port: int, window: int = WINDOW_MAX, timeout_s: float | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb", 1 << 18)
        self.stream, self.received = -1, 0
        self.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, struct.pack(">HI", 4, window)))
        self.send(frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_MAX - 65535)))

    def send(self, frames: bytes) -> None:
        self.socket.sendall(frames)

    def call(self, path: str, message: bytes, timeout: str = "1H", copies: int = 1) -> bytes:
        self.stream += 2
        fields = {":method": "POST", ":path": path, "content-type": "application/grpc", "grpc-timeout": timeout}
        head = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in fields.items())
        body = (struct.pack(">BI", 0, len(message)) + message) * copies
        return frame(HEADERS, END_HEADERS, self.stream, head.encode()) + frame(DATA, END_STREAM, self.stream, body)

    def cancel(self) -> bytes:
        return frame(RESET, 0, self.stream, struct.pack(">I", 8))

    def next(self) -> tuple[int, int]:
        """Reads a frame, and returns its type and flags."""
        first, flags, _ = struct.unpack(">IBI", self.input.read(9))
        kind, payload = first & 255, self.input.read(first >> 8)
        if kind == GOAWAY:
            raise ConnectionError(f"the member ended the connection: {payload[8:].decode()}")
        self.received += len(payload) if kind == DATA else 0
        if self.received > 1 << 29:
            self.send(frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", self.received)))
            self.received = 0
        return kind, flags

    def wait_for_end(self) -> None:
        while self.next() not in ((HEADERS, END_HEADERS | END_STREAM), (RESET, 0)):
            pass

    def ping(self) -> None:
        self.send(frame(PING, 0, 0, bytes(8)))
        while self.next() != (PING, 1):
            pass


def repeat(target: Target, at_once: int, path: str, message: bytes, timeout: str = "1H") -> Iterator[None]:
    client = Frames(target.port)
    client.send(b"".join(client.call(path, message, timeout) for _ in range(at_once)))
    while True:
        client.wait_for_end()
        assert client.received != 0 or timeout != "1H", f"{path} was refused"
        yield
        client.send(client.call(path, message, timeout))


def repeat_http(target: Target, at_once: int, line: str, status: int, body: bytes = b"") -> Iterator[None]:
    request = f"{line} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body
    while True:
        clients = [socket.create_connection(("127.0.0.1", target.port)) for _ in range(at_once)]
        for client in clients:
            client.sendall(request)
        for client in clients:
            assert client.recv(12, socket.MSG_WAITALL) == b"HTTP/1.1 %d" % status
            while client.recv(1 << 18):
                pass
            client.close()
            yield


def never_read(target: Target, count: int, path: str, message: bytes) -> Iterator[None]:
    client = Frames(target.port, window=65535)
    client.send(b"".join(client.call(path, message) for _ in target.times(count)))
    yield
    while True:
        client.next()


def cancelled_reads(target: Target) -> Iterator[None]:
    client = Frames(target.port)
    while True:
        pairs = [(client.call(RANGE, field(1, "none")), client.cancel()) for _ in target.times(9000)]
        client.send(b"".join(call for call, _ in pairs) + b"".join(cancel for _, cancel in pairs))
        client.ping()
        yield


def resuming_watchers(target: Target) -> Iterator[None]:
    while True:
        client = Frames(target.port)
        starts = target.revisions[:: max(1, len(target.revisions) // 200)]
        key = field(1, f"large/{(len(target.revisions) - 1) % len(target.times(3000))}")
        client.send(b"".join(client.call(WATCH, field(1, key + field(3, start))) for start in starts))
        while client.received < len(starts) * 10_000:
            client.next()
        client.socket.shutdown(socket.SHUT_RDWR)
        yield


def longest_deadline(target: Target) -> Iterator[None]:
    client = Frames(target.port)
    client.send(client.call(WATCH, field(1, field(1, "none")), "2562048H"))
    yield
    time.sleep(3600)


def unread_pipeline(target: Target) -> Iterator[None]:
    client = socket.create_connection(("127.0.0.1", target.port))
    client.sendall(b"GET /v2/keys/megabyte HTTP/1.1\r\nHost: localhost\r\n\r\n" * len(target.times(1000)))
    yield
    time.sleep(3600)


def cancelled_snapshots(target: Target) -> Iterator[None]:
    client = Frames(target.port, window=65535)
    while True:
        client.send(client.call("/etcdserverpb.Maintenance/Snapshot", b""))
        time.sleep(0.1)
        client.send(client.cancel())
        client.ping()
        yield


def pinging_reader(target: Target) -> Iterator[None]:
    client = Frames(target.port)
    while True:
        client.send(client.call(RANGE, field(1, "none") + field(7, 1)) + frame(PING, 0, 0, bytes(8)))
        client.wait_for_end()
        yield


def rejected_json(target: Target) -> Iterator[None]:
    operation = b'{"request_range":{"key":"%s"}},' % base64.b64encode(b"key")
    body = b'{"success":[' + operation * len(target.times(120_000)) + b"{}]}"
    return repeat_http(target, 8, "POST /v3/kv/txn", 400, body)


def half_sent_requests(target: Target) -> Iterator[None]:
    clients = [socket.create_connection(("127.0.0.1", target.port)) for _ in target.times(100)]
    for client in clients:
        client.sendall(b"POST /v3/kv/put HTTP/1.0\r\nContent-Length: 2000000\r\n\r\n" + bytes(1_000_000))
        yield
    time.sleep(3600)


def waiting_writes(target: Target) -> Iterator[None]:
    return never_read(target, 1000, PUT, field(1, "waiting") + field(2, bytes(10_000)))


def large_deletes(target: Target) -> Iterator[None]:
    """Four deletes at a time. The first finds 20,000 keys, and the others visit their tombstones."""
    return repeat(target, 4, "/etcdserverpb.KV/DeleteRange", prefix("deleted"))


def packed_renewals(target: Target) -> Iterator[None]:
    client = Frames(target.port)
    while True:
        client.send(client.call(RENEW, field(1, 8), copies=len(target.times(2000))))
        client.wait_for_end()
        yield


def unread_store_gets(target: Target) -> Iterator[None]:
    client = Frames(target.port, window=65535)
    gets = (field(1, "job") + field(3, 2) + field(4, str(i % 2)) for i in target.times(1000))
    client.send(b"".join(client.call(STORE, get) for get in gets))
    yield
    while True:
        client.next()


ALL_EXIST = field(1, field(1, 1) + field(3, "small/") + field(64, "small0"))
ONE_PUT = field(2, field(2, field(1, "small/0") + field(2, "v")))
COUNT_ALL = field(2, field(1, prefix("small") + field(9, 1)))
KINDS: dict[str, Callable[[Target], Iterator[None]]] = {
    "counting-txns": lambda target: repeat(target, 4, TXN, COUNT_ALL * 128),
    "writing-txns": lambda target: repeat(target, 4, TXN, ONE_PUT + COUNT_ALL * 127),
    "half-sent-requests": half_sent_requests,
    "rejected-json": rejected_json,
    "v2-directories": lambda target: repeat_http(target, 30, "GET /v2/keys/directory", 200),
    "cancelled-reads": cancelled_reads,
    "resuming-watchers": resuming_watchers,
    "timed-out-writes": lambda target: repeat(target, 64, "/etcdserverpb.KV/DeleteRange", field(1, "none"), "100u"),
    "longest-deadline": longest_deadline,
    "unread-pipeline": unread_pipeline,
    "cancelled-snapshots": cancelled_snapshots,
    "unread-watches": lambda target: never_read(
        target, 300, WATCH, field(1, prefix("large") + field(3, target.revisions[0]))
    ),
    "large-ranges": lambda target: repeat(target, 16, RANGE, prefix("large")),
    "unread-gets": lambda target: never_read(target, 1000, RANGE, field(1, "megabyte")),
    "unread-range-streams": lambda target: never_read(target, 300, RANGE + "Stream", prefix("large")),
    "pinging-reader": pinging_reader,
    "packed-renewals": packed_renewals,
    "unread-store-gets": unread_store_gets,
    "wide-compares": lambda target: repeat(target, 4, TXN, ALL_EXIST + ONE_PUT),
    "large-deletes": large_deletes,
    "large-listings": lambda target: repeat(target, 4, "/rallypoint.v1.Jobs/ListParams", field(1, "job")),
}
# These run while the followers are stopped.
WITHOUT_QUORUM = {"no-quorum-reads": cancelled_reads, "no-quorum-writes": waiting_writes}
KINDS |= WITHOUT_QUORUM
