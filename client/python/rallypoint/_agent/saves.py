"""Executes the workers' part of planned saves (core/save.py), and announces this agent's signal to the cluster.

After a signal, the agent tries to reach the cluster for up to 10 s. It also announces the signal if the script handles
SIGTERM itself, so that the workers' exit does not finish the job.
"""

from __future__ import annotations

import contextlib
import math
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from .._visible import visible
from .._worker.deferral import AGENT_DELAY_SECONDS
from .._worker.save_point import VARIABLE
from ..errors import RallypointError
from .core import effects, events
from .core.roll_call import LEASE_SECONDS
from .core.values import UNIMPLEMENTED
from .driver import start_thread
from .hooks import WorkerHooks
from .membership import Membership, Message, log
from .save_links import SaveLinks
from .torch_adapter import signal_errors

_NOTICE_SECONDS = 10.0
_PLAIN_NOTICE_SECONDS = 3.0  # Workers that cannot save get their signal after this time in any case.
_POLL_SECONDS = 0.02
_RETRY_SECONDS = 2.0


def _execute_saves(membership: Membership, links: SaveLinks) -> None:
    """From now on, the effects of saves reach these workers."""
    core, round_ = membership.core, membership.round

    def resume(task: effects.ResumeWorkers) -> bool:
        if not (task.unless_exited and links.has_exit_after_save()):
            links.resume(lambda: membership.wait_for_round_end(0, round_))
        return links.has_exit_after_save()

    core.execute_with(effects.HoldWorkers, lambda task: links.hold(task.save, task.seconds))
    core.execute_with(effects.ReleaseWorkers, lambda effect: links.release(effect.call, effect.is_move))
    core.execute_with(effects.CutOffWorkers, lambda _: links.close())
    core.execute_with(effects.AwaitSaving, lambda task: links.wait_until_saving(task.deadline))
    core.execute_with(effects.AwaitSaved, lambda task: links.wait_until_saved(task.deadline))
    core.execute_with(effects.ResumeWorkers, resume)


def _report_ability(membership: Membership, links: SaveLinks, round_number: int) -> None:
    """Repeats the call for as long as the workers run, because a round that the cluster has interrupted may go on."""
    request = {"run": membership.run, "node": membership.name, "round": round_number}
    while links.wait_until_able():
        try:
            membership.call("Rendezvous/CanSave", request)
            return
        except RallypointError as error:
            if error.code == UNIMPLEMENTED:  # The cluster has a version before 9.
                return
        time.sleep(_RETRY_SECONDS)


class Saves(WorkerHooks):
    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._links: SaveLinks | None = None  # to the workers that run
        self._has_given_notice = False
        self._signal: int = signal.SIGTERM  # Torch passes the agent's own signal on to the workers.

    @contextlib.contextmanager
    def starting(self, agent: Any, group: Any) -> Iterator[None]:
        self.close()
        try:
            self._links = SaveLinks(worker.global_rank for worker in group.workers)
        except OSError as error:
            log.warning("run %s: should_save() is always False in this round: %s", self._membership.run, error)
        else:
            self._membership.core.post(events.WorkersStarting())
            _execute_saves(self._membership, self._links)
            start_thread("can-save", _report_ability, self._membership, self._links, self._membership.round.number)
            os.environ[VARIABLE] = self._links.address
            self._membership.core.post(events.SavesOpened())
        try:
            yield
        finally:
            os.environ.pop(VARIABLE, None)

    def stopping(self) -> None:
        if links := self._links:
            links.stop(with_sigterm=self._signal == signal.SIGTERM)

    def stopped(self) -> None:
        self.close()

    def close(self) -> None:
        links, self._links = self._links, None
        if links is not None:
            links.close()

    @property
    def links(self) -> SaveLinks | None:
        return self._links

    def saving_ranks(self) -> set[int]:
        """Returns the ranks for which should_save() has returned True, and whose save is not confirmed."""
        return links.saving_ranks() if (links := self._links) else set()

    def script_pids(self) -> list[int]:
        """Returns the processes that call should_save(). One may have survived the signal that ended its shell."""
        return links.script_pids() if (links := self._links) else []

    def saved_pids(self) -> dict[int, int]:
        """Returns the processes that have saved and wait, by rank.

        Their signal handlers must not run. One may communicate with ranks that are gone, or write a checkpoint over
        the one that has just been saved.
        """
        return links.saved_pids() if (links := self._links) else {}

    def must_rerun(self) -> bool:
        """True if a worker has exited with 0 in place of confirming its save. Its work is not finished then."""
        return self._membership.settings.reruns and (links := self._links) is not None and links.has_exit_after_save()

    # ---- signals ----

    def expect_signal(self, ended: dict[int, int]) -> None:
        """Call it on the main thread before a failure ends the round. `ended` has the pids of ended workers, by rank.

        A signal to every process ends a shell at once, while the script below it can still save. Only then does this
        wait, so that the agent's own signal can interrupt it.
        """
        if links := self._links:
            links.wait_for_orphans(ended, AGENT_DELAY_SECONDS)

    def give_notice(self, number: int, spare: Callable[[], None]) -> None:
        """Tells the cluster of the agent's signal. If the workers can save, waits until they have or will not.

        `spare` waits for a planned save that outlasts its round.
        """
        membership, links = self._membership, self._links
        self._signal, is_urgent = number, number in (signal.SIGINT, signal.SIGQUIT)
        if links is not None and not is_urgent:
            links.defer_sigterm()
            links.expect_move()
        if self._has_given_notice or links is None or membership.has_left:
            return
        with contextlib.suppress(*signal_errors()), ignoring_repeats(number):
            self._has_given_notice = True
            if membership.end_cause is None:
                self._save_first(links, number, is_urgent)
            if membership.end_cause is not None and not is_urgent:
                spare()

    def _save_first(self, links: SaveLinks, number: int, is_urgent: bool) -> None:
        membership, deadline = self._membership, time.monotonic() + self._membership.settings.save_seconds
        # A save that has begun goes on, although workers may have exited after their part.
        is_able = bool(membership.state.save.under_way) or not links.refusal()
        can_save = is_able and not is_urgent and not membership.is_frozen
        save = self._send_notice(can_save).get("run", {}).get("save", {})
        own = membership.state.save
        if can_save and save.get("phase") in ("AGREEING", "SAVING"):
            text = "run %s: this node got %s; it leaves after a planned save (Ctrl-C ends it at once)"
            log.warning(text, membership.run, signal.Signals(number).name)
            membership.core.post(events.SaveBegins(save["number"]))
            self._wait_for(save["number"], deadline)
            if membership.end_cause is None:
                membership.core.post(events.SaveMissed())
            else:
                log.warning("run %s: %s", membership.run, visible(membership.end_cause))
        elif own.is_agreed and membership.outages.has_roll_calls and not is_urgent:
            log.warning("run %s: this node leaves after the planned save (Ctrl-C ends it at once)", membership.run)
            membership.core.post(events.LeaveAfterSave())
            self._wait_for(own.number, deadline, frozen_seconds_max=LEASE_SECONDS)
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

        seconds = _NOTICE_SECONDS if can_save else _PLAIN_NOTICE_SECONDS
        # The script's own handler needs the time.
        start_thread("notice", send).join(max(0.0, seconds - membership.outages.seconds))
        return dict(answer)

    def _wait_for(self, save: int, deadline: float, frozen_seconds_max: float = math.inf) -> None:
        """Also waits for a save that replaces this one."""
        membership = self._membership
        while max(membership.state.save.under_way, default=0) >= save and not membership.wait_for_round_end(
            _POLL_SECONDS
        ):
            if (since := membership.state.fence.frozen_since) and time.monotonic() - since >= frozen_seconds_max:
                return
            if time.monotonic() >= deadline:
                text = "run %s: the workers have not saved within %g s (save_timeout), so they get the signal"
                log.warning(text, membership.run, membership.settings.save_seconds)
                return


@contextlib.contextmanager
def ignoring_repeats(first: int) -> Iterator[None]:
    """A signal often comes twice: to the process group, and from a wrapper that forwards it. Ctrl-C counts."""
    numbers = () if first in (signal.SIGINT, signal.SIGQUIT) else {first, signal.SIGTERM, signal.SIGHUP}
    with contextlib.ExitStack() as stack:
        for number in numbers if threading.current_thread() is threading.main_thread() else ():
            stack.callback(signal.signal, number, signal.signal(number, lambda *_: None) or signal.SIG_DFL)
        yield
