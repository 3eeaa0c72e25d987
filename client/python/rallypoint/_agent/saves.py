"""The agent's part in planned saves and moves. rendezvous/run/run_saves.cc has the protocol; see MOVES.md.

a save begins --> hold the workers --> Agree --> release them with the call --> they save --> Confirm
                                                                                                |
                                     the workers continue, or the round ends for a move  <------+
"""

from __future__ import annotations

import contextlib
import functools
import math
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from .._reports import is_outage
from .._visible import visible
from .._worker.deferral import AGENT_DELAY_SECONDS
from .._worker.save_point import VARIABLE
from ..errors import RallypointError
from .hooks import WorkerHooks
from .membership import Membership, Message, log
from .roll_call import LEASE_SECONDS, Mark, Work
from .save_links import Refusal, SaveLinks
from .torch_adapter import signal_errors

SAVE_SECONDS = 600.0  # the default of save_timeout
_HOLD_SECONDS = 9.0  # The cluster waits for 10 s. An earlier refusal names the rank.
_TURN_SECONDS = 5.0  # The answer about the last save may come later than the news of the next one.
_CALL_SECONDS = 60.0
_OUTAGE_CALL_SECONDS = 2.0
_NOTICE_SECONDS = 10.0
_PLAIN_NOTICE_SECONDS = 3.0  # Workers that cannot save get their signal after this time in any case.
_POLL_SECONDS = 0.02
_UNIMPLEMENTED = 12  # gRPC's code


class _RoundSaves:
    """The saves of one round. Each has a thread of its own."""

    def __init__(self, membership: Membership, links: SaveLinks, seconds: float, reruns: bool) -> None:
        self.links, self.round = links, membership.round
        self._membership, self._seconds, self._reruns = membership, seconds, reruns
        self.agreed_end: threading.Event | None = None  # of the newest save whose step was agreed
        self.ends_after_save = False  # This agent was told to stop, which the cluster may not know.
        self._turn = threading.Lock()
        self._ends: dict[int, threading.Event] = {}  # by the number of the save; only the newest are kept
        self._ends_lock = threading.Lock()

    def begin(self, number: int) -> threading.Event:
        """Returns an event that is set when the save has ended, or cannot be completed."""
        with self._ends_lock:
            if number not in self._ends:
                self._ends = {known: end for known, end in self._ends.items() if known >= number - 2}
                arguments = (number, self._ends.setdefault(number, threading.Event()))
                threading.Thread(target=self._run, args=arguments, name="rallypoint-save", daemon=True).start()
            return self._ends[number]

    def can_save(self) -> bool:
        """A save that has begun goes on, although workers may have exited after their part."""
        with self._ends_lock:
            if not all(end.is_set() for end in self._ends.values()):
                return True
        try:
            self.links.check()
        except Refusal:
            return False
        return True

    def _run(self, number: int, end: threading.Event) -> None:
        with contextlib.ExitStack() as stack:
            stack.callback(end.set)
            if not self._turn.acquire(timeout=_TURN_SECONDS):
                self._membership.refuse_save(self.round.number, number, "an earlier save has not ended")
                return
            stack.callback(self._turn.release)
            self._membership.fence.set_mark(Mark.SAVING, True)
            self._membership.fence.set_mark(Mark.SAVE_FAILED, False)
            stack.callback(self._membership.fence.set_mark, Mark.SAVING, False)
            if not self._agree(number):
                return
            self.agreed_end = end
            if not self._save(number):
                return
            end.set()
            if not (self._reruns and self.links.has_exit_after_save()):
                self.links.resume(lambda: self._membership.wait_for_round_end(0, self.round))
            if self._reruns and self.links.has_exit_after_save():
                self._membership.end_round(self.round, "workers exited after they had saved")

    def _agree(self, number: int) -> bool:
        """Returns whether the workers must save."""
        membership, links = self._membership, self.links
        try:
            offer = {"calls": links.hold(number, _HOLD_SECONDS), "save_ms": max(1, int(1000 * self._seconds))}
            answer = self._ask("Agree", number, _CALL_SECONDS, offer)
        except Refusal as refusal:
            links.release(0)
            membership.refuse_save(self.round.number, number, str(refusal))
            return False
        except RallypointError as error:  # Other nodes may have got an answer, so the workers must not go on.
            membership.end_round(self.round, f"the outcome of a planned save is not known: {error}")
            links.close()
            return False
        links.release(call := int(answer["call"]))
        if call:
            log.warning("run %s: all workers save at call %d of should_save()", membership.run, call)
        else:
            self._warn(answer["failure"] or "a newer one has begun")
        return bool(call)

    def _save(self, number: int) -> bool:
        """Returns False if the round has ended, so that the workers must stay where they are."""
        membership, links, deadline = self._membership, self.links, time.monotonic() + self._seconds
        if links.wait_until_saving(deadline) and self.round.rank == 0:
            move = {"job": membership.run, "to": "JOB_CHECKPOINTING", "for_ms": max(1, int(1000 * self._seconds))}
            with contextlib.suppress(RallypointError):  # The script may have announced its checkpoint itself.
                membership.call("Jobs/Move", {**move, "cause": "all workers save at one step"}, key=True)
        have_saved, has_exit = links.wait_until_saved(deadline), links.has_exit_after_save()
        membership.fence.set_mark(Mark.SAVE_FAILED, not have_saved or bool(links.failure()))
        membership.fence.set_mark(Mark.SAVING, False)
        if failure := links.failure():
            self._warn(failure)
            if membership.outages.has_roll_calls:
                self._tell_in_background("Agree", number, {"refusal": failure})
            else:
                membership.refuse_save(self.round.number, number, failure)
        elif not have_saved and time.monotonic() >= deadline:
            self._warn(f"the workers of this node have not saved within {self._seconds:g} s (save_timeout)")
        if not have_saved or (has_exit and not self._reruns):
            return True
        return self._confirm(number, {"has_exit": has_exit})

    def _confirm(self, number: int, fields: Message) -> bool:
        """Waits for the other nodes. Returns what _save() does."""
        membership = self._membership
        try:
            # Each arrival at that roll call is later than this moment.
            is_over = functools.partial(self._is_over_by_roll_call, membership.outages.last_call.number + 3)
            if not (answer := self._ask("Confirm", number, self._seconds, fields, is_over)):
                self._tell_in_background("Confirm", number, fields)
                if Mark.SAVE_FAILED not in membership.outages.last_call.marks:
                    return not membership.outages.has_heard_notice and Mark.NOTICE not in membership.fence.marks
                answer = {"failure": "it has failed on a node, whose log has the cause"}
            if failure := answer["failure"]:
                self._warn(failure)
            elif self.ends_after_save:
                return False
        except RallypointError as error:
            if membership.wait_for_round_end(_TURN_SECONDS, self.round):
                return False
            self._warn(str(error))
        return True

    def _is_over_by_roll_call(self, first_call: int) -> bool:
        call = self._membership.outages.last_call
        return call.number >= first_call and Mark.SAVING not in call.marks

    def _tell_in_background(self, method: str, number: int, fields: Message) -> None:
        """A cluster that returns begins no other save while it waits for this one."""

        def tell() -> None:
            with contextlib.suppress(RallypointError):
                self._ask(method, number, math.inf, fields, lambda: self._membership.has_left)

        threading.Thread(target=tell, name="rallypoint-save", daemon=True).start()

    def _warn(self, failure: str) -> None:
        log.warning("run %s: a save was called off: %s", self._membership.run, visible(failure))

    def _ask(
        self, method: str, number: int, seconds: float, fields: Message, is_needless: Callable[[], bool] = lambda: False
    ) -> Message:
        """Asks until there is an answer. `seconds` holds only if no fence stops the workers during an outage.

        Returns nothing if the answer has become needless meanwhile.
        """
        membership = self._membership
        request = {"run": membership.run, "node": membership.name, "round": self.round.number, "save": number, **fields}
        deadline = math.inf if membership.fence.is_enabled else time.monotonic() + seconds
        timeout = _OUTAGE_CALL_SECONDS if membership.outages.has_roll_calls else _CALL_SECONDS
        outage_seconds = max(seconds, membership.join_seconds)
        while not is_needless():
            try:
                return membership.call("Rendezvous/" + method, request, timeout)
            except RallypointError as error:
                is_final = not is_outage(error) or error.code == _UNIMPLEMENTED or time.monotonic() >= deadline
                is_final |= membership.fence.has_lease() and membership.outages.seconds > outage_seconds
                if is_final or membership.wait_for_round_end(0.05, self.round):
                    raise
        return {}


class Saves(WorkerHooks):
    def __init__(self, membership: Membership, seconds: float, reruns: bool) -> None:
        self.reruns = reruns  # restart_after_signal
        self._membership, self._seconds = membership, seconds
        self._round: _RoundSaves | None = None
        self._has_given_notice = False
        self._signal: int = signal.SIGTERM  # Torch passes the agent's own signal on to the workers.
        membership.on_save = self._on_save

    @contextlib.contextmanager
    def starting(self, agent: Any, group: Any) -> Iterator[None]:
        self.close()
        try:
            links = SaveLinks(worker.global_rank for worker in group.workers)
            self._round = _RoundSaves(self._membership, links, self._seconds, self.reruns)
            os.environ[VARIABLE] = links.address
        except OSError as error:
            log.warning("run %s: should_save() is always False in this round: %s", self._membership.run, error)
        try:
            yield
        finally:
            os.environ.pop(VARIABLE, None)

    def stopping(self) -> None:
        if saves := self._round:
            saves.links.stop(with_sigterm=self._signal == signal.SIGTERM)

    def stopped(self) -> None:
        self.close()

    def close(self) -> None:
        saves, self._round = self._round, None
        if saves is not None:
            saves.links.close()

    def _on_save(self, round_number: int, number: int) -> bool:
        saves = self._round
        return saves is not None and saves.round.number == round_number and bool(saves.begin(number))

    def note_exit(self, round_number: int, rank: int, exit_code: int) -> None:
        if (saves := self._round) and saves.round.number == round_number:
            saves.links.note_exit(rank, exit_code)

    def saving_ranks(self) -> set[int]:
        """Returns the ranks for which should_save() has returned True, and whose save is not confirmed."""
        return saves.links.saving_ranks() if (saves := self._round) else set()

    def script_pids(self) -> list[int]:
        """Returns the processes that call should_save(). One may have survived the signal that ended its shell."""
        return saves.links.script_pids() if (saves := self._round) else []

    def saved_pids(self) -> dict[int, int]:
        """Returns the processes that have saved and wait, by rank.

        Their signal handlers must not run. One may communicate with ranks that are gone, or write a checkpoint over
        the one that has just been saved.
        """
        return saves.links.saved_pids() if (saves := self._round) else {}

    def must_rerun(self) -> bool:
        """True if a worker has exited with 0 in place of confirming its save. Its work is not finished then."""
        saves = self._round
        return self.reruns and saves is not None and saves.links.has_exit_after_save()

    # ---- signals ----

    def expect_signal(self, ended: dict[int, int]) -> None:
        """Call it on the main thread before a failure ends the round. `ended` has the pids of ended workers, by rank.

        A signal to every process ends a shell at once, while the script below it can still save. Only then does this
        wait, so that the agent's own signal can interrupt it.
        """
        if saves := self._round:
            saves.links.wait_for_orphans(ended, AGENT_DELAY_SECONDS)

    def give_notice(self, number: int, spare: Callable[[], None]) -> None:
        """Tells the cluster of the agent's signal. If the workers can save, waits until they have or will not.

        `spare` waits for a planned save that outlasts its round.
        """
        membership, saves = self._membership, self._round
        self._signal, is_urgent = number, number in (signal.SIGINT, signal.SIGQUIT)
        if saves is not None and not is_urgent:
            saves.links.defer_sigterm()
        if membership.fence.work == Work.RUNNING:
            membership.fence.set_mark(Mark.NOTICE, True)
        if self._has_given_notice or saves is None or membership.has_left:
            return
        with contextlib.suppress(*signal_errors()), ignoring_repeats(number):
            self._has_given_notice = True
            if membership.end_cause is None:
                self._save_first(saves, number, is_urgent)
            if membership.end_cause is not None and not is_urgent:
                spare()

    def _save_first(self, saves: _RoundSaves, number: int, is_urgent: bool) -> None:
        membership, deadline = self._membership, time.monotonic() + self._seconds
        can_save = not is_urgent and membership.fence.frozen_since is None and saves.can_save()
        save = self._send_notice(can_save).get("run", {}).get("save", {})
        if can_save and save.get("phase") in ("AGREEING", "SAVING"):
            text = "run %s: this node got %s; it leaves when all workers have saved (Ctrl-C ends it at once)"
            log.warning(text, membership.run, signal.Signals(number).name)
            self._wait_for(saves.begin(save["number"]), deadline)
            if membership.end_cause is None:
                membership.signal_outcome = "; its planned save was not completed"
            else:
                log.warning("run %s: %s", membership.run, visible(membership.end_cause))
        elif saves.agreed_end and not saves.agreed_end.is_set() and membership.outages.has_roll_calls and not is_urgent:
            log.warning("run %s: this node leaves after the planned save (Ctrl-C ends it at once)", membership.run)
            saves.ends_after_save = True
            self._wait_for(saves.agreed_end, deadline, frozen_seconds_max=LEASE_SECONDS)
        elif can_save:
            log.warning(
                "run %s: the cluster has not begun a save, so the workers get the signal at once", membership.run
            )

    def _send_notice(self, can_save: bool) -> Message:
        """Returns the answer, or nothing if it is late. The call goes on then."""
        membership, answer = self._membership, {}
        request = {"run": membership.run, "node": membership.name, "incarnation": membership.incarnation}

        def send() -> None:
            with contextlib.suppress(RallypointError):  # Clusters before version 6 learn of it when this node leaves.
                call = {**request, "saves": can_save}
                answer.update(membership.call("Rendezvous/Notice", call, _NOTICE_SECONDS, key=True))

        thread = threading.Thread(target=send, name="rallypoint-notice", daemon=True)
        thread.start()
        seconds = _NOTICE_SECONDS if can_save else _PLAIN_NOTICE_SECONDS
        thread.join(max(0.0, seconds - membership.outages.seconds))  # The script's own handler needs the time.
        return dict(answer)

    def _wait_for(self, end: threading.Event, deadline: float, frozen_seconds_max: float = math.inf) -> None:
        while not end.is_set() and not self._membership.wait_for_round_end(_POLL_SECONDS):
            if (since := self._membership.fence.frozen_since) and time.monotonic() - since >= frozen_seconds_max:
                return
            if time.monotonic() >= deadline:
                text = "run %s: the workers have not saved within %g s (save_timeout), so they get the signal"
                log.warning(text, self._membership.run, self._seconds)
                return


@contextlib.contextmanager
def ignoring_repeats(first: int) -> Iterator[None]:
    """A signal often comes twice: to the process group, and from a wrapper that forwards it. Ctrl-C counts."""
    numbers = () if first in (signal.SIGINT, signal.SIGQUIT) else {first, signal.SIGTERM, signal.SIGHUP}
    with contextlib.ExitStack() as stack:
        for number in numbers if threading.current_thread() is threading.main_thread() else ():
            stack.callback(signal.signal, number, signal.signal(number, lambda *_: None) or signal.SIG_DFL)
        yield
