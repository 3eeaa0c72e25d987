"""Decides whether an arriving agent belongs to the job that the members have. It makes no calls and reads no clock.

Arguments may differ within one job, so another command alone proves nothing. Two launches show on a host where both
have a living agent. An agent that arrives on another host cannot see that, so it waits a little for such news.

That wait is 10 s, and there is none in the first 10 s of a job that has had no round. The new launch fails if the
earlier one runs, has enough nodes for a round, still saves, or has members that another job uses. An earlier launch
that only waits for nodes gives way, and so does an agent that has lost its members and joins those of the new launch.

Agents on one host may have different arguments if all of them join before one takes part in a round. They can later be
restarted with the same arguments. But the later command counts as a separate launch if its agents alone reach the
maximum of --nnodes, or after 10 s the minimum.
"""

from __future__ import annotations

import dataclasses
import enum

SPREAD_SECONDS = 10.0  # The agents of one launch are expected within this time.


@dataclasses.dataclass(frozen=True)
class Agent:
    """What an agent says about itself. Agents of release 0.4.0 say nothing, so they are never separated."""

    command: str  # a hash
    incarnation: int = 0  # 0 until it has been admitted
    has_rival: bool = False  # It has found another launch on its host.
    is_survivor: bool = False  # It has outlived its members, and has started no workers since.
    # The reader finds these out:
    is_here: bool = False  # It lives, on the reader's host.
    is_earlier: bool = False  # It was admitted, or has arrived before the reader.


@dataclasses.dataclass(frozen=True)
class Job:
    min_nodes: int
    is_closed: bool = False
    is_giving_way: bool = False  # A new launch has closed it.
    is_running: bool = False
    has_workers: bool = False  # Workers of the last round may still live, and save.
    is_new: bool = True  # It has had no round, and its first agent came within SPREAD_SECONDS.
    # Each of these has incarnations.
    seats: frozenset[int] = frozenset()  # of the newest round
    present: frozenset[int] = frozenset()
    gone: frozenset[int] = frozenset()


@dataclasses.dataclass(frozen=True)
class Scene:
    """What an arriving agent sees."""

    command: str
    max_nodes: int
    others: list[Agent]
    job: Job
    is_known: bool = False  # The job has admitted this command before.
    companions: frozenset[str] = frozenset()  # the commands that have shared a host with it in this job
    has_guests: bool = False  # A job with another id would lose its members with this one.

    @property
    def strangers(self) -> list[Agent]:
        return [agent for agent in self.others if agent.command != self.command and not agent.has_rival]

    @property
    def rivals(self) -> list[Agent]:
        """The agents of another launch on this host. Until one has had a seat, they may be parts of one job."""
        alike = 1 + sum(agent.command == self.command for agent in self.others)
        # A job that has waited in vain for so long is no longer starting.
        enough = (
            self.max_nodes if self.job.is_new or self.job.seats else min(self.max_nodes, max(2, self.job.min_nodes))
        )
        return [
            agent
            for agent in self.strangers
            if agent.is_here and agent.is_earlier and agent.command not in self.companions
            if agent.is_survivor or agent.incarnation in self.job.seats or alike >= enough
        ]

    @property
    def has_rival_elsewhere(self) -> bool:
        return not self.is_known and any(agent.command == self.command and agent.has_rival for agent in self.others)

    @property
    def can_job_go_on(self) -> bool:
        known = self.job.present | self.job.gone
        joining = sum(agent.is_earlier and agent.incarnation not in known for agent in self.strangers)
        return self.job.is_running or len(self.job.present) + joining >= self.job.min_nodes


class Step(enum.Enum):
    JOIN = enum.auto()
    WAIT = enum.auto()
    CLOSE_OLD_LAUNCH = enum.auto()
    FAIL = enum.auto()


def next_step(scene: Scene, waited: float) -> Step:
    job, rivals, is_early = scene.job, scene.rivals, waited < SPREAD_SECONDS
    if job.is_closed:  # An old agent that has not heard of its end would join again when the run is reopened.
        must_wait = job.is_giving_way and any(agent.incarnation in job.gone for agent in scene.strangers)
        return Step.WAIT if must_wait else Step.JOIN
    if any(agent.is_survivor for agent in rivals):  # These members know nothing of its workers, so it decides.
        return Step.WAIT
    if not rivals and not scene.has_rival_elsewhere:
        is_in_doubt = not scene.is_known and not job.is_new and any(agent.incarnation for agent in scene.strangers)
        return Step.WAIT if is_in_doubt and is_early else Step.JOIN
    if any(agent.is_survivor for agent in scene.strangers) and not rivals and not job.is_running:
        return Step.JOIN  # A survivor gives way only in a round, which needs this agent.
    if scene.can_job_go_on or scene.has_guests:
        return Step.FAIL
    if job.has_workers:  # Most workers end within seconds.
        return Step.WAIT if is_early else Step.FAIL
    return Step.CLOSE_OLD_LAUNCH if rivals else Step.WAIT


class SurvivorStep(enum.Enum):
    START = enum.auto()
    WAIT = enum.auto()
    GIVE_WAY = enum.auto()


def survivor_step(command: str, others: list[Agent], waited: float) -> SurvivorStep:
    """For an agent that has outlived its members, and has its first seat with new ones. Its workers have ended."""
    old = {command, *(agent.command for agent in others if agent.is_survivor)}
    new = [agent for agent in others if agent.command not in old]
    if any(agent.is_here for agent in new):
        return SurvivorStep.GIVE_WAY
    return SurvivorStep.WAIT if new and waited < SPREAD_SECONDS else SurvivorStep.START
