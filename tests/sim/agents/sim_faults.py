"""The faults of a run. Each is a thread of the world."""

from __future__ import annotations

import math
import signal
from typing import TYPE_CHECKING

from sim_agent import Agent
from sim_node import RUN
from sim_time import Steps, sleep
from sim_workers import OnSigterm

if TYPE_CHECKING:
    from sim_world import World

_GUARD_CHECK_SECONDS = 0.15  # as in _agent/processes.py
# They lie around the limits of holds, fences, heartbeats and joins.
_DURATIONS = (1.0, 3.0, 6.0, 12.0, 25.0, 40.0, 90.0)


def _duration(world: World) -> float:
    return round(world.random.choice(_DURATIONS) * world.random.uniform(0.7, 1.3), 2)


def fail_worker(world: World, agent: Agent) -> Steps:
    if workers := [worker for worker in agent.workers if worker.is_alive]:
        world.random.choice(workers).end(1)
    yield from ()


def fail_idle_worker(world: World, _: Agent) -> Steps:
    workers = [one for agent in world.agents for one in agent.workers if one.is_alive and not one.is_saving]
    if workers:
        world.random.choice(workers).end(1)
    yield from ()


def kill(world: World, agent: Agent) -> Steps:
    agent.die()
    yield from _replace(world, agent)


def lose_machine(world: World, agent: Agent) -> Steps:
    agent.offline_until = math.inf
    world.cluster.cut(agent.index, math.inf)
    for worker in agent.workers:
        worker.end(-signal.SIGKILL)
    yield from kill(world, agent)


def _replace(world: World, agent: Agent) -> Steps:
    """A scheduler may start the agent again, or another node."""
    if world.random.random() < 0.7:
        yield from sleep(world.random.uniform(0.5, 10.0))
        world.add_agent(agent.settings.name if world.random.random() < 0.5 else "")


def sigterm(world: World, agent: Agent) -> Steps:
    """A script that calls should_save() defers a signal to every process."""
    world.note_notice(agent)
    agent.interrupt(signal.SIGTERM)
    script = world.plan.script
    if not script.calls_should_save and script.on_sigterm != OnSigterm.DIES and world.random.random() < 0.5:
        for worker in agent.workers:
            worker.terminate()
    yield from _replace(world, agent)


def sigint(world: World, agent: Agent) -> Steps:
    agent.interrupt(signal.SIGINT)
    yield from _replace(world, agent)


def cut(world: World, agent: Agent, is_offline: bool = False) -> Steps:
    """The node loses the cluster, but still reaches the other nodes."""
    until = world.clock.now + _duration(world)
    world.log(f"{agent} is cut off until {until:.2f}")
    world.cluster.cut(agent.index, until)
    agent.contact_at = max(agent.contact_at, until)
    agent.offline_until = until if is_offline else min(until, agent.offline_until)
    yield from sleep(until - world.clock.now)


def isolate(world: World, agent: Agent) -> Steps:
    return cut(world, agent, is_offline=True)


def reset_and_cut(world: World, agent: Agent) -> Steps:
    """The cluster takes the closed connection for a sign of death, and so waits least."""
    world.cluster.send("reset", agent.index)
    return cut(world, agent)


def pause_agent(world: World, agent: Agent, is_machine: bool = False) -> Steps:
    if agent.is_stopped:
        return
    until, reports = round(world.clock.now + _duration(world), 2), []
    world.log(f"{agent} stands still until {until:.2f}")
    world.cluster.pause(agent.index, until)
    agent.is_stopped, agent.contact_at = True, max(agent.contact_at, until)
    workers = [worker for worker in agent.workers if worker.is_alive]
    for worker in workers:
        worker.is_paused = is_machine
    yield from sleep(_GUARD_CHECK_SECONDS)
    while not is_machine and agent.settings.is_fenced and world.clock.now + _GUARD_CHECK_SECONDS < until:
        yield from sleep(_GUARD_CHECK_SECONDS)
        if any(worker.is_alive for worker in workers) and (not reports or any(worker.runs for worker in workers)):
            reports.append(world.clock.now)
            for worker in workers:
                worker.is_stopped = True
    yield from sleep(until - world.clock.now)
    agent.is_stopped = False
    for worker in workers:
        worker.is_paused = False
    if reports:
        agent.start(agent.ending.continue_after_stop(workers, reports[0]))


def pause_machine(world: World, agent: Agent) -> Steps:
    return pause_agent(world, agent, is_machine=True)


def sigcont(world: World, _: Agent) -> Steps:
    """Slurm and systemd send it."""
    for worker in (worker for agent in world.agents for worker in agent.workers):
        if worker.is_alive and worker.is_stopped and not worker.is_paused:
            world.count("foreign SIGCONTs")
            worker.is_stopped, worker.continued_at = False, world.clock.now
    yield from ()


def outage(world: World, _: Agent) -> Steps:
    """Takes all members away, or one."""
    members = range(world.plan.members)
    members = members if world.random.random() < 0.7 else [world.random.choice(members)]
    how, seconds = world.random.choice(("crash", "stall")), _duration(world)
    world.log(f"{how} of members {list(members)} for {seconds} s")
    world.note_outage(world.clock.now + seconds)
    for member in members:
        world.cluster.send("member", member, how)
    yield from sleep(seconds)
    for member in members:
        world.cluster.send("member", member, "run")


def ask_for_save(world: World, _: Agent) -> Steps:
    yield from world.operator.try_call("Rendezvous/Save", {"run": RUN}, key=True)


def add_node(world: World, _: Agent) -> Steps:
    world.add_agent()
    yield from ()


def cancel(world: World, _: Agent) -> Steps:
    world.is_cancelled = True
    yield from world.operator.try_call("Jobs/Move", {"job": RUN, "to": "JOB_CANCELLED"}, key=True)


PLANNED = (sigterm, sigterm, ask_for_save, add_node)  # These lose no work.
ENDS_OF_ROUNDS = (fail_worker, fail_worker, kill, lose_machine, sigterm, sigterm, sigint, add_node, ask_for_save)
LOSSES_OF_CONTACT = (cut, isolate, *[reset_and_cut] * 3, pause_agent, pause_machine, outage, outage)
WHILE_FROZEN = (sigcont, sigcont, sigterm, fail_worker, pause_agent)
ALL = (*ENDS_OF_ROUNDS, *LOSSES_OF_CONTACT, sigcont, cancel, cancel)
