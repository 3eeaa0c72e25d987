"""With c10d's store_type=file, --rdzv_endpoint is a path that all nodes share, and no host is named.

The first agent then becomes the host. It writes its address to a file beside that path, and holds a lock on it. So
the file of a killed launch does no harm.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import pathlib
import socket

from ...errors import InvalidArgument
from .hosts import Host, parse_hosts, reserve_port

_TEXT_BYTE, _HOST_BYTE = 0, 1  # The lock on the first protects the text.


def find_host(path: str, address: str | None, resources: contextlib.ExitStack) -> tuple[Host, bool]:
    """Returns the host, and whether that is this agent. It stays the host until `resources` are closed."""
    place = pathlib.Path(os.path.abspath(path + ".rallypoint"))
    try:
        with contextlib.ExitStack() as opened:
            file = _open_locked(place, opened)
            if not _becomes_host(file):
                return parse_hosts(os.read(file, 1024).decode())[0], False
            host = Host((address or socket.getfqdn()).lower(), reserve_port(opened))  # c10d's MASTER_ADDR
            os.ftruncate(file, 0)
            os.write(file, str(host).encode())
            fcntl.lockf(file, fcntl.LOCK_UN, 1, _TEXT_BYTE)
            opened.callback(_remove, place, file)
            resources.push(opened.pop_all())
            return host, True
    except OSError as error:
        raise InvalidArgument(
            f"--rdzv_endpoint: cannot use {place}: {error.strerror}; or remove store_type=file, and name a host"
        ) from None


def _open_locked(place: pathlib.Path, opened: contextlib.ExitStack) -> int:
    while True:
        file = os.open(place, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o644)
        opened.callback(os.close, file)
        fcntl.lockf(file, fcntl.LOCK_EX, 1, _TEXT_BYTE)
        with contextlib.suppress(FileNotFoundError):  # The last host may have removed it meanwhile.
            if os.path.samestat(os.fstat(file), place.stat()):
                return file


def _remove(place: pathlib.Path, file: int) -> None:
    with contextlib.suppress(OSError):
        fcntl.lockf(file, fcntl.LOCK_EX, 1, _TEXT_BYTE)
        place.unlink()


def _becomes_host(file: int) -> bool:
    try:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, _HOST_BYTE)
    except (BlockingIOError, PermissionError):
        return False
    return True
