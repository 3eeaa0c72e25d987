"""One core of an agent, whose time and whose answers a test sets."""

from collections.abc import Callable
from typing import Any

from rallypoint._agent.core import effects, events
from rallypoint._agent.core.step import TICK_SECONDS, State, step
from rallypoint._agent.core.values import Settings
from rallypoint.errors import RallypointError

SEAT = {"round": {"number": "1", "attempt": "1", "nodes": 2, "world_size": 2}, "seat": {"group_rank": 1}}
NO_ANSWER: Any = object()
Answer = Callable[[Any], Any]  # takes a task, and returns its result, an error, or NO_ANSWER


class ScriptedCore:
    """Its workers run in round 1 at the time 100."""

    def __init__(self, has_roll_calls: bool = False, **settings: Any) -> None:
        self.state, self.now = State(Settings("train", "b", 7, **{"min_nodes": 2, **settings})), 100.0
        self.effects: list[effects.Effect] = []
        self.tasks: list[effects.Task] = []  # those without an answer
        self.post(events.Joining(), events.JoinSent(), events.News("joined", seat=SEAT), events.Seated())
        if has_roll_calls:
            self.post(events.WatchOutages(has_roll_calls=True))
        self.post(events.WorkersStarting(), events.SavesOpened(), events.WorkersStarted(1))

    def post(self, *posted: events.Event) -> list[effects.Effect]:
        known = len(self.effects)
        for event in posted:
            self.state, found = step(self.state, event, self.now)
            self.effects += found
            self.tasks += [effect for effect in found if isinstance(effect, effects.Task)]
        return self.effects[known:]

    def run(self, seconds: float, answer: Answer = lambda _: NO_ANSWER) -> None:
        for _ in range(round(seconds / TICK_SECONDS)):
            self.now += TICK_SECONDS
            self.post(events.Tick(have_workers=True))
            for task in list(self.tasks):
                if (result := answer(task)) is not NO_ANSWER:
                    self.tasks.remove(task)
                    is_error = isinstance(result, RallypointError)
                    self.post(events.Done(task, None, result) if is_error else events.Done(task, result))

    def of_kind(self, *kinds: type) -> list[Any]:
        return [effect for effect in self.effects if isinstance(effect, kinds)]

    @property
    def log(self) -> str:
        return "\n".join(line.text for line in self.of_kind(effects.Log))
