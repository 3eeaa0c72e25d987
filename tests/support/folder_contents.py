"""Records the files of a folder, so that a test can show that they have not changed."""

import hashlib
from pathlib import Path


def bytes_of(path: Path) -> bytes:
    """A link stands for itself, because nobody can read the marker that stops etcd."""
    return bytes(path.readlink()) if path.is_symlink() else path.read_bytes()


def content(directory: Path) -> dict[Path, bytes]:
    """Returns the bytes of all files but the lock."""
    return {path: bytes_of(path) for path in directory.rglob("*") if path.is_file() and path.name != "LOCK"}


def contents(folder: Path) -> dict[Path, object]:
    """Returns the time and a digest of each file."""
    return {
        path.relative_to(folder): (path.lstat().st_mtime_ns, hashlib.md5(bytes_of(path)).digest())
        for path in folder.rglob("*")
        if path.is_file()
    }
