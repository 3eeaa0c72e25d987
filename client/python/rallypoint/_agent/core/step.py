"""The state of an agent, and the one function that changes it."""

from __future__ import annotations

import copy
import dataclasses
import math

from . import events
from .effects import Effect, Freeze, KillFrozen, Thaw
from .fence import Fence
from .hold import Hold, RoundHold
from .hosts import Hosts, Members
from .outage import Outage
from .outcome import Outcome
from .roll_call import Mark, Work
from .save import Around, Save, Stage
from .seat import Seat
from .shortage import Shortage
from .turn import Turn
from .values import Settings
from .workers import Workers

TICK_SECONDS = 0.1  # well within the margins of the leases
END_SECONDS = 15.0  # Finished agents wait for the end of a shorter outage, so that the job's success is recorded.
_PARTS = ("seat", "workers", "fence", "outage", "hosts", "hold", "save", "shortage", "outcome")
# A job that was suspended finds its cluster again within this time, and dead embedded members are known to be dead.
_SHORT_FREEZE_SECONDS = 5.0
_REFREEZE_SECONDS = 0.2  # Workers that somebody else has continued run for so long, and a tick.


@dataclasses.dataclass
class State:
    """A state that step() has returned never changes, so any thread may read it."""

    settings: Settings
    seat: Seat = dataclasses.field(default_factory=Seat)
    workers: Workers = dataclasses.field(default_factory=Workers)
    fence: Fence = dataclasses.field(default_factory=Fence)
    outage: Outage = dataclasses.field(default_factory=Outage)
    hosts: Hosts = dataclasses.field(default_factory=Hosts)
    hold: RoundHold = dataclasses.field(default_factory=RoundHold)
    save: Save = dataclasses.field(default_factory=Save)
    shortage: Shortage = dataclasses.field(default_factory=Shortage)
    outcome: Outcome = dataclasses.field(default_factory=Outcome)
    refreeze_at: float = -math.inf

    @property
    def needs_ticks(self) -> bool:
        is_saving = self.save.stage != Stage.IDLE or bool(self.save.late_answers)
        return self.workers.exist or self.outage.is_watching or is_saving or bool(self.settings.embedded_hosts)

    @property
    def are_workers_frozen(self) -> bool:
        return self.workers.exist and (self.fence.frozen_since is not None or self.hold.freezes)

    @property
    def is_cluster_away(self) -> bool:
        return self.fence.is_suspended or self.outage.silent_since is not None

    @property
    def has_heard_notice(self) -> bool:
        """An agent of the round was told to stop, which the cluster may not know."""
        return Mark.NOTICE in self.fence.last_call.marks

    @property
    def may_get_hold(self) -> bool:
        """A frozen agent takes any blame for the loss of its seat, also that for its own worker's failure."""
        return (self.seat.has_seat or self.workers.has_failed_here) and not self.seat.is_closed

    def hold_for_ending(self, has_seen_save: bool) -> Hold:
        """Workers that the fence has frozen wait for the cluster only in the middle of a save."""
        if self.fence.frozen_since is None:
            return self.hold.state
        may_continue = self.may_get_hold and self.hold.state in (Hold.CONFIRMED, Hold.EXPIRED)
        return Hold.EXPIRED if may_continue and has_seen_save else Hold.LOST

    def may_end(self, now: float) -> bool:
        """Returns whether an agent whose workers have finished need not wait for the cluster any longer."""
        is_free = not self.settings.is_fenced and not self.outcome.would_be_missed
        return (self.fence.last_call.work == Work.FINISHED or is_free) and self.outage.seconds(now) >= END_SECONDS

    def nodes_waiting(self, has_next_round: bool = False) -> int:
        """If the result is above 0, torch stops its workers and asks for a round. That costs no restart."""
        if self.outcome.is_finishing or self.outcome.has_left:  # Torch sees that at its next poll.
            return 0
        if self.seat.end_cause is not None or has_next_round:
            return max(self.seat.newcomers, 1)
        if self.fence.frozen_since is None:
            return self.seat.newcomers
        return 0 if self.workers.can_freeze else 1  # Only torch can stop other kinds of workers.


def step(state: State, event: events.Event, now: float) -> tuple[State, list[Effect]]:
    """Returns the next state, and what must be done for it. `now` never decreases."""
    after = dataclasses.replace(state, **{name: copy.copy(getattr(state, name)) for name in _PARTS})
    turn = Turn(state.settings, now, _as_meant(event, state))
    if isinstance(event, events.Interrupted) and event.is_signal and _is_freeze_final(state, now):
        turn.log("this agent was told to stop, so its frozen workers are killed; other workers may have their ranks")
        turn.do(KillFrozen())
        turn.post(events.WorkersEnding())
    for each in turn.events:
        _take(after, each, turn)
    return after, [*_signals(state, after, event, now), *turn.effects]


def _as_meant(event: events.Event, state: State) -> events.Event:
    is_round_dead = state.seat.round is state.hosts.dead_round and state.seat.end_cause is not None
    if isinstance(event, events.News) and event.what == "lost" and is_round_dead:
        return dataclasses.replace(event, what="broken")  # It comes from an empty member. The hold ends a save in time.
    return event


def _is_freeze_final(state: State, now: float) -> bool:
    """Otherwise the workers may still save while the agent gives its notice. ending_rule.py kills them after that."""
    if state.fence.frozen_since is None or state.fence.roll_call is not None or state.save.stage != Stage.IDLE:
        return False
    return state.workers.exist and now - state.fence.frozen_since >= _SHORT_FREEZE_SECONDS


def _take(state: State, event: events.Event, turn: Turn) -> None:
    seat, fence, outcome, phase = state.seat, state.fence, state.outcome, state.workers.phase
    marks = state.save.marks | (Mark.NOTICE if outcome.has_notice else Mark.NONE)
    seat.take(event)
    state.workers.take(event, turn, seat, fence.was_just_frozen(turn.now))
    fence.take(event, turn, seat, outcome.work, marks, outcome.has_left)
    state.outage.take(event, turn, seat, fence)
    state.hosts.take(event, turn, seat, state.workers, fence, state.hold.renewed_until)
    state.hold.take(event, turn, seat, fence, state.hosts)
    has_notice = outcome.has_notice or state.has_heard_notice
    state.save.take(event, Around(turn, seat, fence, state.outage, has_notice, outcome.has_left))
    has_no_work = fence.frozen_since is not None or state.hosts.members == Members.DEAD or outcome.work == Work.ENDED
    state.shortage.take(event, turn, seat, outcome.has_left, has_no_work)
    outcome.take(event, turn, seat, fence, phase, state.shortage.are_hosts_gone)


def _signals(before: State, after: State, event: events.Event, now: float) -> list[Effect]:
    """Returns what the workers' processes need. It comes before all other effects."""
    if isinstance(event, events.WorkersGone) or (before.are_workers_frozen and after.seat.serial != before.seat.serial):
        return [KillFrozen()]  # Their children may be left.
    if not after.are_workers_frozen:
        return [Thaw()] if before.are_workers_frozen else []
    is_due = isinstance(event, events.Interrupted) or (isinstance(event, events.Tick) and now >= before.refreeze_at)
    if before.are_workers_frozen and not is_due:
        return []
    after.refreeze_at = now if after.outcome.has_notice else now + _REFREEZE_SECONDS  # SIGCONT often follows SIGTERM.
    return [Freeze()]
