"""One agent's part in the embedded members of its job."""

from __future__ import annotations

import contextlib
import math
import os
import signal
from collections.abc import Iterator
from typing import Any

from ...client import Client
from ...errors import RallypointError
from ..core.effects import ProbeHosts
from ..membership import Embedding, Membership, log
from ..saves import ignoring_repeats
from ..torch_adapter import signal_errors, signal_of, static_options
from .arrival import Arrival
from .departure import Departure, Stay
from .local_users import LocalUsers
from .lost_hosts import LostHosts
from .presence import Presence, count_staying_hosts
from .report import Reporter
from .settings import read_settings

_CALL_SECONDS = 1.5
_LAST_CALL_SECONDS = 6.0  # These calls are not repeated, and the members have just answered.
_REPORT_SECONDS = 2.5
_AFTER_SAVE_SECONDS = 60.0  # Workers get their signal after a save, and time to obey it.
_TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP)


@contextlib.contextmanager
def _restoring(variable: str) -> Iterator[None]:
    value = os.environ.get(variable)
    try:
        yield
    finally:
        os.environ.pop(variable, None)
        os.environ.update({} if value is None else {variable: value})


class EmbeddedCluster:
    """Only the thread of torch's agent may use it."""

    def __init__(self, params: Any) -> None:
        """Takes torch's RendezvousParameters. Starts a member if this agent is a host, and waits until they serve."""
        self.given_id = str(params.run_id)
        self._membership: Membership | None = None
        self._is_closing = False
        with contextlib.ExitStack() as resources:
            settings = read_settings(params, static_options(), resources)
            if settings.static:
                text = "run %s: --node_rank and --master_addr are used, whatever torchrun warns. The member is at %s"
                log.warning(text, settings.run, settings.static.host)
            arrival = Arrival(settings, resources, self._may_claim)
            self._keeper = keeper = arrival.wait()
            self.settings, self._claim = arrival.settings, arrival.rank_claim
            self.conf = {**self.settings.conf, **({"node_name": self._claim.name} if self._claim else {})}
            self.endpoints = [str(host) for host in self.settings.hosts]
            self._client = resources.enter_context(self.settings.connect(self.settings.hosts, _CALL_SECONDS))
            resources.callback(LocalUsers(self.settings, keeper).close)
            self._presence = Presence(self._client, self._is_host, self._claim)
            resources.callback(self._presence.close)
            resources.enter_context(_restoring("RALLYPOINT_ENDPOINTS"))  # The agent sets it for its workers.
            self._resources = resources.pop_all()

    @property
    def embedding(self) -> Embedding:
        static = self.settings.static
        return Embedding(
            hosts=", ".join(self.endpoints),
            has_join_timeout=self.settings.has_join_timeout,
            waits_for_lost_nodes=static is None or static.awaits_lost_nodes,
        )

    def attach(self, membership: Membership) -> None:
        self._membership = membership
        self._reporter = Reporter(self._client, self.settings, membership, self._is_host)
        self._resources.callback(self._reporter.close)
        membership.core.execute_with(ProbeHosts, LostHosts(membership, self.settings, self._keeper).probe)
        if self._claim is not None:
            self._claim.attach(membership)

    def check_round(self) -> None:
        """Raises torch's RendezvousError if this agent must leave its new seat to another rank."""
        if self._claim is not None:
            self._claim.check_round()

    def _is_host(self) -> bool:
        """Each listed host has the report, because any of them may be lost, and their folders need not be shared."""
        return self._keeper.own is not None

    def _may_claim(self) -> bool:
        """A new, single member does not know that the job has ended. So spares there would run it again."""
        membership = self._membership
        if self._is_closing or membership is None or len(self.endpoints) > 1:
            return not self._is_closing
        return membership.has_seat and not membership.has_left and not membership.is_closed

    def close(self, signal_number: int | None = None, has_failed: bool = False) -> None:
        """Ends the member when the other nodes can do without it. This agent must have left the run."""
        if self._is_closing:
            return
        self._is_closing = True
        with self._resources:
            if self._membership is None or self._keeper.own is None:
                self._leave_as_guest(signal_number)
                return
            # One of several hosts exits after an error, so that its scheduler can start it again.
            if not signal_number and (not has_failed or len(self.endpoints) == 1):
                try:
                    self._leave_as_host(self._membership, Stay.FOR_JOB, None)
                    return
                except signal_errors() as error:
                    signal_number = signal_of(error)
                    log.warning("run %s: this agent was told to stop, so its member ends", self.settings.run)
            with contextlib.suppress(*signal_errors()), ignoring_repeats(signal_number or signal.SIGTERM):
                self._leave_as_host(self._membership, Stay.FOR_SAVES, signal_number)

    def _leave_as_host(self, membership: Membership, stay: Stay, signal_number: int | None) -> None:
        departure = Departure(self._client, self.settings.hosts, membership.run, membership.incarnation)
        seconds = self.settings.save_seconds + _AFTER_SAVE_SECONDS
        if (others := departure.wait_for_workers(stay, math.inf if stay == Stay.FOR_JOB else seconds)) is None:
            assert self._keeper.own is not None
            self._reporter.report_without_quorum(self._keeper.own)
            return
        self._reporter.close()  # A save in the background could replace the last one of another host.
        client = self._resources.enter_context(self.settings.connect(self.settings.hosts, _LAST_CALL_SECONDS))
        if not others.are_present:
            self._reporter.report(client, signal_number)
        self._presence.leave()
        with contextlib.suppress(RallypointError):
            if self.settings.is_shared and stay == Stay.FOR_JOB:
                departure.wait_for_agents(math.inf)
            elif others.is_closed or (others.are_present and self._ends_job(client, membership, signal_number)):
                departure.wait_for_agents(seconds)
            elif not others.are_present and len(self.endpoints) > 1:  # Another host may still be reading the report.
                departure.wait_for_agents(_REPORT_SECONDS)

    def _ends_job(self, client: Client, membership: Membership, signal_number: int | None) -> bool:
        """Decides about agents that still wait, if the quorum ends with this member."""
        if 2 * count_staying_hosts(client) > len(self.endpoints):
            return False
        self._reporter.report(client, signal_number)
        # A scheduler may bring this host back. A person starts another command, which those agents must not join.
        if signal_number not in _TERMINAL_SIGNALS:
            log.warning("run %s: other agents still wait, and will join the next launch with this id", membership.run)
            return False
        request = {"run": membership.run, "reason": f"its listed host {membership.name} was interrupted"}
        client.call("/rallypoint.v1.Rendezvous/Close", request, repeatable=True)
        return True

    def _leave_as_guest(self, signal_number: int | None) -> None:
        membership = self._membership
        if self._claim is not None and (signal_number or (membership and membership.state.outcome.has_notice)):
            self._claim.pass_rank_on()
        self._presence.leave()
