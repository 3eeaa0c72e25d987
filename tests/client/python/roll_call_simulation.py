"""A seeded simulation of one round whose agents follow the real rule of the roll call.

The session's fence has its own simulation, and is taken as right: the cluster gives up only an agent that is dead or
suspended. The guard freezes the workers of a paused agent. Messages of the store are lost, repeated and reordered.
"""

import dataclasses
import enum
import math
import random
from collections.abc import Callable

from rallypoint._agent.core.roll_call import Call, RollCall, Tally, Work

TICK_SECONDS = 0.25
TICKS = 480


class Finding(enum.Enum):
    OUTLIVES_OUTAGE = "all workers run after 30 s without the cluster"
    CONTINUES = "the round goes on with the cluster after that"
    FINISHES = "an agent hears that all have finished"
    FINISHES_EARLY = "it hears that while a worker has not"
    RELAUNCH = "a cluster with its data replaces a round whose agents have all died"
    EXCEPTION = (
        "all agents were cut off in the last 10.5 s, and a round without any of them overlaps with their workers"
    )
    EXCEPTION_IF_EMPTY = "the same, in a cluster that has lost its data"
    SECOND_HOLDER = "any other overlap"


@dataclasses.dataclass(frozen=True)
class Design:
    roll_call: type[RollCall] = RollCall
    tally: type[Tally] = Tally
    demands_survivor: bool = False


@dataclasses.dataclass
class Agent:
    rank: int
    rule: RollCall
    notice_seconds: float  # from the last contact to the first arrival
    fence_seconds: float
    work: Work = Work.RUNNING
    heard_at: float = 0.0
    joins_at: float = math.inf
    paused_until: float = 0.0  # infinite if it is dead
    cut_from_cluster_until: float = 0.0
    cut_from_store_until: float = 0.0
    cut_off_at: float = -math.inf  # the last time
    has_joined: bool = False


class Simulation:
    def __init__(self, seed: int, design: Design) -> None:
        self.design, self.random = design, random.Random(seed)
        nodes, uniform = self.random.randint(1, 4), self.random.uniform
        self.agents = [Agent(rank, design.roll_call(), uniform(1, 2.5), uniform(2.5, 8)) for rank in range(nodes)]
        self.min_nodes, self.spares = self.random.randint(1, nodes), self.random.choice([0, 0, 1, nodes])
        self.fault_chance, self.late_chance = self.random.choice([0.005, 0.03]), self.random.choice([0, 0.02, 0.3])
        self.now = self.cluster_away_until = 0.0
        self.is_broken = self.is_empty = self.has_new_round = self.has_survivor = False
        self.arrivals, self.tally = [Call(0, Work.RUNNING)] * nodes, design.tally(0, nodes)
        self.messages: list[tuple[float, Callable[[], None]]] = []
        self.findings: set[Finding] = set()

    def run(self) -> set[Finding]:
        for tick in range(TICKS):
            self.now = tick * TICK_SECONDS
            if tick == 4:
                self.begin_outage()
            if self.random.random() < self.fault_chance:
                self.inject_fault()
            for agent in self.agents:
                if self.now >= agent.paused_until:
                    self.step_agent(agent)
            messages, self.messages = self.messages, [one for one in self.messages if one[0] > self.now]
            for due_at, deliver in messages:
                if due_at <= self.now:
                    deliver()
            if self.now >= self.cluster_away_until:
                self.step_cluster()
            self.check()
        return self.findings

    def begin_outage(self) -> None:
        kind, until = self.random.choice(["down", "empty", "partition"]), self.now + self.random.uniform(1, 70)
        if kind != "partition":
            self.cluster_away_until = until
        self.is_empty |= kind == "empty"
        for agent in self.agents:
            agent.cut_from_cluster_until = until + self.random.choice([0, 0, 1, 30])

    def inject_fault(self) -> None:
        agent, until = self.random.choice(self.agents), self.now + self.random.uniform(0.5, 25)
        kind = self.random.choice(
            ["outage", "cut", "heal", "store", "store", "pause", "pause", "kill", "fail", "finish"]
        )
        if kind == "outage":
            self.begin_outage()
        elif kind in ("cut", "heal"):
            agent.cut_from_cluster_until = until if kind == "cut" else 0.0
        elif kind == "store":
            agent.cut_from_store_until = until
        elif kind in ("pause", "kill"):
            agent.paused_until = max(agent.paused_until, until if kind == "pause" else math.inf)
        elif agent.work == Work.RUNNING:
            agent.work = Work.ENDED if kind == "fail" else Work.FINISHED

    def is_suspended(self, agent: Agent) -> bool:
        return self.now - agent.heard_at >= agent.fence_seconds

    def step_agent(self, agent: Agent) -> None:
        if self.now >= max(self.cluster_away_until, agent.cut_from_cluster_until):
            self.is_broken |= self.is_empty or agent.work == Work.ENDED
            if not self.is_broken:
                agent.heard_at = self.now
            elif self.random.random() < 0.3:  # It may first wait for the others, or ask other members.
                agent.work, agent.joins_at = max(agent.work, Work.ENDED), agent.rule.withdraw()
            agent.has_joined = agent.work == Work.ENDED and self.now >= agent.joins_at
        has_noticed = self.now - agent.heard_at >= agent.notice_seconds
        if has_noticed and (arrival := agent.rule.attend(self.now, agent.work)):
            agent.cut_off_at = self.now
            self.send(agent, lambda: self.take_arrival(agent, arrival))

    def send(self, agent: Agent, deliver: Callable[[], None]) -> None:
        if self.now >= agent.cut_from_store_until:
            delay = self.random.uniform(0, 20) if self.random.random() < self.late_chance else 0.0
            self.messages.append((self.now + delay, deliver))

    def take_arrival(self, agent: Agent, arrival: Call) -> None:
        first = self.agents[0]
        if self.now < first.paused_until:
            return
        self.arrivals[agent.rank] = arrival
        if first.rule.arrival and first.rule.arrival.number != self.tally.number:
            self.tally = self.design.tally(first.rule.arrival.number, len(self.agents))
        for rank in list(self.tally.missing):
            self.tally.count(rank, self.arrivals[rank])
        result = self.tally.result() or first.rule.result
        self.send(agent, lambda: self.take_result(agent, result))

    def take_result(self, agent: Agent, result: Call) -> None:
        if self.now >= agent.paused_until:
            agent.rule.hear(self.now, result)
        elif agent.paused_until < math.inf:
            self.messages.append((agent.paused_until, lambda: self.take_result(agent, result)))

    def step_cluster(self) -> None:
        agents = self.agents
        are_all_back = all(self.now >= max(agent.paused_until, agent.cut_from_cluster_until) for agent in agents)
        has_ended = self.is_empty or self.has_new_round or any(agent.rule.has_withdrawn for agent in agents)
        if are_all_back and not has_ended:  # An interrupted round goes on.
            self.is_broken = False
            return
        self.is_broken |= any(map(self.is_suspended, agents))
        if not self.is_broken or any(agent.work == Work.RUNNING and not self.is_suspended(agent) for agent in agents):
            return
        survivors = sum(agent.has_joined for agent in agents)
        is_refused = self.design.demands_survivor and not survivors and not self.is_empty
        if survivors + self.spares >= self.min_nodes and not is_refused:
            self.has_new_round = True
            self.has_survivor |= survivors > 0
            if not survivors and not self.is_empty and all(agent.paused_until == math.inf for agent in agents):
                self.findings.add(Finding.RELAUNCH)

    def has_running_workers(self, agent: Agent) -> bool:
        if agent.work != Work.RUNNING or self.now < agent.paused_until:
            return False
        return not self.is_suspended(agent) or agent.rule.has_lease(self.now - TICK_SECONDS)  # The freeze is late.

    def check(self) -> None:
        agents, found = self.agents, self.findings
        running = list(map(self.has_running_workers, agents))
        if self.has_new_round and any(running):
            exception = Finding.EXCEPTION_IF_EMPTY if self.is_empty else Finding.EXCEPTION
            is_exception = not self.has_survivor and all(self.now - agent.cut_off_at <= 10.5 for agent in agents)
            found.add(exception if is_exception else Finding.SECOND_HOLDER)
        elif all(running) and len(agents) > 1:
            if all(self.now - agent.heard_at >= 30 for agent in agents):
                found.add(Finding.OUTLIVES_OUTAGE)
            elif Finding.OUTLIVES_OUTAGE in found and all(agent.heard_at == self.now for agent in agents):
                found.add(Finding.CONTINUES)
        if any(agent.rule.result.work == Work.FINISHED for agent in agents):
            is_true = all(agent.work == Work.FINISHED for agent in agents)
            found.add(Finding.FINISHES if is_true else Finding.FINISHES_EARLY)
