"""Records the files of a folder, so that a test can show that they have not changed."""

import hashlib
from pathlib import Path


def content(directory: Path) -> dict[Path, bytes]:
    """Returns the bytes of all files but the lock."""
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != "LOCK"}


def contents(folder: Path) -> dict[Path, object]:
    """Returns the time and a digest of each file."""
    return {
        path.relative_to(folder): (path.stat().st_mtime_ns, hashlib.md5(path.read_bytes()).digest())
        for path in folder.rglob("*")
        if path.is_file()
    }
