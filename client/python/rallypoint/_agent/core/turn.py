"""What the parts of the state share during one step."""

from __future__ import annotations

import logging
from typing import TypeVar

from .effects import Effect, Log
from .events import Event
from .values import Settings

_Effect = TypeVar("_Effect", bound=Effect)


class Turn:
    def __init__(self, settings: Settings, now: float, event: Event) -> None:
        self.settings, self.now = settings, now
        self.events = [event]
        self.effects: list[Effect] = []

    def post(self, event: Event) -> None:
        """All parts take it in this step, after the present one."""
        self.events.append(event)

    def do(self, effect: _Effect) -> _Effect:
        self.effects.append(effect)
        return effect

    def log(self, text: str, level: int = logging.WARNING) -> None:
        self.do(Log(f"run {self.settings.run}: {text}", level))
