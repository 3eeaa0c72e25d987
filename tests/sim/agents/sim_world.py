"""One run: a job and its faults, which all follow from a seed, and the checks."""

from __future__ import annotations

import collections
import dataclasses
import math
import random
from collections.abc import Callable, Sequence

import sim_faults
from rallypoint._agent.core.values import Round
from sim_agent import Agent
from sim_cluster import Message, SimCluster
from sim_node import RUN, Client
from sim_time import Clock, Process, Steps, sleep, wait
from sim_workers import Attempt, OnSigterm, Script, Worker

Fault = Callable[["World", Agent], Steps]
_INCIDENTS = ("random", "random", "hold", "hold", "renewal", "fence", "fence", "lease", "agreement", "move", "move")
_END_SECONDS = 400.0  # All agents must have ended so long after the last fault.
_RECOVERY_SECONDS = 30.0  # An agent has found the cluster again by then.
_REFREEZE_SECONDS = 0.35  # A worker runs so long after a foreign SIGCONT.


class Violation(Exception):
    def __init__(self, check: str, text: str) -> None:
        super().__init__(f"{check}: {text}")
        self.check = check


@dataclasses.dataclass(frozen=True)
class Plan:
    focus: str  # the kind of the first incident
    on_lost: str
    members: int
    agents: int
    workers_per_node: int
    max_restarts: int
    monitor_seconds: float
    config: Message
    script: Script
    incidents: int
    save_timeout: float = 60.0


def draw_plan(draw: random.Random) -> Plan:
    focus = draw.choice(_INCIDENTS)
    # A hold is the last defence only if a save is long, and the next round can do without its node.
    tests_hold, tests_save = focus in ("hold", "renewal"), focus in ("agreement", "move")
    min_nodes = draw.choice((1, 2, 2))
    max_nodes = min_nodes + draw.choice((0, 1))
    calls_should_save = draw.random() < (0.8 if tests_save else 0.4)
    script = Script(
        steps=40 if focus == "lease" else draw.choice((8, 16)),
        save_every=4 if tests_hold else 30 if focus == "lease" else 7,
        save_seconds=25.0 if focus == "renewal" else draw.choice((2.0, 10.0, 25.0)),
        is_sharded=draw.random() < 0.3,
        on_sigterm=draw.choice([OnSigterm.AGREES, *OnSigterm]),
        calls_should_save=calls_should_save,
        exits_after_save=calls_should_save and draw.random() < 0.25,
        notices_dead_peers=draw.random() < 0.5,
    )
    config = {"min_nodes": min_nodes, "max_nodes": max_nodes, "last_call_ms": 1000, "join_timeout_ms": 70_000}
    return Plan(
        focus=focus,
        on_lost="peers" if focus == "lease" else draw.choice(("stop", "stop", "stop", "peers", "continue")),
        members=draw.choice((1, 1, 3)),
        agents=max_nodes + draw.choice((0, 1) if tests_save else (0, 1, 1, 1)),
        workers_per_node=2 if max_nodes == 1 else draw.choice((1, 2)),
        max_restarts=draw.choice((0, 3, 3, 3)),
        monitor_seconds=draw.choice((0.1, 0.5, 5.0)),
        config={**config, "heartbeat_ms": draw.choice((12_000, 30_000))},
        script=script,
        incidents=draw.choice((1, 1, 2, 3)),
    )


def _is_saving(agent: Agent) -> bool:
    return any(worker.is_saving and worker.runs for worker in agent.workers)


class World:
    def __init__(self, cluster: SimCluster, seed: int) -> None:
        self.cluster, self.clock, self.random = cluster, Clock(), random.Random(seed)
        self.plan = draw_plan(self.random)
        self.trace = [str(self.plan)]
        self.counts: collections.Counter[str] = collections.Counter()
        self.clients: list[Client] = []
        self.agents: list[Agent] = []
        self.checkpoint = 0  # the step of the newest complete one
        self.has_model = False  # Rank 0 has written it after the last step.
        self.is_cancelled = False
        self._attempts: dict[int, Attempt] = {}
        self._faults: list[Fault] = []
        self._outage_until = -math.inf
        self._moves: dict[Agent, Attempt] = {}  # The signal to these agents must lose no step.
        self._nemesis = Process(self.clock)
        cluster.send("begin", seed, self.plan.members)
        self.operator = Client(self, True, {})

    def log(self, text: str) -> None:
        self.trace.append(f"{self.clock.now:7.2f} {text}")

    def count(self, situation: str) -> None:
        self.counts[situation] += 1

    def check(self, holds: object, name: str, text: str) -> None:
        if not holds:
            raise Violation(name, f"{text}, at {self.clock.now:.2f} s")

    def add_agent(self, name: str = "") -> None:
        self.agents.append(agent := Agent(self, name or f"n{len(self.agents)}"))
        agent.contact_at = self._outage_until
        self.log(f"{agent} starts")

    def attempt_of(self, round_: Round) -> Attempt:
        if round_.attempt not in self._attempts:
            self._attempts[round_.attempt] = Attempt(round_.attempt, round_.world_size, self.clock.now, self.checkpoint)
        return self._attempts[round_.attempt]

    # ---- the run ----

    def run(self) -> None:
        """Raises Violation."""
        main = self._nemesis.start(self._direct())
        deadline = self.clock.settle()
        while not main.has_ended:
            self.clock.now, events = self.cluster.run(deadline)
            for event in events:
                self.clients[event["agent"]].receive(event)
            deadline = self.clock.settle()
            self._check_holders()
            self._check_freezes()

    def _direct(self) -> Steps:
        for _ in range(self.plan.agents):
            self.add_agent()
            yield from sleep(self.random.uniform(0.0, 0.4))
        for number in range(self.plan.incidents):
            yield from self._make_incident(self.random.choice(_INCIDENTS) if number else self.plan.focus)
        yield from wait(lambda: len(self._nemesis.threads) == 1)
        yield from wait(lambda: not self._living_agents(), _END_SECONDS)
        self.check(not self._living_agents(), "every agent ends", ", ".join(map(str, self._living_agents())))
        state = (yield from self.operator.try_call("Jobs/Show", {"job": RUN}, 30.0)).get("job", {}).get("state")
        self.count(f"jobs that end as {state}")
        self.check(state != "JOB_SUCCEEDED" or self.has_model, "success", "the job has succeeded without a model")

    def _living_agents(self) -> list[Agent]:
        return [agent for agent in self.agents if agent.is_alive]

    def _make_incident(self, kind: str) -> Steps:
        """Random faults alone would seldom meet a hold, an agreement on a save, or frozen workers."""
        draw, ends, losses = self.random, sim_faults.ENDS_OF_ROUNDS, sim_faults.LOSSES_OF_CONTACT
        yield from sleep(draw.uniform(0.1, 8.0))
        if kind == "hold":
            yield from self._strike(ends, _is_saving)
            yield from self._strike(losses, lambda agent: agent.state.seat.end_cause is not None)
        elif kind == "renewal":
            yield from self._strike([sim_faults.fail_idle_worker], _is_saving)
            yield from self._strike([sim_faults.reset_and_cut], lambda agent: agent.state.hold.renewed_until)
        elif kind == "fence":
            yield from self._strike(losses)
            yield from self._strike(sim_faults.WHILE_FROZEN, lambda agent: agent.state.are_workers_frozen)
        elif kind == "lease":
            yield from self._strike([sim_faults.outage])
            yield from self._strike((*losses, *sim_faults.ALL), lambda agent: agent.state.fence.runs_on_lease)
        elif kind in ("agreement", "move"):
            yield from self._strike(sim_faults.PLANNED)
            if kind == "agreement":
                yield from self._strike(losses + ends, lambda agent: agent.state.save.under_way)
        for _ in range(draw.choice((1, 2, 3) if kind == "random" else (0, 0, 1))):
            yield from self._strike(sim_faults.ALL)

    def _strike(self, faults: Sequence[Fault], is_exposed: Callable[[Agent], object] = bool) -> Steps:
        """Waits a while for an exposed agent."""

        def exposed() -> list[Agent]:
            return [agent for agent in self._living_agents() if agent.have_workers() and is_exposed(agent)]

        yield from wait(lambda: exposed() or not self._living_agents(), 30.0)
        if pause := self.random.choice((0.0, 0.03, 0.5, 3.0)) * self.random.uniform(0.0, 2.0):
            yield from sleep(pause)
        if agents := exposed() or self._living_agents():
            agent, fault = self.random.choice(agents), self.random.choice(faults)
            self.log(f"fault: {fault.__name__}, {agent}")
            self._faults.append(fault)
            self._nemesis.start(fault(self, agent))
            yield from sleep(0.01)

    # ---- the checks ----

    def _check_holders(self) -> None:
        """Ranks can move between nodes, so no worker may run beside any of a later round."""
        running = [one for one in self.clock.processes if isinstance(one, Worker) and one.runs]
        new = max(running, key=lambda worker: worker.attempt.number, default=None)
        for old in running:
            if old.attempt is not new.attempt:
                self.check(exception := self._exception_for(old), "one holder", f"{old} runs beside {new}")
                self.counts[f"runs with two holders: {exception}"] = 1

    def _exception_for(self, old: Worker) -> str:
        """Returns why the manuals allow that both run, or nothing."""
        if self.plan.on_lost == "continue":
            return "on_lost=continue"
        if self.clock.now <= old.continued_at + _REFREEZE_SECONDS:
            return "a foreign SIGCONT"
        return ""

    def _is_troubled(self, agent: Agent) -> bool:
        return self.clock.now < agent.contact_at + _RECOVERY_SECONDS

    def _check_freezes(self) -> None:
        for worker in self.clock.processes:
            if isinstance(worker, Worker) and worker.is_stopped:
                self.check(self._is_troubled(worker.node), "no needless freeze", f"{worker} is frozen")

    def note_outage(self, until: float) -> None:
        self._outage_until = max(self._outage_until, until)
        for agent in self.agents:
            agent.contact_at = max(agent.contact_at, until)

    def note_freeze(self, worker: Worker) -> None:
        self.log(f"{worker} is frozen")
        by_hold = worker.node.state.hold.freezes
        self.count("freezes by the hold" if by_hold else "freezes by the fence")
        worker.freeze = "a freeze by the hold" if by_hold else "a freeze by the fence and the end of their round"

    def note_ending(self, worker: Worker) -> None:
        """Its agent signals or kills it."""
        agent = worker.node
        may_be_cut = self._is_troubled(agent) or agent.state.workers.is_told_to_stop or self.is_cancelled
        self.check(may_be_cut or not (worker.is_alive and worker.is_saving), "spared saves", f"{worker} is ended")

    def note_notice(self, agent: Agent) -> None:
        attempt = agent.workers[0].attempt if agent.workers else None
        if attempt is None or attempt.step >= self.plan.script.steps - 1 or agent.state.seat.end_cause is not None:
            return
        if sum(worker.runs and worker.calls > 0 for worker in attempt.workers) == attempt.size:
            self._moves[agent] = attempt

    def note_exit(self, agent: Agent) -> None:
        self.log(f"{agent} exits with {agent.exit_code}")
        if agent.exit_code == 0:
            # Without the cluster, an agent must believe workers that exit with 0 and have got no signal from it.
            have_ended = agent.workers and all(worker.exit_code == 0 for worker in agent.workers) and not agent.signal
            is_cut_off = have_ended and self._is_troubled(agent) and not agent.state.fence.is_round_over
            is_early = have_ended and agent.state.seat.end_cause is None and agent.workers[0].has_finished
            self.check(self.has_model or is_cut_off or is_early, "success", f"{agent} exits with 0")
        attempt = self._moves.get(agent)
        if attempt and set(self._faults) <= set(sim_faults.PLANNED):
            self.count("moves that must lose no step")
            self.check(self.checkpoint >= attempt.step, "no lost step", f"{agent} leaves after step {attempt.step}")
