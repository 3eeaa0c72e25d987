"""Values that do or do not compress, and the codecs of a member's blob files."""

import base64
import contextlib
import json
import os
import pathlib

from cluster import Node

CODEC_OFFSET = 13  # in the header of a blob file, where 0 means none


def noise(size: int) -> str:
    """LZ4 leaves it as it is. So it takes its size on a disk, and can be found in a file."""
    return base64.b64encode(os.urandom(size)).decode()[:size]


def document(number: int, size: int = 8000) -> str:
    """It compresses well, and differs from all others."""
    return json.dumps([{"name": f"container-{number}-{i}", "state": "running"} for i in range(size // 40)])[:size]


def compressed_files(directory: pathlib.Path) -> list[pathlib.Path]:
    """Those in all folders of a data directory, so also in its snapshots."""
    found = []
    for folder, _, names in os.walk(directory):
        for path in (pathlib.Path(folder, name) for name in names if name.endswith(".blob")):
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                if any(file.read(CODEC_OFFSET + 1)[CODEC_OFFSET:]):
                    found.append(path)
    return found


def blob_bytes(node: Node) -> int:
    with contextlib.suppress(FileNotFoundError):
        return sum(path.stat().st_size for path in node.data_dir.glob("state/state-*/*.blob"))
    return blob_bytes(node)


def has_switched_to_compression(data_dir: pathlib.Path) -> bool:
    """A new member makes that switch on a thread of its own, which opens files just after it is ready."""
    with contextlib.suppress(FileNotFoundError):  # RocksDB replaces these files.
        options = [path.read_text() for path in data_dir.glob("state/*/OPTIONS-*") if not path.suffix]
        return any("blob_compression_type=kLZ4Compression" in text for text in options)
    return False
