"""Writes archives that depend only on their content and one given time."""

from __future__ import annotations

import gzip
import io
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath


@dataclass(frozen=True)
class File:
    content: bytes
    mode: int = 0o644
    owner: int = 0


@dataclass(frozen=True)
class Folder:
    mode: int = 0o755
    owner: int = 0
    group: int | None = None  # None means the owner's.


@dataclass(frozen=True)
class Link:
    target: str
    mode: int = 0o777
    owner: int = 0


Tree = Mapping[str, File | Folder | Link]


def with_folders(tree: Tree) -> Tree:
    """Returns the entries in sorted order, each after all the folders that lead to it."""
    parents = {str(parent): Folder() for path in tree for parent in PurePosixPath(path).parents[:-1]}
    return dict(sorted({**parents, **tree}.items()))


def make_tar(tree: Tree, time: int) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for path, entry in tree.items():
            header = tarfile.TarInfo(path)
            header.mode, header.uid, header.gid, header.mtime = entry.mode, entry.owner, entry.owner, time
            if isinstance(entry, File):
                header.size = len(entry.content)
                archive.addfile(header, io.BytesIO(entry.content))
            elif isinstance(entry, Link):
                header.type, header.linkname = tarfile.SYMTYPE, entry.target
                archive.addfile(header)
            else:
                header.type, header.gid = tarfile.DIRTYPE, entry.owner if entry.group is None else entry.group
                archive.addfile(header)
    return output.getvalue()


def compress(content: bytes) -> bytes:
    # Level 9 takes four times as long, and saves less than 1%.
    return gzip.compress(content, compresslevel=6, mtime=0)
