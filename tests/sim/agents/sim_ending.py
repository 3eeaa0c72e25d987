"""Ends the workers of one start with the real ending_rule.decide(), as _agent/ending.py and outlook.py do."""

from __future__ import annotations

import dataclasses

from rallypoint._agent.core import events
from rallypoint._agent.core.hold import Hold
from rallypoint._agent.core.values import JobEnd
from rallypoint._agent.ending_rule import Action, Cause, NextRound, Situation, WorkerState, decide, reason_to_spare
from sim_membership import Membership
from sim_node import RUN, Node
from sim_time import Steps, wait
from sim_workers import Link, Worker

_CAUSES = {"WORKER_FAILED": Cause.FAILURE, "NODE_LOST": Cause.FAILURE, "NODE_LEFT": Cause.NODE_LEFT}
_LOOK_SECONDS = 0.1
_ASK_SECONDS = 0.5
_BLOCKED_SECONDS = 1.5
_FAILURE_REPORT_SECONDS = 2.5


class Ending:
    def __init__(self, node: Node, membership: Membership) -> None:
        self._node, self._membership, self._clock = node, membership, node.clock
        self._workers, self._links, self._round = node.workers, node.links, node.state.seat.round
        self._timed_at: float | None = None
        self._running_seconds = self._frozen_seconds = self._ask_at = 0.0
        self._first_steps: dict[int, int] = {}  # by rank
        self._states: dict[int, WorkerState] = {}
        self._due: dict[int, Action] = {}
        self._cause: Cause | None = None
        self._next_round = NextRound.FOLLOWS

    def spare(self) -> Steps:
        if self._timed_at is None:
            yield from self._continue_frozen_save()
        while not self._due and (actions := (yield from self._decide(None))):
            if Action.WAIT in actions.values():
                yield from self._pause()
            else:
                self._due = actions

    def spare_planned_save(self) -> Steps:
        while self._links.ranks(Link.SAVING) and Action.WAIT in (yield from self._decide(None)).values():
            yield from self._pause()

    def end(self) -> Steps:
        yield from self.spare()
        for worker in self._workers:
            if worker.is_stopped:
                self._node.kill(worker)
        self._links.is_stopping, signalled_at = True, self._seconds()
        due, self._due = self._due, {}
        self._act(due)
        while self._node.have_workers():
            yield from self._pause()
            self._act((yield from self._decide(signalled_at)))
        self._node.post(events.WorkersGone())

    def continue_after_stop(self, frozen: list[Worker], since: float) -> Steps:
        """The guard has frozen these workers while the agent was stopped."""
        node = self._node
        node.post(events.AgentWasStopped(since))
        if may_continue := (yield from self._membership.keeps_seat_after_stop()) or (yield from self._may_complete()):
            node.post(events.AgentWasStopped(since))
        node.release([one for one in frozen if not (may_continue and one in node.frozen)], may_continue)

    def _continue_frozen_save(self) -> Steps:
        if self._node.state.fence.frozen_since is not None:
            yield from self._may_complete()

    def _may_complete(self) -> Steps:
        node, state = self._node, self._node.state
        if state.seat.end_cause is None or not state.may_get_hold or state.workers.is_told_to_stop:
            return False
        if not (any(one.is_alive and one.is_saving for one in self._workers) or self._saw_save() or state.hold.reason):
            return False
        node.post(events.SaveIsFrozen())
        while node.state.hold.tries_left:  # Another thread may ask again meanwhile.
            yield from wait(lambda: not node.state.hold.tries_left)
        return node.state.hold.may_complete_save

    def _saw_save(self) -> bool:
        return any(state.save for state in self._states.values())

    def _hold(self) -> Hold:
        return self._node.state.hold_for_ending(self._saw_save())

    def _seconds(self) -> float:
        before, self._timed_at = self._timed_at, self._clock.now
        if before is None:
            self._first_steps = {worker.rank: worker.steps for worker in self._workers}
        elif self._hold() == Hold.EXPIRED:
            self._frozen_seconds += self._timed_at - before
        else:
            self._running_seconds += self._timed_at - before
        return self._running_seconds

    def _pause(self) -> Steps:
        return wait(lambda: not self._node.have_workers(), _LOOK_SECONDS)

    def _decide(self, signalled_at: float | None) -> Steps:
        node, seconds = self._node, self._seconds()
        if self._hold() == Hold.EXPIRED:
            yield from self._continue_frozen_save()
        if node.have_workers() and not node.state.workers.is_told_to_stop and node.state.fence.frozen_since is None:
            yield from self._refresh_outlook()
            if node.state.hold.state != Hold.EXPIRED:
                self._states = {one.rank: self._look(one, signalled_at) for one in self._workers if one.is_alive}
        saved, workers = self._links.ranks(Link.SAVED), node.state.workers
        states = {
            one.rank: dataclasses.replace(self._states.get(one.rank, WorkerState()), has_saved=one.rank in saved)
            for one in self._workers
            if one.is_alive
        }
        own_cause = Cause.FAILURE if workers.has_failed_here and not node.state.seat.newcomers else Cause.PLANNED
        situation = Situation(
            cause=Cause.TOLD_TO_STOP if workers.is_told_to_stop else self._cause or own_cause,
            next_round=self._next_round,
            hold=self._hold(),
            has_failed_here=workers.has_failed_here,
            seconds=seconds,
            signalled_at=signalled_at,
            frozen_seconds=self._frozen_seconds,
            save_seconds=node.settings.save_seconds,
            grace_seconds=workers.grace_seconds,
        )
        reason = max((reason_to_spare(situation, state) for state in states.values()), default="")
        is_early = workers.has_failed_here and seconds < _FAILURE_REPORT_SECONDS
        node.post(events.WorkersSpared("" if is_early else reason))
        return decide(situation, states)

    def _look(self, worker: Worker, signalled_at: float | None) -> WorkerState:
        if worker.is_stopped:
            return self._states.get(worker.rank, WorkerState(has_stopped_work=True))
        waits = worker.waits_since is not None
        return WorkerState(
            save="writes a checkpoint" if worker.is_saving else "",
            is_announced=worker.link == Link.SAVING,
            waits=waits,
            trains_on=worker.steps - self._first_steps[worker.rank] >= 3,
            is_blocked=waits and signalled_at is not None and self._running_seconds >= signalled_at + _BLOCKED_SECONDS,
        )

    def _refresh_outlook(self) -> Steps:
        node = self._node
        if node.state.seat.end_cause is None or self._clock.now < self._ask_at or self._cause == Cause.TOLD_TO_STOP:
            return
        answer = yield from node.try_call("Rendezvous/Describe", self._membership.brief, 2.0)
        self._ask_at = self._clock.now + _ASK_SECONDS
        if not answer:
            return
        run, ended = answer["run"], answer.get("ended") or {}
        if is_known := int(ended.get("round", 0)) == self._round.number:
            self._cause = _CAUSES.get(ended["kind"], Cause.PLANNED)
        lacks_nodes = is_known and answer["nodes_present"] < run["config"]["min_nodes"]
        self._next_round = NextRound.LACKS_NODES if lacks_nodes else NextRound.FOLLOWS
        if run["state"] == "CLOSED":
            self._next_round = NextRound.NONE
            job = (yield from node.try_call("Jobs/Show", {"job": RUN}, 2.0)).get("job", {})
            if (state := job.get("state", "").removeprefix("JOB_")) in ("FAILED", "CANCELLED"):
                node.post(events.JobEnded(JobEnd(RUN, state, job["cause"])))
            if state == "CANCELLED":
                self._cause = Cause.TOLD_TO_STOP

    def _act(self, actions: dict[int, Action]) -> None:
        for worker in self._workers:
            action = actions.get(worker.rank, Action.WAIT) if worker.is_alive else Action.WAIT
            if action == Action.SIGNAL:
                self._node.world.note_ending(worker)
                worker.terminate()
            elif action != Action.WAIT:
                self._node.kill(worker)
