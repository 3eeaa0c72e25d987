"""Decides whether lost contact freezes this node's workers, from the session's news and the lease of the roll call.

seated --"suspended"--> suspended --"broken", "closed" or "lost"--> frozen until a hold lets them save (hold.py)
   ^                        |
   +-------"resumed"--------+       While the agent is suspended, its workers run only with a lease.

If something else continues frozen workers, as Slurm does when it resumes a job, they are stopped again within 0.3 s.

An agent that is told to stop kills its frozen workers. It first waits 3 s if the freeze began less than 5 s ago. It
also waits for a planned save, and with on_lost=peers for a lease.
"""

from __future__ import annotations

import copy
import dataclasses
import logging
import math

from . import events
from .roll_call import Call, Mark, RollCall, Work
from .seat import Seat
from .turn import Turn

# After a freeze, workers get as long as it lasted, within these bounds, to fail from timeouts that expired meanwhile.
_AFTER_FREEZE_SECONDS_MIN, _AFTER_FREEZE_SECONDS_MAX = 10.0, 180.0
_FROZEN = "its workers are frozen until the cluster answers"
_ADVICE = " (with --rdzv_conf=on_lost=peers on all nodes, a job trains through an outage)"
_OR_PEERS = ", or until all nodes of the round answer a roll call (on_lost=peers)"
_LEASED = "no node of the round reaches the cluster, but they reach each other, so the workers go on (on_lost=peers)"


@dataclasses.dataclass
class Fence:
    frozen_since: float | None = None  # set while the workers must not run
    is_suspended: bool = False  # The round may still run, but the cluster may have given this node up.
    runs_on_lease: bool = False
    is_round_over: bool = False  # by the session's news
    excused_until: float = -math.inf
    roll_call: RollCall | None = None  # It is replaced by a copy before it changes.
    rejoin_at: float = -math.inf  # Until then, the workers of other nodes may still run on this agent's word.

    def has_lease(self, now: float) -> bool:
        return self.roll_call is not None and self.roll_call.has_lease(now)

    def was_just_frozen(self, now: float) -> bool:
        """Timeouts of collectives keep running during a freeze, so it may be the cause of a failure now."""
        return self.frozen_since is not None or now < self.excused_until

    @property
    def last_call(self) -> Call:
        return self.roll_call.result if self.roll_call else Call(0, Work.RUNNING)

    def take(self, event: events.Event, turn: Turn, seat: Seat, work: Work, marks: Mark, has_left: bool) -> None:
        line, level = "", logging.WARNING
        if isinstance(event, events.News):
            if not has_left or self.roll_call:
                line, level = self._take_news(event, turn), logging.ERROR if event.what == "lost" else level
        elif isinstance(event, events.LiftFence):
            self._end_freeze(turn.now)
        elif isinstance(event, events.AgentWasStopped):
            self._excuse_failures(event.since, turn.now)
        else:
            self._take_roll_call(event, turn.now, seat, work, marks)
        line = line or self._follow_lease(turn.now, work)
        # The roll calls go on, and end, without workers.
        if line and work < (Work.ENDED if self.roll_call else Work.FINISHED):
            turn.log(line, level)

    def _take_news(self, news: events.News, turn: Turn) -> str:
        """Returns a line for the log, or nothing."""
        what, now = news.what, turn.now
        if what == "suspended":
            self.is_suspended, self.runs_on_lease = True, self.has_lease(now)
            if self.runs_on_lease:
                return _LEASED
            self.frozen_since = now
            return f"{news.text}; {_FROZEN}{_OR_PEERS if self.roll_call else _ADVICE}"
        if what not in ("joined", "resumed", "broken", "closed", "lost"):
            return ""
        ran_on_lease, self.is_suspended, self.runs_on_lease = self.runs_on_lease, False, False
        if what == "joined":
            self.frozen_since, self.excused_until, self.roll_call, self.is_round_over = None, -math.inf, None, False
            return ""
        if what == "resumed":
            self._end_freeze(now)
            return f"this node still has its seat; its workers continue ({news.text})"
        self.is_round_over = True
        self._withdraw()
        if what == "lost" and turn.settings.is_fenced:
            self.frozen_since = now
            advice = "; they ran until now, so check any save that was under way" if ran_on_lease else ""
            return f"this node has lost its seat, so its workers are stopped: {news.text}{advice}"
        if ran_on_lease:
            self.frozen_since = now
        if self.frozen_since is None:
            return ""
        return f"the frozen workers cannot continue, because their round is over: {news.text}"

    # ---- the lease ----

    def _take_roll_call(self, event: events.Event, now: float, seat: Seat, work: Work, marks: Mark) -> None:
        if isinstance(event, events.WatchOutages):
            self.roll_call = RollCall() if event.has_roll_calls else None
            if self.is_round_over:
                self._withdraw()
        elif isinstance(event, events.Withdraw):
            self._withdraw()
        elif self.roll_call and isinstance(event, (events.Attend, events.RollCallHeard)) and event.round is seat.round:
            self.roll_call = copy.copy(self.roll_call)
            if isinstance(event, events.Attend):
                self.roll_call.attend(now, work, marks)
            else:
                self.roll_call.hear(now, event.result)

    def _withdraw(self) -> None:
        if self.roll_call:
            self.roll_call = copy.copy(self.roll_call)
            self.rejoin_at = self.roll_call.withdraw()

    def _follow_lease(self, now: float, work: Work) -> str:
        """Returns a line for the log, or nothing."""
        if not self.is_suspended or self.runs_on_lease == self.has_lease(now):
            return ""
        self.runs_on_lease = not self.runs_on_lease
        if self.runs_on_lease:
            self._end_freeze(now)
            return _LEASED
        self.frozen_since = now
        return f"this node no longer hears from all others; {_FROZEN}{_OR_PEERS}" if work == Work.RUNNING else ""

    # ---- the end of a freeze ----

    def _end_freeze(self, now: float) -> None:
        if self.frozen_since is not None:
            self._excuse_failures(self.frozen_since, now)
            self.frozen_since = None

    def _excuse_failures(self, frozen_since: float, now: float) -> None:
        seconds = min(max(now - frozen_since, _AFTER_FREEZE_SECONDS_MIN), _AFTER_FREEZE_SECONDS_MAX)
        self.excused_until = max(self.excused_until, now + seconds)
