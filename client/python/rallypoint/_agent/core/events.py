"""What happens to an agent. Events that belong to one round name it, because they may come late."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from ...errors import RallypointError
from .effects import Task
from .messages import JoinResponse
from .roll_call import Call
from .values import JobEnd, Round


class Event:
    pass


@dataclass(frozen=True)
class Tick(Event):
    """It must come every TICK_SECONDS while State.needs_ticks."""

    have_workers: bool = False  # A process of this node's workers lives.


@dataclass(frozen=True)
class Done(Event):
    task: Task
    result: Any = None
    error: RallypointError | None = None


# ---- the round ----


@dataclass(frozen=True)
class News(Event):
    """From the session (client/sessions/rendezvous_session.h)."""

    what: str
    text: str = ""
    count: int = 0
    is_deferred: bool = False
    code: int = 0  # this and the next one: of "refused"
    reason: str = ""
    seat: JoinResponse | None = None  # of "joined"


@dataclass(frozen=True)
class Joining(Event):
    """Torch asks for a round."""


@dataclass(frozen=True)
class JoinSent(Event):
    pass


@dataclass(frozen=True)
class RankDisputed(Event):
    """Another living agent has the --node_rank of this one."""

    text: str


@dataclass(frozen=True)
class Seated(Event):
    """The agent takes the seat that the news "joined" has brought."""

    previous_cause: str = ""
    follows_worker_failure: bool = False


@dataclass(frozen=True)
class EndRound(Event):
    """This agent ends its workers and asks for the next round, unless that round is over already."""

    round: Round
    cause: str


@dataclass(frozen=True)
class Refused(Event):
    """The cluster does not let this agent into the run."""

    end: JobEnd | None = None  # set if that is because the job has ended
    has_belonged: bool = False  # The job had taken this agent, as a worker or as a spare.


@dataclass(frozen=True)
class JobEnded(Event):
    """It has failed or was cancelled while this agent ends its workers."""

    end: JobEnd


# ---- outages ----


@dataclass(frozen=True)
class WatchOutages(Event):
    """The agents of the round have met."""

    has_roll_calls: bool


@dataclass(frozen=True)
class Attend(Event):
    """The agent could send an arrival at a roll call."""

    round: Round


@dataclass(frozen=True)
class RollCallHeard(Event):
    round: Round
    result: Call


@dataclass(frozen=True)
class Withdraw(Event):
    """The agent attends no further roll call of this round, and no longer watches for outages."""


@dataclass(frozen=True)
class LiftFence(Event):
    """Something else than the seat keeps the ranks of the frozen workers from other workers."""


@dataclass(frozen=True)
class AgentWasStopped(Event):
    """The guard has frozen the workers meanwhile."""

    since: float


# ---- the workers ----


@dataclass(frozen=True)
class WorkersStarting(Event):
    """What is left of the saves of earlier workers must not reach them."""


@dataclass(frozen=True)
class SavesOpened(Event):
    """They will be able to call should_save()."""


@dataclass(frozen=True)
class WorkersStarted(Event):
    count: int
    grace_seconds: float = 30.0  # Workers get so long for their signal.
    can_freeze: bool = True  # All are processes of this machine.


@dataclass(frozen=True)
class WorkerSucceeded(Event):
    start: int  # Workers.starts
    may_finish: bool = True  # False if torch's own barrier must come first.


@dataclass(frozen=True)
class WorkerFailed(Event):
    start: int


@dataclass(frozen=True)
class WorkersMustRerun(Event):
    """All have exited with 0, but their work is not finished."""


@dataclass(frozen=True)
class WorkersEnding(Event):
    has_failed_here: bool = False


@dataclass(frozen=True)
class WorkersSpared(Event):
    reason: str  # The cluster expects no report of a failure from a node that has one.


@dataclass(frozen=True)
class SaveIsFrozen(Event):
    """The round is over, and frozen workers are in a save. They may complete it if the cluster gives a hold."""


@dataclass(frozen=True)
class WorkIsOver(Event):
    """The roll calls go on without this node's workers."""


@dataclass(frozen=True)
class WorkersGone(Event):
    """They have ended, or cannot be killed."""


@dataclass(frozen=True)
class WorkersStopped(Event):
    """Torch is done with them."""


# ---- the agent's end ----


@dataclass(frozen=True)
class Interrupted(Event):
    """A signal or an error ends torch's agent."""

    is_signal: bool


@dataclass(frozen=True)
class ToldToStop(Event):
    """From now on no save is waited for."""


@dataclass(frozen=True)
class SaveBegins(Event):
    """The answer to this agent's notice can come before the news."""

    number: int


@dataclass(frozen=True)
class LeaveAfterSave(Event):
    """This agent was told to stop, which the cluster may not know."""


@dataclass(frozen=True)
class SaveMissed(Event):
    """The save for this agent's signal was not completed."""


@dataclass(frozen=True)
class Finishing(Event):
    """All workers have exited with 0."""


@dataclass(frozen=True)
class FinishAnswered(Event):
    unless_notice: bool
    has_answer: bool
    leaving_node: str = ""  # of the round; it was told to stop


@dataclass(frozen=True)
class FinishAbandoned(Event):
    pass


@dataclass(frozen=True)
class WaitsAtExit(Event):
    is_needed: bool  # Other nodes will need its MASTER_PORT after an outage.


@dataclass(frozen=True)
class RestartsUsedUp(Event):
    cause: str  # of the job's end


@dataclass(frozen=True)
class Leaving(Event):
    pass


@dataclass(frozen=True)
class Shutdown(Event):
    """Torch ends this node's part. Without any field, it has no error."""

    is_signal: bool = False
    failure: str = ""  # of the workers
    error: str = ""  # any other one
    has_timed_out: bool = False  # That error is the end of the wait for a round.
