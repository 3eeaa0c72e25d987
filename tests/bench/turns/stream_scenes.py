"""The scenes with many watchers, streams, connections or leases. They have three members, and measure the first leader."""

import contextlib
import math
import selectors
import struct
import time
from collections.abc import Callable, Iterator

from cluster import UNKNOWN_OUTCOME, Node, wait_for
from grpc_client import WINDOW_MAX, Call, GrpcConnection, field, first
from turn_client import TIMEOUT_SECONDS, CallFailed, Client
from turn_steps import Scene, Step, many
from v3 import V3, V3Error

CONNECTIONS = 100
# A member sends away only the calls of clients that it knows, such as etcd's Go client.
GO_CLIENT = [("client-api-version", "3.7.0")]
CANCELED = 4  # A field of WatchResponse.


def creation(number: int) -> bytes:
    """The bounds of all ranges differ, and are not in the order of their creation."""
    key = f"/registry/pods/{number * 0x9E3779B97F4A7C15 % 2**64:016x}"
    return field(1, field(1, f"{key}/a") + field(2, f"{key}/q") + field(7, number))


def cancellation(number: int) -> bytes:
    return field(2, field(1, number))


class Watchers:
    """The requests of a step are encoded before it, so that the member gets them as one burst."""

    def __init__(self, total: int, connections: int, streams: int) -> None:
        self.total, self.connection_count, self.stream_count = total, min(connections, total), min(streams, total)
        self.links: list[GrpcConnection] = []
        self.streams: list[tuple[GrpcConnection, Call]] = []
        self.unsent: list[memoryview] = []

    def connect(self, client: Client) -> None:
        self.links = [GrpcConnection(client.port, stream_window=WINDOW_MAX) for _ in range(self.connection_count)]
        for link in self.links:
            client.cleanup.callback(link.close)
            link.pump()  # It gets the member's settings.

    def encode(self, request: Callable[[int], bytes]) -> None:
        def framed(stream: int) -> Iterator[bytes]:
            for message in map(request, range(stream + 1, self.total + 1, self.stream_count)):
                yield struct.pack(">BI", 0, len(message)) + message

        self.unsent = [memoryview(b"".join(framed(stream))) for stream in range(self.stream_count)]

    def open_streams(self) -> None:
        headers = [(":method", "POST"), (":scheme", "http"), (":path", "/etcdserverpb.Watch/Watch")]
        headers += [(":authority", "localhost"), ("content-type", "application/grpc"), ("te", "trailers"), *GO_CLIENT]
        self.streams = []
        for number in range(self.stream_count):
            link = self.links[number % len(self.links)]
            call = Call(link.http2.get_next_available_stream_id())
            link.calls[call.stream] = call
            link.http2.send_headers(call.stream, headers)
            self.streams.append((link, call))

    def _send_what_fits(self) -> None:
        for number, (link, call) in enumerate(self.streams):
            while (rest := self.unsent[number]) and call.status is None:
                size = min(link.http2.local_flow_control_window(call.stream), link.http2.max_outbound_frame_size)
                if size == 0:
                    break
                link.http2.send_data(call.stream, bytes(rest[:size]))
                self.unsent[number] = rest[size:]
        for link in self.links:
            link.flush()

    def _exchange_until(self, what: str, is_done: Callable[[], bool]) -> None:
        with selectors.DefaultSelector() as selector:
            for link in self.links:
                selector.register(link.socket, selectors.EVENT_READ, link)
            while not is_done():
                self._send_what_fits()
                if not (ready := selector.select(TIMEOUT_SECONDS)):
                    raise CallFailed(f"{what}: no answer for {TIMEOUT_SECONDS} s")
                for key, _ in ready:
                    key.data.pump()

    def _count_ended(self) -> int:
        return sum(call.status is not None for _, call in self.streams)

    def _send_and_expect(self, canceled: int) -> None:
        def is_done() -> bool:
            return sum(len(call.messages) for _, call in self.streams) >= self.total or self._count_ended() > 0

        self._exchange_until("watch requests", is_done)
        for _, call in self.streams:
            if call.status is not None:
                raise CallFailed(f"a stream has ended: {call.text}")
            if call.messages and first(call.messages[-1], CANCELED, 0) != canceled:
                raise CallFailed(f"unexpected answer to a watch request: {call.messages[-1]!r}")
            call.messages.clear()

    def prepare_creation(self, client: Client) -> None:
        if not self.links:
            self.connect(client)
        self.encode(creation)
        self.open_streams()

    def create(self, _: Client) -> None:
        self._send_and_expect(canceled=0)

    def cancel(self, _: Client) -> None:
        self._send_and_expect(canceled=1)

    def create_unmeasured(self, client: Client) -> None:
        self.close_connections(client)
        self.prepare_creation(client)
        self.create(client)

    def prepare_resets(self, client: Client) -> None:
        self.create_unmeasured(client)
        for link, call in self.streams:
            link.http2.reset_stream(call.stream)

    def send_resets(self, _: Client) -> None:
        for link in self.links:
            link.flush()
        for link in self.links:  # The member reads a connection in order, and slowly after many resets.
            link.unary("/etcdserverpb.Maintenance/Status", b"")

    def close_connections(self, _: Client) -> None:
        while self.links:
            self.links.pop().close()

    def cut_off_member(self, client: Client) -> None:
        for node in client.cluster.others(client.node):
            node.pause()
        try:
            self._exchange_until("streams that are sent away", lambda: self._count_ended() == len(self.streams))
        except CallFailed as failure:
            raise CallFailed(f"{failure}; {self._count_ended()} have ended\n{client.node.log_tail()}") from failure


def move_leader(client: Client, to: Node) -> None:
    target = V3(to).status()["header"]["member_id"]

    def has_moved() -> bool:
        with contextlib.suppress(V3Error, *UNKNOWN_OUTCOME):  # A blocked member can miss the transfer.
            V3(client.cluster.leader()).post("/maintenance/transfer-leadership", {"targetID": target})
        return to.is_leader()

    wait_for(f"{to.name} leads", has_moved, TIMEOUT_SECONDS)


def lead(client: Client) -> None:
    if not client.node.is_leader():
        move_leader(client, client.node)


def changes_of_leader(prepare: Callable[[Client], None]) -> list[Step]:
    def step_down(client: Client) -> None:
        move_leader(client, client.cluster.others(client.node)[0])

    return [
        Step("Maintenance/MoveLeader from this member", step_down, lambda client: (prepare(client), lead(client))),
        Step("Maintenance/MoveLeader to this member", lead),
    ]


def watch_steps(watchers: Watchers) -> list[Step]:
    return [
        Step("Watch/Watch create", watchers.create, watchers.prepare_creation),
        Step("Watch/Watch cancel", watchers.cancel, lambda _: watchers.encode(cancellation)),
        Step("Watch/Watch close the streams", watchers.send_resets, watchers.prepare_resets),
        Step("Watch/Watch close the connections", watchers.close_connections, watchers.create_unmeasured),
        *changes_of_leader(watchers.create_unmeasured),
        Step("Watch/Watch send away", watchers.cut_off_member, watchers.create_unmeasured),
    ]


def many_leases(size: int) -> list[Step]:
    """A new leader logs the rest of all leases together, after half their TTL. The grants take less than that."""
    ttl = 4 + 2 * math.ceil(size / 5000)

    def wait_for_expiry(client: Client) -> None:
        def have_ended() -> bool:
            time.sleep(0.25)  # More questions would add to the time that is measured.
            return all(V3(client.node).time_to_live(lease) < 0 for lease in (1, size // 2, size))

        wait_for("the leases end", have_ended, ttl + TIMEOUT_SECONDS)

    return [
        many("Lease/LeaseGrant", ({"ID": lease, "TTL": ttl} for lease in range(1, size + 1))),
        *changes_of_leader(Watchers(size // 10, CONNECTIONS, size // 10).create_unmeasured),
        Step("Lease checkpoints", lambda _: time.sleep(ttl / 2 + 0.5)),
        Step("Lease expiry", wait_for_expiry),
    ]


SCENES = [
    Scene(
        "watchers", "watchers on 100 streams", 30_000, lambda n: watch_steps(Watchers(n, CONNECTIONS, CONNECTIONS)), 3
    ),
    Scene("streams", "watch streams on 100 connections", 3000, lambda n: watch_steps(Watchers(n, CONNECTIONS, n)), 3),
    Scene("connections", "connections with one watcher", 1000, lambda n: watch_steps(Watchers(n, n, n)), 3),
    Scene("leases", "leases, and a tenth as many watch streams", 10_000, many_leases, 3),
]
