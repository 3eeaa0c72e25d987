"""A TCP proxy on loopback that a test can point at another member, or at none."""

import contextlib
import socket
import threading

from cluster import Node, free_ports


class Proxy:
    """Forwards connections to `target`, and closes them while that is None."""

    def __init__(self, target: Node | None) -> None:
        self._target = target
        self.client_port = free_ports(1)[0]
        self._listener = socket.create_server(("127.0.0.1", self.client_port))
        self._connections: list[socket.socket] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def switch_to(self, target: Node | None) -> None:
        self._target = target
        for connection in list(self._connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self.switch_to(None)
        for connection in (self._listener, *self._connections):
            connection.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client = self._listener.accept()[0]
                if (target := self._target) is None:
                    client.close()
                    continue
                member = socket.create_connection(("127.0.0.1", target.client_port))
                self._connections += [client, member]
                for ends in ((client, member), (member, client)):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    @staticmethod
    def _copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)
