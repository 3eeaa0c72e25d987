"""Lets workers save when their job's members have been killed, as they can when c10d's host is.

The fence freezes them, because another round may start. But none can while most listed hosts refuse connections, and
members that have died with their agents never return with this round. So the workers continue, and end as after any
other round. Silence proves nothing. Nor does a late refusal, because the job may have finished without this node.
"""

from __future__ import annotations

import threading
import time

from ..membership import Membership, log
from .hosts import REFUSED, Host

_TICK_SECONDS = 0.25
_STALL_SECONDS = 2.0  # After a longer tick, this agent was stopped and may have missed rounds.
_AFTER_STALL_SECONDS = 10.0
_RESTART_SECONDS = 3.0  # A living agent has started its member again by then.


class LostHosts:
    """Its thread starts at once."""

    def __init__(self, membership: Membership, hosts: list[Host]) -> None:
        self._membership, self._hosts = membership, hosts
        self._is_closed = threading.Event()
        self._unsure_until = 0.0
        threading.Thread(target=self._run, name="rallypoint-hosts", daemon=True).start()

    def close(self) -> None:
        self._is_closed.set()

    def _tick(self) -> bool:
        before = time.monotonic()
        self._is_closed.wait(_TICK_SECONDS)
        if time.monotonic() - before > _STALL_SECONDS:
            self._unsure_until = time.monotonic() + _AFTER_STALL_SECONDS
        return not self._is_closed.is_set()

    def _do_most_refuse(self) -> bool:
        return 2 * sum(host.connection_error() == REFUSED for host in self._hosts) > len(self._hosts)

    def _is_frozen(self) -> bool:
        fence = self._membership.fence
        return fence.is_suspended and fence.frozen_since is not None

    def _run(self) -> None:
        while self._tick():
            if self._is_frozen() and self._are_members_dead():
                self._let_workers_end()
            has_told = False
            while self._is_frozen() and self._tick():
                if not has_told and (has_told := self._do_most_refuse()):
                    text = "run %s: the embedded members are gone, so the job may have ended without this node"
                    log.warning(text, self._membership.run)

    def _are_members_dead(self) -> bool:
        deadline = time.monotonic() + _RESTART_SECONDS
        while self._do_most_refuse() and self._tick() and time.monotonic() >= self._unsure_until:
            if time.monotonic() >= deadline:
                return self._is_frozen()
        return False

    def _let_workers_end(self) -> None:
        membership = self._membership
        membership.is_cluster_dead = True
        membership.fence.end_freeze()
        membership.end_round(membership.round, "the listed hosts were lost with their members")
        text = "run %s: the embedded members have died, so the workers may save and end; this agent then waits for %s"
        log.warning(text, membership.run, ", ".join(map(str, self._hosts)))
        while self._tick() and self._do_most_refuse():
            pass
        membership.is_cluster_dead = False
