"""Reads and writes backups in the format of storage/snapshot/snapshot_file.h, so that a test can change their rows."""

import hashlib
import struct

import frames

Rows = dict[bytes, bytes]


def _crc32c(data: bytes) -> bytes:
    return struct.pack("<I", frames.crc32c(data))


def _head_of(dump: bytes) -> bytes:
    return dump[: 36 + struct.unpack_from("<I", dump, 12)[0]]


def rows_of(dump: bytes) -> Rows:
    rows, at = {}, len(_head_of(dump))
    while dump[at : at + 4] != bytes(4):
        count = struct.unpack_from("<I", dump, at + 4)[0]
        at += 12
        for _ in range(count):
            key_bytes, value_bytes = struct.unpack_from("<II", dump, at)
            value_at = at + 8 + key_bytes
            rows[dump[at + 8 : value_at]] = dump[value_at : value_at + value_bytes]
            at = value_at + value_bytes
    return rows


def with_rows(dump: bytes, rows: Rows) -> bytes:
    """Returns the backup with other rows. All its checksums are right."""
    body = b"".join(struct.pack("<II", len(key), len(value)) + key + value for key, value in sorted(rows.items()))
    counts = struct.pack("<II", len(body), len(rows))
    crc = _crc32c(counts + body)
    content = _head_of(dump) + counts + crc + body
    foot = struct.pack("<IQQ", 0, len(rows), len(content)) + _crc32c(crc)
    content += foot + _crc32c(foot) + b"RALLYEND"
    content += bytes(-len(content) % 512)
    return content + hashlib.sha256(content).digest()
