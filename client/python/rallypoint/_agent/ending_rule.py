"""The one rule that ends workers. decide() is a pure function; ending.py collects its facts and acts on its result.

    the round ends --> spared, while one of them saves --> signalled --> killed, unless it saves

The workers of a node get their signal together, because the end of one can make another's save fail.
docs/reference/save-rules.md and docs/reference/workers.md have the rule for users.

Python runs no signal handler while it waits in a collective. So before a restart after a failed worker, a hang or a
lost node, a worker that stands still in one is killed within 3 s of its signal. That does not apply to one that saves,
whose handler runs or has run, or that has been in a `finally` block for less than 10 s. No worker is killed early if
the job has failed, if the user has chosen a shutdown timeout, or after a signal to an agent, a resize or a drain.
"""

from __future__ import annotations

import dataclasses
import enum

from .core.hold import Hold
from .victims import CLEAN_UP_SECONDS
from .writes import QUIET_SECONDS


class Action(enum.Enum):
    WAIT = enum.auto()
    SIGNAL = enum.auto()
    KILL = enum.auto()
    KILL_BLOCKED = enum.auto()  # It waits in native code, where Python runs no signal handler.
    KILL_SAVED = enum.auto()  # A signal handler could write over the checkpoint, or wait for ranks that are gone.


class NextRound(enum.Enum):
    FOLLOWS = enum.auto()
    LACKS_NODES = enum.auto()
    NONE = enum.auto()


class Cause(enum.Enum):
    PLANNED = enum.auto()  # a resize, or any other end without a fault
    NODE_LEFT = enum.auto()
    FAILURE = enum.auto()  # of a worker or a node
    HANG = enum.auto()
    TOLD_TO_STOP = enum.auto()  # This agent has a signal or an error, or the job was cancelled.


@dataclasses.dataclass(frozen=True)
class Situation:
    cause: Cause
    next_round: NextRound = NextRound.FOLLOWS
    hold: Hold = Hold.CONFIRMED
    has_failed_here: bool = False  # A worker of this node has failed.
    seconds: float = 0.0  # since the agent began to end the workers, without frozen_seconds
    signalled_at: float | None = None  # on the same scale
    frozen_seconds: float = 0.0
    save_seconds: float = 600.0  # save_timeout
    grace_seconds: float = 30.0  # from the signal to the kill
    is_grace_chosen: bool = False  # by the user
    expects_saves: bool = True  # Release 0.3.0 gave no time to workers that had not begun to save.

    @property
    def spare_seconds(self) -> float:
        return min(self.save_seconds, self.grace_seconds) if self.is_grace_chosen else self.save_seconds


@dataclasses.dataclass(frozen=True)
class WorkerState:
    save: str = ""  # how it is seen to save; continues "rank 3 ..."
    is_announced: bool = False
    quiet_seconds: float = 0.0  # since that save last wrote
    idle_seconds: float = 0.0  # since it last used the CPU
    waits: bool = False  # for other ranks
    has_stopped_work: bool = False  # Its script has failed, or its process is stopped.
    has_saved: bool = False  # It waits in saved().
    trains_on: bool = False
    saves_on_error: bool = False  # It is in a `try` statement that saves after an exception.
    error_seconds: float | None = None  # the age of the exception that it handles
    is_blocked: bool = False  # It has stood in one wait since its signal, and has run no handler.
    is_blamed: bool = False  # The other ranks have waited for it in vain.


_SAVE_START_SECONDS = 1.0  # Any exception's handler gets so long to begin a save.
_PEER_ERROR_SECONDS = 2.0  # The news of a peer's end can come before the error that it causes in a waiting worker.


def decide(situation: Situation, workers: dict[int, WorkerState]) -> dict[int, Action]:
    """Takes the living workers of this node by rank."""
    if situation.hold == Hold.LOST:
        return dict.fromkeys(workers, Action.KILL)
    if situation.hold == Hold.EXPIRED:  # Frozen workers can neither save nor obey a signal.
        gives_up = situation.cause == Cause.TOLD_TO_STOP or situation.frozen_seconds >= situation.spare_seconds
        return dict.fromkeys(workers, Action.KILL if gives_up else Action.WAIT)
    if situation.signalled_at is not None:
        return {rank: _after_signal(situation, worker, situation.signalled_at) for rank, worker in workers.items()}
    if any(reason_to_spare(situation, worker) for worker in workers.values()):
        return dict.fromkeys(workers, Action.WAIT)
    return {rank: Action.KILL_SAVED if worker.has_saved else Action.SIGNAL for rank, worker in workers.items()}


def reason_to_spare(situation: Situation, worker: WorkerState) -> str:
    """Returns nothing if the worker gets no more time than torch gives it."""
    is_late = situation.seconds >= situation.spare_seconds
    if is_late or situation.cause == Cause.TOLD_TO_STOP or situation.hold in (Hold.UNAVAILABLE, Hold.LOST):
        return ""
    if _is_saving(situation, worker):
        return worker.save
    is_in_time = situation.expects_saves and situation.signalled_at is None
    return _reason_to_expect_save(situation, worker) if is_in_time else ""


def _is_saving(situation: Situation, worker: WorkerState) -> bool:
    may_be_stuck = worker.waits or situation.cause == Cause.HANG
    may_be_over = (worker.has_saved or worker.trains_on) and not worker.is_announced  # A file was left open.
    return bool(worker.save) and not ((may_be_stuck or may_be_over) and worker.quiet_seconds >= QUIET_SECONDS)


def _reason_to_expect_save(situation: Situation, worker: WorkerState) -> str:
    if situation.cause not in (Cause.FAILURE, Cause.NODE_LEFT) or worker.idle_seconds >= CLEAN_UP_SECONDS:
        return ""
    is_error_due = worker.saves_on_error and situation.seconds < _PEER_ERROR_SECONDS
    if (worker.waits and not is_error_due) or worker.has_stopped_work or worker.has_saved or worker.trains_on:
        return ""
    if worker.error_seconds is not None and max(worker.error_seconds, situation.seconds) < _SAVE_START_SECONDS:
        return "handles an exception"
    if worker.saves_on_error and (worker.error_seconds is not None or situation.seconds < CLEAN_UP_SECONDS):
        return "may save after an exception"
    # Torch's own backends signal such a worker only when a node asks for the next round.
    if situation.next_round != NextRound.FOLLOWS and not situation.has_failed_here and not worker.is_blamed:
        return "still works, and no round can follow now"
    return ""


def _after_signal(situation: Situation, worker: WorkerState, signalled_at: float) -> Action:
    if reason_to_spare(situation, worker):
        return Action.WAIT
    if situation.seconds - signalled_at >= situation.grace_seconds:
        return Action.KILL
    has_used_grace = situation.is_grace_chosen and worker.save and signalled_at >= situation.grace_seconds
    if has_used_grace and situation.cause != Cause.TOLD_TO_STOP:
        return Action.KILL
    if worker.has_saved:
        return Action.KILL_SAVED
    is_restart = situation.cause in (Cause.FAILURE, Cause.HANG) and situation.next_round != NextRound.NONE
    if worker.is_blocked and is_restart and not situation.is_grace_chosen and not _is_saving(situation, worker):
        return Action.KILL_BLOCKED
    return Action.WAIT
