"""The agent's core in scripted time: freezes, the hold, planned saves, a lack of nodes, and the agent's end."""

import copy
import itertools
from collections.abc import Callable
from typing import Any

import pytest
from rallypoint._agent.core import effects, events
from rallypoint._agent.core.effects import Call, Freeze, HostsSeen, KillFrozen, ProbeHosts, Thaw
from rallypoint._agent.core.hold import Hold
from rallypoint._agent.core.step import State
from rallypoint._agent.core.values import UNIMPLEMENTED, JobEnd
from rallypoint._agent.core.workers import Phase
from rallypoint.errors import DeadlineExceeded, FailedPrecondition, NotFound, Unavailable, error_of
from scripted_core import NO_ANSWER, ScriptedCore

HELD = {"run": {"state": "FORMING"}}
SUSPENDED, BROKEN = events.News("suspended"), events.News("broken")
SIGNAL = events.Interrupted(is_signal=True)
SAVED = effects.Saved(have_all=True)


def test_a_step_leaves_the_state_before_it_unchanged() -> None:
    core = ScriptedCore()
    before, kept = core.state, copy.deepcopy(core.state)
    core.post(events.News("save", count=1), SUSPENDED, BROKEN, SIGNAL, events.Shutdown())
    assert before == kept != core.state


def test_an_exit_is_a_failure_only_of_the_workers_that_run() -> None:
    core = ScriptedCore()
    core.post(events.WorkersEnding(), events.WorkerFailed(1))
    assert core.state.workers.phase == Phase.ENDING
    core.post(events.WorkersStopped(), events.Joining(), events.WorkersStarted(1))
    assert core.post(events.WorkerFailed(1)) == [] and core.post(events.WorkerFailed(2)) == [effects.ReportFailure()]


# ---- freezes ----


def test_a_freeze_comes_before_its_log_line_and_is_repeated_until_it_ends() -> None:
    core = ScriptedCore()
    assert [type(effect) for effect in core.post(SUSPENDED)] == [Freeze, effects.Log]
    core.run(3)
    assert len(core.of_kind(Freeze)) >= 10
    core.post(events.News("resumed"))
    core.run(3)
    assert core.of_kind(Freeze, Thaw)[-1] == Thaw()


def test_a_signal_kills_workers_that_are_frozen_for_lost_contact() -> None:
    core = ScriptedCore()
    core.post(SUSPENDED)
    core.run(6)
    assert KillFrozen() in core.post(SIGNAL)
    assert core.post(events.WorkerFailed(1)) == []


def test_a_signal_spares_workers_that_run_or_may_still_save() -> None:
    running, on_peers, saving = ScriptedCore(), ScriptedCore(has_roll_calls=True), ScriptedCore()
    run_save(saving, saved=NO_ANSWER)
    for core in (on_peers, saving):
        core.post(SUSPENDED)
        core.run(6)
    assert not any(KillFrozen() in core.post(SIGNAL) for core in (running, on_peers, saving))


def test_a_signal_in_a_short_freeze_repeats_it_until_contact_returns() -> None:
    core = ScriptedCore()
    core.post(SUSPENDED)
    assert core.post(SIGNAL) == core.post(events.Tick(have_workers=True)) == [Freeze()]
    assert Thaw() in core.post(events.News("resumed"))


# ---- the hold ----


def test_workers_run_while_the_hold_is_renewed_and_freeze_before_it_expires() -> None:
    core = ScriptedCore()
    core.post(BROKEN)
    core.run(20, lambda _: HELD)
    asked_at, seconds = core.state.hold.asked_at, core.of_kind(Call)[-1].request["for_ms"] / 1000
    while not core.of_kind(Freeze):
        core.run(0.1)
    assert asked_at + seconds - 1 < core.now < asked_at + seconds - 0.3
    core.run(1, lambda _: HELD)
    assert core.of_kind(Thaw) and core.state.hold.state == Hold.CONFIRMED


def test_a_refused_hold_keeps_the_workers_frozen() -> None:
    core = ScriptedCore()
    core.post(BROKEN)
    core.run(1, lambda _: FailedPrecondition("a later round has begun"))
    assert core.state.hold.state == Hold.LOST and core.state.are_workers_frozen


@pytest.mark.parametrize(("answer", "may_save"), [(HELD, True), (Unavailable("away"), False)])
def test_a_frozen_save_continues_only_with_a_hold(answer: Any, may_save: bool) -> None:
    core = ScriptedCore()
    core.post(SUSPENDED, BROKEN, events.SaveIsFrozen())
    core.run(1, lambda _: answer)
    assert not core.state.hold.tries_left
    assert core.state.hold.may_complete_save == bool(core.of_kind(Thaw)) == may_save


# The hold expires after 2.5 s, and refusing members count as dead after about 3.7 s.
@pytest.mark.parametrize(
    ("does_refuse", "seconds", "state"),
    [(True, 3.0, Hold.CONFIRMED), (True, 4.5, Hold.CONFIRMED), (False, 4.5, Hold.LOST)],
)
def test_frozen_workers_continue_only_if_the_host_was_seen_dead(does_refuse: bool, seconds: float, state: Hold) -> None:
    core = ScriptedCore(embedded_hosts="a:29400")
    core.post(BROKEN)
    core.run(seconds, lambda task: HostsSeen(does_refuse) if isinstance(task, ProbeHosts) else DeadlineExceeded("away"))
    core.run(5, lambda task: HostsSeen(False, task.asks_member) if isinstance(task, ProbeHosts) else NotFound("no run"))
    assert core.of_kind(Freeze) and core.state.hold.state == state


@pytest.mark.parametrize(
    ("refusal", "answers", "state"),
    [
        (NotFound("no run"), [True], Hold.CONFIRMED),
        (error_of(UNIMPLEMENTED, "it needs cluster version 7"), [True], Hold.CONFIRMED),
        (error_of(UNIMPLEMENTED, "it needs cluster version 7"), [False], Hold.UNAVAILABLE),
        (NotFound("no run"), [None, True], Hold.CONFIRMED),
    ],
    ids=["empty", "before-its-version-is-raised", "old", "slow"],
)
def test_a_save_goes_on_if_a_new_embedded_member_refuses_the_hold(refusal: Any, answers: Any, state: Hold) -> None:
    core, seen = ScriptedCore(embedded_hosts="a:29400"), itertools.cycle(answers)

    def answer(task: Any) -> Any:
        if isinstance(task, ProbeHosts):
            return HostsSeen(False, task.asks_member and next(seen))
        return refusal

    core.post(BROKEN)
    core.run(10, answer)
    assert core.state.hold.state == state and not core.of_kind(Freeze)


# ---- planned saves ----


def run_save(core: ScriptedCore, saved: Any = SAVED, agreement: Any = None, confirmation: Any = NO_ANSWER) -> None:
    answers = {
        "HoldWorkers": effects.Offer(calls=4),
        "Rendezvous/Agree": agreement or {"call": "5", "failure": ""},
        "AwaitSaving": True,
        "AwaitSaved": saved,
        "Rendezvous/Confirm": confirmation,
        "ResumeWorkers": False,
        "Rendezvous/Hold": NO_ANSWER,
    }
    core.post(events.News("save", count=1))
    core.run(1, lambda task: answers[task.method if isinstance(task, Call) else type(task).__name__])


@pytest.mark.parametrize("failure", ["", "the save is not confirmed"])
def test_the_log_and_the_cluster_learn_that_a_save_is_not_confirmed(failure: str) -> None:
    core, flag = ScriptedCore(), bool(failure)
    run_save(core, SAVED._replace(is_unconfirmed=flag, has_busy_writers=flag), confirmation={"failure": failure})
    request = core.of_kind(Call)[-1].request
    assert request["is_assumed"] == request["has_quiet_thread"] == ("has not called job.saved()" in core.log) == flag
    assert core.of_kind(effects.ResumeWorkers) and not core.state.save.under_way


def test_a_save_that_replaces_an_unconfirmed_one_is_under_way_at_once() -> None:
    core = ScriptedCore()
    run_save(core)
    core.post(events.Done(core.tasks[0], {"failure": "", "next_save": 2}))
    assert core.state.save.under_way == {2}


def test_workers_stay_where_they_are_if_the_round_ends_for_a_move() -> None:
    core = ScriptedCore()
    run_save(core, confirmation=FailedPrecondition("the round is over"))
    core.post(BROKEN)
    core.run(10)
    assert not core.of_kind(effects.ResumeWorkers) and not core.state.save.under_way


def test_an_unknown_agreement_ends_the_round_and_releases_no_worker() -> None:
    core = ScriptedCore()
    run_save(core, agreement=NotFound("no such run"))
    assert "not known" in core.state.seat.end_cause and not core.of_kind(effects.ReleaseWorkers)


# ---- too few nodes ----


def description(gone_reason: str, others: int = 1, last_round: int = 1) -> dict[str, Any]:
    own = {"node": {"name": "b", "incarnation": ScriptedCore().state.settings.incarnation}, "gone_reason": ""}
    rows = [{"node": {"name": "c", "incarnation": 0}, "gone_reason": gone_reason}, *[own] * others]
    run = {"state": "FORMING", "last_round": last_round, "config": {"min_nodes": 2, "max_nodes": 3}}
    return {"run": run, "members": rows, "nodes_present": others}


def replying(answer: Any) -> Callable[[effects.Task], Any]:
    """`answer` is what a probe sees of members that do not answer, or what open members answer."""
    if isinstance(answer, HostsSeen):
        return lambda task: Unavailable("away") if isinstance(task, Call) else answer
    return lambda task: answer if isinstance(task, Call) else HostsSeen()


def waiting_core(are_tasks_final: bool = True) -> ScriptedCore:
    core = ScriptedCore(embedded_hosts="a:29400", are_tasks_final=are_tasks_final)
    core.post(BROKEN, events.WorkersGone(), events.JoinSent())
    return core


@pytest.mark.parametrize(
    ("answer", "fails"),
    [
        (description("left: its agent was stopped or has exited"), True),
        (description("was lost: its connection broke and did not come back within 3 s"), True),
        (description("was lost: its connection broke or went silent, and did not come back within 3 s"), False),
        (description("was lost: not heard for 30 s"), False),
        (description("left", others=2), False),
        (description("left", last_round=0), False),
        (HostsSeen(do_most_refuse=True), True),
        (HostsSeen(), False),
    ],
)
def test_a_job_of_slurm_tasks_fails_30_s_after_it_has_lost_too_many(answer: Any, fails: bool) -> None:
    reply = replying(answer)
    core, patient = waiting_core(), waiting_core(are_tasks_final=False)
    core.run(30, reply)
    assert not core.state.shortage.failure
    core.run(4, reply)
    patient.run(60, reply)
    assert bool(core.state.shortage.failure) == fails and not patient.state.shortage.failure


@pytest.mark.parametrize("event", [SUSPENDED, events.WorkIsOver()])
def test_dead_members_fail_the_job_although_nothing_has_ended_its_round(event: events.Event) -> None:
    core = ScriptedCore(embedded_hosts="a:29400", are_tasks_final=True)
    core.post(event)
    for seconds, seen in ((2, HostsSeen()), (34, HostsSeen(do_most_refuse=True))):
        core.run(seconds, replying(seen))
    assert core.state.seat.end_cause is None and core.state.shortage.failure
    assert not core.post(events.Shutdown(error="the members are gone"))  # A call would only delay the exit.


@pytest.mark.parametrize(
    "answer",
    [
        description("left"),
        description("was lost: not heard for 900 s"),
        HostsSeen(do_most_refuse=True),
        {**description(""), "members": []},  # The member of the next launch does not know this agent.
        HostsSeen(),
    ],
)
def test_a_static_job_fails_15_s_after_a_loss_but_not_before_its_first_round(answer: Any) -> None:
    reply = replying(answer)
    started, waiting = (ScriptedCore(embedded_hosts="a:4987", ends_with_lost_node=True) for _ in range(2))
    started.post(BROKEN, events.WorkersGone(), events.JoinSent())
    waiting.state = State(waiting.state.settings)
    waiting.post(events.Joining(), events.JoinSent())
    started.run(15, reply)
    assert not started.state.shortage.failure
    started.run(4, reply)
    waiting.run(60, reply)
    assert "--max_restarts" in started.state.shortage.failure and not waiting.state.shortage.failure


def test_the_wait_does_not_begin_again_when_frozen_workers_may_save() -> None:
    core = ScriptedCore(embedded_hosts="a:4987", ends_with_lost_node=True)
    core.post(SUSPENDED)
    core.run(17.5, replying(HostsSeen(do_most_refuse=True)))
    assert core.state.shortage.failure and core.log.count("the job fails unless") == 1


def test_only_an_agent_without_a_seat_gives_up_a_disputed_rank() -> None:
    core = ScriptedCore()
    core.post(events.RankDisputed("two agents"))
    assert not core.state.seat.dispute
    core.post(events.News("lost"), events.JoinSent(), events.RankDisputed("two agents"))
    assert core.state.seat.dispute == "two agents"


def test_a_slow_answer_does_not_restart_the_wait() -> None:
    core = waiting_core()
    core.run(20, replying(description("left")))
    core.run(3, replying(DeadlineExceeded("slow")))
    core.run(11, replying(description("left")))
    assert core.state.shortage.failure


def test_a_spare_ends_the_lack_of_nodes() -> None:
    core = waiting_core()
    core.run(25, replying(description("left")))
    core.run(25, replying(description("left", others=2)))
    assert not core.state.shortage.failure


# ---- the agent's end ----


@pytest.mark.parametrize(("state", "code"), [("SUCCEEDED", 0), ("FAILED", 1), ("CANCELLED", 1), ("CLOSED", 1)])
def test_an_agent_without_a_seat_exits_with_0_only_after_a_success(state: str, code: int) -> None:
    end = JobEnd("train", state, "")
    assert effects.Exit(code) in ScriptedCore().post(events.Refused(end, has_belonged=True))
    assert effects.Exit(1) in ScriptedCore().post(events.Refused(end, has_belonged=False))


@pytest.mark.parametrize(
    ("end", "decision"),
    [
        (events.Shutdown(), effects.Finish),
        (events.Shutdown(is_signal=True), effects.Leave),
        (events.Shutdown(error="OSError"), effects.Leave),
        (events.Shutdown(error="too late", has_timed_out=True), effects.CloseRun),
        (events.Shutdown(failure="rank 1 failed"), effects.CloseRun),
    ],
)
def test_only_a_failure_for_good_closes_the_run(end: events.Shutdown, decision: type) -> None:
    core = ScriptedCore()
    core.post(end, end)
    assert [type(effect) for effect in core.of_kind(effects.Decision)] == [decision, effects.Leave]
