"""Opens a TLS connection to a member's client port."""

import socket
import ssl
from typing import Any


def connect(node: Any, context: ssl.SSLContext | None = None, session: ssl.SSLSession | None = None) -> ssl.SSLSocket:
    """Returns a connection on which one request was answered."""
    plain = socket.create_connection(("127.0.0.1", node.client_port), 20)
    connection = (context or node.tls).wrap_socket(plain, server_hostname="127.0.0.1", session=session)
    connection.sendall(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
    assert connection.recv(4096).startswith(b"HTTP/1.1 200")
    return connection
