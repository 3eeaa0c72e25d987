"""Bugs that the simulation must find. Each patches the core for the time of a run."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest import mock

from rallypoint._agent.core import effects, events, fence, hold, outcome, roll_call, save, step


def _wrapped(owner: Any, name: str, wrapper: Callable[..., Any]) -> Any:
    """The wrapper gets the original before the arguments."""
    original = getattr(owner, name)
    return mock.patch.object(owner, name, lambda *arguments: wrapper(original, *arguments))


def _deaf_to(owner: Any, is_ignored: Callable[[events.Event], bool]) -> Any:
    return _wrapped(owner, "take", lambda take, self, event, *rest: is_ignored(event) or take(self, event, *rest))


def _is_news(what: str) -> Callable[[events.Event], bool]:
    return lambda event: isinstance(event, events.News) and event.what == what


def _never_renew(extend, self, *rest):
    extend(self, *rest)
    self.renew_at = float("inf")


def _ask_for_less(renew, self, turn):
    renew(self, turn)
    self.task.request["for_ms"] //= 3


def _confirm_at_once(take, self, done, around):
    take(self, done, around)
    if self.stage == save.Stage.STARTING:
        self._take_saved(effects.Saved(have_all=True), around)


def _exit_with_0(take, self, refusal, turn):
    take(self, refusal, turn)
    if refusal.end is not None:
        turn.do(effects.Exit(0))


BUGS: dict[str, Callable[[], Any]] = {
    "hold-has-no-margin": lambda: mock.patch.object(hold, "_MARGIN_SECONDS", -3.0),
    "hold-waits-long-for-first-answer": lambda: mock.patch.object(hold, "_FIRST_ANSWER_SECONDS", 60.0),
    "hold-asks-for-less-than-it-uses": lambda: _wrapped(hold.RoundHold, "_renew", _ask_for_less),
    "hold-is-not-renewed": lambda: _wrapped(hold.RoundHold, "_extend", _never_renew),
    "hold-expires-without-freeze": lambda: mock.patch.object(
        hold.RoundHold, "freezes", property(lambda self: self.state == hold.Hold.LOST)
    ),
    "fence-ignores-suspension": lambda: _deaf_to(fence.Fence, _is_news("suspended")),
    "fence-ignores-resumption": lambda: _deaf_to(fence.Fence, _is_news("resumed")),
    "fence-freezes-only-once": lambda: mock.patch.object(step, "_REFREEZE_SECONDS", float("inf")),
    "fence-keeps-lease-for-ever": lambda: mock.patch.object(
        roll_call.RollCall, "has_lease", lambda self, now: not self.has_withdrawn and self.result.number > 1
    ),
    "save-offers-too-few-calls": lambda: _wrapped(
        save.Save, "_offer", lambda offer, self, made, around: offer(self, made._replace(calls=made.calls - 1), around)
    ),
    "save-is-confirmed-at-once": lambda: _wrapped(save.Save, "_take_answer", _confirm_at_once),
    "save-leaves-workers-waiting": lambda: mock.patch.object(
        save.Save, "_resume", lambda self, _: self._enter(save.Stage.IDLE)
    ),
    "exit-0-after-any-end-of-the-job": lambda: _wrapped(outcome.Outcome, "_take_refusal", _exit_with_0),
    "exit-0-after-a-notice": lambda: _wrapped(
        outcome.Outcome,
        "_take_finish_answer",
        lambda take, self, answer, *rest: take(self, events.FinishAnswered(False, answer.has_answer), *rest),
    ),
    "exit-never-comes-after-a-lost-seat": lambda: _wrapped(
        step.State, "nodes_waiting", lambda count, self, has_next: count(self, has_next) * self.seat.has_seat
    ),
}
