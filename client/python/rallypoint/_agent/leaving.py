"""The calls with which a node finishes, leaves or closes its run. core/outcome.py decides which one is due."""

from __future__ import annotations

import secrets
import threading
import time
from typing import cast

from .._reports import is_outage
from .._torch_versions import rendezvous_api
from .._visible import visible
from ..errors import FailedPrecondition, NotFound, RallypointError, Unavailable
from .core import effects, events
from .core.messages import RunResponse
from .core.outcome import RESUME_SECONDS_MAX, has_job_succeeded
from .core.roll_call import Work
from .core.step import END_SECONDS
from .membership import Membership, Message, log

_POLL_SECONDS = 0.25
_OUTCOME_POLL_SECONDS, _OUTCOME_CALL_SECONDS = 0.5, 60.0
_FINISH_TRY_SECONDS, _LAST_LEAVE_SECONDS = 5.0, 3.0
_FINISH_WAITS = (
    "run %s: the workers have finished, but the cluster does not answer; this agent tries for up to %.0f s, so that "
    "other nodes are not restarted (with on_lost=peers, it would exit when all have finished)"
)


class Leaving:
    """Any thread may use it."""

    def __init__(self, membership: Membership) -> None:
        self._membership, self._core = membership, membership.core
        self._settings, self._outages = membership.settings, membership.outages
        self._leave_sent = threading.Event()
        self._leave_lock = threading.Lock()

    def _is_alone(self) -> bool:
        answer = self._membership.call("Rendezvous/Describe", self._membership.brief)
        return int(answer["nodes_present"]) == sum(
            row["state"] != "MEMBER_STATE_UNSPECIFIED" for row in answer["members"]
        )

    def finish(self, seconds: float, unless_notice: bool) -> bool:
        """Reports that the workers have ended well. Returns False if they must run again (core/outcome.py).

        A finished node still receives the news.
        """
        with self._leave_lock:
            try:
                self._core.post(events.Finishing())
                if self._core.state.outcome.is_finishing:
                    answer = self._send_leave(
                        "its workers have ended", seconds, finished=True, unless_notice=unless_notice
                    )
                    node = answer.get("run", {}).get("leaving_node", "")
                    self._core.post(events.FinishAnswered(unless_notice, bool(answer), node))
                    if self._membership.has_left:
                        self._leave_sent.set()
                return self._membership.has_left
            finally:
                self._core.post(events.FinishAbandoned())

    def execute(self, decision: effects.Decision) -> None:
        """Tells the cluster how this node's part has ended."""
        if isinstance(decision, effects.Finish):
            self.finish(30.0, unless_notice=False)
        elif isinstance(decision, effects.CloseRun):
            self.close_run(decision.cause)
        elif isinstance(decision, effects.Leave):
            if decision.cause_if_alone and self._is_alone():
                self.close_run(decision.cause_if_alone)
            else:
                self.leave(decision.reason, decision.seconds)

    def leave(self, reason: str, seconds: float) -> None:
        """Leaves the run, once."""
        if self._leave_lock.acquire(timeout=seconds):  # The process must not end before another thread's call.
            self._leave_lock.release()
        if not self._core.post(events.Leaving()):
            self._leave_sent.wait(seconds)
            self.end_roll_calls()
            return
        try:
            self._membership.stop()  # A join that is sent again would undo the leave.
            self._send_leave(reason, seconds)
        finally:
            self._leave_sent.set()

    def end_roll_calls(self) -> None:
        """A finished agent has attended them until now, so the cluster keeps the ranks until it hears this."""
        has_attended = self._outages.has_roll_calls and self._core.state.outcome.work == Work.FINISHED
        self._outages.close()
        if has_attended:
            self._send_leave("its workers have ended", _LAST_LEAVE_SECONDS)

    def _send_leave(self, reason: str, seconds: float, **fields: bool) -> Message:
        request = {
            "run": self._settings.run,
            "node": self._settings.name,
            "incarnation": self._settings.incarnation,
            "reason": reason,
            **fields,
        }
        request["stopped_first"] = self._core.state.workers.stopped_first
        try:
            if fields.get("finished"):
                return self._send_finish(request, seconds)
            return self._membership.call("Rendezvous/Leave", request, seconds, key=True)
        except (NotFound, FailedPrecondition):  # The run no longer has this node.
            pass
        except RallypointError as error:
            log.warning("run %s: the cluster was not told that this node leaves: %s", self._settings.run, error)
        return {}

    def _send_finish(self, request: Message, seconds: float) -> Message:
        """Tries until the job may end without the cluster. The time does not count while the other nodes train."""
        if not self._settings.is_fenced:  # A short join_timeout lets a finished agent give up earlier.
            seconds = min(seconds, max(self._settings.join_seconds, END_SECONDS))
        key, deadline = secrets.token_hex(16), time.monotonic() + seconds
        is_wait_explained = self._settings.is_fenced
        while time.monotonic() < deadline and not self._membership.has_left:
            if request["unless_notice"] and self._core.state.has_heard_notice:
                return {}
            try:
                if not self._core.state.fence.is_suspended:  # A leave would keep an interrupted round from going on.
                    return self._membership.call("Rendezvous/Leave", request, _FINISH_TRY_SECONDS, key)
            except RallypointError as error:
                if not is_outage(error):
                    raise
            if self._outages.may_end():
                break
            if not is_wait_explained:
                is_wait_explained = True
                log.warning(_FINISH_WAITS, self._settings.run, seconds)
            time.sleep(_POLL_SECONDS)
            if self._outages.has_lease():
                deadline = time.monotonic() + seconds
        if self._outages.may_end() or not self._settings.is_fenced:
            self._core.post(events.EndRound(self._membership.round, "the workers have finished during an outage"))
        raise Unavailable("its workers have finished during an outage, so the cluster will count it as lost")

    def check_success(self) -> None:
        """For a finished agent. Raises torch's RendezvousError unless it may exit with 0."""
        membership, has_told = self._membership, False
        end = time.monotonic() + min(membership.join_seconds, RESUME_SECONDS_MAX)
        if not self._core.state.outcome.is_success_doubted:
            return
        cause = membership.end_cause
        try:
            while (has_succeeded := has_job_succeeded(answer := self._describe(), time.monotonic() < end)) is None:
                if not has_told:
                    log.warning(
                        "run %s: %s; this node has finished, and waits for the job's end", membership.run, cause
                    )
                has_told = True
                time.sleep(_OUTCOME_POLL_SECONDS)
            cause = answer["run"]["cause"] or cause
        except RallypointError as error:
            has_succeeded, cause = False, f"{cause}; {error}"
        if not has_succeeded:
            text = f"the workers of this node have finished, but job {membership.run} has not succeeded"
            raise rendezvous_api().RendezvousError(f"{text}: {visible(cause or '')}")

    def _describe(self) -> RunResponse:
        return cast(
            RunResponse, self._membership.call("Rendezvous/Describe", self._membership.brief, _OUTCOME_CALL_SECONDS)
        )

    def leave_after_signal(self) -> None:
        self.execute(self._core.state.outcome.leave_after_signal)

    def close_run(self, reason: str) -> None:
        self._outages.end_round()
        try:
            self._membership.agent.do("close", reason=self._membership.without_token(reason), succeeded=False)
        except RallypointError as error:
            log.warning("run %s: the cluster was not told that the job has ended: %s", self._settings.run, error)
