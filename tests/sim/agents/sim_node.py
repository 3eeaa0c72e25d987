"""An agent's process: a real core, and what _agent/driver.py and _agent/processes.py do with its effects."""

from __future__ import annotations

import itertools
import math
import signal
from collections.abc import Callable
from typing import TYPE_CHECKING

from rallypoint._agent.core import effects, events
from rallypoint._agent.core import step as core
from rallypoint._agent.core.values import Settings
from rallypoint._agent.membership import news_of
from rallypoint.errors import RallypointError, error_of
from sim_cluster import Message
from sim_time import Process, Steps, sleep, wait
from sim_workers import Links, Worker

if TYPE_CHECKING:
    from sim_world import World

RUN = "job"
_CALL_SECONDS = 10.0  # the client's default


class Client(Process):
    """A process with a connection to the cluster."""

    def __init__(self, world: World, is_fenced: bool, join: Message) -> None:
        super().__init__(world.clock)
        self.world, self.index = world, len(world.clients)
        self._numbers = itertools.count(1)
        self._answers: dict[int, Message] = {}
        world.clients.append(self)
        world.cluster.open(self.index, is_fenced, join)

    def receive(self, event: Message) -> None:
        self._answers[event["id"]] = event

    def call(self, method: str, request: Message, timeout: float | None = None, key: bool | str = False) -> Steps:
        number = next(self._numbers)
        key = f"{self.index}-{number}" if key is True else key or ""
        self.world.cluster.call(self.index, number, method, request, timeout or _CALL_SECONDS, key)
        yield from wait(lambda: number in self._answers)
        event = self._answers.pop(number)
        if error := event.get("error"):
            self.world.log(f"{self}: {method}: {error['text']}")
            raise error_of(error["code"], error["text"], error.get("reason", ""))
        return event["answer"]

    def try_call(self, method: str, request: Message, timeout: float | None = None, key: bool = False) -> Steps:
        """Returns nothing after an error."""
        try:
            return (yield from self.call(method, request, timeout, key))
        except RallypointError:
            return {}


class Node(Client):
    def __init__(self, world: World, name: str) -> None:
        plan, incarnation = world.plan, len(world.clients)
        is_fenced = plan.on_lost != "continue"
        node = {"name": name, "incarnation": incarnation, "local_world_size": plan.workers_per_node}
        traits = {"runs_with_peers": plan.on_lost == "peers"}
        super().__init__(world, is_fenced, {"run": RUN, "node": node, "config": plan.config, "traits": traits})
        self.settings = Settings(
            RUN,
            name,
            incarnation,
            is_fenced=is_fenced,
            watches_outages=plan.on_lost != "stop",
            min_nodes=plan.config["min_nodes"],
            join_seconds=plan.config["join_timeout_ms"] / 1000,
            save_seconds=plan.save_timeout,
        )
        self.state = core.State(self.settings)
        self.workers: list[Worker] = []
        self.links: Links | None = None
        self.frozen: list[Worker] = []  # by this process
        self.offline_until = 0.0  # Until then it reaches no other node.
        self.start(self._tick())

    def __str__(self) -> str:
        return f"{self.settings.name}#{self.index}"

    @property
    def is_online(self) -> bool:
        return self.clock.now >= self.offline_until

    def have_workers(self) -> bool:
        return any(worker.is_alive for worker in self.workers)

    def receive(self, event: Message) -> None:
        if news := event.get("news"):
            self.post(news_of(news))
        else:
            super().receive(event)

    def post(self, event: events.Event) -> list[effects.Decision]:
        self.state, todo = core.step(self.state, event, self.clock.now)
        if isinstance(event, events.News):
            self.world.log(f"{self}: news {event.what}: {event.text}")
        elif not isinstance(event, (events.Tick, events.Done, events.WorkersSpared, events.Attend)):
            self.world.log(f"{self}: {event}")
        for effect in todo:
            self._execute(effect)
        return [effect for effect in todo if isinstance(effect, effects.Decision)]

    def _execute(self, effect: effects.Effect) -> None:
        if isinstance(effect, effects.Log):
            self.world.log(f"{self} logs: {effect.text}")
        elif isinstance(effect, effects.Freeze):
            self._freeze()
        elif isinstance(effect, (effects.Thaw, effects.KillFrozen)):
            frozen, self.frozen = self.frozen, []
            self.release(frozen, may_continue=isinstance(effect, effects.Thaw))
        elif isinstance(effect, effects.ReleaseWorkers):
            self.links.release(effect)
        elif isinstance(effect, effects.CutOffWorkers):
            self.links.close()
        elif isinstance(effect, effects.Task):
            self.start(self._run_task(effect, self.links))
        else:
            assert isinstance(effect, (effects.Decision, effects.SetOutageFlag)), effect

    def _freeze(self) -> None:
        self.frozen = [worker for worker in self.workers if worker.is_alive]
        for worker in self.frozen:
            if not worker.is_stopped:
                self.world.note_freeze(worker)
            worker.is_stopped = True

    def release(self, workers: list[Worker], may_continue: bool) -> None:
        for worker in workers:
            if may_continue:
                self.world.log(f"{worker} continues")
                worker.is_stopped = False
            else:
                self.kill(worker)

    def kill(self, worker: Worker) -> None:
        self.world.note_ending(worker)
        worker.end(-signal.SIGKILL)

    def _run_task(self, task: effects.Task, links: Links | None) -> Steps:
        try:
            if isinstance(task, effects.Call):
                result = yield from self.call(task.method, dict(task.request), task.timeout, task.needs_key)
            else:
                result = yield from _LINK_TASKS[type(task)](links, task)
        except RallypointError as error:
            self.post(events.Done(task, error=error))
        else:
            self.post(events.Done(task, result))

    def _tick(self) -> Steps:
        """All nodes tick at the same times, which saves exchanges with the cluster's process."""
        while True:
            yield from wait(lambda: self.state.needs_ticks)
            yield from sleep(core.TICK_SECONDS - math.fmod(self.clock.now + 1e-9, core.TICK_SECONDS))
            self.post(events.Tick(self.have_workers()))


_LINK_TASKS: dict[type, Callable[..., Steps]] = {
    effects.HoldWorkers: Links.hold,
    effects.AwaitSaving: Links.await_saving,
    effects.AwaitSaved: Links.await_saved,
    effects.ResumeWorkers: Links.resume,
}
