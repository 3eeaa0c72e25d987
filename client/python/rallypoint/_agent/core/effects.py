"""What step() asks for. The base class says who executes an effect."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple


class Effect:
    pass


@dataclass(frozen=True)
class Log(Effect):
    text: str
    level: int = logging.WARNING


# ---- actions ----


class Action(Effect):
    """It is executed before anybody sees the new state, so it must not block."""


@dataclass(frozen=True)
class Freeze(Action):
    """Stops the workers, also those that somebody else has continued."""


@dataclass(frozen=True)
class Thaw(Action):
    pass


@dataclass(frozen=True)
class KillFrozen(Action):
    pass


@dataclass(frozen=True)
class SetOutageFlag(Action):
    is_away: bool


@dataclass(frozen=True)
class ReleaseWorkers(Action):
    call: int  # of should_save(), at which they save; 0 if no save is due
    is_move: bool = True  # The round may end after that save.


@dataclass(frozen=True)
class CutOffWorkers(Action):
    """The calls of should_save() that are held raise an error."""


# ---- tasks ----


class Task(Effect):
    """It may block, so it runs beside the others. Done brings its result, and names the task by its identity."""


@dataclass(frozen=True, eq=False)
class Call(Task):
    """The result is the response."""

    method: str
    request: Mapping[str, object]
    timeout: float | None = None
    needs_key: bool = False  # A repeated request must take effect only once.


@dataclass(frozen=True, eq=False)
class ProbeHosts(Task):
    """The result is a HostsSeen."""

    asks_member: bool = False


class HostsSeen(NamedTuple):
    do_most_refuse: bool = False  # connections
    # True if the only host has returned empty and has begun no round, and None if it has not answered.
    is_member_new: bool | None = False


@dataclass(frozen=True, eq=False)
class HoldWorkers(Task):
    """Keeps the workers from further calls of should_save(). The result is an Offer."""

    save: int
    seconds: float


class Offer(NamedTuple):
    calls: int = 0  # the most that a worker has made
    refusal: str = ""


@dataclass(frozen=True, eq=False)
class AwaitSaving(Task):
    """The result says whether a worker has begun to save."""

    deadline: float


@dataclass(frozen=True, eq=False)
class AwaitSaved(Task):
    """The result is a Saved."""

    deadline: float


class Saved(NamedTuple):
    have_all: bool = False
    is_unconfirmed: bool = False  # A worker has not called saved().
    has_exit: bool = False  # A worker has exited with 0 in place of confirming.
    failure: str = ""
    has_busy_writers: bool = False  # A move would still wait for them.


@dataclass(frozen=True, eq=False)
class ResumeWorkers(Task):
    """Lets the workers go on after their save. The result says whether one has exited in place of confirming."""

    unless_exited: bool


# ---- decisions ----


class Decision(Effect):
    """The thread that has posted the event executes it."""


@dataclass(frozen=True)
class ReportFailure(Decision):
    pass


@dataclass(frozen=True)
class Finish(Decision):
    """Tells the cluster that this node's workers have ended well."""


@dataclass(frozen=True)
class Leave(Decision):
    reason: str
    seconds: float
    cause_if_alone: str = ""  # The last node closes the run, or nobody would record how the job ended.


@dataclass(frozen=True)
class SendLeave(Decision):
    """Of the threads that post Leaving, one gets this."""


@dataclass(frozen=True)
class CloseRun(Decision):
    cause: str


@dataclass(frozen=True)
class Exit(Decision):
    code: int
