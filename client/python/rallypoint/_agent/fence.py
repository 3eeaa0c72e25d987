"""Decides whether this node's workers must be frozen, from the news of the session and the lease of the roll call.

seated --"suspended"--> suspended --"broken", "closed" or "lost"--> frozen until a hold lets them save (ending.py)
   ^                        |
   +-------"resumed"--------+       While the agent is suspended, its workers run only with a lease.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable

from .roll_call import Mark, RollCall, Work

log = logging.getLogger("rallypoint.torchrun")

# After a freeze, workers get as long as it lasted, within these bounds, to fail from timeouts that expired meanwhile.
_AFTER_FREEZE_SECONDS_MIN, _AFTER_FREEZE_SECONDS_MAX = 10.0, 180.0
_FROZEN = "its workers are frozen until the cluster answers"
_ADVICE = " (with --rdzv_conf=on_lost=peers on all nodes, a job trains through an outage)"
_OR_PEERS = ", or until all nodes of the round answer a roll call (on_lost=peers)"
_LEASED = "no node of the round reaches the cluster, but they reach each other, so the workers go on (on_lost=peers)"


class Fence:
    """Thread-safe. Its queries take no lock, and nothing is logged under the lock, because a log can block."""

    def __init__(self, run: str, is_enabled: bool) -> None:
        self.is_enabled = is_enabled
        self.frozen_since: float | None = None  # set while the workers must not run
        self.is_suspended = False  # The round may still run, but the cluster may have given this node up.
        self.work = Work.RUNNING
        self.marks = Mark.NONE
        self.on_change: Callable[[], None] = lambda: None
        self.lock = threading.RLock()  # also protects the roll call
        self._run = run
        self._roll_call: RollCall | None = None
        self._runs_on_lease = self._is_round_over = False
        self._excused_until = 0.0

    def take_news(self, what: str, text: str) -> None:
        with self.lock:
            line = self._take_news(what, text)
        self._log(line, logging.ERROR if what == "lost" else logging.WARNING)

    def _take_news(self, what: str, text: str) -> str:
        """Returns a line for the log, or nothing."""
        if what == "suspended":
            self.is_suspended, self._runs_on_lease = True, self.has_lease()
            if self._runs_on_lease:
                return _LEASED
            self._freeze()
            return f"{text}; {_FROZEN}{_OR_PEERS if self._roll_call else _ADVICE}"
        if what not in ("joined", "resumed", "broken", "closed", "lost"):
            return ""
        ran_on_lease, self.is_suspended, self._runs_on_lease = self._runs_on_lease, False, False
        if what == "joined":
            self.frozen_since, self._excused_until, self.work = None, 0.0, Work.RUNNING
            self._roll_call, self._is_round_over = None, False
            return ""
        if what == "resumed":
            self.end_freeze()
            return f"this node still has its seat; its workers continue ({text})"
        self._is_round_over = True
        if self._roll_call:
            self._roll_call.withdraw()
        if what == "lost" and self.is_enabled:
            self._freeze()
            advice = "; they ran until now, so check any save that was under way" if ran_on_lease else ""
            return f"this node has lost its seat, so its workers are stopped: {text}{advice}"
        if ran_on_lease:
            self._freeze()
        if self.frozen_since is None:
            return ""
        return f"the frozen workers cannot continue, because their round is over: {text}"

    def _log(self, line: str, level: int = logging.WARNING) -> None:
        # The roll calls go on, and end, without workers.
        if line and self.work < (Work.ENDED if self._roll_call else Work.FINISHED):
            log.log(level, "run %s: %s", self._run, line)

    # ---- the lease ----

    def begin_roll_call(self) -> RollCall:
        with self.lock:
            self._roll_call = RollCall()
            if self._is_round_over:
                self._roll_call.withdraw()
            return self._roll_call

    def set_mark(self, mark: Mark, is_set: bool) -> None:
        with self.lock:
            self.marks = self.marks | mark if is_set else self.marks & ~mark

    def has_lease(self) -> bool:
        roll_call = self._roll_call
        return roll_call is not None and roll_call.has_lease(time.monotonic())

    def continue_with_lease(self) -> None:
        with self.lock:
            if not self.is_suspended or self._runs_on_lease or not self.has_lease():
                return
            self._runs_on_lease = True
            self.end_freeze()
        self._log(_LEASED)

    def freeze_without_lease(self) -> None:
        with self.lock:
            if not self._runs_on_lease or self.has_lease():
                return
            self._runs_on_lease = False
            self._freeze()
        if self.work == Work.RUNNING:  # The caller must be free to end the next lease, even if the log blocks.
            line = f"this node no longer hears from all others; {_FROZEN}{_OR_PEERS}"
            threading.Thread(target=self._log, args=(line,), name="rallypoint-log", daemon=True).start()

    # ---- freezes ----

    def _freeze(self) -> None:
        self.frozen_since = time.monotonic()
        self.on_change()

    def end_freeze(self) -> None:
        with self.lock:
            if self.frozen_since is not None:
                self.excuse_failures(self.frozen_since)
                self.frozen_since = None
                self.on_change()

    def excuse_failures(self, frozen_since: float) -> None:
        now = time.monotonic()
        seconds = min(max(now - frozen_since, _AFTER_FREEZE_SECONDS_MIN), _AFTER_FREEZE_SECONDS_MAX)
        self._excused_until = max(self._excused_until, now + seconds)

    def was_just_frozen(self) -> bool:
        """Timeouts of collectives keep running during a freeze, so it may be the cause of a failure now."""
        return self.frozen_since is not None or time.monotonic() < self._excused_until
