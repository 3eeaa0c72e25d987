"""Blocking locks and elections. Their logic is in rallypoint.aio.locks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Protocol

from . import aio, txn
from ._forwarded import forwarded
from ._waiting import iterate, run
from .aio.leases import OnLost
from .keys import Value

if TYPE_CHECKING:
    from typing import Self


class _BlockingClient(Protocol):
    """Stands for rallypoint.Client, whose module imports this one. An asyncio client does not match it."""

    _aio: aio.Client


class _Queue:
    _aio: aio.Lock | aio.Election
    name: str = forwarded("name", "The name under which all candidates queue.")

    @property
    def lost(self) -> bool:
        """True from the moment at which the lease may have ended, so that somebody else may be the holder."""
        return self._aio.lost

    @property
    def key(self) -> bytes:
        """The key that exists as long as this object is the holder."""
        return self._aio.key

    def is_ours(self) -> txn.Condition:
        """Returns a condition for Txn.when() that holds only while this object is the holder."""
        return self._aio.is_ours()

    def __exit__(self, kind: object = None, error: object = None, trace: object = None) -> None:
        run(self._aio.__aexit__(kind, error, trace))


class Lock(_Queue):
    """A lock that is held as long as its lease of `ttl` seconds lives. `on_lost` is that of Lease.

    `with lock` waits for it, and raises LockLost at its end if the lock was lost inside.
    """

    fence: int = forwarded("fence", "Grows from holder to holder, so that another system can refuse an earlier one.")
    _aio: aio.Lock

    def __init__(self, client: _BlockingClient, name: str, ttl: int = 10, on_lost: OnLost = None) -> None:
        self._aio = aio.Lock(client._aio, name, ttl, on_lost)

    def acquire(self, timeout: float | None = None) -> bool:
        """Returns False after `timeout` seconds. With 0 it does not wait for other holders."""
        return run(self._aio.acquire(timeout))

    def release(self) -> None:
        """Releases the lock. It does nothing if this process does not hold it."""
        run(self._aio.release())

    def __enter__(self) -> Self:
        self.acquire()
        return self


class Election(_Queue):
    """Elects one leader among those who campaign. It leads as long as its lease of `ttl` seconds lives."""

    _aio: aio.Election

    def __init__(self, client: _BlockingClient, name: str, ttl: int = 10, on_lost: OnLost = None) -> None:
        self._aio = aio.Election(client._aio, name, ttl, on_lost)

    @property
    def fence(self) -> int:
        """A number that grows from leader to leader. It is 0 unless this object leads."""
        return self._aio.fence

    def campaign(self, value: Value = b"", timeout: float | None = None) -> bool:
        """Waits until this object leads, also after a loss. Returns False after `timeout` seconds; 0 tries once."""
        return run(self._aio.campaign(value, timeout))

    def proclaim(self, value: Value) -> None:
        """Changes the leader's value. Raises FailedPrecondition unless this object leads."""
        run(self._aio.proclaim(value))

    def leader(self) -> bytes | None:
        """Returns the leader's value, or None if there is no leader."""
        return run(self._aio.leader())

    def observe(self) -> Iterator[bytes]:
        """Yields each value of each leader, until the client is closed."""
        return iterate(self._aio.observe())

    def resign(self) -> None:
        """Lets the next candidate lead. It does nothing unless this process leads."""
        run(self._aio.resign())

    def close(self) -> None:
        """Resigns and revokes the lease."""
        run(self._aio.close())

    def __enter__(self) -> Self:
        return self
