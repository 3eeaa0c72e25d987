"""The blocking client. Each method runs its counterpart in rallypoint.aio without an event loop."""

from __future__ import annotations

import inspect
import threading
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, overload

from . import aio
from ._client_base import ClientBase
from ._forwarded import forwarded
from ._native import Message, Native
from ._waiting import outside_run, run
from .aio.leases import OnLost
from .aio.watches import OnError, OnEvent, log_error
from .keys import Event, EventType, KeyValue, KeyValues, LeaseOrId, RangeOptions, Text, Value, prefix_end
from .locks import Election, Lock
from .security import EtcdClientCredentials
from .txn import Txn, TxnResult

if TYPE_CHECKING:
    from typing import Self

    from typing_extensions import Unpack

__all__ = ["Client", "EtcdClientCredentials", "Event", "KeyValue", "Lease", "Text", "Watch", "prefix_end"]


class Lease:
    """A lease that is renewed until it is closed. The end of a `with` block revokes it.

    `on_lost` is called once, in a new thread, if it is lost.
    """

    id: int = forwarded("id", "The id of the lease.")
    ttl: int = forwarded("ttl", "The seconds that the cluster has granted.")

    def __init__(self, client: Client, ttl: int, on_lost: OnLost = None) -> None:
        self._aio = aio.Lease(client._aio, ttl, on_lost)
        run(self._aio._grant())

    @property
    def lost(self) -> bool:
        """True from the moment at which the lease may have ended, even if the cluster cannot be asked."""
        return self._aio.lost

    def remaining(self) -> int:
        """Asks the cluster for the seconds that are left. Returns -1 if the lease is gone."""
        return run(self._aio.remaining())

    def revoke(self) -> None:
        """Ends the lease and deletes its keys. It is no error if the lease is gone."""
        run(self._aio.revoke())

    def close(self) -> None:
        """Stops the renewals, so that the lease expires."""
        run(self._aio.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object = None, error: object = None, trace: object = None) -> None:
        run(self._aio.__aexit__(kind, error, trace))


class Watch:
    """The changes of a key or a range, in order and once each, also when members die. Any thread may close it.

    with client.watch("config/", prefix=True) as watch:
        for event in watch: ...
    """

    def __init__(
        self,
        client: Client,
        key: Text,
        range_end: Text | None = None,
        prefix: bool = False,
        start_revision: int = 0,
        prev_kv: bool = False,
        *,
        only: EventType | None = None,
    ) -> None:
        self._aio = run(aio.Watch(client, key, range_end, prefix, start_revision, prev_kv, only=only)._started())

    @property
    def revision(self) -> int:
        """All events up to this revision have been returned. A new watch can resume at `revision + 1`."""
        return self._aio.revision

    def next(self, timeout: float | None = None) -> Event | None:
        """Returns the next event, or None after close().

        Raises DeadlineExceeded after `timeout` seconds, and OutOfRange if the next revision has been compacted.
        """
        taken: list[Event] = []
        try:
            return run(self._aio._next(timeout, taken))
        except BaseException:
            self._aio._put_back(taken)
            raise

    def subscribe(self, callback: OnEvent, on_error: OnError = None) -> Self:
        """Calls `callback` for each event, in a new thread, until the watch is closed.

        `on_error` gets each exception of `callback`, and the error that ends the watch. By default they are logged.
        """
        if inspect.iscoroutinefunction(callback) or inspect.iscoroutinefunction(on_error):
            raise TypeError("an async callback needs a watch of rallypoint.aio")
        delivery = self._aio._deliver(outside_run(callback), outside_run(on_error or log_error))
        threading.Thread(target=run, args=(delivery,), name="rallypoint-watch", daemon=True).start()
        return self

    def close(self) -> None:
        """Ends the watch. Waiting calls of next() return None."""
        run(self._aio.close())

    def __iter__(self) -> Iterator[Event]:
        # Signal handlers run at calls and backward jumps, so neither may come between next() and the yield.
        while True:
            if (event := self.next()) is None:
                return
            yield event

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Client(ClientBase):
    """A client of a cluster. It is thread-safe, works in forked children and can be pickled.

    When a member dies, calls are sent again through another one, and each write is executed once.
    """

    def _attach(self, native: Native) -> None:
        self._native = native
        self._aio = aio.Client(native.endpoints, use_environment=False)
        self._aio._attach(native)

    def _call(self, method: str, request: Message, **how: Any) -> Message:
        return self._native.call(method, request, **how)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends all calls, watches and lease renewals of this client."""
        run(self._aio.close())

    def get(self, key: Text, revision: int = 0) -> bytes | None:
        """Returns the value, or None if the key does not exist. `revision` reads an earlier state."""
        return run(self._aio.get(key, revision))

    def get_kv(self, key: Text, revision: int = 0) -> KeyValue | None:
        """Like get(), but also returns the key's revisions, version and lease."""
        return run(self._aio.get_kv(key, revision))

    def range(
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
        return run(
            self._aio.range(
                key, range_end, prefix=prefix, limit=limit, revision=revision, keys_only=keys_only, **options
            )
        )

    def count(self, key: Text, range_end: Text | None = None, *, prefix: bool = False) -> int:
        """Returns the number of keys in the range, without transferring them."""
        return run(self._aio.count(key, range_end, prefix=prefix))

    def exists(self, key: Text) -> bool:
        """Returns whether the key exists."""
        return run(self._aio.exists(key))

    def revision(self) -> int:
        """Returns the cluster's revision. Each write increases it."""
        return run(self._aio.revision())

    def put(self, key: Text, value: Value, lease: LeaseOrId = None) -> int:
        """Writes a key and returns the revision. Numbers are stored as decimal text. The key ends with `lease`."""
        return run(self._aio.put(key, value, lease))

    def get_and_put(self, key: Text, value: Value, lease: LeaseOrId = None) -> KeyValue | None:
        """Like put(), but returns the pair that it replaced (etcd's prev_kv)."""
        return run(self._aio.get_and_put(key, value, lease))

    def delete(self, key: Text, range_end: Text | None = None, *, prefix: bool = False) -> int:
        """Deletes a key or a range, and returns the number of keys. The empty prefix deletes all keys."""
        return run(self._aio.delete(key, range_end, prefix=prefix))

    def get_and_delete(self, key: Text, range_end: Text | None = None, *, prefix: bool = False) -> KeyValues:
        """Like delete(), but returns the deleted pairs (etcd's prev_kv)."""
        return run(self._aio.get_and_delete(key, range_end, prefix=prefix))

    def put_if_absent(self, key: Text, value: Value, lease: LeaseOrId = None) -> bool:
        """Writes the key unless it exists. Returns whether it was written."""
        return run(self._aio.put_if_absent(key, value, lease))

    def compare_and_set(self, key: Text, expected: Value | None, value: Value, lease: LeaseOrId = None) -> bool:
        """Writes the key if it has the expected value, or is missing for None. Returns whether it was written."""
        return run(self._aio.compare_and_set(key, expected, value, lease))

    def increment(self, key: Text, amount: int = 1) -> int:
        """Adds to a decimal integer atomically and returns the sum. A missing key counts as 0, and a lease stays.

        Raises Aborted if other writers were faster for all of the client's timeout.
        """
        return run(self._aio.increment(key, amount))

    @overload
    def txn(self, compare: Txn) -> TxnResult: ...
    @overload
    def txn(
        self, compare: Iterable[Message] = (), success: Iterable[Message] = (), failure: Iterable[Message] = ()
    ) -> Message: ...
    def txn(
        self, compare: Txn | Iterable[Message] = (), success: Iterable[Message] = (), failure: Iterable[Message] = ()
    ) -> TxnResult | Message:
        """Runs a Txn atomically; see rallypoint.txn.

        It also takes the three lists of etcd's TxnRequest as JSON with base64, and then returns the TxnResponse.
        """
        return run(self._aio.txn(compare, success, failure))  # type: ignore[arg-type]

    def compact(self, revision: int) -> None:
        """Discards the history before `revision`."""
        run(self._aio.compact(revision))

    def lease(self, ttl: int, on_lost: OnLost = None) -> Lease:
        """Returns a lease of `ttl` seconds that is renewed until it is closed."""
        return Lease(self, ttl, on_lost)

    def grant(self, ttl: int) -> int:
        """Returns the id of a lease that is not renewed. Its keys expire after `ttl` seconds."""
        return run(self._aio.grant(ttl))

    def revoke(self, lease: int) -> None:
        """Ends the lease with this id and deletes its keys. It is no error if the lease is gone."""
        run(self._aio.revoke(lease))

    def time_to_live(self, lease: int) -> int:
        """Returns the seconds that the lease with this id has left, or -1 if it is gone."""
        return run(self._aio.time_to_live(lease))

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

    def members(self) -> list[Message]:
        """Returns a dict for each member, with name, id, peer_urls, client_urls and learner."""
        return run(self._aio.members())

    def status(self) -> Message:
        """Returns etcd's StatusResponse of the member that answers: version, leader, raftTerm, dbSize and more."""
        return run(self._aio.status())

    def call(self, method: str, request: Message, *, repeatable: bool = False) -> Message:
        """Calls any unary method, such as "/etcdserverpb.Auth/UserList". Messages are protobuf's JSON as dicts.

        repeatable: the call may be sent again when a member dies, because executing it twice does no harm.
        """
        return run(self._aio.call(method, request, repeatable=repeatable))
