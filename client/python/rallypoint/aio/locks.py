"""Locks and elections. Both are queues of keys under `name/`, compatible with those of etcd's clients."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import TYPE_CHECKING

from .. import txn
from .._client_base import ClientBase
from .._native import Message
from .._waiting import Backoff, Deadline
from ..errors import Cancelled, DeadlineExceeded, FailedPrecondition, LockLost, NotFound, RallypointError, Unavailable
from ..keys import KeyValue, KeyValues, Text, Value, decode, encode_key, encode_value, to_bytes
from ._base import CLEANUP_SECONDS, Ready, is_interruption
from .leases import Lease, OnLost

if TYPE_CHECKING:
    from typing import Self


@dataclasses.dataclass(frozen=True)
class _Place:
    """The first place in a queue. The fence is the create revision of its key."""

    key: bytes
    fence: int


class _LostInQueue(Exception):
    """The lease or its key was lost before it came first, for example in a long outage."""


class _Queue(Ready):
    def __init__(self, client: ClientBase, name: str, ttl: int = 10, on_lost: OnLost = None) -> None:
        self.name = name
        self._client, self._native, self._ttl, self._on_lost = client, client._native, ttl, on_lost
        self._lease: Lease | None = None
        self._place: _Place | None = None

    @property
    def lost(self) -> bool:
        """True from the moment at which the lease may have ended, so that somebody else may be the holder."""
        return self._lease is not None and self._lease.lost

    @property
    def key(self) -> bytes:
        """The key that exists as long as this object is the holder."""
        return self._own_place().key

    def is_ours(self) -> txn.Condition:
        """Returns a condition for Txn.when() that holds only while this object is the holder."""
        place = self._own_place()
        return txn.create_revision(place.key) == place.fence

    def _own_place(self) -> _Place:
        if self._place is None:
            raise FailedPrecondition(f"this object does not hold {self.name}")
        return self._place

    @property
    def _prefix(self) -> bytes:
        return to_bytes(self.name) + b"/"

    def _step_timeout(self, deadline: Deadline) -> float | None:
        """Limits a call that does not wait for other holders. It gets a moment even if the deadline has passed."""
        return max(deadline.left, CLEANUP_SECONDS) if deadline.left < self._native.timeout else None

    async def _new_lease(self, deadline: Deadline) -> Lease:
        lease = Lease(self._client, self._ttl)
        await lease._grant(self._step_timeout(deadline))
        return lease

    async def _read(self, read: txn.Operation, timeout: float | None = None) -> KeyValues:
        return KeyValues._of(await self._native.request("/etcdserverpb.KV/Range", read.request, timeout, True))

    async def _enter_if_empty(self, lease: Lease, value: Value) -> _Place | None:
        key = self._prefix + b"%x" % lease.id
        enter = txn.Txn().when(txn.missing(self._prefix, prefix=True)).then(txn.put(key, value, lease))
        answer = await self._native.request("/etcdserverpb.KV/Txn", enter._request, key=True)
        return _Place(key, int(answer["header"]["revision"])) if answer["succeeded"] else None

    async def _confirmed(self, lease: Lease, entering: Awaitable[_Place | None]) -> _Place | None:
        """Awaits the first place, and checks that the lease still lives. From then on, its loss calls on_lost."""
        try:
            place = await entering
        except RallypointError as error:
            if isinstance(error, Cancelled) or not lease.lost:
                raise
            raise _LostInQueue from None
        if place is not None and not lease.lost:
            lease._on_lost = self._on_lost
        if lease.lost:  # It is read again, so that no loss goes unreported.
            raise _LostInQueue
        return place

    async def _leave(self, hurry: bool = False) -> None:
        lease, self._lease, self._place = self._lease, None, None
        if lease is not None:
            await lease._release(hurry or lease.lost)


async def _queue_up(enter: Callable[[Deadline], Awaitable[bool]], timeout: float | None) -> bool:
    """Calls `enter`, and again if its lease is lost. The timeout 0 means one try, and a negative one no limit."""
    deadline = Deadline(None if timeout is None or timeout <= 0 else timeout)
    while True:
        try:
            return await enter(deadline)
        except _LostInQueue:
            if timeout == 0 or not deadline.left:
                return False
        except DeadlineExceeded:
            if timeout == 0 or deadline.left > CLEANUP_SECONDS:  # It was the client's timeout that ended.
                raise
            return False


class Lock(_Queue):
    """A lock that is held as long as its lease of `ttl` seconds lives. `on_lost` is that of Lease.

    `async with lock` waits for it, and raises LockLost at its end if the lock was lost inside.
    `fence` grows from holder to holder, so that another system can refuse the writes of an earlier one.
    """

    fence = 0

    async def acquire(self, timeout: float | None = None) -> bool:
        """Returns False after `timeout` seconds. With 0 it does not wait for other holders."""
        if self._lease is not None and not self._lease._is_inherited:
            raise RuntimeError(f"lock {self.name} is held by this object already")
        return await _queue_up(lambda deadline: self._enter(deadline, timeout == 0), timeout)

    async def _enter(self, deadline: Deadline, is_one_try: bool) -> bool:
        lease = await self._new_lease(deadline)
        try:
            entering = self._enter_if_empty(lease, b"") if is_one_try else self._wait(lease, deadline)
            if (place := await self._confirmed(lease, entering)) is not None:
                self._lease, self._place, self.fence = lease, place, place.fence
        finally:
            if self._lease is not lease:
                await lease._release(hurry=True)
        return place is not None

    async def release(self) -> None:
        """Releases the lock. It does nothing if this process does not hold it."""
        await self._leave()

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        lease, place = self._lease, self._place
        if lease is None or place is None or lease._is_inherited or error is not None:
            return await self._leave(hurry=is_interruption(error))
        self._lease = self._place = None
        is_held = False
        try:
            # Only the cluster knows whether somebody has just revoked the lease or deleted the key.
            is_held = not lease.lost and await self._place_of(place.key) == place
        finally:
            await lease._release(hurry=not is_held)
        if not is_held:
            raise LockLost(f"lock {self.name} was lost inside its block; another holder may have run meanwhile")

    async def _wait(self, lease: Lease, deadline: Deadline) -> _Place:
        request = {"name": encode_key(self.name), "lease": lease.id}
        answer = await self._native.request("/v3lockpb.Lock/Lock", request, deadline.call_timeout, repeatable=True)
        if (place := await self._place_of(decode(answer["key"]), self._step_timeout(deadline))) is None:
            raise _LostInQueue
        return place

    async def _place_of(self, key: Text, timeout: float | None = None) -> _Place | None:
        found = await self._read(txn.get(key), timeout)
        return _Place(found[0].key, found[0].create_revision) if found else None


class Election(_Queue):
    """Elects one leader among those who campaign. It leads as long as its lease of `ttl` seconds lives."""

    @property
    def fence(self) -> int:
        """A number that grows from leader to leader. It is 0 unless this object leads."""
        return self._place.fence if self._place is not None and not self.lost else 0

    async def campaign(self, value: Value = b"", timeout: float | None = None) -> bool:
        """Waits until this object leads, also after a loss. Returns False after `timeout` seconds; 0 tries once."""
        return await _queue_up(lambda deadline: self._enter(value, deadline, timeout == 0), timeout)

    async def _enter(self, value: Value, deadline: Deadline, is_one_try: bool) -> bool:
        try:
            if self._lease is not None and not self._lease.lost and not self._lease._is_inherited:
                with contextlib.suppress(NotFound):  # The lease was revoked after its last renewal.
                    return await self._campaign(self._lease, value, deadline, is_one_try)
            await self._leave(hurry=True)
            lease = await self._new_lease(deadline)
            if self._lease is not None:  # Another task campaigns with this object.
                await lease._release(hurry=True)
                return await self._enter(value, deadline, is_one_try)
            self._lease = lease
            return await self._campaign(lease, value, deadline, is_one_try)
        finally:
            if self._place is None:
                await self._leave(hurry=True)  # The call may have won just when it ended.

    async def proclaim(self, value: Value) -> None:
        """Changes the leader's value. Raises FailedPrecondition unless this object leads."""
        request = {"leader": self._leader_key(), "value": encode_value(value)}
        await self._native.request("/v3electionpb.Election/Proclaim", request, key=True)

    async def leader(self) -> bytes | None:
        """Returns the leader's value, or None if there is no leader."""
        found = await self._read(txn.get(self._prefix, prefix=True, limit=1, sort_by="create_revision"))
        return found[0].value if found else None

    async def observe(self) -> AsyncGenerator[bytes, None]:
        """Yields each value of each leader, until the client is closed."""
        backoff, seen = Backoff(), (0, 0)
        while True:
            stream = self._native.stream("/v3electionpb.Election/Observe", {"name": encode_key(self.name)})
            try:
                while True:
                    leader = KeyValue._of((await stream.receive())["kv"])
                    # A new stream repeats the present value, or an older one if its member lags.
                    if (revisions := (leader.create_revision, leader.mod_revision)) > seen:
                        seen = revisions
                        yield leader.value
                    backoff = Backoff()
            except Unavailable:
                await backoff.pause()
            except Cancelled:
                return
            finally:
                stream.close()

    async def resign(self) -> None:
        """Lets the next candidate lead. It does nothing unless this process leads."""
        if self._place is not None and self._lease is not None and not self._lease._is_inherited:
            request, self._place = {"leader": self._leader_key()}, None
            try:
                await self._native.give_back("/v3electionpb.Election/Resign", request)
            except BaseException:
                await self._leave(hurry=True)  # A lease that is still renewed would block all candidates.
                raise

    async def close(self) -> None:
        """Resigns and revokes the lease."""
        await self._leave()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        await self._leave(hurry=is_interruption(error))

    async def _campaign(self, lease: Lease, value: Value, deadline: Deadline, is_one_try: bool) -> bool:
        try:
            self._place = await self._confirmed(lease, self._wait(lease, value, deadline, is_one_try))
        except _LostInQueue:
            if self._lease is not lease:
                raise Cancelled(f"election {self.name} was closed during the campaign") from None
            raise
        return self._place is not None

    async def _wait(self, lease: Lease, value: Value, deadline: Deadline, is_one_try: bool) -> _Place | None:
        if is_one_try and self._place is None:
            return await self._enter_if_empty(lease, value)
        request = {"name": encode_key(self.name), "lease": lease.id, "value": encode_value(value)}
        timeout = None if is_one_try else deadline.call_timeout
        leader = (await self._native.request("/v3electionpb.Election/Campaign", request, timeout, True))["leader"]
        return _Place(decode(leader["key"]), int(leader["rev"]))

    def _leader_key(self) -> Message:
        place, lease = self._own_place(), self._lease.id if self._lease else 0
        return {"name": encode_key(self.name), "key": encode_key(place.key), "rev": place.fence, "lease": lease}
