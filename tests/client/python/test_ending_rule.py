"""The rule that ends workers. It needs no process."""

import dataclasses
import random
from typing import Any

import pytest
from rallypoint._agent.ending_rule import Action, Cause, Hold, NextRound, Situation, WorkerState, decide

SAVES = {"save": "writes model.pt"}
BLOCKED = {"waits": True, "is_blocked": True}
SIGNALLED = {"signalled_at": 0.0, "seconds": 2.0}
CHOSEN = {"is_grace_chosen": True, "grace_seconds": 5.0}
LAST = {"next_round": NextRound.NONE}


@pytest.mark.parametrize(
    ("situation", "worker", "action"),
    [
        ({}, {}, "SIGNAL"),
        ({}, SAVES, "WAIT"),
        ({"cause": Cause.PLANNED}, SAVES, "WAIT"),
        ({"seconds": 600}, SAVES, "SIGNAL"),
        ({"cause": Cause.TOLD_TO_STOP}, SAVES, "SIGNAL"),
        ({}, {**SAVES, "quiet_seconds": 100}, "WAIT"),
        ({}, {**SAVES, "quiet_seconds": 29, "waits": True}, "WAIT"),
        ({}, {**SAVES, "quiet_seconds": 30, "waits": True}, "SIGNAL"),
        ({"cause": Cause.HANG}, {**SAVES, "quiet_seconds": 30}, "SIGNAL"),
        ({"hold": Hold.UNAVAILABLE}, SAVES, "SIGNAL"),
        ({"hold": Hold.EXPIRED}, SAVES, "WAIT"),
        ({"hold": Hold.EXPIRED}, {}, "WAIT"),
        ({"hold": Hold.EXPIRED, "frozen_seconds": 600}, SAVES, "KILL"),
        ({"hold": Hold.EXPIRED, "cause": Cause.TOLD_TO_STOP}, SAVES, "KILL"),
        ({}, {**SAVES, "quiet_seconds": 30, "trains_on": True}, "SIGNAL"),
        ({"hold": Hold.LOST}, SAVES, "KILL"),
        ({}, {"has_saved": True}, "KILL_SAVED"),
        ({}, {**SAVES, "has_saved": True}, "WAIT"),
        ({}, {"error_seconds": 0.5}, "WAIT"),
        ({}, {"error_seconds": 2}, "SIGNAL"),
        ({}, {"saves_on_error": True}, "WAIT"),
        ({}, {"waits": True}, "SIGNAL"),
        ({}, {"saves_on_error": True, "waits": True}, "WAIT"),
        ({"seconds": 2}, {"saves_on_error": True, "waits": True}, "SIGNAL"),
        ({"seconds": 10}, {"saves_on_error": True}, "SIGNAL"),
        ({"seconds": 50}, {"saves_on_error": True, "error_seconds": 50}, "WAIT"),
        (LAST, {}, "WAIT"),
        ({"next_round": NextRound.LACKS_NODES}, {}, "WAIT"),
        (LAST, {"is_blamed": True}, "SIGNAL"),
        (LAST, {**SAVES, "is_blamed": True}, "WAIT"),
        ({**LAST, "expects_saves": False}, {}, "SIGNAL"),
        ({**LAST, "expects_saves": False}, SAVES, "WAIT"),
        (LAST, {"trains_on": True}, "SIGNAL"),
        (LAST, {"idle_seconds": 10}, "SIGNAL"),
        ({**LAST, "has_failed_here": True}, {}, "SIGNAL"),
        (SIGNALLED, {}, "WAIT"),
        ({**SIGNALLED, "seconds": 30}, {}, "KILL"),
        ({**SIGNALLED, "seconds": 300}, SAVES, "WAIT"),
        (SIGNALLED, BLOCKED, "KILL_BLOCKED"),
        ({**SIGNALLED, "cause": Cause.HANG}, BLOCKED, "KILL_BLOCKED"),
        ({**SIGNALLED, "hold": Hold.UNAVAILABLE}, {**BLOCKED, **SAVES}, "WAIT"),
        ({**SIGNALLED, **LAST}, BLOCKED, "WAIT"),
        ({**SIGNALLED, "cause": Cause.PLANNED}, BLOCKED, "WAIT"),
        ({**SIGNALLED, "cause": Cause.NODE_LEFT}, BLOCKED, "WAIT"),
        ({**SIGNALLED, "cause": Cause.TOLD_TO_STOP}, BLOCKED, "WAIT"),
        ({**SIGNALLED, **CHOSEN}, BLOCKED, "WAIT"),
        ({**SIGNALLED, **CHOSEN, "seconds": 5}, SAVES, "KILL"),
        ({**CHOSEN, "seconds": 5}, SAVES, "SIGNAL"),
        ({**CHOSEN, "seconds": 5.1, "signalled_at": 5}, SAVES, "KILL"),
    ],
)
def test_the_rule_for_one_worker(situation: dict[str, Any], worker: dict[str, Any], action: str) -> None:
    assert decide(Situation(**{"cause": Cause.FAILURE, **situation}), {3: WorkerState(**worker)}) == {3: Action[action]}


def test_the_workers_of_a_node_get_their_signal_together() -> None:
    assert set(decide(Situation(Cause.FAILURE), {0: WorkerState(**SAVES), 1: WorkerState()}).values()) == {Action.WAIT}


def test_any_worker_is_signalled_after_save_timeout_and_killed_after_the_shutdown_timeout() -> None:
    choose = random.Random(1).choice
    values = {"str": ["", "saves"], "bool": [False, True], "float": [0.0, 100.0], "float | None": [None, 0.0]}
    for _ in range(5000):
        worker = WorkerState(*(choose(values[field.type]) for field in dataclasses.fields(WorkerState)))
        late = Situation(*(choose(list(kind)) for kind in (Cause, NextRound, Hold)), seconds=600, frozen_seconds=600)
        assert decide(late, {0: worker}) != {0: Action.WAIT}
        assert decide(dataclasses.replace(late, signalled_at=600, seconds=630), {0: worker}) == {0: Action.KILL}
