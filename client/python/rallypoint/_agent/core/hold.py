"""Keeps the next round from starting while this node's workers of the last one live.

The session's fence ends with its round. From then on, this hold keeps two workers from having one rank: it is a short
lease, and the workers are frozen when it expires. The agent's next join ends it.

After the job's end only a new launch can follow. So the lease is long then, and no outage interrupts a last save.
Embedded members need none, because they serve no new launch.

    the round ends --> CONFIRMED <--an answer in time / none--> EXPIRED
                           |                                       |
                           +-----> LOST or UNAVAILABLE <-----------+   when the cluster refuses
"""

from __future__ import annotations

import dataclasses
import enum
import math

from ..._reports import is_outage
from ...errors import FailedPrecondition, RallypointError
from . import events
from .effects import Call, HostsSeen, ProbeHosts, Task
from .fence import Fence
from .hosts import Hosts, Members
from .messages import HoldRequest, RunResponse
from .seat import Seat
from .turn import Turn
from .values import UNIMPLEMENTED, Round

_DELAY_SECONDS = 0.5  # Most workers have ended by then, and need no hold.
_FIRST_ANSWER_SECONDS = 2.5  # A node is lost 3 s after its connection has closed (raft/base/liveness.h).
_LEASE_SECONDS = 6.0  # If this node dies, the next round is late by this time at most.
_LEASE_SECONDS_PER_NODE = 0.003  # The nodes of a large job renew less often.
_LAST_LEASE_SECONDS_MAX = 3600.0  # The cluster gives no longer one.
_MARGIN_SECONDS = 0.5  # the time to freeze the workers
_RETRY_SECONDS = 0.1
_FROZEN_SAVE_TRIES = 3  # Each is short, so that most of the lease is left when the workers continue.


class Hold(enum.Enum):
    """Whether the cluster keeps the next round from starting."""

    CONFIRMED = enum.auto()  # or it is not needed
    UNAVAILABLE = enum.auto()  # The workers get only what torch gives them.
    EXPIRED = enum.auto()  # The workers are frozen until the cluster answers.
    LOST = enum.auto()  # Other workers may have their ranks.


_NEWS = {
    Hold.CONFIRMED: "the next round still waits for this node, so its workers continue",
    Hold.UNAVAILABLE: "the cluster does not hold the next round, so no save is waited for; that needs cluster version 7",
    Hold.EXPIRED: "the next round may begin without this node; its workers are frozen until the cluster answers",
    Hold.LOST: "the cluster no longer holds the next round for this node, so its workers are killed",
}


@dataclasses.dataclass
class RoundHold:
    """The hold for the workers that have started last."""

    round: Round | None = None  # None if the hold is over
    grace_seconds: float = 0.0
    state: Hold = Hold.CONFIRMED
    reason: str = ""  # why the workers are spared
    expires_at: float = math.inf  # infinite until the round is over
    renew_at: float = math.inf
    asked_at: float | None = None  # of the newest renewal
    asked_seconds: float = 0.0  # likewise
    task: Task | None = None
    refusal: RallypointError | None = None  # of that renewal, while its meaning is found out
    was_frozen: bool = False  # at that refusal
    has_job_ended: bool | None = None  # by the newest answer; a new launch opens the run again
    resumed_at: float = -math.inf  # the end of the last freeze
    tries_left: int = 0  # for a frozen save
    may_complete_save: bool = False  # the outcome of these tries

    @property
    def freezes(self) -> bool:
        return self.state in (Hold.EXPIRED, Hold.LOST)

    @property
    def renewed_until(self) -> float | None:
        return None if self.round is None or self.asked_at is None else self.expires_at

    def was_frozen_since(self, moment: float) -> bool:
        return self.state == Hold.EXPIRED or self.resumed_at >= moment

    def take(self, event: events.Event, turn: Turn, seat: Seat, fence: Fence, hosts: Hosts) -> None:
        if isinstance(event, events.WorkersStarted):
            vars(self).update(vars(RoundHold(seat.round, event.grace_seconds)))
        elif isinstance(event, events.WorkersSpared):
            self.reason = event.reason
        elif isinstance(event, events.SaveIsFrozen):
            self.may_complete_save = False
        if self.round is None or not (seat.is_over(self.round) or isinstance(event, events.WorkersGone)):
            return
        if self.expires_at == math.inf:
            self.renew_at, self.expires_at = turn.now + _DELAY_SECONDS, turn.now + _FIRST_ANSWER_SECONDS
        if isinstance(event, events.WorkersGone) or (isinstance(event, events.Tick) and not event.have_workers):
            self._end()
        elif isinstance(event, events.Done) and event.task is self.task:
            self.task = None
            self._take_answer(event, turn, seat, fence)
        elif isinstance(event, events.SaveIsFrozen):
            self.tries_left, self.renew_at = self.tries_left or _FROZEN_SAVE_TRIES, turn.now
        if self.round is not None and isinstance(event, (events.Tick, events.SaveIsFrozen, events.Done)):
            self._advance(turn, seat, fence, hosts)

    def _end(self) -> None:
        self.round, self.task, self.tries_left = None, None, 0

    def _is_job_over(self, seat: Seat) -> bool:
        return seat.is_closed if self.has_job_ended is None else self.has_job_ended

    def _lease_seconds(self) -> float:
        assert self.round is not None
        return _LEASE_SECONDS + _LEASE_SECONDS_PER_NODE * self.round.nodes

    def _advance(self, turn: Turn, seat: Seat, fence: Fence, hosts: Hosts) -> None:
        if turn.now >= self.expires_at and hosts.members != Members.DEAD:
            self._become(Hold.EXPIRED, turn, seat, fence)
        if self.task is not None:
            return
        if self.refusal is not None:
            self._examine_refusal(turn, seat, fence, hosts)
        elif turn.now >= self.renew_at:
            self.asked_at, self.asked_seconds = turn.now, self._lease_seconds()
            if self._is_job_over(seat) and not turn.settings.embedded_hosts:
                seconds = turn.settings.save_seconds if self.reason else self.grace_seconds
                self.asked_seconds = min(self.asked_seconds + seconds, _LAST_LEASE_SECONDS_MAX)
            if hosts.members == Members.DEAD:
                self._extend(turn, seat, fence)
            else:
                self._renew(turn)

    def _renew(self, turn: Turn) -> None:
        assert self.round is not None
        settings, lease, left = turn.settings, self._lease_seconds(), self.expires_at - turn.now
        request = HoldRequest(run=settings.run, node=settings.name, incarnation=settings.incarnation)
        request["round"], request["reason"] = self.round.number, self.reason
        request["for_ms"] = int(1000 * self.asked_seconds)
        timeout = lease / 3 if self.tries_left else min(left, lease) if left > 0 else lease / 2
        self.task = turn.do(Call("Rendezvous/Hold", request, max(timeout, 0.01)))

    def _take_answer(self, done: events.Done, turn: Turn, seat: Seat, fence: Fence) -> None:
        error = done.error
        if isinstance(done.task, ProbeHosts):
            if is_new := (done.result or HostsSeen()).is_member_new:
                self._extend(turn, seat, fence)
            elif is_new is not None:
                self._give_up(turn, seat, fence)
        elif error is None:
            answer: RunResponse = done.result
            self.has_job_ended = answer["run"]["state"] == "CLOSED"
            self._extend(turn, seat, fence)
        elif is_outage(error) and error.code != UNIMPLEMENTED:
            self.renew_at, self.tries_left = turn.now + _RETRY_SECONDS, max(0, self.tries_left - 1)
        else:
            self.refusal = error
            self.was_frozen = bool(self.tries_left) or self.state != Hold.CONFIRMED or fence.frozen_since is not None

    def _extend(self, turn: Turn, seat: Seat, fence: Fence) -> None:
        """The lease counts from the request, because the cluster may have answered at any time since."""
        assert self.asked_at is not None
        self.expires_at = self.asked_at + self.asked_seconds - _MARGIN_SECONDS
        self.renew_at, self.refusal = self.asked_at + self._lease_seconds() / 4, None
        if turn.now >= self.expires_at:
            self.tries_left = max(0, self.tries_left - 1)
            return
        self._become(Hold.CONFIRMED, turn, seat, fence)
        if self.tries_left:
            self.tries_left, self.may_complete_save = 0, True
            if fence.frozen_since is not None:
                turn.log("the cluster holds the next round, so the workers complete their save")
                turn.post(events.LiftFence())

    def _examine_refusal(self, turn: Turn, seat: Seat, fence: Fence, hosts: Hosts) -> None:
        """An empty embedded member refuses too. The job may have finished during a freeze, unless it was dead then."""
        if not turn.settings.embedded_hosts:
            self._give_up(turn, seat, fence)
        elif not self.was_frozen or hosts.were_just_dead(turn.now):
            self.task = turn.do(ProbeHosts(asks_member=True))
        elif hosts.members != Members.DOUBTED:
            self._give_up(turn, seat, fence)

    def _give_up(self, turn: Turn, seat: Seat, fence: Fence) -> None:
        is_lost = isinstance(self.refusal, FailedPrecondition) or self.state == Hold.EXPIRED
        self._become(Hold.LOST if is_lost else Hold.UNAVAILABLE, turn, seat, fence)
        self._end()

    def _become(self, state: Hold, turn: Turn, seat: Seat, fence: Fence) -> None:
        if state != Hold.LOST and turn.settings.embedded_hosts and self._is_job_over(seat):
            state = Hold.CONFIRMED
        elif state != Hold.CONFIRMED and not turn.settings.is_fenced:
            state = Hold.UNAVAILABLE
        before, self.state = self.state, state
        if before == Hold.EXPIRED and not self.freezes:
            self.resumed_at = turn.now
        if state != before and fence.frozen_since is None and (self.reason or state != Hold.UNAVAILABLE):
            turn.log(_NEWS[state])
