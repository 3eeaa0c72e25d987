"""Torch's agent, with what torchrun.py, _agent/supervisor.py, failures.py and saves.py add to its steps."""

from __future__ import annotations

import math
import signal

from rallypoint._agent.core import events
from rallypoint._agent.core.roll_call import LEASE_SECONDS
from rallypoint._agent.core.values import Round
from rallypoint._agent.core.workers import BEFORE_STOP, Phase
from rallypoint.errors import RallypointError
from sim_ending import Ending
from sim_membership import AgentError, JoinTimedOut, Membership, NotNeeded, RunClosed
from sim_node import RUN, Node
from sim_time import Steps, sleep, wait
from sim_workers import Links, Worker

_SIGNAL_DELAY_SECONDS = 0.5
_FINISH_SECONDS = _EXIT_BARRIER_SECONDS = 300.0
_ERRORS = (AgentError, NotNeeded, RallypointError)


class _Signal(Exception):
    pass


class Agent(Node):
    def __init__(self, world, name: str) -> None:
        super().__init__(world, name)
        self.exit_code: int | None = None
        self.signal = 0
        self.contact_at = -math.inf  # the end of the last fault between it and the cluster
        self.ending: Ending | None = None
        self._membership = Membership(self)
        self._restarts_left = world.plan.max_restarts
        self._next_round: Round | None = None
        self._failures: list[tuple[Worker, float]] = []  # with their times
        self._is_reported = False
        self._main = self.start(self._launch())

    def interrupt(self, number: int) -> None:
        """Later signals are ignored."""
        if not self.signal:
            self.signal, self._main.exception = number, _Signal()

    def die(self) -> None:
        """Its guard kills the workers."""
        self.is_alive = False
        self.world.cluster.send("kill", self.index)
        for worker in self.workers if self.settings.is_fenced else ():
            worker.end(-signal.SIGKILL)

    def _launch(self) -> Steps:
        try:
            self.exit_code = yield from self._run_and_close()
        except _Signal:
            self.post(events.Interrupted(is_signal=True))
            yield from self._give_notice()
            self.post(events.ToldToStop())
            yield from self._stop_workers()
            if self.state.workers.phase != Phase.NEW:
                yield from self._membership.execute(self.state.outcome.leave_after_signal)
            self.exit_code = 1
        self.world.note_exit(self)
        self.die()

    def _run_and_close(self) -> Steps:
        try:
            has_succeeded = yield from self._run()
            exit_code, end = int(not has_succeeded), events.Shutdown(failure="" if has_succeeded else "a rank failed")
        except _ERRORS as error:
            exit_code = 0 if isinstance(error, NotNeeded) else 1
            end = events.Shutdown(error=repr(error), has_timed_out=isinstance(error, JoinTimedOut))
            self.post(events.Interrupted(is_signal=False))
            self.post(events.ToldToStop())
        yield from self._stop_workers()
        try:
            for decision in self.post(end):
                yield from self._membership.execute(decision)
        except RallypointError:
            pass
        yield from self._membership.stop()
        return exit_code

    def _run(self) -> Steps:
        """Returns whether the workers have succeeded."""
        yield from self._membership.open()
        yield from self._start_workers()
        while True:
            yield from sleep(self.world.plan.monitor_seconds)
            result = yield from self._monitor_workers()
            if result == "SUCCEEDED":
                yield from self._exit_barrier()
                yield from self._membership.check_success()
                return True
            if result == "FAILED" and not self._restarts_left:
                return False
            self._restarts_left -= result == "FAILED"
            if result == "FAILED" or self._nodes_waiting():
                yield from self._stop_workers()
                yield from self._start_workers()

    def _nodes_waiting(self) -> int:
        state = self.state
        waiting = state.nodes_waiting(self._next_round is not None)
        is_frozen = state.fence.frozen_since is not None and state.seat.end_cause is None
        if is_frozen and not waiting and not state.outcome.is_finishing and not state.outcome.has_left:
            self._membership.check_silence(self.clock.now - state.fence.frozen_since)
        return waiting

    # ---- start ----

    def _start_workers(self) -> Steps:
        membership, count = self._membership, self.world.plan.workers_per_node
        self.post(events.Joining())
        round_, self._next_round = self._next_round, None
        round_ = round_ or (yield from membership.join())
        while not (yield from membership.meet(round_)):
            round_ = yield from membership.join()
        attempt = self.world.attempt_of(round_)
        if self.settings.watches_outages:
            membership.watch_outages(attempt)
        self.post(events.WorkersStarting())
        self.workers = [Worker(self, attempt, round_.rank * count + local_rank) for local_rank in range(count)]
        self.links, self._failures, self._is_reported = Links(self, self.workers), [], False
        self.ending = Ending(self, membership)
        self.post(events.SavesOpened())
        self.post(events.WorkersStarted(count))
        for worker in self.workers:
            self.start(self._watch_worker(self.state.workers.starts, worker))

    # ---- failures ----

    def _watch_worker(self, start: int, worker: Worker) -> Steps:
        yield from wait(lambda: not worker.is_alive)
        if worker.exit_code == 0:
            yield from sleep(_SIGNAL_DELAY_SECONDS)
            if self.post(events.WorkerSucceeded(start)):
                yield from self._finish()
        elif worker.exit_code != -signal.SIGTERM and self.post(events.WorkerFailed(start)):
            if self.state.workers.phase not in (Phase.RUNNING, Phase.FAILED):  # The agent itself has ended it.
                return
            self._failures.append((worker, self.clock.now))
            yield from self._report_failure(self.try_call)

    def _report_failure(self, call) -> Steps:
        worker, failed_at = min(self._failures, key=lambda failure: failure[0].is_victim)
        number = self.state.seat.round.number
        if worker.is_victim:
            yield from wait(lambda: self.state.seat.end_cause is not None, failed_at + 1.0 - self.clock.now)
        state = self.state
        is_needless = self._is_reported or (worker.is_victim and state.seat.end_cause is not None)
        if is_needless or state.seat.newcomers or state.outcome.has_left:
            return
        age_us = int(1e6 * (self.clock.now - failed_at))
        failure = {"rank": worker.rank, "age_us": age_us, "is_consequence": worker.is_victim}
        request = {"run": RUN, "node": self.settings.name, "round": number, "reason": "failed", "failure": failure}
        try:
            self._is_reported |= bool((yield from call("Rendezvous/Fail", request)))
        except RallypointError:
            pass

    def _finish(self) -> Steps:
        if self.links.has_exit_after_save():
            return False
        return (yield from self._membership.finish(_FINISH_SECONDS, unless_notice=True))

    def _monitor_workers(self) -> Steps:
        if self.state.workers.phase == Phase.EXITED:
            return "HEALTHY"
        if failed := [worker for worker in self.workers if worker.exit_code]:
            self._failures = self._failures or [(failed[0], self.clock.now)]
            return (yield from self._handle_failure())
        if self.have_workers():
            return "HEALTHY"
        if not self.state.outcome.has_left:
            yield from sleep(_SIGNAL_DELAY_SECONDS)
        if (yield from self._finish()):
            return "SUCCEEDED"
        self.world.count("reruns after an exit with 0")
        self.post(events.WorkersMustRerun())
        return "HEALTHY"

    def _handle_failure(self) -> Steps:
        membership = self._membership
        yield from self._end_workers()
        self.post(events.WorkIsOver())
        is_excused = self.state.workers.failed_after_freeze or self.state.fence.was_just_frozen(self.clock.now)
        yield from self._report_failure(membership.call_patiently)
        if not is_excused and (yield from membership.is_to_blame()):
            if not self._restarts_left:
                self.post(events.RestartsUsedUp(f"{self} has used up its restarts"))
            return "FAILED"
        try:
            self._next_round = yield from membership.join()
        except RunClosed:
            return "FAILED"
        is_counted = self._next_round.follows_worker_failure and self._restarts_left and not is_excused
        return "FAILED" if is_counted else "HEALTHY"

    # ---- end ----

    def _end_workers(self) -> Steps:
        if self.have_workers():
            self.post(events.WorkersEnding(bool(self._failures)))
            yield from self.ending.end()

    def _stop_workers(self) -> Steps:
        self.post(events.WorkersEnding())
        yield from self._end_workers()
        if self.state.workers.phase in BEFORE_STOP:
            self.post(events.WorkersStopped())
            self.post(events.WorkersGone())
            self.links.close()

    def _exit_barrier(self) -> Steps:
        membership, round_ = self._membership, self.state.seat.round

        def is_needless() -> bool:
            return self.state.seat.end_cause is not None or membership.may_end()

        yield from membership.finish(_EXIT_BARRIER_SECONDS, unless_notice=False)
        self.post(events.WaitsAtExit(round_.rank == 0 and round_.nodes > 1))
        if (yield from wait(is_needless, _EXIT_BARRIER_SECONDS)) or (round_.rank and not membership.has_roll_calls):
            return
        try:
            while not (yield from wait(is_needless, 10.0)):
                answer = yield from membership.look_at_round(round_)
                if answer and answer["broken"] and not answer["interrupted"]:
                    yield from wait(lambda: self.state.seat.end_cause is not None, 5.0)
                    return
        except (RallypointError, AgentError):
            pass

    # ---- signals ----

    def _give_notice(self) -> Steps:
        if self.state.workers.phase not in BEFORE_STOP or self.state.outcome.has_left:
            return
        is_urgent = self.signal == signal.SIGINT
        if self.state.seat.end_cause is None:
            yield from self._save_first(is_urgent)
        if self.state.seat.end_cause is not None and not is_urgent:
            yield from self.ending.spare_planned_save()

    def _save_first(self, is_urgent: bool) -> Steps:
        state, deadline, answer = self.state, self.clock.now + self.settings.save_seconds, {}
        are_able = bool(state.save.under_way) or not self.links.refusal()
        can_save = not is_urgent and state.fence.frozen_since is None and are_able

        def send() -> Steps:
            request = {**self._membership.own, "saves": can_save}
            answer.update((yield from self.try_call("Rendezvous/Notice", request, key=True)))

        sender = self.start(send())
        yield from wait(lambda: sender.has_ended, (10.0 if can_save else 3.0) - state.outage.seconds(self.clock.now))
        save = answer.get("run", {}).get("save", {})
        if can_save and save.get("phase") in ("AGREEING", "SAVING"):
            self.post(events.SaveBegins(save["number"]))
            yield from self._wait_for_save(save["number"], deadline, math.inf)
            if self.state.seat.end_cause is None:
                self.post(events.SaveMissed())
        elif self.state.save.is_agreed and self._membership.has_roll_calls and not is_urgent:
            self.post(events.LeaveAfterSave())
            yield from self._wait_for_save(self.state.save.number, deadline, LEASE_SECONDS)

    def _wait_for_save(self, number: int, deadline: float, frozen_seconds_max: float) -> Steps:
        def is_over() -> bool:
            state, since = self.state, self.state.fence.frozen_since
            is_stuck = since is not None and self.clock.now - since >= frozen_seconds_max
            return max(state.save.under_way, default=0) < number or state.seat.end_cause is not None or is_stuck

        return wait(is_over, deadline - self.clock.now)
