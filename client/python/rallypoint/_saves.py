"""The agent's part in planned saves and moves. rendezvous/run/run_saves.cc has the protocol; see MOVES.md.

a save begins --> hold the workers --> Agree --> release them with the call --> they save --> Confirm
                                                                                                |
                                     the workers continue, or the round ends for a move  <------+
"""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from collections.abc import Iterator
from typing import Any

from ._hooks import WorkerHooks
from ._membership import Membership, Message, log
from ._reports import is_outage
from ._save_links import Refusal, SaveLinks
from ._save_point import VARIABLE
from ._torch_versions import agent_api
from ._visible import visible
from .errors import RallypointError

SAVE_SECONDS = 600.0  # the default of save_timeout
_HOLD_SECONDS = 9.0  # The cluster waits for 10 s. An earlier refusal names the rank.
_TURN_SECONDS = 5.0  # The answer about the last save may come later than the news of the next one.
_CALL_SECONDS = 60.0
_NOTICE_SECONDS = 10.0
_PLAIN_NOTICE_SECONDS = 1.0  # Workers that cannot save get their signal after this time in any case.
_POLL_SECONDS = 0.02


class _RoundSaves:
    """The saves of one round. Each has a thread of its own."""

    def __init__(self, membership: Membership, links: SaveLinks, seconds: float, reruns: bool) -> None:
        self.links, self.round = links, membership.round
        self._membership, self._seconds, self._reruns = membership, seconds, reruns
        self._turn = threading.Lock()
        self._threads: dict[int, threading.Thread] = {}  # by the number of the save; only the newest are kept
        self._threads_lock = threading.Lock()

    def begin(self, number: int) -> threading.Thread:
        """Returns the thread, which ends when this node's part in the save has."""
        with self._threads_lock:
            if number not in self._threads:
                self._threads = {known: thread for known, thread in self._threads.items() if known >= number - 2}
                thread = threading.Thread(target=self._run, args=(number,), name="rallypoint-save", daemon=True)
                self._threads[number] = thread
                thread.start()
            return self._threads[number]

    def _run(self, number: int) -> None:
        membership = self._membership
        if not self._turn.acquire(timeout=_TURN_SECONDS):
            membership.refuse_save(self.round.number, number, "an earlier save has not ended")
            return
        try:
            self._take_part(number)
        except Refusal as refusal:
            self.links.release(0)
            membership.refuse_save(self.round.number, number, str(refusal))
        except RallypointError as error:
            # Other nodes may have got an answer, so the workers must not go on.
            if not membership.wait_for_round_end(_TURN_SECONDS, self.round):
                membership.end_round(self.round, f"the outcome of a planned save is not known: {error}")
            return  # No further save may release them.
        self._turn.release()

    def _take_part(self, number: int) -> None:
        run, links = self._membership.run, self.links
        calls = links.hold(number, _HOLD_SECONDS)
        answer = self._ask("Agree", number, calls=calls, save_ms=max(1, int(1000 * self._seconds)))
        links.release(int(answer["call"]))
        if not int(answer["call"]):
            log.warning("run %s: a save was called off: %s", run, visible(answer["failure"]) or "a newer one has begun")
            return
        log.warning("run %s: all workers save at call %s of should_save()", run, answer["call"])
        have_saved, has_exit = links.wait_until_saved(), links.has_exit_after_save()
        is_confirmed = have_saved and (self._reruns or not has_exit)
        if is_confirmed and (failure := self._ask("Confirm", number, has_exit=has_exit)["failure"]):
            log.warning("run %s: the save was called off: %s", run, visible(failure))
        if has_exit and self._reruns:
            self._membership.end_round(self.round, "workers exited after they had saved")
        else:
            links.resume()

    def _ask(self, method: str, number: int, **fields: object) -> Message:
        """Asks until there is an answer. The fence ends the workers if the cluster stays away."""
        membership = self._membership
        request = {"run": membership.run, "node": membership.name, "round": self.round.number, "save": number, **fields}
        while True:
            try:
                return membership.call("Rendezvous/" + method, request, _CALL_SECONDS)
            except RallypointError as error:
                if not is_outage(error) or membership.wait_for_round_end(0.05, self.round):
                    raise


class Saves(WorkerHooks):
    def __init__(self, membership: Membership, seconds: float, reruns: bool) -> None:
        self.reruns = reruns  # restart_after_signal
        self._membership, self._seconds = membership, seconds
        self._round: _RoundSaves | None = None
        self._has_given_notice = False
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
            saves.links.end_waiting_workers()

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

    def must_rerun(self) -> bool:
        """True if a worker has exited with 0 in place of confirming its save. Its work is not finished then."""
        saves = self._round
        return self.reruns and saves is not None and saves.links.has_exit_after_save()

    # ---- signals ----

    def give_notice(self, number: int) -> None:
        """Tells the cluster of the agent's signal. If the workers can save, waits until they have or will not."""
        membership, saves = self._membership, self._round
        if self._has_given_notice or saves is None or membership.end_cause is not None or membership.has_left:
            return
        self._has_given_notice = True
        can_save = number not in (signal.SIGINT, signal.SIGQUIT) and membership.frozen_since is None
        try:
            saves.links.check()
        except Refusal:
            can_save = False
        with contextlib.suppress(agent_api().SignalException, KeyboardInterrupt), _ignoring(number if can_save else 0):
            deadline = time.monotonic() + self._seconds
            save = self._send_notice(can_save).get("run", {}).get("save", {})
            if can_save and save.get("phase") in ("AGREEING", "SAVING"):
                text = "run %s: this node got %s; it leaves when all workers have saved (Ctrl-C ends it at once)"
                log.warning(text, membership.run, signal.Signals(number).name)
                self._wait_for(saves.begin(save["number"]), deadline)
            elif can_save:
                text = "run %s: the cluster has not begun a save, so the workers get the signal at once"
                log.warning(text, membership.run)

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
        thread.join(_NOTICE_SECONDS if can_save else _PLAIN_NOTICE_SECONDS)
        return dict(answer)

    def _wait_for(self, save: threading.Thread, deadline: float) -> None:
        while save.is_alive() and not self._membership.wait_for_round_end(_POLL_SECONDS):
            if time.monotonic() >= deadline:
                text = "run %s: the workers have not saved within %g s (save_timeout), so they get the signal"
                log.warning(text, self._membership.run, self._seconds)
                return


@contextlib.contextmanager
def _ignoring(number: int) -> Iterator[None]:
    """A signal often comes twice: to the process group, and from a wrapper that forwards it. 0 ignores none."""
    if not number or threading.current_thread() is not threading.main_thread():
        yield
        return
    handler = signal.signal(number, lambda *_: None)
    try:
        yield
    finally:
        signal.signal(number, handler)
