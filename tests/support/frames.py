"""Frames of HTTP/2 and of the peer protocol as bytes, for input that no client library would send."""

import struct

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, _, PING, _, WINDOW_UPDATE, CONTINUATION = range(10)
END_STREAM, END_HEADERS = 1, 4
PEER_HELLO, PEER_WELCOME, PEER_KEEP_ALIVE, PEER_RAFT = 1, 2, 4, 5


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def http2_frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def header_block(headers: dict[str, str]) -> bytes:
    """Literal fields of at most 126 bytes, without indexing (RFC 7541 6.2.2)."""
    return b"".join(
        bytes([0, len(name)]) + name.encode() + bytes([len(value)]) + value.encode() for name, value in headers.items()
    )


def grpc_headers(stream: int, method: str, flags: int = END_HEADERS) -> bytes:
    block = header_block({":method": "POST", ":path": method, "content-type": "application/grpc"})
    return http2_frame(HEADERS, flags, stream, block)


def grpc_message(message: bytes) -> bytes:
    return struct.pack(">BI", 0, len(message)) + message


def peer_frame(kind: int, body: bytes = b"") -> bytes:
    """See server/coordination/transport/frame.h."""
    length, rest = struct.pack("<I", len(body)), struct.pack("<I", kind)
    return length + struct.pack("<I", crc32c(length + rest + body)) + rest + body
