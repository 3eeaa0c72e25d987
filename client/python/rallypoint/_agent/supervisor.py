"""Supervision of the workers of torch's agent.

Torch tells a rendezvous handler nothing about workers. So the Supervisor wraps these steps of one agent through
torch_adapter.py, and turns them into events for core/:

    the rendezvous    is repeated if the round ends while the agents exchange their ranks
    the start         puts the new workers under the fence and the guard, and watches for the first failure
    each poll         finds the first failure; hides those that another node caused, so that they cost no restart;
                      tells the cluster that this node has finished, or hides an exit that a signal has caused
    each stop         leaves the workers to ending.py
    the shutdown      does the same; after a signal it first lets the workers save, and leaves when they have ended
    the exit barrier  waits for the other nodes, and fails if the job does
"""

from __future__ import annotations

import contextlib
import os
import secrets
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from .._torch_versions import rendezvous_api
from .._worker.compat import read_compat
from ..errors import RallypointError
from .core import effects, events
from .core.roll_call import Work
from .core.workers import BEFORE_ENDING, BEFORE_STOP, Phase
from .driver import start_thread
from .ending import Ending, Limits
from .failures import Failures
from .hangs import Diagnosis, environment_lock
from .hooks import WorkerHooks
from .leaving import Leaving
from .leftovers import Leftovers
from .log_folders import LogFolders
from .membership import Membership, Round, log
from .processes import WorkerProcesses, descendants
from .restarts import restart_hooks
from .round_setup import RoundSetup
from .save_links import SaveLinks
from .saves import Saves, ignoring_repeats
from .steps import Steps
from .torch_adapter import Feature, Method, TorchAgent, failed_result, healthy_result, signal_of
from .worker import Worker

_SIGNAL_DELAY_SECONDS = 0.5  # A scheduler may signal the agent this much later than its workers.
_FINISH_SECONDS = 300.0
_MARK_VARIABLE = "RALLYPOINT_WORKERS"  # By it, leftovers.py knows the processes of one round.
_EXIT_POLL_SECONDS = 0.25
_NEWS_SECONDS = 5.0


class Supervisor:
    def __init__(
        self,
        agent: TorchAgent,
        membership: Membership,
        leaving: Leaving,
        setup: RoundSetup,
        options: dict[str, Any],
        on_left_after_signal: Callable[[int], None],
    ) -> None:
        """`options` are the checked keys of --rdzv_conf."""
        self._agent, self._membership, self._setup, self._core = agent, membership, setup, membership.core
        self._leaving, self._on_left_after_signal = leaving, on_left_after_signal
        self._next_round: Round | None = None  # was joined after a failure, before torch asked for it
        self._max_restarts: int = agent.group.spec.max_restarts
        times = membership.settings.save_seconds, agent.shutdown_seconds, agent.has_shutdown_timeout()
        self._limits = Limits(*times, self._max_restarts > 0, read_compat())
        self._saves = Saves(membership)
        diagnosis = Diagnosis(membership, options.get("suspect_after")) if options.get("diagnosis", True) else None
        self._diagnosis, self._steps = diagnosis, Steps(membership, diagnosis) if diagnosis else None
        self._callers_error = sys.exc_info()[1]  # A program may launch the agent in an `except` block.
        self._workers: list[Worker] = []
        self._exit_codes: list[tuple[Worker, int]] = []  # of the workers that had failed before torch's last poll
        self._ending: Ending | None = None
        self._sees_close = False  # Torch lets the Ending act first wherever it would end these workers.
        self._processes = WorkerProcesses()
        self._failures = Failures(membership, [])
        agent.wrap(Feature.RANK_EXCHANGE, self._rendezvous)
        agent.wrap(Feature.SUPERVISION, self._start_workers)
        agent.wrap(Feature.EXCUSES, self._monitor_workers)
        agent.wrap(Feature.STOP, self._stop_workers)
        agent.wrap(Feature.NOTICE, self._shutdown)
        agent.wrap(Feature.EXIT, self._exit_barrier)
        self._hooks: list[WorkerHooks] = [*filter(None, (LogFolders(membership), diagnosis, self._steps, self._saves))]
        self._hooks += restart_hooks(agent, membership, options)
        self._core.execute_with(effects.Freeze, self._freeze)
        self._core.execute_with(effects.Thaw, lambda _: self._processes.resume())
        self._core.execute_with(effects.KillFrozen, lambda _: self._processes.kill_frozen())
        self._core.observe_workers_with(self._have_workers)

    @property
    def has_next_round(self) -> bool:
        return self._next_round is not None

    def take_next_round(self) -> Round | None:
        round_, self._next_round = self._next_round, None
        return round_

    def close(self) -> None:
        self._release_workers()
        for hook in self._hooks:
            hook.close()

    def _freeze(self, _: effects.Freeze) -> None:
        self._processes.adopt(self._saves.script_pids())
        self._processes.freeze()

    def _have_workers(self) -> bool:
        return self._ending is not None and self._ending.have_workers()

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
    def leaving_on_signals(self, numbers: Iterable[int]) -> Iterator[None]:
        """Covers the first rendezvous. Torch installs its signal handlers only when it starts workers."""
        pid = os.getpid()

        def leave_and_exit(number: int, _: object) -> None:
            if os.getpid() == pid:
                self._leave_after_signal(number)
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
            raise SystemExit(128 + number)  # The first process of a container survives the signal.

        with contextlib.ExitStack() as handlers:
            for number in numbers if threading.current_thread() is threading.main_thread() else ():
                if signal.getsignal(number) == signal.SIG_DFL:
                    handlers.callback(signal.signal, number, signal.signal(number, leave_and_exit))
            yield

    def _start_workers(self, original: Method, group: Any) -> Any:
        self._note_stop()
        with environment_lock, contextlib.ExitStack() as contexts:
            mark = os.environ[_MARK_VARIABLE] = secrets.token_hex(8)
            contexts.callback(os.environ.pop, _MARK_VARIABLE, None)
            for hook in self._hooks:
                contexts.enter_context(hook.starting(self._agent, group))
            ids = original(group)
        own = self._agent.worker_pids() or descendants(os.getpid())[1:]
        pids = {local_rank: pid for local_rank, pid in ids.items() if pid in own}
        processes = WorkerProcesses(pids.values())
        workers = [self._worker(group, local_rank, pid) for local_rank, pid in pids.items()]
        is_last_restart = self._max_restarts > 0 and self._agent.restarts_left == 0
        failures = Failures(self._membership, workers, is_last_restart)
        self._processes, self._failures, self._workers, self._exit_codes = processes, failures, workers, []
        leftovers = Leftovers(pids.values(), f"{_MARK_VARIABLE}={mark}")
        self._ending = Ending(self._membership, workers, processes, leftovers, self._saves, self._limits)
        self._core.post(events.WorkersStarted(len(ids), self._agent.shutdown_seconds, len(pids) == len(ids)))
        self._sees_close = self._agent.call_before_close(self._end_workers)
        if pids and self._membership.settings.is_fenced:  # Until then, the workers would survive this agent.
            try:
                processes.start_guard(self._ending.may_continue_after_stop)
            except OSError as error:
                log.warning("run %s: the workers will survive if this agent is killed: %s", self._membership.run, error)
        for watcher in (self._diagnosis, self._steps):
            if watcher is not None:
                watcher.watch(workers)
        for worker in workers:
            start_thread(
                "worker", self._watch_worker, self._core.state.workers.starts, self._saves.links, failures, worker
            )
        for hook in self._hooks:
            hook.started(self._agent, pids)
        return ids

    def _worker(self, group: Any, local_rank: int, pid: int) -> Worker:
        error_file, output = self._agent.error_file(local_rank), self._agent.error_output(local_rank)
        folder = self._diagnosis.folder if self._diagnosis else ""
        return Worker(group.workers[local_rank].global_rank, pid, folder, error_file, output)

    # ---- failures ----

    def _watch_worker(self, start: int, links: SaveLinks | None, failures: Failures, worker: Worker) -> None:
        """Reports a failure at once. By the time torch polls, the workers of all nodes may have failed."""
        try:
            end = os.waitid(os.P_PID, worker.pid, os.WEXITED | os.WNOWAIT)  # Torch collects the process.
        except OSError:  # Torch was faster.
            return
        assert end is not None
        exit_code = end.si_status if end.si_code == os.CLD_EXITED else -end.si_status
        if links is not None:
            links.note_exit(worker.rank, exit_code)
        if exit_code == 0:
            time.sleep(_SIGNAL_DELAY_SECONDS)  # A worker that exits with 0 on SIGTERM has not finished its work.
            if self._core.post(events.WorkerSucceeded(start, may_finish=not self._needs_torch_barrier())):
                self._finish()
        elif exit_code in (-signal.SIGTERM, -signal.SIGINT):  # The agent may be about to get the same signal.
            return
        elif self._core.post(events.WorkerFailed(start)) and failures.note_exit(worker, exit_code):
            failures.report(patiently=False)

    def _needs_torch_barrier(self) -> bool:
        """That barrier uses the store, which ends when the last node has finished."""
        return self._setup.lacks_job or not self._agent.has(Feature.EXIT)

    def _report_last_steps(self) -> None:
        if self._steps is not None:
            self._steps.report_last_steps()

    def _finish(self) -> bool:
        """Call it when all workers have exited with 0. Returns False if they must run again."""
        self._report_last_steps()
        if self._saves.must_rerun():
            return False
        return self._needs_torch_barrier() or self._leaving.finish(_FINISH_SECONDS, self._membership.settings.reruns)

    def _poll(self, original: Method, group: Any) -> Any:
        """Polls like torch, but a worker that has raised may end by itself before the others are stopped."""
        self._exit_codes = [(worker, code) for worker in self._workers if (code := worker.exit_code())]
        self._saves.expect_signal({worker.rank: worker.pid for worker, _ in self._exit_codes})
        # If the workers are functions, torch's poll itself signals the others.
        if self._exit_codes and not (self._sees_close and isinstance(group.spec.entrypoint, str)):
            self._failures.settle()
            self._spare_workers()
            self._kill_before_signal()
        result = original(group)
        if not self._sees_close:
            return result
        if result.state.name == "HEALTHY":
            if self._membership.end_cause is None:
                return result
            self._failures.settle()
            result = original(group)
        first = self._failures.first
        if result.state.name not in ("HEALTHY", "SUCCEEDED") or first is None:
            return result
        self._agent.close_workers()  # The worker that has raised takes too long to exit, or one has exited too early.
        local_rank = next(worker.local_rank for worker in group.workers if worker.global_rank == first.worker.rank)
        return failed_result(first.worker.rank, local_rank, first.worker.pid, first.worker.error_file)

    def _monitor_workers(self, original: Method, group: Any) -> Any:
        membership = self._membership
        if membership.state.workers.phase == Phase.EXITED:
            return healthy_result()  # Torch restarts them when the round has ended.
        ended = [worker.rank for worker in self._workers if not worker.is_alive()]
        result = self._poll(original, group)
        if result.state.name == "SUCCEEDED":
            ended = [worker.global_rank for worker in group.workers]
            if membership.settings.reruns and not membership.has_left:
                time.sleep(_SIGNAL_DELAY_SECONDS)
        if result.state.name in ("HEALTHY", "SUCCEEDED") and (links := self._saves.links):
            for rank in ended:  # Torch may have collected them before _watch_worker saw their exit codes.
                links.note_exit(rank, 0)
        if result.state.name == "SUCCEEDED" and not self._finish():
            self._core.post(events.WorkersMustRerun())
            return healthy_result()
        has_restarts = bool(self._agent.restarts_left)
        if result.state.name == "UNHEALTHY" and not has_restarts:
            self._leaving.leave("its workers are unhealthy", 30.0)
        if result.state.name != "FAILED":
            return result
        if not any(worker.is_alive() for worker in self._workers):
            self._core.post(events.WorkIsOver())
        is_excused = membership.state.workers.failed_after_freeze or membership.was_just_frozen()
        self._failures.note_result({rank: (one.exitcode, one.error_file) for rank, one in result.failures.items()})
        self._failures.report(patiently=True)
        self._report_last_steps()
        self._end_leftovers()
        if not is_excused and membership.is_to_blame():
            if not has_restarts:
                self._core.post(events.RestartsUsedUp(self._final_cause()))
            return result
        try:
            self._next_round = membership.join()
        except rendezvous_api().RendezvousClosedError as error:
            log.error("%s", error)
            return result
        # As with torch's own backends, a worker's failure counts on each node whose workers fail with it.
        if self._next_round.follows_worker_failure and has_restarts and not is_excused:
            return result
        return healthy_result()  # Torch calls num_nodes_waiting() next.

    def _final_cause(self) -> str:
        name, failure = self._membership.name, self._failures.final_text()
        if self._max_restarts:
            return f"node {name} has used up --max_restarts={self._max_restarts}: {failure}"
        return f"node {name} may not restart its workers (--max_restarts=0): {failure}"

    # ---- end ----

    def _spare_workers(self) -> None:
        """Waits for saves. The other nodes learn of a failure meanwhile."""
        self._failures.close()
        if self._ending is None or not any(worker.is_alive() for worker in self._workers):
            return
        if self._core.state.workers.phase in BEFORE_ENDING:
            start_thread("exits", self._report_exits, self._ending, self._failures)
        self._core.post(events.WorkersEnding(bool(self._exit_codes) or self._failures.first is not None))
        self._ending.spare()

    def _report_exits(self, ending: Ending, failures: Failures) -> None:
        """Torch has seen a failure, but its poll returns only when the other workers have ended."""
        time.sleep(2 * _SIGNAL_DELAY_SECONDS)
        has_signal = self._core.state.workers.is_told_to_stop or self._core.state.workers.stopped_first
        if ending is self._ending and not has_signal and any(worker.is_alive() for worker in self._workers):
            failures.note_result({worker.rank: (code, worker.error_file) for worker, code in self._exit_codes})
            failures.report(patiently=False)

    def _kill_before_signal(self) -> None:
        if self._ending is not None:
            self._ending.kill_before_signal()

    def _end_workers(self, number: int, grace_seconds: float) -> None:
        """Torch is about to signal the workers. It does so as soon as one has failed, and when all have finished."""
        assert self._ending is not None
        if signal_of(sys.exc_info()[1]):
            self._core.post(events.ToldToStop())
        else:
            self._failures.settle()
        self._spare_workers()
        if any(worker.is_alive() for worker in self._workers):
            self._ending.end(number, grace_seconds)
        else:  # A script may have outlived its shell.
            self._ending.kill_before_signal(number)

    def _stop_workers(self, original: Method, *arguments: Any, **named: Any) -> None:
        self._core.post(events.WorkersEnding())
        self._spare_workers()  # Torch ends its health check before it signals the workers.
        if not self._sees_close:
            self._kill_before_signal()
        original(*arguments, **named)
        self._end_leftovers()
        self._note_stop()

    def _end_leftovers(self) -> None:
        """What a finished script has left running is its own business."""
        if self._ending is not None and self._core.state.outcome.work != Work.FINISHED:
            self._ending.end_leftovers()

    def _note_stop(self) -> None:
        if self._core.state.workers.phase in BEFORE_STOP:
            self._core.post(events.WorkersStopped())
            self._release_workers()
            for hook in self._hooks:
                hook.stopped()

    def _release_workers(self) -> None:
        self._core.post(events.WorkersGone())
        self._processes.stop_guard()

    def _shutdown(self, original: Method, *arguments: Any, **named: Any) -> None:
        error = sys.exc_info()[1]
        number = signal_of(error)
        if error is not None and error is not self._callers_error:
            self._core.post(events.Interrupted(is_signal=bool(number)))
            if number and self._ending is not None:
                self._saves.give_notice(number, self._ending.spare_planned_save)
            self._core.post(events.ToldToStop())
        # The node keeps its seat meanwhile, because its workers may need the store for a last checkpoint.
        self._stop_workers(original, *arguments, **named)
        if number:
            self._leave_after_signal(number)

    def _leave_after_signal(self, number: int) -> None:
        with ignoring_repeats(number):
            if self._core.state.workers.phase != Phase.NEW:
                self._leaving.leave_after_signal()
            self._on_left_after_signal(number)

    def _exit_barrier(self, original: Method) -> None:
        if self._agent.group.state.name != "SUCCEEDED":
            return  # PyTorch 1.13 also waits after a failure, but the other nodes end only when the run is closed.
        membership, seconds = self._membership, self._agent.exit_barrier_seconds
        deadline = time.monotonic() + seconds
        if self._setup.lacks_job:
            original()
        self._agent.enter_exit_barrier()
        self._leaving.finish(max(seconds, 30.0), unless_notice=False)
        self._core.post(events.WaitsAtExit(self._setup.serves_others and membership.round.nodes > 1))
        self._stay_for_others(deadline)
        self._leaving.check_success()

    def _stay_for_others(self, deadline: float) -> None:
        membership = self._membership
        if self._wait_for_others(deadline) or not (self._setup.serves_others or membership.outages.has_roll_calls):
            return
        duty = "serves MASTER_PORT" if self._setup.serves_others else "stays for roll calls (on_lost=peers)"
        log.warning("run %s: this node has finished; it %s until all others have", membership.run, duty)
        with contextlib.suppress(RallypointError, rendezvous_api().RendezvousConnectionError):
            while not self._wait_for_others(time.monotonic() + 10.0):
                answer = membership.look_at_round(membership.round)
                if answer and answer["broken"] and not answer["interrupted"]:
                    membership.wait_for_round_end(_NEWS_SECONDS)  # The session says how it has ended.
                    return

    def _wait_for_others(self, deadline: float) -> bool:
        """Returns whether this finished agent is no longer needed."""
        while not self._membership.wait_for_round_end(_EXIT_POLL_SECONDS) and not self._membership.outages.may_end():
            if time.monotonic() >= deadline:
                return False
        return True
