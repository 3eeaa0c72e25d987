"""Snapshots that a test makes up, and a server on loopback that sends them."""

import hashlib
import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import h2.config
import h2.connection
import h2.events
from frames import crc32c
from grpc_client import field


def saved(dump: bytes) -> bytes:
    dump += bytes(-len(dump) % 512)
    return dump + hashlib.sha256(dump).digest()


def dump_without_data() -> bytes:
    """No rows, at index 0 (storage/snapshot/snapshot_file.h)."""
    head = b"RALLYSNP" + struct.pack("<IIQQ", 1, 0, 0, 0)
    head += struct.pack("<I", crc32c(head))
    foot = struct.pack("<IQQI", 0, 0, len(head), 0)
    return head + foot + struct.pack("<I", crc32c(foot)) + b"RALLYEND"


def answer_calls(client: socket.socket, blob: bytes) -> None:
    http2 = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
    http2.initiate_connection()
    message = field(3, blob)
    while received := client.recv(65536):
        for event in http2.receive_data(received):
            if isinstance(event, h2.events.StreamEnded):
                http2.send_headers(event.stream_id, [(":status", "200"), ("content-type", "application/grpc")])
                http2.send_data(event.stream_id, struct.pack(">BI", 0, len(message)) + message)
                http2.send_headers(event.stream_id, [("grpc-status", "0")], end_stream=True)
        client.sendall(http2.data_to_send())


@contextmanager
def member_that_sends(blob: bytes) -> Iterator[str]:
    """Yields the endpoint of a server whose snapshot is `blob`."""

    def serve() -> None:
        with suppress(OSError):
            while True:
                with listener.accept()[0] as client, suppress(ConnectionError):
                    answer_calls(client, blob)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"127.0.0.1:{listener.getsockname()[1]}"
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()
