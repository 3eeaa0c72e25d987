"""Supervision of the workers of torch's agent.

Torch tells a rendezvous handler nothing about workers. So the Supervisor wraps these methods of one agent object:

    _rendezvous         is repeated if the round ends while the agents exchange their ranks
    _start_workers      puts the new workers under the fence and the guard, and watches for the first failure
    _monitor_workers    finds the first failure; hides those that another node caused, so that they cost no restart;
                        tells the cluster that this node has finished, or hides an exit that a signal has caused
    _stop_workers       kills frozen and stopped workers, which cannot react to SIGTERM
    _shutdown           does the same; after a signal it first lets the workers save, and leaves when they have ended
    _exit_barrier       waits for the other nodes
"""

from __future__ import annotations

import contextlib
import functools
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from .._torch_versions import agent_api, rendezvous_api
from .blocked import has_shutdown_timeout
from .failures import Failures
from .hangs import Diagnosis
from .hooks import WorkerHooks
from .log_folders import LogFolders
from .membership import Membership, Round, log
from .processes import WorkerProcesses, descendants
from .round_setup import RoundSetup
from .saves import Saves
from .steps import Steps
from .worker import Worker

Method = Callable[..., Any]
_WRAPPED = ("_rendezvous", "_start_workers", "_monitor_workers", "_stop_workers", "_shutdown", "_exit_barrier")
_SIGNAL_DELAY_SECONDS = 0.5  # A scheduler may signal the agent this much later than its workers.
_FINISH_SECONDS = 300.0


def is_signal(error: BaseException | None) -> bool:
    return isinstance(error, (agent_api().SignalException, KeyboardInterrupt))


class Supervisor:
    def __init__(
        self, agent: Any, membership: Membership, setup: RoundSetup, diagnosis: Diagnosis | None, saves: Saves
    ) -> None:
        self.agent = agent
        self.final_failure: str | None = None  # set when the workers have failed and no restart is left
        self.next_round: Round | None = None  # was joined after a failure, before torch asked for it
        self.can_freeze = False  # All workers are processes of this machine.
        self._steps = Steps(membership, diagnosis) if diagnosis else None
        self.hooks: list[WorkerHooks] = [*filter(None, (LogFolders(membership), diagnosis, self._steps, saves))]
        self._membership, self._setup, self._diagnosis, self._saves = membership, setup, diagnosis, saves
        self._workers: list[Worker] = []
        self._must_rerun = False  # All workers have exited with 0, but their work is not finished.
        self._lock = threading.Lock()  # protects the next five fields
        self._processes = WorkerProcesses()
        self._is_stopping = False
        self._failures = Failures(membership, [])
        self._failed_after_freeze = False
        self._unfinished = 0  # workers that have not exited with 0
        self._originals = {name: vars(agent)[name] for name in _WRAPPED if name in vars(agent)}
        for name in _WRAPPED:
            setattr(agent, name, functools.partial(getattr(self, name), getattr(agent, name)))
        membership.on_fence_change = self._apply_fence

    def detach(self) -> None:
        """Restores the agent. Without the reference cycle, its store is freed as soon as torch drops it."""
        self._processes.kill_frozen()
        for hook in self.hooks:
            hook.close()
        for name in _WRAPPED:
            vars(self.agent).pop(name, None)
        vars(self.agent).update(self._originals)
        self.agent = None

    def _apply_fence(self) -> None:
        with self._lock:
            if self._membership.frozen_since is None:
                self._processes.resume()
                return
            self._processes.freeze()
            if self._is_stopping:
                self._processes.kill_frozen()

    # ---- start ----

    def _rendezvous(self, original: Method, group: Any) -> None:
        while True:
            try:
                original(group)
                return
            except RuntimeError:  # Torch's store errors are of this type, its rendezvous errors are not.
                if not self._membership.wait_for_round_end(5.0):
                    raise

    @contextlib.contextmanager
    def leaving_on_sigterm(self) -> Iterator[None]:
        """Covers the first rendezvous. Torch installs its signal handlers only when it starts workers."""
        is_main = threading.current_thread() is threading.main_thread()
        if not is_main or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
            yield
            return

        def leave_and_exit(*_: object) -> None:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            self._membership.leave_after_signal()
            signal.raise_signal(signal.SIGTERM)
            raise SystemExit(128 + signal.SIGTERM)  # The first process of a container survives the signal.

        signal.signal(signal.SIGTERM, leave_and_exit)
        try:
            yield
        finally:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    def _start_workers(self, original: Method, group: Any) -> Any:
        with contextlib.ExitStack() as contexts:
            for hook in self.hooks:
                contexts.enter_context(hook.starting(self.agent, group))
            ids = original(group)
        context = getattr(self.agent, "_pcontext", None)
        # The ids of another kind of agent need not be processes of this machine.
        own = list(context.pids().values()) if context else descendants(os.getpid())[1:]
        pids = {local_rank: pid for local_rank, pid in ids.items() if pid in own}
        processes, self.can_freeze = WorkerProcesses(pids.values()), len(pids) == len(ids)
        workers = [self._worker(context, group, local_rank, pid) for local_rank, pid in pids.items()]
        failures = Failures(self._membership, workers, kills_blocked=not has_shutdown_timeout(self.agent))
        with self._lock:
            self._processes, self._is_stopping, self._failures = processes, False, failures
            self._failed_after_freeze, self._unfinished = False, len(ids)
        self._workers, self._must_rerun = workers, False
        self._apply_fence()
        for watcher in (self._diagnosis, self._steps):
            if watcher is not None:
                watcher.watch(workers)
        for worker in workers:
            arguments = (processes, failures, worker)
            threading.Thread(target=self._watch_worker, args=arguments, name="rallypoint-worker", daemon=True).start()
        if pids and self._membership.is_fenced:
            try:
                processes.start_guard(self._membership.keeps_seat_after_stop)
            except OSError as error:
                log.warning("run %s: the workers will survive if this agent is killed: %s", self._membership.run, error)
        for hook in self.hooks:
            hook.started(self.agent, pids)
        return ids

    def _worker(self, context: Any, group: Any, local_rank: int, pid: int) -> Worker:
        error_file, output = (getattr(context, name, {}).get(local_rank) or "" for name in ("error_files", "stderrs"))
        folder = self._diagnosis.folder if self._diagnosis else ""
        return Worker(group.workers[local_rank].global_rank, pid, folder, error_file, output)

    # ---- failures ----

    def _watch_worker(self, processes: WorkerProcesses, failures: Failures, worker: Worker) -> None:
        """Reports a failure at once. By the time torch polls, the workers of all nodes may have failed."""
        round_number = self._membership.round.number
        try:
            end = os.waitid(os.P_PID, worker.pid, os.WEXITED | os.WNOWAIT)  # Torch collects the process.
        except OSError:  # Torch was faster.
            return
        assert end is not None
        exit_code = end.si_status if end.si_code == os.CLD_EXITED else -end.si_status
        self._saves.note_exit(round_number, worker.rank, exit_code)
        if exit_code == 0:
            self._note_success(processes)
        if exit_code in (0, -signal.SIGTERM, -signal.SIGINT):  # The agent may be about to get the same signal.
            return
        with self._lock:
            was_frozen = self._membership.was_just_frozen()
            if processes is not self._processes or (self._is_stopping and was_frozen):
                return
            if not self._is_stopping:
                self._is_stopping, self._failed_after_freeze = True, was_frozen
            processes.kill_frozen()
        if failures.note_exit(worker, exit_code):
            failures.report(patiently=False)

    def _note_success(self, processes: WorkerProcesses) -> None:
        """Reports this node's success without waiting for torch, which polls only every 5 s in old versions."""
        time.sleep(_SIGNAL_DELAY_SECONDS)  # A worker that exits with 0 on SIGTERM has not finished its work.
        with self._lock:
            if processes is not self._processes or self._is_stopping or self._membership.stopped_first:
                return
            self._unfinished -= 1
            if self._unfinished or self._setup.has_older_agents:
                return
        if self._membership.end_cause is None and not self._membership.newcomers:
            self._finish()

    def _report_last_steps(self) -> None:
        if self._steps is not None:
            self._steps.report_last_steps()

    def _finish(self) -> bool:
        """Call it when all workers have exited with 0. Returns False if they must run again."""
        self._report_last_steps()
        if self._saves.must_rerun():
            return False
        return self._setup.has_older_agents or self._membership.finish(_FINISH_SECONDS, self._saves.reruns)

    def _poll(self, original: Method, group: Any) -> Any:
        """Polls like torch, but a worker that has raised may end by itself before the others are stopped."""
        api, failures, context = agent_api(), self._failures, getattr(self.agent, "_pcontext", None)
        if context is None:
            return original(group)
        close = context.close

        def settle_and_close(*arguments: Any, **named: Any) -> None:
            failures.settle()
            close(*arguments, **named)

        context.close = settle_and_close  # Torch calls it as soon as one worker has failed.
        try:
            result = original(group)
            if result.state == api.WorkerState.HEALTHY:
                if self._membership.end_cause is None:
                    return result
                failures.settle()
                result = original(group)
        finally:
            del context.close
        first = failures.first
        if result.state not in (api.WorkerState.HEALTHY, api.WorkerState.SUCCEEDED) or first is None:
            return result
        close()  # The worker that has raised takes too long to exit, or one has exited with 0 too early.
        local_rank = next(worker.local_rank for worker in group.workers if worker.global_rank == first.worker.rank)
        failure = api.ProcessFailure(local_rank, first.worker.pid, 1, first.worker.error_file)
        return api.RunResult(state=api.WorkerState.FAILED, failures={first.worker.rank: failure})

    def _monitor_workers(self, original: Method, group: Any) -> Any:
        api, membership = agent_api(), self._membership
        if self._must_rerun:
            return api.RunResult(state=api.WorkerState.HEALTHY)  # Torch restarts them when the round has ended.
        ended = [worker.rank for worker in self._workers if not worker.is_alive()]
        result = self._poll(original, group)
        if result.state == api.WorkerState.SUCCEEDED:
            ended = [worker.global_rank for worker in group.workers]
            if self._saves.reruns and not membership.has_left:
                time.sleep(_SIGNAL_DELAY_SECONDS)
        if result.state in (api.WorkerState.HEALTHY, api.WorkerState.SUCCEEDED):
            for rank in ended:  # Torch may have collected them before _watch_worker saw their exit codes.
                self._saves.note_exit(membership.round.number, rank, 0)
        if result.state == api.WorkerState.SUCCEEDED and not self._finish():
            self._must_rerun = True
            return api.RunResult(state=api.WorkerState.HEALTHY)
        has_restarts = self.agent._remaining_restarts > 0
        if result.state == api.WorkerState.UNHEALTHY and not has_restarts:
            membership.leave("its workers are unhealthy", 30.0)
        if result.state != api.WorkerState.FAILED:
            return result
        is_excused = self._failed_after_freeze or membership.was_just_frozen()
        self._failures.note_result({rank: (one.exitcode, one.error_file) for rank, one in result.failures.items()})
        self._failures.report(patiently=True)
        self._report_last_steps()
        if not is_excused and membership.is_to_blame():
            if not has_restarts:
                self.final_failure = self._failures.final_text()
            return result
        try:
            self.next_round = membership.join()
        except rendezvous_api().RendezvousClosedError as error:
            log.error("%s", error)
            return result
        # As with torch's own backends, a worker's failure counts on each node whose workers fail with it.
        if self.next_round.follows_worker_failure and has_restarts and not is_excused:
            return result
        return api.RunResult(state=api.WorkerState.HEALTHY)  # Torch calls num_nodes_waiting() next.

    # ---- end ----

    def _stop_workers(self, original: Method, *arguments: Any, **named: Any) -> None:
        with self._lock:
            self._is_stopping = True
            self._failures.close()
            self._processes.kill_frozen()
        for hook in self.hooks:
            hook.stopping()
        original(*arguments, **named)
        self._processes.stop_guard()
        for hook in self.hooks:
            hook.stopped()

    def _shutdown(self, original: Method, *arguments: Any, **named: Any) -> None:
        error = sys.exc_info()[1]
        if error is not None and self._membership.end_cause is None:
            self._membership.stopped_first = True
        if is_signal(error):
            self._saves.give_notice(getattr(error, "sigval", signal.SIGINT))
        # The node keeps its seat meanwhile, because its workers may need the store for a last checkpoint.
        self._stop_workers(original, *arguments, **named)
        if is_signal(error):
            self._membership.leave_after_signal()

    def _exit_barrier(self, original: Method) -> None:
        if self.agent.get_worker_group().state != agent_api().WorkerState.SUCCEEDED:
            return  # PyTorch 1.13 also waits after a failure, but the other nodes end only when the run is closed.
        membership, seconds = self._membership, self.agent._exit_barrier_timeout
        deadline = time.monotonic() + seconds
        if self._setup.has_older_agents:
            original()  # They wait there.
        self.agent._in_exit_barrier = True  # Torch's health check then expects no sign of life from workers.
        membership.finish(max(seconds, 30.0), unless_notice=False)
        if membership.wait_for_round_end(deadline - time.monotonic()) or not self._setup.serves_others:
            return
        log.warning("run %s: this node has finished; it serves MASTER_PORT until all others have", membership.run)
        with contextlib.suppress(rendezvous_api().RendezvousConnectionError):
            while not membership.wait_for_round_end(10.0):
                answer = membership.call_patiently(
                    "Rendezvous/Watch", {"run": membership.run, "round": membership.round.number}
                )
                if answer["broken"]:
                    return
