"""The waits of an agent that may go on without the cluster. core/outage.py notices the outage.

docs/reference/workers.md has the rules for users.

Agents whose workers have finished exit only when the outage is 15 s old, so that the cluster records the success after
a shorter one.

With peers, an agent whose workers finish early stays until all nodes have finished, because the others need it for
their roll calls. One that got a signal stays for up to --shutdown-timeout while other nodes have workers. If these exit
with 0, they do not count as finished. An agent that is killed and started again is a new one, even under the same name.

With continue, an agent cannot know whether other nodes still run. If it exited without telling the cluster, it would
count as lost, and those nodes would restart when the cluster returns. So it tries to reach the cluster for
join_timeout, but for at least 15 s and at most 300 s. A node that had finished before the outage exits after 15 s of
it. If it has rank 0, it keeps MASTER_PORT open, and waits for the cluster as by default.
"""

from __future__ import annotations

import time

from .._worker.outage_flag import OutageFlag
from .attendance import Attendance, Place
from .core import effects, events
from .core.outage import NOTICE_SECONDS
from .core.roll_call import Work
from .driver import Driver, log

_POLL_SECONDS = 0.1


class Outages:
    """The thread of torch's agent begins and ends rounds. Any thread may use the queries."""

    def __init__(self, core: Driver, wants_roll_calls: bool) -> None:
        self.wants_roll_calls = wants_roll_calls
        self._core, self._run, self._flag = core, core.state.settings.run, OutageFlag()
        self._attendance: Attendance | None = None
        core.execute_with(effects.SetOutageFlag, lambda effect: self._flag.set(effect.is_away))

    def begin_round(self, place: Place | None) -> str:
        """Returns the name of the flag that tells the workers of an outage. Without a place, there are no calls."""
        self._core.post(events.WatchOutages(has_roll_calls=place is not None))
        self._attendance = Attendance(self._core, place) if place else None
        return self._flag.name

    @property
    def seconds(self) -> float:
        """The age of the present outage, or 0."""
        return self._core.state.outage.seconds(time.monotonic())

    @property
    def has_roll_calls(self) -> bool:
        return self._attendance is not None

    def has_lease(self) -> bool:
        return self._core.state.fence.has_lease(time.monotonic())

    def may_end(self) -> bool:
        return self._core.state.may_end(time.monotonic())

    def end_round(self) -> None:
        """Returns when this agent may join another round, or let a new launch begin."""
        self._core.post(events.Withdraw())
        state = self._core.state
        if (
            self._attendance
            and state.seat.round.nodes > 1
            and (seconds := state.fence.rejoin_at - time.monotonic()) > 0
        ):
            text = "run %s: this node waits for %.1f s, because other workers may still run after its last roll call"
            log.warning(text, self._run, seconds)
            time.sleep(seconds)

    def close(self) -> None:
        """Returns when this agent may exit. A scheduler may then start another one in its place."""
        if (attendance := self._attendance) is not None:
            self._core.post(events.WorkIsOver())
            self._attend_while_others_end(attendance)
            state = self._core.state
            if state.outcome.work != Work.FINISHED and state.fence.last_call.work == Work.RUNNING:
                self.end_round()
        self._core.post(events.Withdraw())
        if attendance is not None:
            attendance.wait_closed()
        self._attendance = None

    def _attend_while_others_end(self, attendance: Attendance) -> None:
        """The workers of other nodes may be saving, and would be frozen without this agent."""
        began, grace_seconds = time.monotonic(), self._core.state.workers.grace_seconds
        if self._core.state.is_cluster_away and not attendance.is_over:
            text = "run %s: this agent attends roll calls for up to %.0f s more, so that other nodes can save"
            log.warning(text, self._run, grace_seconds)
        while self._core.state.is_cluster_away and not attendance.is_over:
            if time.monotonic() - began >= (grace_seconds if self.has_lease() else NOTICE_SECONDS):
                return
            time.sleep(_POLL_SECONDS)
