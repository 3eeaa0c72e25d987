"""Ends the workers of one round as ending_rule.py decides. The thread of torch's agent does that."""

from __future__ import annotations

import contextlib
import dataclasses
import math
import os
import signal
import time
from collections.abc import Callable

from .._torch_versions import rendezvous_api
from .._visible import visible
from .._worker.compat import Compat
from .core import events
from .core.hold import Hold
from .core.roll_call import Work
from .ending_rule import Action, Cause, NextRound, Situation, WorkerState, decide, reason_to_spare
from .failures import shortened
from .leftovers import Leftovers
from .membership import Membership, log
from .outlook import Outlook
from .processes import WorkerProcesses, descendants, send, send_to_group
from .saves import Saves
from .worker import Worker, ask
from .worker_watch import WorkerWatch
from .writes import Writes

_LOOK_SECONDS = 0.1
_EXIT_POLL_SECONDS = 0.005
_REPORT_SECONDS = 1.0  # A shorter wait for a worker is not logged.
_FAILURE_REPORT_SECONDS = 2.5  # The cluster knows of this node's failure by then.
_KILL_SECONDS = 60.0  # A process with much memory needs long to end. One that needs longer is stuck in the kernel.


@dataclasses.dataclass(frozen=True)
class Limits:
    save_seconds: float
    grace_seconds: float
    is_grace_chosen: bool
    allows_restarts: bool
    compat: Compat


class Ending:
    """Create it when the workers start."""

    def __init__(
        self,
        membership: Membership,
        workers: list[Worker],
        processes: WorkerProcesses,
        leftovers: Leftovers,
        saves: Saves,
        limits: Limits,
    ) -> None:
        self._leftovers, self._awaits_leftovers, self._kill_deadline = leftovers, True, math.inf
        self._membership, self._workers, self._saves, self._limits = membership, workers, saves, limits
        self._core, self._processes = membership.core, processes
        self._outlook = Outlook(membership, limits.allows_restarts)
        self._timed_at: float | None = None  # None until the agent begins to end the workers
        self._running_seconds = self._frozen_seconds = 0.0
        self._watches: dict[int, WorkerWatch] = {}  # by rank, until the worker ends or is killed
        self._states: dict[int, WorkerState] = {}
        self._scripts: dict[int, Worker] = {}  # by rank; they run below a shell that has got its signal
        self._unsignalled: set[int] = set()  # ranks whose script is outside of its shell's process group
        self._logged: set[int] = set()
        self._due: dict[int, Action] = {}  # what spare() has decided last

    def spare(self) -> None:
        """Returns when the workers are due for their signal."""
        if self._timed_at is None:
            if links := self._saves.links:
                links.expect_move()  # The workers do not go on after a save that is under way.
            self._continue_frozen_save()
        while not self._due and (actions := self._decide(None, self._limits.grace_seconds)):
            if Action.WAIT in actions.values():
                self._pause(_LOOK_SECONDS)
            else:
                self._due = actions

    def spare_planned_save(self) -> None:
        """After a signal to the agent, only a planned save may go on."""
        while self._saves.saving_ranks() and Action.WAIT in self._decide(None, self._limits.grace_seconds).values():
            self._pause(_LOOK_SECONDS)
        for rank in self._saves.saved_pids():  # The log must not say that their save was cut off.
            self._states.pop(rank, None)

    def kill_before_signal(self, number: int = signal.SIGTERM) -> None:
        """Kills the workers that cannot obey a signal, or must not. Call it alone if torch signals the others."""
        self._act({rank: action for rank, action in self._due.items() if action != Action.SIGNAL}, number)
        self._due = {rank: action for rank, action in self._due.items() if action == Action.SIGNAL}
        for worker in self._workers:
            worker.kill_if_stopped()
            if not worker.is_alive() and worker.rank in self._saves.saved_pids():  # The signal has ended its shell.
                self._kill_saved(worker, number)
        self._saves.stopping()  # Workers that have deferred a SIGTERM take it now.

    def end(self, number: int, grace_seconds: float) -> None:
        """Returns when the workers have ended. A signal to the agent interrupts it, and torch then calls it again."""
        self.spare()
        self.kill_before_signal(number)
        signals, self._due, signalled_at = self._due, {}, self._seconds()
        self._act(signals, number)
        while self._watches:
            self._pause(_LOOK_SECONDS)
            self._act(self._decide(signalled_at, grace_seconds), number)
            self._signal_scripts(number)
        self._await_death(lambda: [worker.pid for worker in self._ranks() if worker.is_alive()])
        self.spare_leftovers()

    def spare_leftovers(self) -> None:
        """Waits for what the ended workers have left saving. A script that has outlived its shell is then killed."""
        began, has_told, limits = time.monotonic(), False, self._limits
        limit = min(limits.save_seconds, limits.grace_seconds if limits.is_grace_chosen else math.inf)
        while self._awaits_leftovers and (pids := self._leftovers.find()):
            self._processes.adopt(pids)
            scripts, seconds = list(filter(self._is_script, pids)), time.monotonic() - began
            save = "" if self._is_told_to_stop and not scripts else self._leftovers.save(pids, seconds)
            is_due = save or (scripts and seconds < limits.grace_seconds)
            if not is_due or seconds >= limit or self._hold_state() == Hold.LOST:
                send([pid for script in scripts for pid in descendants(script)], signal.SIGKILL)
                break
            reason = f"a process of an ended worker {visible(save) or 'still runs the script'}"
            self._core.post(events.WorkersSpared(shortened(reason)))
            if seconds >= _REPORT_SECONDS and not has_told:
                has_told = True
                log.warning("run %s: %s, so this agent waits for it", self._membership.run, reason)
            time.sleep(_LOOK_SECONDS)
        self._awaits_leftovers = False
        self._core.post(events.WorkersGone())

    def end_leftovers(self) -> None:
        """The check of the node and the next workers need the memory of the devices."""
        self.spare_leftovers()
        if not self._is_told_to_stop:
            if names := visible(self._leftovers.names()):
                log.warning(
                    "run %s: the ended workers have left processes, which are killed: %s", self._membership.run, names
                )
            self._await_death(self._leftovers.kill)

    def _is_script(self, pid: int) -> bool:
        has_probe = any(os.path.exists(f"{worker.folder}/{pid}.socket") for worker in self._workers[:1])
        return has_probe or pid in self._saves.script_pids()

    def _await_death(self, find_killed: Callable[[], list[int]]) -> None:
        """The error makes this agent leave the run. Torch would wait for ever."""
        self._kill_deadline = min(self._kill_deadline, time.monotonic() + _KILL_SECONDS)
        while pids := find_killed():
            if time.monotonic() >= self._kill_deadline:
                text = f"process {pids[0]} of its last workers cannot be killed, so this node cannot run new ones"
                raise rendezvous_api().RendezvousError(text)
            time.sleep(_EXIT_POLL_SECONDS)
        self._kill_deadline = math.inf

    def may_continue_after_stop(self, frozen_since: float) -> bool:
        """The guard's thread calls this when the agent runs again."""
        return self._membership.keeps_seat_after_stop(frozen_since, self._may_complete_frozen_save)

    def have_workers(self) -> bool:
        """Any thread may ask."""
        awaits_leftovers = self._awaits_leftovers and self._core.state.outcome.work != Work.FINISHED
        return any(worker.is_alive() for worker in self._ranks()) or bool(awaits_leftovers and self._leftovers.find())

    def _ranks(self) -> list[Worker]:
        return [*self._workers, *self._scripts.values()]

    @property
    def _is_told_to_stop(self) -> bool:
        return self._core.state.workers.is_told_to_stop

    def _continue_frozen_save(self) -> None:
        if self._membership.is_frozen:
            self._may_complete_frozen_save()

    def _may_complete_frozen_save(self) -> bool:
        """The loss of a machine that also had a member can freeze the other nodes just before their round ends."""
        state = self._core.state
        if state.seat.end_cause is None or not state.may_get_hold or state.workers.is_told_to_stop:
            return False
        writings = (Writes(worker.pid).look() for worker in self._workers if worker.is_alive())
        is_saving = self._saves.saving_ranks() or any(writing and not writing.is_on_trial for writing in writings)
        if not (is_saving or self._has_seen_save() or state.hold.reason):
            return False
        self._core.post(events.SaveIsFrozen())
        while (hold := self._core.state.hold).tries_left:  # Another thread may ask again meanwhile.
            self._core.wait_for(lambda state: not state.hold.tries_left)
        return hold.may_complete_save

    def _has_seen_save(self) -> bool:
        return any(state.save for state in list(self._states.values()))  # The guard's thread asks too.

    def _hold_state(self) -> Hold:
        return self._core.state.hold_for_ending(self._has_seen_save())

    def _seconds(self) -> float:
        """Returns the time that the workers have had."""
        before, self._timed_at = self._timed_at, time.monotonic()
        if before is None:
            self._watches = {worker.rank: WorkerWatch(worker) for worker in self._workers if worker.is_alive()}
        elif self._hold_state() == Hold.EXPIRED:
            self._frozen_seconds += self._timed_at - before
        else:
            self._running_seconds += self._timed_at - before
        return self._running_seconds

    def _pause(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while any(worker.is_alive() for worker in self._ranks()) and time.monotonic() < deadline:
            time.sleep(_EXIT_POLL_SECONDS)

    def _decide(self, signalled_at: float | None, grace_seconds: float) -> dict[int, Action]:
        seconds = self._seconds()
        self._watches = {rank: watch for rank, watch in self._watches.items() if self._follow(watch)}
        if self._hold_state() == Hold.EXPIRED:
            self._continue_frozen_save()
            for watch in self._watches.values():
                watch.note_freeze()
        is_seen = True
        if self._watches and not self._is_told_to_stop and not self._membership.is_frozen:
            self._outlook.refresh()
            is_seen = self._look()
        saved = self._saves.saved_pids()
        states = {rank: self._states.get(rank, WorkerState()) for rank in self._watches}
        for rank, state in states.items():
            states[rank] = dataclasses.replace(state, has_saved=rank in saved, is_blamed=self._is_blamed(rank))
        hold = self._hold_state()
        situation = Situation(
            cause=self._cause(),
            next_round=self._outlook.next_round,
            hold=hold if is_seen or hold == Hold.LOST else Hold.EXPIRED,
            has_failed_here=self._core.state.workers.has_failed_here,
            seconds=seconds,
            signalled_at=signalled_at,
            frozen_seconds=self._frozen_seconds,
            save_seconds=self._limits.save_seconds,
            grace_seconds=grace_seconds,
            is_grace_chosen=self._limits.is_grace_chosen,
            expects_saves=self._limits.compat > Compat.V0_3,
        )
        self._report(situation, states)
        return decide(situation, states)

    def _is_blamed(self, rank: int) -> bool:
        """Rank 0 looks the same while it evaluates before it writes the model."""
        return rank != 0 and self._limits.compat == Compat.NONE and self._outlook.blames_for_hang(rank)

    def _adopt_script(self, watch: WorkerWatch) -> None:
        """Torch lets a script outlive its shell, although the next round gives its rank to another worker."""
        shell = watch.worker
        if watch.script_pid == shell.pid:
            return
        self._scripts[shell.rank] = script = Worker(shell.rank, watch.script_pid, shell.folder)
        self._processes.adopt([script.pid])
        with contextlib.suppress(OSError):
            if os.getpgid(script.pid) != shell.pid:
                self._unsignalled.add(shell.rank)

    def _follow(self, watch: WorkerWatch) -> bool:
        """Returns whether the rank still runs. A script takes the place of its shell while a round may follow."""
        script = self._scripts.get(watch.worker.rank)
        if script is None or (script is not watch.worker and watch.worker.is_alive()):
            return watch.worker.is_alive()
        if self._cause() == Cause.TOLD_TO_STOP or self._outlook.next_round == NextRound.NONE:
            del self._scripts[script.rank]
            return False
        watch.follow(script)
        return script.is_alive()

    def _signal_scripts(self, number: int) -> None:
        """A shell may have passed its signal on, and a second one must not interrupt the handler."""
        for rank in self._unsignalled & self._watches.keys():
            watch = self._watches[rank]
            if watch.worker is self._scripts[rank] and not watch.may_be_obeying():
                self._unsignalled.remove(rank)
                watch.note_signal()
                send([watch.worker.pid], number)

    def _cause(self) -> Cause:
        if self._is_told_to_stop:
            return Cause.TOLD_TO_STOP
        state = self._core.state
        is_failure = state.workers.has_failed_here and not state.seat.newcomers  # It may not be reported yet.
        return self._outlook.cause or (Cause.FAILURE if is_failure else Cause.PLANNED)

    def _look(self) -> bool:
        """Returns False if the workers were frozen meanwhile, so that nothing is known about them."""
        watches, asked_at, states = self._watches, time.monotonic(), {}
        if self._core.state.hold.state != Hold.EXPIRED:
            answers = ask([watch.worker for watch in watches.values()], b"t")
            saving, saved = self._saves.saving_ranks(), self._saves.saved_pids()
            for (rank, watch), answer in zip(watches.items(), answers):
                states[rank] = watch.look(answer, rank in saving, rank in saved)
        if self._core.state.hold.was_frozen_since(asked_at):
            for watch in watches.values():
                watch.note_freeze()
            return False
        self._states = states
        return True

    def _report(self, situation: Situation, states: dict[int, WorkerState]) -> None:
        reasons = {rank: visible(text) for rank, state in states.items() if (text := reason_to_spare(situation, state))}
        first = min(reasons, key=lambda rank: not states[rank].save, default=None)
        is_early = situation.has_failed_here and situation.seconds < _FAILURE_REPORT_SECONDS
        reason = "" if first is None or is_early else f"rank {first} {reasons[first]}"
        self._core.post(events.WorkersSpared(shortened(reason)))
        for rank in sorted(reasons.keys() - self._logged) if situation.seconds >= _REPORT_SECONDS else []:
            self._logged.add(rank)
            text = "run %s: the round is over, but rank %d %s; it gets up to %g s (%s)"
            is_shorter = situation.is_grace_chosen and situation.grace_seconds < situation.save_seconds
            option = "--shutdown-timeout" if is_shorter else "save_timeout"
            log.warning(text, self._membership.run, rank, reasons[rank], situation.spare_seconds, option)

    def _act(self, actions: dict[int, Action], number: int) -> None:
        run = self._membership.run
        for rank, action in actions.items():
            watch = self._watches.get(rank)
            if action == Action.WAIT or watch is None or not watch.worker.is_alive():
                continue
            worker, save = watch.worker, self._states.get(rank, WorkerState()).save
            if save:
                log.warning("run %s: rank %d is ended although it %s, so check that save", run, rank, visible(save))
            if action == Action.SIGNAL:
                log.warning("run %s: rank %d gets the closing signal %s", run, rank, signal.Signals(number).name)
                watch.note_signal()
                self._adopt_script(watch)
                send_to_group(worker.pid, number)
            elif action == Action.KILL_SAVED:
                self._kill_saved(worker, number)
            elif action == Action.KILL_BLOCKED:
                log.warning("run %s: rank %d waits for other ranks and cannot obey SIGTERM, so it is killed", run, rank)
                processes = WorkerProcesses([watch.script_pid])
                processes.freeze()
                processes.kill_frozen()
            else:
                log.warning("run %s: rank %d is frozen or has not ended in time, so it is killed", run, rank)
                if not worker.is_process_stopped():  # After a freeze, the helpers that free shared memory survive.
                    send_to_group(worker.pid, signal.SIGKILL)
                worker.kill_if_stopped()
                send([worker.pid], signal.SIGKILL)
                if (script := self._scripts.get(rank)) and script.is_alive():
                    send([script.pid], signal.SIGKILL)
                del self._watches[rank]

    def _kill_saved(self, worker: Worker, number: int) -> None:
        if pid := self._saves.saved_pids().get(worker.rank):
            children = descendants(pid)[1:]
            send([pid], signal.SIGKILL)
            send(children, signal.SIGTERM)
        send_to_group(worker.pid, number)
