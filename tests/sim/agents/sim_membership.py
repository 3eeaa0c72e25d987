"""The calls and waits of _agent/membership.py, leaving.py, outages.py and attendance.py, under the same names."""

from __future__ import annotations

import math

from rallypoint._agent.core import effects, events
from rallypoint._agent.core.outage import NOTICE_SECONDS
from rallypoint._agent.core.outcome import RESUME_SECONDS_MAX, has_job_succeeded
from rallypoint._agent.core.roll_call import Call, Tally, Work
from rallypoint._agent.core.step import END_SECONDS
from rallypoint._agent.core.values import JobEnd, Round, costs_restart
from rallypoint.errors import DeadlineExceeded, FailedPrecondition, NotFound, RallypointError, Unavailable
from rallypoint.jobs import FINAL
from sim_cluster import Message
from sim_node import RUN, Node
from sim_time import Steps, sleep, wait
from sim_workers import Attempt


class AgentError(Exception):
    """One of torch's rendezvous errors."""


class RunClosed(AgentError):
    pass


class JoinTimedOut(AgentError):
    pass


class NotNeeded(Exception):
    """Stands for SystemExit(0)."""


class Membership:
    def __init__(self, node: Node) -> None:
        self.has_roll_calls = False
        self._node, self._clock, self._settings = node, node.clock, node.settings
        self.own = {"run": RUN, "node": node.settings.name, "incarnation": node.settings.incarnation}
        self.brief = {"run": RUN, "node": node.settings.name, "brief": True}
        self._outwaits_outage = self._is_finishing = self._is_leave_sent = False

    def has_lease(self) -> bool:
        return self._node.state.fence.has_lease(self._clock.now)

    def may_end(self) -> bool:
        return self._node.state.may_end(self._clock.now)

    # ---- calls ----

    def check_silence(self, seconds: float) -> None:
        if seconds >= self._settings.join_seconds and not self._outwaits_outage:
            raise AgentError("no member of the cluster has answered")

    def call_patiently(self, method: str, request: Message) -> Steps:
        began = self._clock.now
        while True:
            try:
                return (yield from self._node.call(method, request))
            except (Unavailable, DeadlineExceeded):
                self.check_silence(self._clock.now - began)
                yield from sleep(0.5)

    def hold(self, method: str, request: Message) -> Steps:
        while True:
            try:
                return (yield from self._node.call(method, request))
            except (Unavailable, DeadlineExceeded):
                yield from self.call_patiently("Rendezvous/Watch", {"run": RUN})
                yield from sleep(0.05)

    def look_at_round(self, round_: Round) -> Steps:
        request, began = {"run": RUN, "round": round_.number}, self._clock.now
        if not self._settings.watches_outages:
            return (yield from self.call_patiently("Rendezvous/Watch", request))
        while not self.has_lease() and not self.may_end():
            silent = self._clock.now - began
            try:
                return (yield from self._node.call("Rendezvous/Watch", request, min(0.5 + silent / 4, 10.0)))
            except (Unavailable, DeadlineExceeded):
                self.check_silence(silent)
                yield from sleep(0.05)
        return None

    def keeps_seat_after_stop(self) -> Steps:
        node, round_ = self._node, self._node.state.seat.round
        try:
            while not (yield from wait(lambda: node.state.seat.is_over(round_), 0.25)):
                answer = yield from self.look_at_round(round_)
                if answer is None or not (answer["broken"] or answer["closed"]):
                    return True
        except (RallypointError, AgentError):
            pass
        return False

    def is_to_blame(self) -> Steps:
        number = self._node.state.seat.round.number
        ended = (yield from self.hold("Rendezvous/Describe", {**self.brief, "cause_of_round": number})).get("ended")
        is_known = ended and int(ended["round"]) == number and costs_restart(ended)
        return is_known and (ended["reporter"] or ended["culprit"]) == self._settings.name

    # ---- joining ----

    def open(self) -> Steps:
        if not (end := (yield from self._job_end())):
            return
        if end.state == "CANCELLED":
            raise self._exit_at(end)
        request = {"run": RUN, "by": self._settings.name, "nodes": self._node.world.plan.config["max_nodes"]}
        deadline = self._clock.now + 60.0
        while (yield from self.call_patiently("Rendezvous/Reopen", request))["run"]["state"] == "CLOSED":
            self._node.world.count("late nodes after a success")
            if self._clock.now >= deadline:
                raise self._exit_at(end)
            yield from sleep(1.0)
        self._node.world.count("new launches")

    def _job_end(self) -> Steps:
        try:
            job = (yield from self.call_patiently("Jobs/Show", {"job": RUN}))["job"]
        except NotFound:
            return None
        state = job["state"].removeprefix("JOB_")
        return JobEnd(RUN, state, job["cause"]) if state in FINAL else None

    def join(self) -> Steps:
        node, outcome = self._node, self._node.state.outcome
        if outcome.job_end is not None and not outcome.was_refused:
            raise self._exit_at(outcome.job_end)
        yield from self._withdraw()
        node.post(events.JoinSent())
        node.world.cluster.send("join", node.index)
        self._outwaits_outage = self._settings.watches_outages and not node.state.seat.round.number
        pause = 1.0
        while not (yield from wait(lambda: node.state.seat.join_answer, pause)):
            yield from self._look_at_run()
            pause = min(2 * pause, 10.0)
        self._outwaits_outage, news = False, node.state.seat.join_answer
        if news.seat is None:
            raise (yield from self._refusal(news))
        previous = news.seat.get("previous", {})
        node.post(events.Seated(previous.get("cause", ""), costs_restart(previous)))
        return node.state.seat.round

    def _look_at_run(self) -> Steps:
        try:
            answer = yield from self.call_patiently("Rendezvous/Describe", self.brief)
        except NotFound:
            return
        self._outwaits_outage = self._settings.watches_outages and answer["run"]["state"] == "RUNNING"

    def _refusal(self, news: events.News) -> Steps:
        if news.code == DeadlineExceeded.code:
            return JoinTimedOut(news.text)
        self._node.post(events.Refused())
        if news.reason != "RUN_CLOSED":
            return AgentError(news.text)
        if not (end := (yield from self._job_end())):
            return RunClosed(news.text)
        rows = (yield from self.call_patiently("Rendezvous/Describe", self.brief))["members"]
        return self._exit_at(end, any(int(row["node"]["incarnation"]) == self._settings.incarnation for row in rows))

    def _exit_at(self, end: JobEnd, has_belonged: bool = False) -> Exception:
        decisions = self._node.post(events.Refused(end, has_belonged))
        return NotNeeded() if effects.Exit(0) in decisions else RunClosed(str(end))

    def meet(self, round_: Round) -> Steps:
        """Returns False if the round has ended before all its agents had met."""
        request = {"job": RUN, "attempt": round_.attempt, "name": "agents", "size": round_.nodes}
        try:
            yield from self.hold("Jobs/Barrier", {**request, "party": self._settings.name})
        except (FailedPrecondition, NotFound):
            return False
        return self._node.state.seat.end_cause is None

    # ---- roll calls ----

    def watch_outages(self, attempt: Attempt) -> None:
        self.has_roll_calls = self._node.world.plan.on_lost == "peers"
        self._node.post(events.WatchOutages(self.has_roll_calls))
        if self.has_roll_calls:
            self._node.start(self._attend(attempt, self._node.state.seat.round))

    def _is_attending(self, round_: Round) -> bool:
        state = self._node.state
        roll_call = state.fence.roll_call if state.seat.serial == round_.serial else None
        return roll_call is not None and not roll_call.has_withdrawn and roll_call.result.work == Work.RUNNING

    def _attend(self, attempt: Attempt, round_: Round) -> Steps:
        node, store = self._node, attempt.roll_calls

        def reaches_store() -> bool:
            host = next((worker.node for worker in attempt.workers if worker.rank == 0), None)
            return host is node or (host is not None and host.runs and host.is_online and node.is_online)

        while self._is_attending(round_):
            yield from wait(lambda: node.state.is_cluster_away or not self._is_attending(round_))
            node.post(events.Attend(round_))
            if self._is_attending(round_) and (arrival := node.state.fence.roll_call.arrival):
                yield from wait(reaches_store)
                store[round_.rank] = arrival
                if round_.rank == 0 and (result := _count(store, arrival.number, round_.nodes)):
                    store["result"] = result
                if "result" in store:
                    node.post(events.RollCallHeard(round_, store["result"]))
            yield from sleep(0.1)

    def _withdraw(self) -> Steps:
        self._node.post(events.Withdraw())
        state = self._node.state
        if self.has_roll_calls and state.seat.round.nodes > 1 and state.fence.rejoin_at > self._clock.now:
            yield from sleep(state.fence.rejoin_at - self._clock.now)

    def _close_outages(self) -> Steps:
        node, began = self._node, self._clock.now
        if self.has_roll_calls:
            node.post(events.WorkIsOver())
            while node.state.is_cluster_away and self._is_attending(node.state.seat.round):
                limit = node.state.workers.grace_seconds if self.has_lease() else NOTICE_SECONDS
                if self._clock.now - began >= limit:
                    break
                yield from sleep(0.1)
            if node.state.outcome.work != Work.FINISHED and node.state.fence.last_call.work == Work.RUNNING:
                yield from self._withdraw()
        node.post(events.Withdraw())
        self.has_roll_calls = False

    # ---- leaving ----

    def finish(self, seconds: float, unless_notice: bool) -> Steps:
        node = self._node
        while self._is_finishing:
            yield from wait(lambda: not self._is_finishing)
        self._is_finishing = True
        try:
            node.post(events.Finishing())
            if node.state.outcome.is_finishing:
                answer = yield from self._send_leave("ended", seconds, finished=True, unless_notice=unless_notice)
                leaving = answer.get("run", {}).get("leaving_node", "")
                node.post(events.FinishAnswered(unless_notice, bool(answer), leaving))
                self._is_leave_sent |= node.state.outcome.has_left
            return node.state.outcome.has_left
        finally:
            self._is_finishing = False
            node.post(events.FinishAbandoned())

    def execute(self, decision: effects.Decision) -> Steps:
        if isinstance(decision, effects.Finish):
            yield from self.finish(30.0, unless_notice=False)
        elif isinstance(decision, effects.CloseRun):
            yield from self._close_run(decision.cause)
        elif decision.cause_if_alone and (yield from self._is_alone()):
            yield from self._close_run(decision.cause_if_alone)
        else:
            yield from self._leave(decision.reason, decision.seconds)

    def _is_alone(self) -> Steps:
        answer = yield from self._node.call("Rendezvous/Describe", self.brief)
        rows = [row for row in answer["members"] if row["state"] in ("WAITING", "SEATED", "SPARE", "DONE")]
        return answer["nodes_present"] == len(rows)

    def _leave(self, reason: str, seconds: float) -> Steps:
        yield from wait(lambda: not self._is_finishing, seconds)
        if self._node.post(events.Leaving()):
            yield from self.stop()
            yield from self._send_leave(reason, seconds)
            self._is_leave_sent = True
        else:
            yield from wait(lambda: self._is_leave_sent, seconds)
            yield from self._close_outages()

    def _send_leave(self, reason: str, seconds: float, **fields: bool) -> Steps:
        request = {**self.own, "reason": reason, "stopped_first": self._node.state.workers.stopped_first, **fields}
        if fields.get("finished"):
            return (yield from self._send_finish(request, seconds))
        return (yield from self._node.try_call("Rendezvous/Leave", request, seconds, key=True))

    def _send_finish(self, request: Message, seconds: float) -> Steps:
        node, clock, is_fenced = self._node, self._clock, self._settings.is_fenced
        seconds = min(seconds, math.inf if is_fenced else max(self._settings.join_seconds, END_SECONDS))
        key, deadline = f"{node.index}-finish-{node.state.seat.serial}", clock.now + seconds
        while clock.now < deadline and not node.state.outcome.has_left:
            if request["unless_notice"] and node.state.has_heard_notice:
                return {}
            try:
                if not node.state.fence.is_suspended:
                    return (yield from node.call("Rendezvous/Leave", request, 5.0, key))
            except (NotFound, FailedPrecondition):
                return {}
            except (Unavailable, DeadlineExceeded):
                pass
            if self.may_end():
                break
            yield from sleep(0.25)
            if self.has_lease():
                deadline = clock.now + seconds
        if self.may_end() or not is_fenced:
            node.post(events.EndRound(node.state.seat.round, "the workers have finished during an outage"))
        return {}

    def check_success(self) -> Steps:
        end = self._clock.now + min(self._settings.join_seconds, RESUME_SECONDS_MAX)
        while self._node.state.outcome.is_success_doubted:
            answer = yield from self._node.call("Rendezvous/Describe", self.brief, 60.0)
            has_succeeded = has_job_succeeded(answer, self._clock.now < end)
            if has_succeeded is not None:
                if has_succeeded:
                    return
                raise AgentError("the workers have finished, but the job has not succeeded")
            yield from sleep(0.5)

    def _close_run(self, reason: str) -> Steps:
        yield from self._withdraw()
        request = {"run": RUN, "by": self._settings.name, "reason": reason}
        yield from self._node.try_call("Rendezvous/Close", request, key=True)

    def stop(self) -> Steps:
        yield from self._close_outages()
        self._node.world.cluster.send("stop", self._node.index)


def _count(store: dict[int | str, Call], number: int, nodes: int) -> Call | None:
    tally = Tally(number, nodes)
    for rank in store.keys() & range(nodes):
        tally.count(rank, store[rank])
    return tally.result()
