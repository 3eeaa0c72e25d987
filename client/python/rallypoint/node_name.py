"""The name that an agent has if it was given none: its host's, and a number where several agents of one run share a host.

A name must come back with an agent that is started again, or it would be another node and lose its rank; and no two living agents
may have the same. So each holds its name as an abstract Unix socket, which the kernel frees with the process, however it ends,
and which whoever shares the host's network sees, whatever user or container it is.
"""
import errno
import hashlib
import itertools
import os
import socket
import weakref

_held: "weakref.WeakSet[socket.socket]" = weakref.WeakSet()


def _forget():
    for mark in list(_held):
        mark.close()


os.register_at_fork(after_in_child=_forget)  # a worker that outlives its agent must not keep the name


def _address(key: str) -> bytes:
    return b"\0rallypoint/" + hashlib.sha256(key.encode()).hexdigest().encode()


def claim(key: str, kind: int = socket.SOCK_DGRAM) -> "socket.socket | None":
    """Returns what holds the key until it is closed, or None if another process of this host holds it."""
    mark = socket.socket(socket.AF_UNIX, kind)
    try:
        mark.bind(_address(key))
    except OSError as error:
        mark.close()
        if error.errno == errno.EADDRINUSE:
            return None
        raise
    _held.add(mark)
    return mark


def take(host: str, run: str) -> "tuple[str, socket.socket]":
    """(name, what holds it until it is closed): host, host_1, host_2 ..., the first that no living agent of the run has here."""
    for number in itertools.count():
        name = f"{host}_{number}" if number else host
        if mark := claim(f"{run}\0{name}"):
            return name, mark
