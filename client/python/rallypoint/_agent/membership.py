"""One node's membership in a run: joining, the news of its round, and leaving.

A background thread receives the news. All waits raise torch's rendezvous errors.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import logging
import secrets
import threading
import time
from collections.abc import Callable
from typing import Any

from .. import _native
from .._reports import is_outage
from .._torch_versions import rendezvous_api
from .._visible import visible
from ..errors import (
    DeadlineExceeded,
    FailedPrecondition,
    NotFound,
    PermissionDenied,
    RallypointError,
    Unauthenticated,
    Unavailable,
)
from ..jobs import FINAL
from ..security import Security
from .fence import Fence
from .join_errors import JobEnd, access_error, refusal_error, silence_error
from .join_notices import JoinNotices
from .node_check import NodeCheck
from .node_facts import node_facts
from .outages import Outages
from .roll_call import Work
from .round_ends import costs_restart, has_caused_end, names_in, previous_from_history

log = logging.getLogger("rallypoint.torchrun")

Message = dict[str, Any]  # a protobuf message as JSON
_UNIMPLEMENTED = 12  # gRPC's code
_DESCRIBE_SECONDS = 10.0  # A waiting agent asks this often what it waits for.
_CHECK_POLL_SECONDS = _RETURN_POLL_SECONDS = 0.25
_FINISH_TRY_SECONDS = 5.0
_FINISH_WAITS = (
    "run %s: the workers have finished, but the cluster does not answer; this agent tries for up to %.0f s, so that "
    "other nodes are not restarted (with on_lost=peers, it would exit when all have finished)"
)


@dataclasses.dataclass(frozen=True)
class Round:
    number: int = 0
    attempt: int = 0
    nodes: int = 0
    world_size: int = 0
    rank: int = 0  # of this node
    previous_cause: str = ""  # why the round before ended
    follows_worker_failure: bool = False


class Membership:
    def __init__(
        self, endpoints: list[str], settings: Message, security: Security, options: Message | None = None
    ) -> None:
        """`settings` are those of rp_agent_open. `options` are the agent's own keys of --rdzv_conf."""
        self.run: str = settings["run"]
        self.name: str = settings["node"]["name"]
        self.fence = Fence(self.run, settings["fenced"])
        ask = functools.partial(self.call, "Rendezvous/Watch", {"run": self.run})  # is answered at once
        self.outages = Outages(self.run, (options or {}).get("on_lost", "stop"), self.fence, ask)
        self.wants_stall_limit = bool(settings["config"].get("stall_ms"))
        self.asks_for_diagnosis = self.wants_stall_limit or bool((options or {}).get("diagnosis"))
        self._check = NodeCheck(self, settings.get("job_key", ""), options or {})
        self._notices = JoinNotices(self.run, settings["config"])
        self.incarnation = secrets.randbits(63) + 1
        self.native = _native.Native(endpoints, for_agents=True, security=security)
        node = {**settings["node"], "incarnation": self.incarnation}
        abilities = {"resumable": True, "agrees_on_saves": True, "notes": True}
        self.agent = _native.Agent(self.native, {**settings, "node": node, "facts": node_facts(), **abilities})
        self.round = Round()  # the newest one in which this node had a seat
        self.end_cause: str | None = None  # None until that round is over
        self.newcomers = 0  # nodes for which the workers should restart
        self.has_seat = False
        self.is_closed = False
        self.is_cluster_dead = False  # Only embedded members can be known to be dead.
        self.round_of_dead_cluster: Round | None = None
        # It is told whether the workers were frozen. True means that empty embedded members have run no round since.
        self.is_cluster_new: Callable[[bool], bool] = lambda _: False
        self.hold_expires_at: float | None = None  # set while workers outlive their round; see round_hold.py
        self.job_separator = "--rdzv_id"  # what keeps two jobs apart
        self.was_refused = False
        self.job_end: JobEnd | None = None  # set when this launch is known to have failed, or was cancelled
        self.has_left = False
        self.is_finishing = False  # The cluster is being told that the workers have ended well.
        self.stopped_first = False  # The agent began to end its workers while their round was intact.
        self.signal_outcome = ""  # is appended to the reason for leaving after a signal
        # It gets the numbers of the round and of a save. If it returns False, the save is refused.
        self.on_save: Callable[[int, int], bool] = lambda *_: False
        self.join_seconds: float = settings["config"].get("join_timeout_ms", 600_000) / 1000
        self._created_at = time.time()
        self._outwaits_outage = False  # This node is a spare of a job that may train without the cluster.
        self._seated_round = 0  # the number of the newest round, which `round` gets a moment later
        self._join_answer: Message | None = None
        self._leave_sent = threading.Event()
        self._finish_lock = threading.Lock()
        self._rerun_round = 0  # The workers of this round have ended well, but a node had been told to stop.
        self._changed = threading.Condition()
        self._listener = threading.Thread(target=self._listen, name="rallypoint-news", daemon=True)
        self._listener.start()

    # ---- news ----

    def _listen(self) -> None:
        while (news := self.agent.next_news()) is not None:
            what, text = news["what"], news["text"]
            if what == "lost" and self.round is self.round_of_dead_cluster and self.end_cause is not None:
                what = "broken"  # The news comes from an empty member. The hold ends a save in time.
            if what == "save" and not self.on_save(self._seated_round, news["count"]):
                arguments = (self._seated_round, news["count"], "no worker has called job.should_save()")
                threading.Thread(target=self.refuse_save, args=arguments, name="rallypoint-save", daemon=True).start()
            if not self.has_left or self.outages.has_roll_calls:
                # This comes first, so that torch never finds the round over and the workers running.
                self.fence.take_news(what, text)
            with self._changed:
                if what == "joined":
                    self._join_answer, self.end_cause, self.newcomers, self.is_closed = news, None, 0, False
                    self._seated_round = int(news["round"]["round"]["number"])
                elif what == "refused":
                    self._join_answer = news
                elif what == "newcomers":
                    self.newcomers = 0 if news["deferred"] else news["count"]
                elif what in ("broken", "lost", "closed"):
                    self.end_cause = text or (
                        "the run was closed" if what == "closed" else "the other nodes have begun a new round"
                    )
                    self.has_seat = self.has_seat and what != "lost"
                    self.is_closed = what == "closed"
                self._changed.notify_all()
            self._notices.news(news)

    def keeps_seat_after_stop(self, frozen_since: float, may_complete_save: Callable[[], bool]) -> bool:
        """Asks the cluster whether workers may continue that the guard froze while this agent was stopped."""
        self.fence.excuse_failures(frozen_since)
        round_, keeps_seat = self.round, False
        with contextlib.suppress(RallypointError, rendezvous_api().RendezvousConnectionError):
            # A round whose agents were all stopped counts as broken until the last one is back.
            while not keeps_seat and not self.wait_for_round_end(_RETURN_POLL_SECONDS, round_):
                answer = self.look_at_round(round_)
                keeps_seat = answer is None or not (answer["broken"] or answer["closed"])
        if keeps_seat := keeps_seat or may_complete_save():
            self.fence.excuse_failures(frozen_since)  # The call may have taken long.
        outcome = "this node still has its seat" if keeps_seat else "their round is over, so they are killed"
        text = "run %s: this agent was stopped, and its workers were frozen for %.1f s; %s"
        log.warning(text, self.run, time.monotonic() - frozen_since, outcome)
        return keeps_seat

    def look_at_round(self, round_: Round) -> Message | None:
        """Returns a WatchResponse, or None if this agent can do without the cluster. Waits for up to join_timeout."""
        request, began = {"run": self.run, "round": round_.number}, time.monotonic()
        if not self.outages.is_enabled:
            return self.call_patiently("Rendezvous/Watch", request)
        while not self.fence.has_lease() and not self.outages.may_end():
            silent = time.monotonic() - began
            try:  # The first tries are short, because a lease may come meanwhile.
                return self.call("Rendezvous/Watch", request, min(0.5 + silent / 4, 10.0))
            except (Unavailable, DeadlineExceeded) as error:
                self._check_silence(silent, error)
                time.sleep(0.05)
        return None

    def wait_for_round_end(self, seconds: float, round_: Round | None = None) -> bool:
        """Other threads than torch's name their round, because the next one may begin while they wait."""

        def is_over() -> bool:
            # A cluster that has lost its data gives a number out again.
            is_older = round_ is not None and (round_ is not self.round or round_.number != self._seated_round)
            return self.end_cause is not None or is_older

        with self._changed:
            return self._changed.wait_for(is_over, seconds)

    def end_round(self, round_: Round, cause: str) -> None:
        """Makes this agent stop its workers and ask for the next round, unless that round is over already."""
        with self._changed:
            if not self.wait_for_round_end(0, round_):
                self.end_cause = cause
                self._changed.notify_all()

    def refuse_save(self, round_number: int, number: int, reason: str) -> None:
        request = {"run": self.run, "node": self.name, "round": round_number, "save": number, "refusal": reason}
        with contextlib.suppress(RallypointError):  # The cluster also calls a save off that gets no answer.
            self.call("Rendezvous/Agree", request)

    def check_frozen_time(self) -> None:
        """Gives up when the cluster has been away for join_timeout."""
        since = self.fence.frozen_since
        if since is not None and self.end_cause is None:
            self._check_silence(time.monotonic() - since, "the frozen workers are killed")

    # ---- calls ----

    def call(self, method: str, request: Message, timeout: float | None = None, key: Any = None) -> Message:
        answer: Message = self.native.call("/rallypoint.v1." + method, request, timeout, repeatable=True, key=key)
        return answer

    def call_patiently(self, method: str, request: Message, key: str | None = None) -> Message:
        """Repeats the call while the cluster is away, for up to join_timeout."""
        began, warn_at = time.monotonic(), 0.0
        while True:
            try:
                return self.call(method, request, 10.0, key)
            except (Unavailable, DeadlineExceeded) as error:
                silent = time.monotonic() - began
                self._check_silence(silent, error)
                if silent >= warn_at:
                    warn_at = 2 * max(silent, 2.0)
                    self._warn_of_silence(error)
                time.sleep(0.5)

    def hold(self, method: str, request: Message) -> Message:
        """Makes a call that the cluster answers when something happens. Waits for as long as the cluster is there."""
        while True:
            try:
                return self.call(method, request, 10.0)
            except (Unavailable, DeadlineExceeded):
                self.call_patiently("Rendezvous/Watch", {"run": self.run})  # is answered at once
                time.sleep(0.05)

    def _check_silence(self, seconds: float, detail: object) -> None:
        if seconds >= self.join_seconds and not self._outwaits_outage:
            raise silence_error(self.native.endpoints, seconds, detail) from None

    def _warn_of_silence(self, error: Exception) -> None:
        limit = f"trying for up to {self.join_seconds:.0f} s (join_timeout)"
        limit = "this spare keeps waiting (on_lost)" if self._outwaits_outage else limit
        text = "run %s: the cluster does not answer at %s (--rdzv_endpoint): %s; %s"
        log.warning(text, self.run, ", ".join(self.native.endpoints), error, limit)

    def worker_token(self) -> str:
        """Returns a token that is valid only for this run. It is empty if the cluster needs none."""
        if not self.native.security.names_user:
            return ""
        try:
            return str(self.call_patiently("Rendezvous/Token", {"run": self.run})["token"])
        except RallypointError as error:
            if error.code != _UNIMPLEMENTED:  # A member of release 0.1.0 has no users.
                raise
            return ""

    def _brief(self) -> Message:
        return {"run": self.run, "node": self.name, "brief": True}

    # ---- joining ----

    def open(self, reopen: bool | None) -> None:
        """Reopens a run that an earlier launch has closed. With None, a cancelled job stays closed."""
        try:
            self._probe()
            self._reopen(reopen)
        except (Unauthenticated, PermissionDenied) as error:
            self.was_refused = True
            raise access_error(self.run, error) from None
        self._notices.announce_console(self.native.security.urls([self.native.endpoint(), *self.native.endpoints]))

    def _probe(self) -> None:
        try:
            self.native.probe(2.5)
        except (Unavailable, DeadlineExceeded) as error:  # The cluster may be starting together with the job.
            self._warn_of_silence(error)
        except (Unauthenticated, PermissionDenied):
            pass  # The probe names no run. The next call shows whether this run is allowed.
        except RallypointError as error:
            self.was_refused = True
            raise rendezvous_api().RendezvousConnectionError(f"--rdzv_endpoint: {error}") from None

    def _reopen(self, reopen: bool | None) -> None:
        end = self._job_end()
        if end and end.state == "CANCELLED" and reopen is None:
            self.was_refused, self.job_end = True, end
            raise end.error()
        if end and reopen is not False:
            log.info("%s; this launch runs it again", end)
            with contextlib.suppress(NotFound):  # No node had joined the job.
                self.agent.do("reopen")

    def _job_end(self) -> JobEnd | None:
        """Returns None if the job has not ended or does not exist."""
        with contextlib.suppress(NotFound):
            job = self.call_patiently("Jobs/Show", {"job": self.run})["job"]
            state = job["state"].removeprefix("JOB_")
            return JobEnd(self.run, state, job["cause"]) if state in FINAL else None
        with contextlib.suppress(NotFound):  # A run can outlive its job.
            run = self.call_patiently("Rendezvous/Describe", self._brief())["run"]
            return JobEnd(self.run, "CLOSED", run["cause"]) if run["state"] == "CLOSED" else None
        return None

    def join(self) -> Round:
        """Waits for a seat in a new round."""
        if self.job_end is not None and not self.was_refused:  # A new launch may have opened the run during a save.
            self.was_refused = True
            raise self.job_end.error()
        answer = self._ask_for_seat()
        if not self.round.number and not self._notices.are_settings_confirmed:
            self._look_at_run()
        self._notices.seated(answer["differences"])
        previous = answer.get("previous") or previous_from_history(self, self.round.number)
        self.has_seat, self._rerun_round = True, 0
        self.round = Round(
            number=int(answer["round"]["number"]),
            attempt=int(answer["round"]["attempt"]),
            nodes=answer["round"]["nodes"],
            world_size=answer["round"]["world_size"],
            rank=answer["seat"]["group_rank"],
            previous_cause=previous.get("cause", ""),
            follows_worker_failure=costs_restart(previous),
        )
        return self.round

    def _ask_for_seat(self) -> Message:
        """Returns a JoinResponse."""
        self.outages.end_round()
        self._check.before_join(self.round.number)
        may_reopen = bool(self.round.number)
        while True:
            with self._changed:
                self._join_answer = None
            self.agent.join()
            self._outwaits_outage = self.outages.do_spares_wait and not self.round.number  # until more is known
            try:
                news = self._wait_for_join_answer()
            finally:
                self._outwaits_outage = False
                self._check.cancel()
            if news["what"] == "refused":
                if may_reopen and news["code"] == FailedPrecondition.code and news.get("reason") != "RUN_CLOSED":
                    may_reopen = False
                    self._reopen_earlier_launch()
                    continue
                raise self._refusal(news["code"], news["text"], news.get("reason", ""))
            if not self._check.failure:
                return dict(news["round"])
            # The round began just before the cluster heard of the failure, or its report has expired in an outage.
            self._check.report_again()
            request = {"run": self.run, "node": self.name, "incarnation": self.incarnation}
            with contextlib.suppress(NotFound, FailedPrecondition):
                self.call_patiently("Rendezvous/Leave", {**request, "reason": self._check.failure})

    def _reopen_earlier_launch(self) -> None:
        """The cluster may have returned from a backup in which an earlier launch of this job has ended."""
        with contextlib.suppress(RallypointError):
            job = self.call_patiently("Jobs/Show", {"job": self.run})["job"]
            if job["state"].removeprefix("JOB_") in FINAL and int(job["changed_wall_us"]) < 1e6 * self._created_at:
                self.agent.do("reopen")

    def _wait_for_join_answer(self) -> Message:
        self._notices.begin()
        # A second launch under a running job's id, or a node that has lost its seat, learns that soon. The agents of
        # a large job ask later, so that they do not slow its restart down.
        pause = min(1.0 + self.round.nodes / 1000, _DESCRIBE_SECONDS)
        describe_at = time.monotonic() + pause
        while True:
            with self._changed:
                seconds = _CHECK_POLL_SECONDS if self._check.is_enabled else describe_at - time.monotonic()
                self._changed.wait_for(lambda: self._join_answer is not None, seconds)
                if self._join_answer is not None:
                    return self._join_answer
            self._check.while_waiting()
            if time.monotonic() >= describe_at:
                self._look_at_run()
                pause = min(2 * pause if self.round.number else _DESCRIBE_SECONDS, _DESCRIBE_SECONDS, self.join_seconds)
                describe_at = time.monotonic() + pause

    def _look_at_run(self) -> None:
        try:
            answer = self.call_patiently("Rendezvous/Describe", self._brief())
        except NotFound:  # The join has not arrived yet.
            return
        rows = (row for row in answer["members"] if int(row["node"]["incarnation"]) == self.incarnation)
        own = next(rows, None)
        if own and not self.round.number:
            self._notices.compare_settings(answer["run"]["config"])
        if self._join_answer is None:
            is_spare = answer["run"]["state"] == "RUNNING" or (own is not None and own["state"] == "SPARE")
            self._outwaits_outage = self.outages.do_spares_wait and is_spare
            self._notices.waiting(answer, own)
            self._check.observe(answer["run"], own)

    def _refusal(self, code: int, text: str, reason: str) -> Any:
        """Returns the exception for a refused join."""
        if code != DeadlineExceeded.code:
            self.was_refused = True
        if reason != "RUN_CLOSED":
            return refusal_error(code, text)
        if (end := self._job_end()) is None:  # A new launch has opened it meanwhile.
            return rendezvous_api().RendezvousClosedError(visible(text))
        if end.state != "SUCCEEDED":
            self.job_end = end
            return end.error()
        note = "" if self.round.number else f", and nothing ran here. A separate job needs another {self.job_separator}"
        log.warning("run %s has succeeded; this node was not needed%s", self.run, note)
        return SystemExit(0)

    def is_to_blame(self) -> bool:
        """Waits for the final cause of the round's end. This node's workers must have ended."""
        self._check.start()  # The other nodes run their checks before they rejoin.
        return has_caused_end(self, self.round.number)

    # ---- leaving ----

    def is_alone(self) -> bool:
        answer = self.call("Rendezvous/Describe", self._brief())
        names = names_in(answer, "WAITING", "SEATED", "SPARE", "DONE")
        return int(answer.get("nodes_present", len(names))) == len(names & {self.name})

    def finish(self, seconds: float, unless_notice: bool) -> bool:
        """Reports that the workers have ended well. Returns False if they must run again, because a node of the round
        was told to stop: scripts then save and exit with 0 on all nodes. A finished node still receives the news.
        """
        with self._finish_lock:
            if self.has_left or self._rerun_round == self.round.number:
                return self.has_left
            self.is_finishing, self.fence.work = True, Work.FINISHED
            try:
                answer = self._send_leave("its workers have ended", seconds, finished=True, unless_notice=unless_notice)
                node = answer.get("run", {}).get("leaving_node")
                if unless_notice and (node or (not answer and self.outages.has_heard_notice)):
                    self._rerun_round, self.fence.work = self.round.number, Work.ENDED
                    text = "run %s: the workers have ended after %s was told to stop, so they will start again"
                    log.warning(text, self.run, f"node {visible(node)}" if node else "another node")
                    return False
                self.has_left = True
                self._leave_sent.set()
                return True
            finally:
                self.is_finishing = False

    def leave(self, reason: str, seconds: float) -> None:
        """Leaves the run, once."""
        if self._finish_lock.acquire(timeout=seconds):  # The process must not end before another thread's call.
            self._finish_lock.release()
        with self._changed:
            had_left, self.has_left = self.has_left, True
        if had_left:
            self._leave_sent.wait(seconds)
            self.outages.close()  # A finished agent still attends roll calls.
            return
        try:
            self.stop()  # A join that is sent again would undo the leave.
            self._send_leave(reason, seconds)
        finally:
            self._leave_sent.set()

    def _send_leave(self, reason: str, seconds: float, **fields: bool) -> Message:
        request = {"run": self.run, "node": self.name, "incarnation": self.incarnation, "reason": reason, **fields}
        request["stopped_first"] = self.stopped_first
        try:
            if fields.get("finished") and self.outages.is_enabled:
                return self._send_finish(request, seconds)
            return self.call("Rendezvous/Leave", request, seconds, key=True)
        except (NotFound, FailedPrecondition):  # The run no longer has this node.
            pass
        except RallypointError as error:
            log.warning("run %s: the cluster was not told that this node leaves: %s", self.run, error)
        return {}

    def _send_finish(self, request: Message, seconds: float) -> Message:
        """Tries until the job may end without the cluster. The time does not count while the other nodes train."""
        seconds = self.outages.seconds_to_report_finish(seconds, self.join_seconds)
        key, deadline = secrets.token_hex(16), time.monotonic() + seconds
        is_wait_explained = self.fence.is_enabled
        while time.monotonic() < deadline and not self.has_left:
            if request["unless_notice"] and self.outages.has_heard_notice:
                return {}
            try:
                if not self.fence.is_suspended:  # A leave would keep an interrupted round from going on.
                    return self.call("Rendezvous/Leave", request, _FINISH_TRY_SECONDS, key)
            except RallypointError as error:
                if not is_outage(error):
                    raise
            if self.outages.may_end():
                break
            if not is_wait_explained:
                is_wait_explained = True
                log.warning(_FINISH_WAITS, self.run, seconds)
            time.sleep(_RETURN_POLL_SECONDS)
            if self.fence.has_lease():
                deadline = time.monotonic() + seconds
        if self.outages.may_end() or not self.fence.is_enabled:
            self.end_round(self.round, "the workers have finished during an outage")
        raise Unavailable("its workers have finished during an outage, so the cluster will count it as lost")

    def leave_after_signal(self) -> None:
        self.leave("its agent was stopped or has exited" + self.signal_outcome, 3.0)

    def close_run(self, reason: str) -> None:
        self.outages.end_round()
        try:
            self.agent.do("close", reason=reason, succeeded=False)
        except RallypointError as error:
            log.warning("run %s: the cluster was not told that the job has ended: %s", self.run, error)

    def stop(self) -> None:
        """Ends the session without telling the cluster."""
        self._check.cancel()
        self.outages.close()
        with contextlib.suppress(RallypointError):
            self.agent.do("stop", timeout=5.0)
        self._listener.join(1.0)
