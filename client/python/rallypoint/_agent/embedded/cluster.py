"""One agent's part in the embedded members of its job."""

from __future__ import annotations

import contextlib
import math
from typing import Any

from ...client import Client
from ...errors import RallypointError
from ..membership import Membership, log
from ..torch_adapter import signal_errors, signal_of
from .arrival import wait_for_members
from .departure import Departure, Stay
from .keeper import Keeper
from .presence import Presence, hosting_runs
from .report import print_report
from .settings import read_settings

_CALL_SECONDS = 1.5
_AFTER_SAVE_SECONDS = 60.0  # Workers get their signal after a save, and time to obey it.


class EmbeddedCluster:
    """It starts nothing before open(). Only the thread of torch's agent may use it."""

    def __init__(self, params: Any) -> None:
        """Takes torch's RendezvousParameters."""
        self._resources = contextlib.ExitStack()
        self.settings = read_settings(params, self._resources)
        self.endpoints = [str(host) for host in self.settings.hosts]
        self.given_id = str(params.run_id)
        self._client = Client(self.endpoints, timeout=_CALL_SECONDS, use_environment=False)
        self._keeper: Keeper | None = None
        self._presence: Presence | None = None  # set when the members have served
        self._is_closing = False

    def open(self, membership: Membership) -> None:
        """Starts a member if this agent is a host, and waits until the members serve."""

        def may_claim() -> bool:
            # A spare cannot tell that a new, single member has lost the job's end, and would run the job again.
            is_spare = self._presence is not None and not membership.round.number
            return not self._is_closing and not (is_spare and len(self.endpoints) == 1)

        if self._keeper is None:
            self._keeper = Keeper(self.settings, membership.join_seconds, may_claim)
            self._resources.callback(self._keeper.stop)
            self._resources.callback(self._client.close)
        keeper = self._keeper
        if self._presence is None:
            wait_for_members(self.settings, keeper, membership.join_seconds)
            self._presence = Presence(self._client, membership.run, lambda: keeper.own is not None)
            self._resources.callback(self._presence.close)

    def close(self, membership: Membership, save_seconds: float, error: BaseException | None) -> None:
        """Ends the member when the other nodes can do without it. This agent has left the run, because of `error`."""
        if self._is_closing:
            return
        self._is_closing = True
        with self._resources:
            if self._keeper is None or self._presence is None:
                return
            if self._keeper.own is None:
                self._leave_as_guest(membership, self._presence)
                return
            # One of several hosts exits after an error, so that its scheduler can start it again.
            if not signal_of(error) and (error is None or len(self.endpoints) == 1):
                try:
                    self._leave_as_host(membership, self._presence, Stay.FOR_JOB, math.inf)
                    return
                except signal_errors():
                    log.warning("run %s: this agent was told to stop, so its member ends", membership.run)
            with contextlib.suppress(*signal_errors()):
                self._leave_as_host(membership, self._presence, Stay.FOR_SAVES, save_seconds + _AFTER_SAVE_SECONDS)

    def _leave_as_host(self, membership: Membership, presence: Presence, stay: Stay, seconds: float) -> None:
        departure = Departure(self._client, self.settings.hosts, membership.run, membership.incarnation)
        others = departure.wait_for_workers(stay, seconds)
        if others is None:
            return
        if not others.can_go_on or len(self.endpoints) == 1:
            print_report(self._client, membership.run)
        presence.leave()
        if others.is_closed:
            departure.wait_for_agents()

    def _leave_as_guest(self, membership: Membership, presence: Presence) -> None:
        with contextlib.suppress(RallypointError):
            is_first = membership.round.number and membership.round.rank == 0
            if is_first and membership.is_closed and membership.run not in hosting_runs(self._client):
                print_report(self._client, membership.run)
        presence.leave()
