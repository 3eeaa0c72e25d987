"""One node's membership in a run: the calls with which it joins and hears of its round. core/ decides.

A background thread receives the news. All waits raise torch's rendezvous errors.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import secrets
import time
from collections.abc import Callable
from typing import Any

from .. import _native
from .._torch_versions import rendezvous_api
from .._visible import visible
from .._worker.compat import Compat, read_compat
from ..errors import (
    DeadlineExceeded,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    RallypointError,
    Unauthenticated,
    Unavailable,
)
from ..jobs import FINAL
from ..security import Security
from .core import effects, events
from .core.step import State
from .core.values import SAVE_SECONDS, JobEnd, Round, Settings, costs_restart
from .driver import Driver, log, start_thread
from .join_errors import access_error, end_error, refusal_error, silence_error
from .join_notices import JoinNotices
from .node_check import NodeCheck
from .node_facts import node_facts
from .outages import Outages
from .reopening import reopen_run
from .slurm import is_task_of_step

__all__ = ["Embedding", "Membership", "Message", "Round", "log"]

Message = dict[str, Any]  # a protobuf message as JSON
_DESCRIBE_SECONDS = 10.0  # A waiting agent asks this often what it waits for.
_CHECK_POLL_SECONDS = _RETURN_POLL_SECONDS = 0.25


@dataclasses.dataclass(frozen=True)
class Embedding:
    """How a job with embedded members was launched."""

    hosts: str
    has_join_timeout: bool  # The user has set it.
    waits_for_lost_nodes: bool  # False for a command that has --node_rank and expects no restart.


def _core_settings(settings: Message, options: Message, embedding: Embedding | None) -> Settings:
    config, on_lost = settings["config"], options.get("on_lost")
    is_impatient = embedding is not None and not embedding.has_join_timeout and read_compat() == Compat.NONE
    return Settings(
        run=settings["run"],
        name=settings["node"]["name"],
        incarnation=secrets.randbits(63) + 1,
        is_fenced=settings["fenced"],
        watches_outages=on_lost == "peers" or (on_lost == "continue" and read_compat(is_strict=True) > Compat.V0_3),
        min_nodes=int(config["min_nodes"]),
        join_seconds=config.get("join_timeout_ms", 600_000) / 1000,
        save_seconds=options.get("save_timeout", SAVE_SECONDS),
        reruns=options.get("restart_after_signal", True),
        embedded_hosts=embedding.hosts if embedding else "",
        are_tasks_final=is_impatient and is_task_of_step(),
        ends_with_lost_node=embedding is not None and not embedding.waits_for_lost_nodes,
    )


def news_of(news: Message) -> events.News:
    """Takes the JSON of client/c/agents.cc."""
    fields = news["what"], news["text"], news["count"], news["deferred"], news["code"], news.get("reason", "")
    return events.News(*fields, seat=news.get("round"))


class Membership:
    def __init__(
        self, endpoints: list[str], settings: Message, security: Security, options: Message, embedding: Embedding | None
    ) -> None:
        """`settings` are those of rp_agent_open. `options` are the agent's own keys of --rdzv_conf."""
        self.settings = _core_settings(settings, options, embedding)
        self.run, self.name, self.incarnation = self.settings.run, self.settings.name, self.settings.incarnation
        self.join_seconds = self.settings.join_seconds
        self.brief = {"run": self.run, "node": self.name, "brief": True}  # a request for Describe
        self.wants_stall_limit = bool(settings["config"].get("stall_ms"))
        self.asks_for_diagnosis = self.wants_stall_limit or bool(options.get("diagnosis"))
        self._check = NodeCheck(self, settings.get("job_key", ""), options)
        self._notices, self._agent_settings = JoinNotices(self.run, settings["config"]), settings
        self.command = self._notices.command
        self._job_token = ""  # of embedded members
        self.native = _native.Native(endpoints, for_agents=True, security=security)
        node = {**settings["node"], "incarnation": self.incarnation}
        abilities = {"resumable": True, "agrees_on_saves": True, "notes": True}
        self.agent = _native.Agent(self.native, {**settings, "node": node, "facts": node_facts(), **abilities})
        self.core = Driver(self.settings)
        self.core.execute_with(effects.Call, self._execute_call)
        self.outages = Outages(self.core, wants_roll_calls=options.get("on_lost") == "peers")
        # Embedded members do not return after the job's end.
        self._do_spares_wait = self.settings.watches_outages and embedding is None
        self._outwaits_outage = False  # This node is a spare of a job that may train without the cluster.
        self._created_at = time.time()
        self._listener = start_thread("news", self._listen)

    # ---- the state ----

    @property
    def state(self) -> State:
        return self.core.state

    @property
    def round(self) -> Round:
        """The newest one in which this node had a seat."""
        return self.state.seat.round

    @property
    def end_cause(self) -> str | None:
        """None until that round is over."""
        return self.state.seat.end_cause

    @property
    def newcomers(self) -> int:
        return self.state.seat.newcomers

    @property
    def has_seat(self) -> bool:
        return self.state.seat.has_seat

    @property
    def is_closed(self) -> bool:
        return self.state.seat.is_closed

    @property
    def has_left(self) -> bool:
        return self.state.outcome.has_left

    @property
    def is_frozen(self) -> bool:
        """By the fence."""
        return self.state.fence.frozen_since is not None

    def was_just_frozen(self) -> bool:
        return self.state.fence.was_just_frozen(time.monotonic())

    # ---- news ----

    def _listen(self) -> None:
        while (news := self.agent.next_news()) is not None:
            self.core.post(news_of(news))
            self._notices.news(news)

    def keeps_seat_after_stop(self, frozen_since: float, may_complete_save: Callable[[], bool]) -> bool:
        """Asks the cluster whether workers may continue that the guard froze while this agent was stopped."""
        self.core.post(events.AgentWasStopped(frozen_since))
        round_, keeps_seat = self.round, False
        with contextlib.suppress(RallypointError, rendezvous_api().RendezvousConnectionError):
            # A round whose agents were all stopped counts as broken until the last one is back.
            while not keeps_seat and not self.wait_for_round_end(_RETURN_POLL_SECONDS, round_):
                answer = self.look_at_round(round_)
                keeps_seat = answer is None or not (answer["broken"] or answer["closed"])
        if keeps_seat := keeps_seat or may_complete_save():
            self.core.post(events.AgentWasStopped(frozen_since))  # The call may have taken long.
        outcome = "this node still has its seat" if keeps_seat else "their round is over, so they are killed"
        text = "run %s: this agent was stopped, and its workers were frozen for %.1f s; %s"
        log.warning(text, self.run, time.monotonic() - frozen_since, outcome)
        return keeps_seat

    def look_at_round(self, round_: Round) -> Message | None:
        """Returns a WatchResponse, or None if this agent can do without the cluster. Waits for up to join_timeout."""
        request, began = {"run": self.run, "round": round_.number}, time.monotonic()
        if not self.settings.watches_outages:
            return self.call_patiently("Rendezvous/Watch", request)
        while not self.outages.has_lease() and not self.outages.may_end():
            silent = time.monotonic() - began
            try:  # The first tries are short, because a lease may come meanwhile.
                return self.call("Rendezvous/Watch", request, min(0.5 + silent / 4, 10.0))
            except (Unavailable, DeadlineExceeded) as error:
                self._check_silence(silent, error)
                time.sleep(0.05)
        return None

    def wait_for_round_end(self, seconds: float, round_: Round | None = None) -> bool:
        """Other threads than torch's name their round, because the next one may begin while they wait."""
        return self.core.wait_for(
            lambda state: state.seat.is_over(round_) if round_ else state.seat.end_cause is not None, seconds
        )

    def check_frozen_time(self) -> None:
        """Gives up when the cluster has been away for join_timeout."""
        state = self.state
        if state.fence.frozen_since is not None and state.seat.end_cause is None:
            self._check_silence(time.monotonic() - state.fence.frozen_since, "the frozen workers are killed")

    # ---- calls ----

    def call(self, method: str, request: Message, timeout: float | None = None, key: Any = None) -> Message:
        request = json.loads(self.without_token(json.dumps(request))) if self._job_token else request
        answer: Message = self.native.call("/rallypoint.v1." + method, request, timeout, repeatable=True, key=key)
        return answer

    def without_token(self, text: str) -> str:
        """A worker's error may quote its environment, and the job's history ends up in saved reports."""
        return text.replace(self._job_token, "TOKEN") if self._job_token else text

    def _execute_call(self, call: effects.Call) -> Message:
        return self.call(call.method, dict(call.request), call.timeout, call.needs_key or None)

    @property
    def _try_seconds(self) -> float:
        """A try must not delay the end of a job whose members are gone."""
        return 1.0 if self.state.shortage.are_hosts_gone else 10.0

    def call_patiently(self, method: str, request: Message, key: str | None = None) -> Message:
        """Repeats the call while the cluster is away, for up to join_timeout."""
        began, warn_at = time.monotonic(), 0.0
        while True:
            try:
                return self.call(method, request, self._try_seconds, key)
            except (Unavailable, DeadlineExceeded) as error:
                silent = time.monotonic() - began
                self._check_silence(silent, error)
                if silent >= warn_at and not self.state.shortage.are_hosts_gone:  # That has its own line.
                    warn_at = 2 * max(silent, 2.0)
                    self._warn_of_silence(error)
                time.sleep(0.5)

    def hold(self, method: str, request: Message) -> Message:
        """Makes a call that the cluster answers when something happens. Waits for as long as the cluster is there."""
        while True:
            try:
                return self.call(method, request, self._try_seconds)
            except (Unavailable, DeadlineExceeded):
                self.call_patiently("Rendezvous/Watch", {"run": self.run})  # is answered at once
                time.sleep(0.05)

    def _check_silence(self, seconds: float, detail: object) -> None:
        if failure := self.state.seat.dispute or self.state.shortage.failure:
            raise rendezvous_api().RendezvousConnectionError(failure) from None
        if seconds >= self.join_seconds and not self._outwaits_outage:
            raise silence_error(self.native.endpoints, seconds, detail, self.command("status")) from None

    def _warn_of_silence(self, error: Exception) -> None:
        limit = f"trying for up to {self.join_seconds:.0f} s (join_timeout)"
        limit = "this spare keeps waiting (on_lost)" if self._outwaits_outage else limit
        text = "run %s: the cluster does not answer at %s (--rdzv_endpoint): %s; %s"
        log.warning(text, self.run, ", ".join(self.native.endpoints), error, limit)

    def worker_token(self) -> str:
        """Returns a token that is valid only for this run. It is empty if the cluster needs none."""
        if not self.native.security.names_user:
            return ""
        token = str(self.call_patiently("Rendezvous/Token", {"run": self.run})["token"])
        if self.settings.embedded_hosts and token != self._job_token:  # New members have another one.
            self._job_token = token
            self._announce_console()
        return token

    def _announce_console(self) -> None:
        urls = self.native.security.urls(list(dict.fromkeys([self.native.endpoint(), *self.native.endpoints])))
        self._notices.announce_console(list(filter(None, urls)), self._job_token)

    # ---- joining ----

    def open(self, reopen: bool | None) -> None:
        """Reopens a run that an earlier launch has closed. `reopen` is the key of --rdzv_conf."""
        try:
            self._probe()
            self._reopen(reopen)
            if not self.settings.embedded_hosts or not self.worker_token():
                self._announce_console()
        except (Unauthenticated, PermissionDenied) as error:
            self.core.post(events.Refused())
            raise access_error(self.run, error) from None

    def _probe(self) -> None:
        try:
            self.native.probe(2.5)
        except (Unavailable, DeadlineExceeded) as error:  # The cluster may be starting together with the job.
            self._warn_of_silence(error)
        except (Unauthenticated, PermissionDenied):
            pass  # The probe names no run. The next call shows whether this run is allowed.
        except RallypointError as error:
            self.core.post(events.Refused())
            raise rendezvous_api().RendezvousConnectionError(f"--rdzv_endpoint: {error}") from None

    def _reopen(self, reopen: bool | None) -> None:
        if (end := self._job_end()) is None:
            return
        if reopen is False or (reopen is None and end.state == "CANCELLED"):
            raise self._exit_at(end)
        try:
            with contextlib.suppress(NotFound):  # No node may have joined the job.
                if obstacle := reopen_run(self, self._agent_settings, self.join_seconds, is_forced=bool(reopen)):
                    raise self._exit_at(end, obstacle)
        except FailedPrecondition as error:  # Another job has opened the run.
            raise refusal_error(error.code, str(error), error.reason) from None
        log.info("%s; this launch runs it again", end)

    def _job_end(self) -> JobEnd | None:
        """Returns None if the job has not ended or does not exist."""
        with contextlib.suppress(NotFound):
            job = self.call_patiently("Jobs/Show", {"job": self.run})["job"]
            state = job["state"].removeprefix("JOB_")
            return JobEnd(self.run, state, job["cause"]) if state in FINAL else None
        with contextlib.suppress(NotFound):  # A run can outlive its job.
            run = self.call_patiently("Rendezvous/Describe", self.brief)["run"]
            return JobEnd(self.run, "CLOSED", run["cause"]) if run["state"] == "CLOSED" else None
        return None

    def join(self) -> Round:
        """Waits for a seat in a new round."""
        outcome = self.state.outcome
        if outcome.job_end is not None and not outcome.was_refused:  # A new launch may have opened the run meanwhile.
            raise self._exit_at(outcome.job_end)
        answer = self._ask_for_seat()
        if not self.round.number and not self._notices.are_settings_confirmed:
            self._look_at_run()
        self._notices.seated(answer["differences"])
        previous = answer.get("previous") or {}
        self.core.post(events.Seated(previous.get("cause", ""), costs_restart(previous)))
        return self.round

    def _ask_for_seat(self) -> Message:
        """Returns a JoinResponse."""
        self.outages.end_round()
        self._check.before_join(self.round.number)
        may_reopen = bool(self.round.number)
        while True:
            self.core.post(events.JoinSent())
            self.agent.join()
            self._outwaits_outage = self._do_spares_wait and not self.round.number  # until more is known
            try:
                news = self._wait_for_join_answer()
            finally:
                self._outwaits_outage = False
                self._check.cancel()
            if news.seat is None:
                if may_reopen and news.code == FailedPrecondition.code and not news.reason:
                    may_reopen = False
                    self._reopen_earlier_launch()
                    continue
                raise self._refusal(news)
            if not self._check.failure:
                return dict(news.seat)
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

    def _wait_for_join_answer(self) -> events.News:
        self._notices.begin()
        # A second launch under a running job's id, or a node that has lost its seat, learns that soon. The agents of
        # a large job ask later, so that they do not slow its restart down.
        pause = min(1.0 + self.round.nodes / 1000, _DESCRIBE_SECONDS)
        describe_at = time.monotonic() + pause
        while True:
            seconds = _CHECK_POLL_SECONDS if self._check.is_enabled else describe_at - time.monotonic()
            self.core.wait_for(
                lambda state: state.seat.join_answer or state.seat.dispute or state.shortage.failure, seconds
            )
            state = self.state
            if state.seat.join_answer is not None:
                return state.seat.join_answer
            if state.seat.dispute:
                raise rendezvous_api().RendezvousError(state.seat.dispute)
            if state.shortage.failure:
                raise rendezvous_api().RendezvousTimeoutError(state.shortage.failure)
            self._check.while_waiting()
            if time.monotonic() >= describe_at:
                self._look_at_run()
                pause = min(2 * pause if self.round.number else _DESCRIBE_SECONDS, _DESCRIBE_SECONDS, self.join_seconds)
                describe_at = time.monotonic() + pause

    def _look_at_run(self) -> None:
        try:
            answer = self.call_patiently("Rendezvous/Describe", self.brief)
        except (NotFound, Unauthenticated):  # The join has not arrived yet, or its answer will name the cause.
            return
        rows = (row for row in answer["members"] if int(row["node"]["incarnation"]) == self.incarnation)
        own = next(rows, None)
        if own and not self.round.number:
            self._notices.compare_settings(answer["run"]["config"])
        if self.state.seat.is_waiting:
            is_spare = answer["run"]["state"] == "RUNNING" or (own is not None and own["state"] == "SPARE")
            self._outwaits_outage = self._do_spares_wait and is_spare
            self._notices.waiting(answer, own)
            self._check.observe(answer["run"], own)

    def _refusal(self, news: events.News) -> Any:
        """Returns the exception for a refused join."""
        if news.reason == "RUN_CLOSED":
            self.core.post(events.Refused())
            if end := self._job_end():
                return self._exit_at(end, has_belonged=self._has_belonged())
            return rendezvous_api().RendezvousClosedError(visible(news.text))  # A new launch has opened it meanwhile.
        if news.code != DeadlineExceeded.code:
            self.core.post(events.Refused())
        return refusal_error(news.code, news.text, news.reason)

    def _has_belonged(self) -> bool:
        """A closed run keeps the agents that it had."""
        with contextlib.suppress(NotFound):
            rows = self.call_patiently("Rendezvous/Describe", self.brief)["members"]
            return any(int(row["node"]["incarnation"]) == self.incarnation for row in rows)
        return False

    def _exit_at(self, end: JobEnd, detail: str = "", has_belonged: bool = False) -> Any:
        """Returns the exception that ends this agent."""
        if effects.Exit(0) in self.core.post(events.Refused(end, has_belonged)):
            return SystemExit(0)
        return end_error(end, detail or ("this agent had no part in that" if end.state == "SUCCEEDED" else ""))

    def is_to_blame(self) -> bool:
        """Returns whether a worker of this node ended the round, and that costs a restart. The workers must have ended.

        When a machine dies, the workers of other nodes fail before the cluster notices the death. So the node that
        reported the first failure waits here until each other node has rejoined or was found lost.
        """
        self._check.start()  # The other nodes run their checks before they rejoin.
        try:
            request = {**self.brief, "cause_of_round": self.round.number}
            ended = self.hold("Rendezvous/Describe", request).get("ended") or {}
        except (NotFound, InvalidArgument):  # The cluster has lost its data.
            return False
        is_costly = int(ended.get("round", 0)) == self.round.number and costs_restart(ended)
        return is_costly and (ended["reporter"] or ended["culprit"]) == self.name

    def stop(self) -> None:
        """Ends the session without telling the cluster."""
        self._check.cancel()
        self.outages.close()
        with contextlib.suppress(RallypointError):
            self.agent.do("stop", timeout=5.0)
        self._listener.join(1.0)
        self.core.close()
