"""Leases. The library's own thread renews them, so a busy event loop or interpreter does not lose them."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import threading
import time
from collections.abc import Awaitable, Callable, Generator
from typing import TYPE_CHECKING, Any, Optional

from .._client_base import ClientBase
from .._library import lib
from .._native import Native, Stream
from .._reports import log
from .._waiting import in_background, running_loop
from ..errors import Cancelled, NotFound, RallypointError
from ._base import CLEANUP_SECONDS, is_interruption

if TYPE_CHECKING:
    from typing import Self

OnLost = Optional[Callable[[], object]]

_callback_tasks: set[object] = set()  # An event loop refers to its tasks only weakly.


def _now() -> float:
    """This clock also counts while the machine sleeps, as a lease does."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


async def grant(native: Native, ttl: int, timeout: float | None = None) -> tuple[int, int]:
    """Returns the id and the granted seconds."""
    answer = await native.request("/etcdserverpb.Lease/LeaseGrant", {"TTL": int(ttl)}, timeout, key=True)
    return int(answer["ID"]), int(answer["TTL"])


async def revoke(native: Native, lease: int, patience: float | None = None) -> None:
    with contextlib.suppress(NotFound):
        await native.give_back("/etcdserverpb.Lease/LeaseRevoke", {"ID": lease}, patience)


async def time_to_live(native: Native, lease: int) -> int:
    return int((await native.request("/etcdserverpb.Lease/LeaseTimeToLive", {"ID": lease}, repeatable=True))["TTL"])


async def _await_on_lost(result: Awaitable[object]) -> None:
    try:
        await result
    except Exception:  # noqa: BLE001
        log.exception("on_lost has failed")


def _call_on_lost(on_lost: Callable[[], object], loop: asyncio.AbstractEventLoop | None) -> None:
    result = on_lost()
    if not inspect.isawaitable(result):
        return
    if loop is None or loop.is_closed():
        asyncio.run(_await_on_lost(result))
        return
    task = asyncio.run_coroutine_threadsafe(_await_on_lost(result), loop)
    _callback_tasks.add(task)
    task.add_done_callback(_callback_tasks.discard)


class Lease:
    """A lease that is renewed until it is closed. `await`, `async with` or the first write with it grants it.

    `on_lost` is called once if it is lost. An async function runs on the event loop, any other in a new thread.
    """

    def __init__(self, client: ClientBase, ttl: int, on_lost: OnLost = None) -> None:
        self.ttl = int(ttl)
        self._native, self._on_lost = client._native, on_lost
        self._id = 0
        self._keeper: Stream | None = None
        self._granting: asyncio.Lock | None = None
        self._lives_until = 0.0  # It counts once the keeper is closed.

    @property
    def id(self) -> int:
        """The id of the lease. Raises RuntimeError before it is granted."""
        if not self._id:
            raise RuntimeError("the lease is not granted yet; write `lease = await client.lease(ttl)`")
        return self._id

    @property
    def lost(self) -> bool:
        """True from the moment at which the lease may have ended, even if the cluster cannot be asked."""
        return self._keeper is not None and self._seconds_left(self._keeper) <= 0

    async def remaining(self) -> int:
        """Asks the cluster for the seconds that are left. Returns -1 if the lease is gone."""
        return await time_to_live(self._native, (await self._granted()).id)

    async def revoke(self) -> None:
        """Ends the lease and deletes its keys. It is no error if the lease is gone."""
        await self._revoke(None)

    async def close(self) -> None:
        """Stops the renewals, so that the lease expires."""
        if self._keeper is not None:
            self._lives_until = _now() + self._seconds_left(self._keeper)
            self._keeper.close()

    def __await__(self) -> Generator[Any, None, Self]:
        return self._granted().__await__()

    async def __aenter__(self) -> Self:
        return await self._granted()

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        await self._release(hurry=is_interruption(error))

    @property
    def _is_inherited(self) -> bool:
        return self._keeper is not None and self._keeper.handle.is_inherited

    def _seconds_left(self, keeper: Stream) -> float:
        handle = keeper.handle
        if handle.is_inherited and not handle.is_released:
            return float(lib().rp_lease_seconds_left(handle.pointer))
        with contextlib.suppress(Cancelled), handle as pointer:
            return float(lib().rp_lease_seconds_left(pointer))
        return self._lives_until - _now()

    async def _granted(self) -> Self:
        if not self._id:
            self._granting = self._granting or asyncio.Lock()
            async with self._granting:
                if not self._id:
                    await self._grant()
        return self

    async def _grant(self, timeout: float | None = None) -> None:
        sent, loop = _now(), running_loop()
        lease, ttl = await grant(self._native, self.ttl, timeout)
        # The TTL counts from the request, so a lease that has waited long for a member is replaced.
        if (waited := _now() - sent) > ttl / 2:
            sent = _now()
            lease, ttl = await grant(self._native, ttl, timeout and max(timeout - waited, CLEANUP_SECONDS))
        self._id, self.ttl = lease, ttl
        keeper = self._keeper = Stream(self._native, lib().rp_lease_keep, self._id, self.ttl, _now() - sent)
        in_background(keeper.handle, lambda: self._on_keeper_end(keeper, loop))

    def _on_keeper_end(self, keeper: Stream, loop: asyncio.AbstractEventLoop | None) -> None:
        try:
            keeper.take()
        except Cancelled:  # The lease or its client was closed.
            pass
        except RallypointError as error:
            log.info("lease %x is lost: %s", self._id, error)
            if (on_lost := self._on_lost) is not None:
                threading.Thread(target=_call_on_lost, args=(on_lost, loop), daemon=True).start()
        keeper.close()

    async def _revoke(self, patience: float | None) -> None:
        await self.close()
        if self._id:
            await revoke(self._native, self._id, patience)

    async def _release(self, hurry: bool = False) -> None:
        """Revokes the lease, except in a forked child. In a hurry, it waits only briefly and raises nothing."""
        if self._is_inherited:
            return
        if hurry:
            with contextlib.suppress(RallypointError):
                await self._revoke(CLEANUP_SECONDS)
        else:
            await self._revoke(None)
