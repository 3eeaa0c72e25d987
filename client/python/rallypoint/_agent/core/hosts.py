"""Lets workers save when their job's embedded members have been killed, as they can when c10d's host is.

The fence or an expired hold freezes them, because another round may start. But none can while most listed hosts refuse
connections, and members that have died with their agents never return with this round. So the workers continue, and
end as after any other round. Silence proves nothing. Nor does a late refusal, because the job may have finished without
this node. A firewall can refuse too, so the workers get only c10d's time if the rest of their round could go on.

    TRUSTED --the workers are frozen, or soon will be--> DOUBTED --no round can have run for 3 s--> DEAD
       ^                                                    |                                        |
       +------------- the freeze ends ------ UNKNOWN <------+-- any other answer --------------------+
"""

from __future__ import annotations

import dataclasses
import enum
import math

from .effects import HostsSeen, ProbeHosts
from .events import Done, EndRound, Event, LiftFence, Tick
from .fence import Fence
from .seat import Seat
from .turn import Turn
from .values import Round
from .workers import Workers

_PROBE_SECONDS = 0.25
_STALL_SECONDS = 2.0  # After a longer gap between ticks, this agent was stopped and may have missed rounds.
_AFTER_STALL_SECONDS = 10.0
_RESTART_SECONDS = 3.0  # A living agent has started its member again by then.
_HOLD_LEFT_SECONDS = 3.9  # If less of a hold is left, its renewal is late.
_RETURN_SECONDS = 6.0  # A member that answers so soon after the members were seen dead is their successor.


class Members(enum.Enum):
    TRUSTED = enum.auto()
    DOUBTED = enum.auto()
    DEAD = enum.auto()  # No round can start.
    UNKNOWN = enum.auto()


@dataclasses.dataclass
class Hosts:
    members: Members = Members.TRUSTED
    deadline: float = 0.0  # the end of DOUBTED, or of DEAD
    dead_round: Round | None = None
    seen_dead_at: float = -math.inf
    unsure_until: float = -math.inf
    ticked_at: float = math.inf
    probe: ProbeHosts | None = None
    probe_at: float = 0.0  # infinite after the warning of UNKNOWN
    has_seen_no_round: bool = False  # in the newest probe of DOUBTED

    def were_just_dead(self, now: float) -> bool:
        return now <= self.seen_dead_at + _RETURN_SECONDS

    def take(self, event: Event, turn: Turn, seat: Seat, workers: Workers, fence: Fence, hold: float | None) -> None:
        """`hold` is the time at which the hold expires, if it is being renewed."""
        if isinstance(event, Done) and event.task is self.probe:
            self.probe, self.probe_at = None, turn.now + _PROBE_SECONDS
            self._take_probe(event.result or HostsSeen(), turn)
        if not isinstance(event, Tick) or not turn.settings.embedded_hosts:
            return
        now, hold = turn.now, hold if seat.has_seat and not seat.is_closed else None
        if now - self.ticked_at > _STALL_SECONDS:
            self.unsure_until = now + _AFTER_STALL_SECONDS
        self.ticked_at, is_frozen = now, fence.is_suspended and fence.frozen_since is not None
        if self.members == Members.TRUSTED:
            is_expiring = hold is not None and fence.frozen_since is None and 0 < hold - now < _HOLD_LEFT_SECONDS
            if is_frozen or is_expiring:
                self._become(Members.UNKNOWN if seat.round is self.dead_round else Members.DOUBTED, now)
                self.deadline = now + _RESTART_SECONDS
        elif self.members == Members.DOUBTED:
            self._doubt(turn, seat, workers, is_frozen or hold is not None)
        elif self.members == Members.DEAD and now >= self.deadline:
            self._become(Members.UNKNOWN, now)
        if self.members == Members.UNKNOWN and not is_frozen:
            self._become(Members.TRUSTED, now)
        if self.members != Members.TRUSTED and self.probe is None and now >= self.probe_at:
            self.probe, self.has_seen_no_round = turn.do(ProbeHosts(self.members == Members.DOUBTED)), False

    def _become(self, members: Members, now: float) -> None:
        self.members, self.probe, self.probe_at, self.has_seen_no_round = members, None, now, False

    def _take_probe(self, seen: HostsSeen, turn: Turn) -> None:
        if self.members == Members.DOUBTED and any(seen):
            self.has_seen_no_round = True
        elif self.members == Members.DEAD and seen.do_most_refuse:
            self.seen_dead_at = turn.now
        elif self.members != Members.UNKNOWN:
            self._become(Members.UNKNOWN, turn.now)
        elif seen.do_most_refuse:
            self.probe_at = math.inf
            turn.log("the embedded members are gone, so the job may have ended without this node")

    def _doubt(self, turn: Turn, seat: Seat, workers: Workers, is_in_round: bool) -> None:
        now = turn.now
        if now < self.unsure_until:
            self._become(Members.UNKNOWN, now)
        elif self.has_seen_no_round and now >= self.deadline:
            self.seen_dead_at = now
            self._become(Members.DEAD if is_in_round else Members.UNKNOWN, now)
        if self.members != Members.DEAD:
            return
        do_others_suffice = seat.round.nodes > turn.settings.min_nodes
        self.dead_round, self.deadline = seat.round, now + (workers.grace_seconds if do_others_suffice else math.inf)
        turn.post(LiftFence())
        turn.post(EndRound(seat.round, "the listed hosts were lost with their members"))
        hosts = turn.settings.embedded_hosts
        turn.log(f"the embedded members have died, so the workers may save and end; this agent then waits for {hosts}")
