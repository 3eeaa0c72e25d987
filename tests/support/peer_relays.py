"""Relays on loopback between the members of a cluster, which can cut one off while its clients still reach it."""

import contextlib
import socket
import threading
import time

from cluster import Cluster, Node
from v3 import V3


class PeerRelays:
    """Create it before the cluster starts."""

    def __init__(self, cluster: Cluster) -> None:
        self._cut_ids: list[bytes] = []
        self._spared_port = 0
        self._seconds_per_byte = 0.0
        self._listeners = [socket.create_server(("127.0.0.1", 0)) for _ in cluster.nodes]
        for node, listener in zip(cluster.nodes, self._listeners):
            node.more_arguments += ["--listen-peer-urls", node.peer_url]
            node.peer_url = f"http://127.0.0.1:{listener.getsockname()[1]}"
            threading.Thread(target=self._accept, args=(listener, node.peer_port), daemon=True).start()

    def cut_off(self, node: Node) -> None:
        """Drops all that the member and its peers send to each other."""
        member_id = int(V3(node).status()["header"]["member_id"])
        self._cut_ids = [member_id.to_bytes(8, "little"), member_id.to_bytes(8, "big")]

    def cut_outgoing(self, node: Node) -> None:
        """Drops only the connections that the member has opened. It still hears its leader."""
        self.cut_off(node)
        self._spared_port = node.peer_port

    def slow_down(self, bytes_per_second: int) -> None:
        """Limits each connection."""
        self._seconds_per_byte = 1 / bytes_per_second

    def heal(self) -> None:
        self._cut_ids, self._spared_port, self._seconds_per_byte = [], 0, 0.0

    def close(self) -> None:
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def _accept(self, listener: socket.socket, port: int) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._relay, args=(listener.accept()[0], port), daemon=True).start()

    def _relay(self, caller: socket.socket, port: int) -> None:
        with contextlib.suppress(OSError), caller, socket.create_connection(("127.0.0.1", port)) as callee:
            hello = caller.recv(1 << 16, socket.MSG_PEEK)  # It has the ids of both members.
            back = threading.Thread(target=self._copy, args=(callee, caller, hello, port), daemon=True)
            back.start()
            self._copy(caller, callee, hello, port)
            back.join()

    def _copy(self, source: socket.socket, target: socket.socket, hello: bytes, port: int) -> None:
        has_dropped = False
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                is_cut = port != self._spared_port and any(member_id in hello for member_id in self._cut_ids)
                has_dropped = has_dropped or is_cut
                if not has_dropped:
                    target.sendall(data)
                    time.sleep(len(data) * self._seconds_per_byte)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
