"""The client for asyncio: keys, transactions and the cluster."""

from __future__ import annotations

import operator
import weakref
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, overload

from .. import txn as ops
from .._client_base import ClientBase
from .._native import Message, Native
from .._waiting import Backoff, Deadline
from ..errors import Aborted, InvalidArgument, RallypointError, Unavailable
from ..keys import EventType, KeyValue, KeyValues, LeaseOrId, RangeOptions, Text, Value, key_range, lease_id, to_bytes
from ..txn import Txn, TxnResult
from . import leases
from ._base import Ready
from .leases import Lease, OnLost
from .locks import Election, Lock
from .watches import Watch

if TYPE_CHECKING:
    from typing import Self

    from typing_extensions import Unpack


async def _granted(lease: LeaseOrId) -> LeaseOrId:
    return await lease if isinstance(lease, Lease) else lease


class Client(ClientBase, Ready):
    """rallypoint.Client for asyncio. It can be pickled, and used on several event loops and in forked children."""

    def _attach(self, native: Native) -> None:
        self._native = native
        self._starting: set[weakref.ref[Watch]] = set()  # Writes wait for these watches.

    def _on_new_watch(self, watch: Watch) -> None:
        self._starting.add(weakref.ref(watch, self._starting.discard))

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_starting": set()}

    async def close(self) -> None:
        """Ends all calls, watches and lease renewals of this client."""
        self._native.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _read(self, request: Message) -> KeyValues:
        return KeyValues._of(await self._native.request("/etcdserverpb.KV/Range", request, repeatable=True))

    async def _write(self, method: str, request: Message) -> Message:
        for reference in list(self._starting):
            try:
                if (watch := reference()) is not None:
                    await watch
            except Unavailable:
                raise
            except RallypointError:  # The watch reports its own errors.
                pass
            self._starting.discard(reference)
        return await self._native.request("/etcdserverpb.KV/" + method, request, key=True)

    # ---- reads ----

    async def get(self, key: Text, revision: int = 0) -> bytes | None:
        """Returns the value, or None if the key does not exist. `revision` reads an earlier state."""
        found = await self.get_kv(key, revision)
        return found.value if found else None

    async def get_kv(self, key: Text, revision: int = 0) -> KeyValue | None:
        """Like get(), but also returns the key's revisions, version and lease."""
        return next(iter(await self._read({**key_range(key), "revision": revision})), None)

    async def range(
        self,
        key: Text,
        range_end: Text | None = None,
        *,
        prefix: bool = False,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        **options: Unpack[RangeOptions],
    ) -> KeyValues:
        """Returns the pairs from `key` up to but excluding `range_end`, or all with the prefix `key`.

        sort_by: "key" (default), "value", "version", "create_revision" or "mod_revision". `descending` reverses it.
        min_mod_revision, max_mod_revision, min_create_revision, max_create_revision: inclusive filters.
        serializable: the member answers alone, so the result may be stale.
        """
        first = key if prefix else to_bytes(key) or b"\0"
        read = ops.get(first, range_end, prefix=prefix, limit=limit, revision=revision, keys_only=keys_only, **options)
        return await self._read(read.request)

    async def count(self, key: Text, range_end: Text | None = None, *, prefix: bool = False) -> int:
        """Returns the number of keys in the range, without transferring them."""
        return (await self._read({**key_range(key, range_end, prefix), "count_only": True})).total

    async def exists(self, key: Text) -> bool:
        """Returns whether the key exists."""
        return await self.count(key) > 0

    async def revision(self) -> int:
        """Returns the cluster's revision. Each write increases it."""
        # An empty transaction is a linearizable read that needs no permission for any key.
        return int((await self._native.request("/etcdserverpb.KV/Txn", {}, repeatable=True))["header"]["revision"])

    # ---- writes ----

    async def put(self, key: Text, value: Value, lease: LeaseOrId = None) -> int:
        """Writes a key and returns the revision. Numbers are stored as decimal text. The key ends with `lease`."""
        answer = await self._write("Put", ops.put(key, value, await _granted(lease)).request)
        return int(answer["header"]["revision"])

    async def get_and_put(self, key: Text, value: Value, lease: LeaseOrId = None) -> KeyValue | None:
        """Like put(), but returns the pair that it replaced (etcd's prev_kv)."""
        answer = await self._write("Put", ops.put(key, value, await _granted(lease), prev_kv=True).request)
        return next(iter(KeyValues._of(answer)), None)

    async def delete(self, key: Text, range_end: Text | None = None, *, prefix: bool = False) -> int:
        """Deletes a key or a range, and returns the number of keys. The empty prefix deletes all keys."""
        return int((await self._write("DeleteRange", key_range(key, range_end, prefix)))["deleted"])

    async def get_and_delete(self, key: Text, range_end: Text | None = None, *, prefix: bool = False) -> KeyValues:
        """Like delete(), but returns the deleted pairs (etcd's prev_kv)."""
        return KeyValues._of(await self._write("DeleteRange", {**key_range(key, range_end, prefix), "prev_kv": True}))

    async def put_if_absent(self, key: Text, value: Value, lease: LeaseOrId = None) -> bool:
        """Writes the key unless it exists. Returns whether it was written."""
        return await self.compare_and_set(key, None, value, lease)

    async def compare_and_set(self, key: Text, expected: Value | None, value: Value, lease: LeaseOrId = None) -> bool:
        """Writes the key if it has the expected value, or is missing for None. Returns whether it was written."""
        condition = ops.missing(key) if expected is None else ops.value(key) == expected
        return (await self.txn(Txn().when(condition).then(ops.put(key, value, await _granted(lease))))).succeeded

    async def increment(self, key: Text, amount: int = 1) -> int:
        """Adds to a decimal integer atomically and returns the sum. A missing key counts as 0, and a lease stays.

        Raises Aborted if other writers were faster for all of the client's timeout.
        """
        deadline, backoff = Deadline(self._native.timeout), Backoff(0.5, first=0.002)
        while True:
            old = await self.get_kv(key) or KeyValue(b"", b"0", 0, 0, 0, 0)
            try:
                total = int(old.value) + operator.index(amount)
            except ValueError:
                raise InvalidArgument(f"the value of {key!r} is not an integer") from None
            if await self.txn(
                Txn().when(ops.mod_revision(key) == old.mod_revision).then(ops.put(key, total, old.lease))
            ):
                return total
            if not deadline.left:
                raise Aborted(f"{key!r} was not incremented, because other writers kept changing it")
            await backoff.pause()

    @overload
    async def txn(self, compare: Txn) -> TxnResult: ...
    @overload
    async def txn(
        self, compare: Iterable[Message] = (), success: Iterable[Message] = (), failure: Iterable[Message] = ()
    ) -> Message: ...
    async def txn(
        self, compare: Txn | Iterable[Message] = (), success: Iterable[Message] = (), failure: Iterable[Message] = ()
    ) -> TxnResult | Message:
        """Runs a Txn atomically; see rallypoint.txn.

        It also takes the three lists of etcd's TxnRequest as JSON with base64, and then returns the TxnResponse.
        """
        request = {
            "compare": [] if isinstance(compare, Txn) else list(compare),
            "success": list(success),
            "failure": list(failure),
        }
        parts = [part for branch in request.values() for part in branch]
        if any(isinstance(compare, Txn) or not isinstance(part, dict) for part in parts):
            raise TypeError("pass one transaction: client.txn(Txn().when(...).then(...).otherwise(...))")
        if isinstance(compare, Txn):
            return TxnResult._of(await self._write("Txn", compare._request))
        return await self._write("Txn", request)

    async def compact(self, revision: int) -> None:
        """Discards the history before `revision`."""
        await self._write("Compact", {"revision": revision})

    # ---- leases, watches and locks ----

    def lease(self, ttl: int, on_lost: OnLost = None) -> Lease:
        """Returns a lease of `ttl` seconds that is renewed until it is closed."""
        return Lease(self, ttl, on_lost)

    async def grant(self, ttl: int) -> int:
        """Returns the id of a lease that is not renewed. Its keys expire after `ttl` seconds."""
        return (await leases.grant(self._native, ttl))[0]

    async def revoke(self, lease: int) -> None:
        """Ends the lease with this id and deletes its keys. It is no error if the lease is gone."""
        await leases.revoke(self._native, lease_id(lease))

    async def time_to_live(self, lease: int) -> int:
        """Returns the seconds that the lease with this id has left, or -1 if it is gone."""
        return await leases.time_to_live(self._native, lease_id(lease))

    def watch(
        self,
        key: Text,
        range_end: Text | None = None,
        *,
        prefix: bool = False,
        start_revision: int = 0,
        prev_kv: bool = False,
        only: EventType | None = None,
    ) -> Watch:
        """Watches a key or a range, from now or from `start_revision` on.

        prev_kv: events have the pair from before the change. only: "PUT" or "DELETE" omits the other events.
        """
        return Watch(self, key, range_end, prefix, start_revision, prev_kv, only=only)

    def lock(self, name: str, ttl: int = 10, on_lost: OnLost = None) -> Lock:
        """Returns a Lock that is not acquired yet."""
        return Lock(self, name, ttl, on_lost)

    def election(self, name: str, ttl: int = 10, on_lost: OnLost = None) -> Election:
        """Returns an Election in which this client does not campaign yet."""
        return Election(self, name, ttl, on_lost)

    # ---- the cluster ----

    async def members(self) -> list[Message]:
        """Returns a dict for each member, with name, id, peer_urls, client_urls and learner."""
        answer = await self.call("/etcdserverpb.Cluster/MemberList", {}, repeatable=True)
        return [
            {
                "name": member["name"],
                "id": int(member["ID"]),
                "peer_urls": member["peerURLs"],
                "client_urls": member["clientURLs"],
                "learner": member["isLearner"],
            }
            for member in answer["members"]
        ]

    async def status(self) -> Message:
        """Returns etcd's StatusResponse of the member that answers: version, leader, raftTerm, dbSize and more."""
        return await self.call("/etcdserverpb.Maintenance/Status", {}, repeatable=True)

    async def call(self, method: str, request: Message, *, repeatable: bool = False) -> Message:
        """Calls any unary method, such as "/etcdserverpb.Auth/UserList". Messages are protobuf's JSON as dicts.

        repeatable: the call may be sent again when a member dies, because executing it twice does no harm.
        """
        return await self._native.request(method, request, repeatable=repeatable)
