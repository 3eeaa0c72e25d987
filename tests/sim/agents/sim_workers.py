"""A training script's workers, and the agent's links to their calls of should_save() (_agent/save_links.py)."""

from __future__ import annotations

import dataclasses
import enum
import math
import signal
from typing import TYPE_CHECKING

from rallypoint._agent.core import effects
from rallypoint._agent.core.roll_call import Call
from sim_time import Process, Steps, sleep, wait

if TYPE_CHECKING:
    from sim_node import Node

_SLICE_SECONDS = 0.5  # A freeze lets a worker gain so much time at most.
_COLLECTIVE_SECONDS = 60.0


class OnSigterm(enum.Enum):
    DIES = enum.auto()
    SAVES = enum.auto()  # Its handler saves and exits with 0.
    AGREES = enum.auto()  # All ranks save after the next step and exit with 0, as in Megatron.


class Link(enum.Enum):
    FREE = enum.auto()
    HELD = enum.auto()
    DUE = enum.auto()
    SAVING = enum.auto()
    SAVED = enum.auto()


@dataclasses.dataclass(frozen=True)
class Script:
    steps: int
    save_every: int
    save_seconds: float
    is_sharded: bool  # Otherwise rank 0 writes all of a checkpoint.
    on_sigterm: OnSigterm
    calls_should_save: bool
    exits_after_save: bool  # with 0, in place of saved()
    notices_dead_peers: bool  # as with gloo; NCCL waits for its timeout


@dataclasses.dataclass
class Attempt:
    """What the workers and agents of one round share."""

    number: int
    size: int
    began_at: float
    first_step: int
    workers: list[Worker] = dataclasses.field(default_factory=list)
    arrivals: dict[int, set[int]] = dataclasses.field(default_factory=dict)  # ranks, by step
    parts: dict[int, set[int]] = dataclasses.field(default_factory=dict)  # ranks that have saved, by step
    answers: dict[int, bool] = dataclasses.field(default_factory=dict)  # of should_save(), by step
    stop_step: float = math.inf  # for OnSigterm.AGREES
    step: int = 0  # the last one that all have made
    roll_calls: dict[int | str, Call] = dataclasses.field(default_factory=dict)  # rank 0's store


class _Exit(Exception):
    pass


class _Sigterm(Exception):
    pass


class Worker(Process):
    def __init__(self, node: Node, attempt: Attempt, rank: int) -> None:
        super().__init__(node.clock)
        self.node, self.attempt, self.rank = node, attempt, rank
        self.exit_code: int | None = None
        self.has_finished = False  # It has reached the end of its script.
        self.is_victim = False  # It has failed because of another rank.
        self.is_saving = False
        self.freeze = ""  # the last one in its save
        self.waits_since: float | None = None  # for other ranks
        self.steps = 0
        self.continued_at = -math.inf  # by another program than the agent
        self.link = Link.FREE
        self.is_cut_off = False  # from its agent
        self.calls = self.due_call = 0
        self._world, self._script, self._has_signal = node.world, node.world.plan.script, False
        self._main = self.start(self._run())
        attempt.workers.append(self)

    def __str__(self) -> str:
        return f"rank {self.rank} of attempt {self.attempt.number} on {self.node}"

    def end(self, exit_code: int) -> None:
        if self.is_alive:
            self.is_alive, self.exit_code = False, exit_code
            self._world.log(f"{self} ends with {exit_code}")

    def terminate(self) -> None:
        if not self._has_signal and self._script.on_sigterm != OnSigterm.AGREES:
            self._main.exception = _Sigterm()
        self._has_signal = True

    def _run(self) -> Steps:
        try:
            try:
                yield from self._train()
            except _Sigterm:
                if self._script.on_sigterm == OnSigterm.DIES:
                    raise _Exit(-signal.SIGTERM) from None
                self.waits_since = None
                yield from self._write()
            self.end(0)
        except _Exit as end:
            self.end(end.args[0])

    def _train(self) -> Steps:
        script, attempt = self._script, self.attempt
        for step in range(attempt.first_step + 1, script.steps + 1):
            yield from self._work(1.0)
            yield from self._reduce(step)
            self.steps += 1
            if step == attempt.stop_step:
                yield from self._save(step)
                return
            if script.calls_should_save and (yield from self._should_save(step)):
                yield from self._make_planned_save(step)
            elif step % script.save_every == 0:
                yield from self._save(step)
        if self.rank == 0:
            yield from self._write()
            self._world.has_model = True
        self.has_finished = True

    def _work(self, seconds: float) -> Steps:
        for _ in range(math.ceil(seconds / _SLICE_SECONDS)):
            yield from sleep(_SLICE_SECONDS)

    def _reduce(self, step: int) -> Steps:
        attempt, self.waits_since = self.attempt, self.clock.now
        arrivals = attempt.arrivals.setdefault(step, set())

        def is_peer_dead() -> bool:
            return any(not one.is_alive and one.rank not in arrivals and one.node.is_online for one in attempt.workers)

        def has_outcome() -> bool:
            return len(arrivals) == attempt.size or (self._script.notices_dead_peers and is_peer_dead())

        if (yield from wait(lambda: self.node.is_online, _COLLECTIVE_SECONDS)):
            arrivals.add(self.rank)
            attempt.stop_step = min(attempt.stop_step, step if self._has_signal else math.inf)
            yield from wait(lambda: has_outcome() and self.node.is_online, _COLLECTIVE_SECONDS)
        if len(arrivals) < attempt.size:
            self.is_victim = True
            raise _Exit(1)
        attempt.step, self.waits_since = max(attempt.step, step), None

    def _write(self) -> Steps:
        self.is_saving, self.freeze = True, ""
        yield from self._work(self._script.save_seconds * self._world.random.uniform(0.3, 1.0))
        self.is_saving = False
        if self.freeze and self.node.state.seat.end_cause is not None:
            self._world.count(f"saves completed after {self.freeze}")

    def _save(self, step: int) -> Steps:
        if self.rank == 0 or self._script.is_sharded:
            yield from self._write()
        (parts := self.attempt.parts.setdefault(step, set())).add(self.rank)
        if len(parts) == self.attempt.size:
            self._world.checkpoint = step
            self._world.log(f"the checkpoint of step {step} is complete")

    def _should_save(self, step: int) -> Steps:
        yield from self._wait_for_agent(Link.HELD)
        self.calls += 1
        answer = self.link == Link.DUE and self.calls == self.due_call
        is_same = self.attempt.answers.setdefault(step, answer) == answer
        self._world.check(is_same, "one step", f"should_save() returns {answer} only for {self}, at step {step}")
        return answer

    def _make_planned_save(self, step: int) -> Steps:
        self.link = Link.SAVING
        self._world.count("planned saves of a worker")
        yield from self._save(step)
        if self._script.exits_after_save:
            raise _Exit(0)
        self.link = Link.SAVED
        yield from self._wait_for_agent(Link.SAVED)

    def _wait_for_agent(self, link: Link) -> Steps:
        yield from wait(lambda: self.link != link or self.is_cut_off or not self.node.is_alive)
        if self.link != Link.FREE and (self.is_cut_off or not self.node.is_alive):
            raise _Exit(1)


class Links:
    """Executes the effects of planned saves for the workers of one start."""

    def __init__(self, node: Node, workers: list[Worker]) -> None:
        self.is_closed = self.is_stopping = False
        self._node, self._workers, self._round = node, workers, node.state.seat.round

    def close(self) -> None:
        self.is_closed = True
        for worker in self._workers:
            worker.is_cut_off = True

    def ranks(self, link: Link) -> set[int]:
        return {one.rank for one in self._workers if one.link == link and one.is_alive and not self.is_closed}

    def refusal(self) -> str:
        if self.is_closed or self.is_stopping:
            return "the workers are being stopped"
        return "" if all(one.is_alive and one.calls for one in self._workers) else "a rank cannot save"

    def has_exit_after_save(self) -> bool:
        return any(map(_has_exited_after_save, self._workers))

    def hold(self, task: effects.HoldWorkers) -> Steps:
        if refusal := self.refusal():
            return effects.Offer(refusal=refusal)
        for worker in self._workers:
            worker.link = Link.HELD
        yield from wait(lambda: not any(one.is_alive and one.is_stopped for one in self._workers), task.seconds)
        if not all(worker.runs for worker in self._workers):
            return effects.Offer(refusal="a rank did not answer")
        return effects.Offer(max(worker.calls for worker in self._workers))

    def release(self, effect: effects.ReleaseWorkers) -> None:
        for worker in self._workers:
            if worker.link == Link.HELD:
                worker.link, worker.due_call = Link.DUE if effect.call else Link.FREE, effect.call

    def await_saving(self, task: effects.AwaitSaving) -> Steps:
        return self._wait(lambda: any(worker.link != Link.DUE for worker in self._workers), task.deadline)

    def await_saved(self, task: effects.AwaitSaved) -> Steps:
        have_all = yield from self._wait(lambda: all(map(_has_saved, self._workers)), task.deadline)
        return effects.Saved(have_all, has_exit=self.has_exit_after_save())

    def resume(self, task: effects.ResumeWorkers) -> Steps:
        def let_go() -> bool:
            has_failed = any(worker.exit_code for worker in self._workers)
            if not (self.is_stopping or has_failed or self._node.state.seat.is_over(self._round)):
                for worker in self._workers:
                    worker.link = Link.FREE if worker.link == Link.SAVED else worker.link
            return all(worker.link == Link.FREE or not worker.is_alive for worker in self._workers)

        if not (task.unless_exited and self.has_exit_after_save()):
            yield from wait(lambda: self.is_closed or let_go())
        return self.has_exit_after_save()

    def _wait(self, condition, deadline: float) -> Steps:
        def is_hopeless() -> bool:
            return self.is_closed or any(not one.is_alive and not _has_saved(one) for one in self._workers)

        is_decided = yield from wait(lambda: is_hopeless() or condition(), deadline - self._node.clock.now)
        return is_decided and not is_hopeless()


def _has_exited_after_save(worker: Worker) -> bool:
    return worker.link == Link.SAVING and worker.exit_code == 0


def _has_saved(worker: Worker) -> bool:
    return worker.link == Link.SAVED or _has_exited_after_save(worker)
