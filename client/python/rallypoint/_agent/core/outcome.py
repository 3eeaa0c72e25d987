"""How this agent's part of the job ends: what it tells the cluster, and whether it exits with 0.

An agent exits with 0 in two cases only. The job has succeeded with this agent in it. Or its workers have all exited
with 0 and need not run again, and it has not heard that their round has ended in another way.
"""

from __future__ import annotations

import dataclasses
import logging

from ..._visible import visible
from ..known_texts import is_success
from . import events
from .effects import CloseRun, Exit, Finish, Leave, Log, SendLeave
from .fence import Fence
from .messages import RunResponse
from .roll_call import Mark, Work
from .seat import Seat
from .turn import Turn
from .values import JobEnd
from .workers import Phase

_LEAVE_SECONDS, _SIGNAL_LEAVE_SECONDS = 30.0, 3.0
RESUME_SECONDS_MAX = 300.0  # for an interrupted round; a finished agent of c10d waits as long for the others


def has_job_succeeded(answer: RunResponse, is_patient: bool) -> bool | None:
    """For a finished agent whose round has broken. Returns None while the other nodes can go on without it."""
    run = answer["run"]
    if run["state"] == "CLOSED":
        return run["succeeded"]
    may_resume = is_patient and int(run["interrupted_attempt"])
    return None if may_resume or answer["nodes_present"] >= run["config"]["min_nodes"] else False


@dataclasses.dataclass
class Outcome:
    work: Work = Work.RUNNING  # of this node's workers
    has_notice: bool = False  # This agent got a signal before they had finished.
    has_missed_save: bool = False  # The save for that signal was not completed.
    is_finishing: bool = False  # The cluster is being told that they have ended well.
    must_rerun: bool = False  # They have ended well, but a node of their round had been told to stop.
    final_failure: str = ""  # set when they have failed and no restart is left
    has_left: bool = False
    was_refused: bool = False
    is_success_doubted: bool = False  # The cluster has said that the round has ended, and not with the job's success.
    job_end: JobEnd | None = None  # set when this launch is known to have failed, or was cancelled
    # The cluster would count this node as lost, or other nodes will need its MASTER_PORT after an outage.
    would_be_missed: bool = True

    @property
    def leave_after_signal(self) -> Leave:
        remark = "; its planned save was not completed" if self.has_missed_save else ""
        return Leave("its agent was stopped or has exited" + remark, _SIGNAL_LEAVE_SECONDS)

    def take(
        self, event: events.Event, turn: Turn, seat: Seat, fence: Fence, phase: Phase, are_hosts_gone: bool
    ) -> None:
        """`phase` is the one before the event. If the listed hosts are gone, nobody can be told of an end."""
        if isinstance(event, events.News) and event.what == "joined" and not self.has_left:
            self.work, self.must_rerun, self.is_success_doubted = Work.RUNNING, False, False
        elif isinstance(event, events.News) and event.what in ("broken", "lost", "closed"):
            self.is_success_doubted = event.what != "closed" or not is_success(event.text)
        elif isinstance(event, events.WorkIsOver):
            self.work = max(self.work, Work.ENDED)
        elif isinstance(event, events.Interrupted):
            self.has_notice |= event.is_signal and self.work == Work.RUNNING
        elif isinstance(event, events.SaveMissed):
            self.has_missed_save = True
        elif isinstance(event, events.Finishing) and seat.round.number and not self.has_left and not self.must_rerun:
            self.is_finishing, self.work = True, Work.FINISHED
        elif isinstance(event, events.FinishAnswered):
            self._take_finish_answer(event, turn, fence)
        elif isinstance(event, events.FinishAbandoned):
            self.is_finishing = False
        elif isinstance(event, events.WaitsAtExit):
            self.would_be_missed = event.is_needed
        elif isinstance(event, events.RestartsUsedUp):
            self.final_failure = event.cause
        elif isinstance(event, events.JobEnded):
            self.job_end = event.end
        elif isinstance(event, events.Refused):
            self._take_refusal(event, turn)
        elif isinstance(event, events.Leaving) and not self.has_left:
            self.has_left = True
            turn.do(SendLeave())
        elif isinstance(event, events.Shutdown) and phase not in (Phase.NEW, Phase.CLOSED) and not are_hosts_gone:
            self._report_end(event, turn, seat)

    def _take_finish_answer(self, answer: events.FinishAnswered, turn: Turn, fence: Fence) -> None:
        """When a node is told to stop, scripts save and exit with 0 on all nodes. Their work is not finished then."""
        self.is_finishing, node = False, answer.leaving_node
        if answer.unless_notice and (node or (not answer.has_answer and Mark.NOTICE in fence.last_call.marks)):
            self.must_rerun, self.work = True, Work.ENDED
            who = f"node {visible(node)}" if node else "another node"
            turn.log(f"the workers have ended after {who} was told to stop, so they will start again")
        else:
            self.has_left = True

    def _take_refusal(self, refusal: events.Refused, turn: Turn) -> None:
        self.was_refused, end = True, refusal.end
        if end is None or end.state != "SUCCEEDED" or not refusal.has_belonged:
            self.job_end = end or self.job_end
            turn.do(Exit(1))
            return
        turn.do(Log(f"run {turn.settings.run} has succeeded; this node was not needed"))
        turn.do(Exit(0))

    def _report_end(self, end: events.Shutdown, turn: Turn, seat: Seat) -> None:
        """Workers that have failed for good close the run. Otherwise the other nodes go on."""
        if self.has_left:
            return
        if not self.was_refused and not seat.is_closed:
            self._decide_end(end, turn, seat)
        if seat.round.number:  # A closed run keeps this node's ranks from a new launch until it hears this.
            turn.do(Leave("its workers have ended", _SIGNAL_LEAVE_SECONDS))

    def _decide_end(self, end: events.Shutdown, turn: Turn, seat: Seat) -> None:
        failure = self.final_failure or end.failure  # PyTorch 2.5 calls shutdown() before it raises the failure.
        cause, ends_job = failure or end.error, bool(failure) or end.has_timed_out
        if end.is_signal:
            turn.do(self.leave_after_signal)
        elif not cause:
            turn.do(Finish())
        elif ends_job and seat.has_seat:
            if failure:
                turn.log(f"the job fails on all nodes: {failure}", logging.ERROR)
            turn.do(CloseRun(cause))
        else:
            turn.do(Leave(cause, _LEAVE_SECONDS, cause if ends_job else f"node {turn.settings.name}: {cause}"))
