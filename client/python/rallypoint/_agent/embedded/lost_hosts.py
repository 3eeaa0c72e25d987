"""Looks at the listed hosts when their members do not answer. core/hosts.py decides whether these have died."""

from __future__ import annotations

from ..._reports import is_outage
from ...errors import NotFound, RallypointError, Unauthenticated
from ..core.effects import HostsSeen, ProbeHosts
from ..membership import Membership
from .hosts import REFUSED
from .keeper import Keeper
from .settings import Settings

_CALL_SECONDS = 3.0


class LostHosts:
    def __init__(self, membership: Membership, settings: Settings, keeper: Keeper) -> None:
        self._membership, self._settings, self._keeper = membership, settings, keeper

    def probe(self, task: ProbeHosts) -> HostsSeen:
        errors = {host: host.connection_error() for host in self._settings.hosts}
        restarting = None if self._keeper.failure else self._keeper.own
        refusals = sum(host != restarting and error == REFUSED for host, error in errors.items())
        is_only_host_open = list(errors.values()) == [""]
        return HostsSeen(2 * refusals > len(errors), task.asks_member and is_only_host_open and self._is_member_new())

    def _is_member_new(self) -> bool | None:
        try:
            with self._settings.connect(self._settings.hosts, _CALL_SECONDS) as client:
                answer = client.call("/rallypoint.v1.Rendezvous/Describe", self._membership.brief, repeatable=True)
        except RallypointError as error:
            return None if is_outage(error) else isinstance(error, (NotFound, Unauthenticated))  # of another job
        return not int(answer["run"]["last_round"])
