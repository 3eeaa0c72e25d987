"""Sends prepared HTTP/1.1 requests to one member. Python's own client is too slow for thousands of simulated nodes."""

import contextlib
import json
import socket
from collections.abc import Sequence
from typing import Any

from auth_clients import basic, gateway_paths
from cluster import Cluster, Node

# So many calls arrive together. A longer queue would look like one long turn.
WAVE_CALLS = 100
TIMEOUT_SECONDS = 60
# It matters only in the scene that enables authentication.
ROOT = basic("root", "root-password")


class CallFailed(Exception):
    pass


def http_request(method: str, path: str, body: str = "") -> bytes:
    kind = "json" if body.startswith("{") else "x-www-form-urlencoded"
    headers = f"Host: localhost\r\nContent-Type: application/{kind}\r\nContent-Length: {len(body)}"
    return f"{method} {path} HTTP/1.1\r\nAuthorization: {ROOT}\r\n{headers}\r\n\r\n{body}".encode()


def rpc_request(name: str, body: Any) -> bytes:
    return http_request("POST", gateway_paths()[name], json.dumps(body))


LINEARIZABLE_READ = rpc_request("KV/Range", {"key": "AA=="})
SERIALIZABLE_READ = rpc_request("KV/Range", {"key": "AA==", "serializable": True})


class Link:
    def __init__(self, port: int) -> None:
        self.socket = socket.socket()
        self.socket.settimeout(TIMEOUT_SECONDS)
        self.socket.connect(("127.0.0.1", port))
        self.reader = self.socket.makefile("rb")

    def send(self, request: bytes) -> None:
        self.socket.sendall(request)

    def receive(self) -> tuple[int, bytes]:
        """Returns the status and the body."""
        first_line, length = self.reader.readline(), None
        if not first_line:
            raise ConnectionError("the member has closed the connection")
        while line := self.reader.readline().strip().lower():
            if line.startswith(b"content-length:"):
                length = int(line.partition(b":")[2])
        body = b"".join(iter(self._read_chunk, b"")) if length is None else self.reader.read(length)
        return int(first_line.split()[1]), body

    def _read_chunk(self) -> bytes:
        return self.reader.read(int(self.reader.readline(), 16) + 2)[:-2]

    def close(self) -> None:
        self.reader.close()
        self.socket.close()


class Client:
    """Has one connection for each open call."""

    def __init__(self, cluster: Cluster, node: Node, store_port: int) -> None:
        self.cluster, self.node = cluster, node
        self.port, self.store_port = self.node.client_port, store_port
        self.cleanup = contextlib.ExitStack()  # For the connections that a scene opens itself.
        self.idle = [Link(self.port) for _ in range(WAVE_CALLS)]
        self.held: list[Link] = []

    def call(self, name: str, body: Any) -> Any:
        return json.loads(self._finish([self._start(rpc_request(name, body))]))

    def send_all(self, requests: Sequence[bytes], are_held: bool = False) -> None:
        """Held calls stay open until finish_held()."""
        for first in range(0, len(requests), WAVE_CALLS):
            links = [self._start(request) for request in requests[first : first + WAVE_CALLS]]
            if are_held:
                self.held += links
                links = [self._start(LINEARIZABLE_READ)]
            self._finish(links)

    def finish_held(self) -> None:
        links, self.held = self.held, []
        self._finish(links)

    def close_held(self) -> None:
        while self.held:
            self.held.pop().close()

    def close(self) -> None:
        self.cleanup.close()
        for link in self.idle + self.held:
            link.close()

    def _start(self, request: bytes) -> Link:
        link = self.idle.pop() if self.idle else Link(self.port)
        link.send(request)
        return link

    def _finish(self, links: list[Link]) -> bytes:
        """Returns the last body. A refused call must not count as a fast one, so it raises CallFailed."""
        body, failure = b"", ""
        for link in links:
            status, body = link.receive()
            if status >= 300:
                failure = f"{status} {body[:200].decode(errors='replace').strip()}"
        self.idle += links
        if failure:
            raise CallFailed(failure)
        return body
