"""Notices that the cluster is away, for an agent with on_lost=peers or on_lost=continue.

The session reports an outage only at its fence. If the cluster falls silent, the agents of a round reach their fences
up to 7 s apart, and the first one would wait for the last. So this part also asks the cluster, and the roll calls begin
when that gets no answer. With on_lost=stop, it asks nothing.

docs/reference/workers.md has the rules for users.
"""

from __future__ import annotations

import dataclasses

from ...errors import DeadlineExceeded, Unavailable
from .effects import Call, SetOutageFlag
from .events import Done, Event, Tick, WatchOutages, Withdraw
from .fence import Fence
from .messages import WatchRequest
from .seat import Seat
from .turn import Turn

_ANSWER_SECONDS = 2.0
_PAUSE_SECONDS, _PAUSE_SECONDS_MAX = 1.0, 10.0
_PAUSE_SECONDS_PER_NODE = 0.005  # The nodes of a large job ask less often.
NOTICE_SECONDS = _PAUSE_SECONDS + _ANSWER_SECONDS  # The agents of a small job know of an outage by then.


@dataclasses.dataclass
class Outage:
    is_watching: bool = False
    silent_since: float | None = None
    ask_at: float = 0.0  # or when the call was made
    call: Call | None = None

    def seconds(self, now: float) -> float:
        """Returns the age of the present outage, or 0."""
        return 0.0 if self.silent_since is None else now - self.silent_since

    def take(self, event: Event, turn: Turn, seat: Seat, fence: Fence) -> None:
        if isinstance(event, WatchOutages):
            self.is_watching = True
            self._note(False, turn, seat)
        elif isinstance(event, Withdraw) and self.is_watching:
            self.is_watching, self.call = False, None
            turn.do(SetOutageFlag(False))
        elif isinstance(event, Done) and event.task is self.call:
            self._note(isinstance(event.error, (Unavailable, DeadlineExceeded)), turn, seat)
        elif isinstance(event, Tick) and self.is_watching and self.call is None and turn.now >= self.ask_at:
            self.ask_at = turn.now
            if fence.is_suspended:
                self._note(True, turn, seat)
            else:  # This call needs the leader, and is answered at once.
                self.call = turn.do(Call("Rendezvous/Watch", WatchRequest(run=turn.settings.run), _ANSWER_SECONDS))

    def _note(self, is_away: bool, turn: Turn, seat: Seat) -> None:
        if not is_away or self.silent_since is None:
            self.silent_since = self.ask_at if is_away else None
        pause = min(_PAUSE_SECONDS + _PAUSE_SECONDS_PER_NODE * seat.round.nodes, _PAUSE_SECONDS_MAX)
        self.call, self.ask_at = None, turn.now + pause
        turn.do(SetOutageFlag(is_away))
