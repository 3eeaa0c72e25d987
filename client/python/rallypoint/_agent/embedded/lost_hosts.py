"""Lets workers save when their job's members have been killed, as they can when c10d's host is.

The fence or an expired hold freezes them, because another round may start. But none can while most listed hosts refuse
connections, and members that have died with their agents never return with this round. So the workers continue, and
end as after any other round. Silence proves nothing. Nor does a late refusal, because the job may have finished without
this node. A firewall can refuse too, so the workers get only c10d's time if the rest of their round could go on.
"""

from __future__ import annotations

import math
import threading
import time

from ...client import Client
from ...errors import NotFound, RallypointError
from ..membership import Membership, log
from .hosts import REFUSED, Host
from .keeper import Keeper

_TICK_SECONDS = 0.25
_STALL_SECONDS = 2.0  # After a longer tick, this agent was stopped and may have missed rounds.
_AFTER_STALL_SECONDS = 10.0
_RESTART_SECONDS = 3.0  # A living agent has started its member again by then.
_HOLD_LEFT_SECONDS = 3.9  # If less of a hold is left, its renewal is late.
_CALL_SECONDS = 3.0
_RETURN_SECONDS = 6.0  # A member that answers so soon after the members were seen dead is their successor.


class LostHosts:
    """Its thread starts at once."""

    def __init__(self, membership: Membership, hosts: list[Host], keeper: Keeper, min_nodes: int) -> None:
        self._membership, self._hosts, self._keeper, self._min_nodes = membership, hosts, keeper, min_nodes
        self._is_closed = threading.Event()
        self._unsure_until = 0.0
        self._seen_dead_at = -math.inf
        self._deciding = threading.Lock()  # is held while _are_members_dead() runs
        membership.is_cluster_new = self._is_cluster_new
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
        restarting = None if self._keeper.failure else self._keeper.own
        refusals = sum(host != restarting and host.connection_error() == REFUSED for host in self._hosts)
        return 2 * refusals > len(self._hosts)

    def _is_member_new(self) -> bool:
        """Returns whether the only host has returned empty, and has begun no round yet."""
        if len(self._hosts) > 1 or self._hosts[0].connection_error():
            return False
        request = {"run": self._membership.run, "node": self._membership.name, "brief": True}
        try:
            with Client(str(self._hosts[0]), timeout=_CALL_SECONDS, use_environment=False) as client:
                answer = client.call("/rallypoint.v1.Rendezvous/Describe", request, repeatable=True)
        except RallypointError as error:
            return isinstance(error, NotFound)
        return not int(answer["run"]["last_round"])

    def _is_cluster_new(self, were_workers_frozen: bool) -> bool:
        # The job may have finished during a freeze, unless the members were dead in that time.
        if were_workers_frozen:
            with self._deciding:
                if time.monotonic() > self._seen_dead_at + _RETURN_SECONDS:
                    return False
        return self._is_member_new()

    def _is_no_round_running(self) -> bool:
        return self._do_most_refuse() or self._is_member_new()

    def _has_hold(self) -> bool:
        membership = self._membership
        return membership.hold_expires_at is not None and membership.has_seat and not membership.is_closed

    def _is_hold_expiring(self) -> bool:
        left = (self._membership.hold_expires_at or 0.0) - time.monotonic()
        return self._has_hold() and self._membership.fence.frozen_since is None and 0 < left < _HOLD_LEFT_SECONDS

    def _is_frozen(self) -> bool:
        fence = self._membership.fence
        return fence.is_suspended and fence.frozen_since is not None

    def _run(self) -> None:
        while self._tick():
            is_in_doubt = self._is_frozen() or self._is_hold_expiring()
            is_known = self._membership.round is self._membership.round_of_dead_cluster
            if is_in_doubt and not is_known and self._are_members_dead():
                self._let_workers_end()
            has_told = False
            while self._is_frozen() and self._tick():
                if not has_told and (has_told := self._do_most_refuse()):
                    text = "run %s: the embedded members are gone, so the job may have ended without this node"
                    log.warning(text, self._membership.run)

    def _are_members_dead(self) -> bool:
        deadline = time.monotonic() + _RESTART_SECONDS
        with self._deciding:
            while self._is_no_round_running() and self._tick() and time.monotonic() >= self._unsure_until:
                if time.monotonic() >= deadline:
                    self._seen_dead_at = time.monotonic()
                    return self._is_frozen() or self._has_hold()
        return False

    def _let_workers_end(self) -> None:
        membership = self._membership
        membership.round_of_dead_cluster, membership.is_cluster_dead = membership.round, True
        do_others_suffice = membership.round.nodes > self._min_nodes
        deadline = time.monotonic() + (membership.outages.grace_seconds if do_others_suffice else math.inf)
        membership.fence.end_freeze()
        membership.end_round(membership.round, "the listed hosts were lost with their members")
        text = "run %s: the embedded members have died, so the workers may save and end; this agent then waits for %s"
        log.warning(text, membership.run, ", ".join(map(str, self._hosts)))
        while self._tick() and time.monotonic() < deadline and self._do_most_refuse():
            self._seen_dead_at = time.monotonic()
        membership.is_cluster_dead = False  # From here on, the hold asks the members.
