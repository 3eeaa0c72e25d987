"""The rule of on_lost=peers, its faulty variants, and the fence that applies it."""

import os
import threading
from unittest import mock

import pytest
from rallypoint._agent import driver
from rallypoint._agent.core import effects, events
from rallypoint._agent.core.roll_call import LEASE_SECONDS, Call, RollCall, Tally, Work
from rallypoint._agent.core.values import Settings
from roll_call_simulation import Design, Finding, Simulation
from scripted_core import ScriptedCore

SEEDS = range(int(os.environ.get("RALLYPOINT_ROLL_CALL_SEEDS", "500")))


class NeverFreezes(RollCall):
    def has_lease(self, now: float) -> bool:
        return True


class RejoinsAtOnce(RollCall):
    def withdraw(self) -> float:
        super().withdraw()
        return 0.0


class LeaseFromNewestArrival(RollCall):
    def hear(self, now: float, result: Call) -> None:
        super().hear(now, result)
        if self.arrival is None:
            self._lease_until = self._arrived_at[-1] + LEASE_SECONDS


class MajoritySuffices(Tally):
    def __init__(self, number: int, nodes: int) -> None:
        super().__init__(number, nodes)
        self._nodes = nodes

    def result(self) -> Call | None:
        return Call(self.number, Work.RUNNING) if 2 * len(self.missing) < self._nodes else None


class RankZeroSuffices(Tally):
    def result(self) -> Call | None:
        return None if 0 in self.missing else Call(self.number, Work.RUNNING)


def first_seeds(design: Design) -> dict[Finding, int]:
    return {finding: seed for seed in reversed(SEEDS) for finding in Simulation(seed, design).run()}


def test_jobs_outlive_outages_and_no_rank_runs_twice_outside_the_exception() -> None:
    found = first_seeds(Design())
    assert found.keys() == set(Finding) - {Finding.SECOND_HOLDER, Finding.FINISHES_EARLY}, found


@pytest.mark.parametrize(
    "variant", [NeverFreezes, RejoinsAtOnce, LeaseFromNewestArrival, MajoritySuffices, RankZeroSuffices]
)
def test_the_simulation_finds_a_faulty_variant(variant: type) -> None:
    design = Design(tally=variant) if issubclass(variant, Tally) else Design(roll_call=variant)
    assert any(Finding.SECOND_HOLDER in Simulation(seed, design).run() for seed in SEEDS)


def test_a_cluster_that_demands_a_survivor_blocks_relaunches_and_is_unsafe_when_empty() -> None:
    found = first_seeds(Design(demands_survivor=True)).keys()
    assert found & {Finding.RELAUNCH, Finding.EXCEPTION, Finding.EXCEPTION_IF_EMPTY} == {Finding.EXCEPTION_IF_EMPTY}


def complete_calls(rule: RollCall, now: float) -> int:
    """Completes all calls that are due, and returns their number."""
    before = rule.result.number
    while arrival := rule.attend(now, Work.RUNNING):
        rule.hear(now, arrival)
    return rule.result.number - before


def test_each_outage_begins_with_three_calls_and_then_has_one_a_second() -> None:
    rule = RollCall()
    assert [complete_calls(rule, now) for now in (0, 0.5, 1, 2, 100, 101)] == [3, 0, 1, 1, 3, 1]


def test_only_an_agent_that_has_arrived_waits_before_it_rejoins() -> None:
    rule = RollCall()
    rule.attend(5, Work.RUNNING)
    assert rule.withdraw() == 15.5 and RollCall().withdraw() < 0


def answer_calls(core: ScriptedCore) -> int:
    """Completes all calls that are due, and returns their number."""
    round_, before = core.state.seat.round, core.state.fence.last_call.number
    for _ in range(5):
        core.post(events.Attend(round_))
        if arrival := core.state.fence.roll_call.arrival:
            core.post(events.RollCallHeard(round_, arrival))
    return core.state.fence.last_call.number - before


def thawed_core() -> ScriptedCore:
    core = ScriptedCore(has_roll_calls=True)
    core.post(events.News("suspended"))
    assert core.state.are_workers_frozen
    answer_calls(core)
    assert not core.state.are_workers_frozen
    return core


@pytest.mark.parametrize("news", ["broken", "closed", "lost"])
def test_the_end_of_the_round_freezes_thawed_workers_until_a_hold_lets_them_save(news: str) -> None:
    core = thawed_core()
    core.post(events.News(news))
    core.run(2)
    assert answer_calls(core) == 0 and core.state.are_workers_frozen
    core.post(events.LiftFence(), events.Tick(have_workers=True))
    assert not core.state.are_workers_frozen


@pytest.mark.parametrize("is_resumed", [False, True])
def test_the_end_of_the_lease_freezes_only_a_suspended_agent(is_resumed: bool) -> None:
    core = thawed_core()
    if is_resumed:
        core.post(events.News("resumed"))
    core.run(LEASE_SECONDS + 0.1)
    assert core.state.are_workers_frozen != is_resumed


def test_a_blocked_log_does_not_hold_up_a_freeze() -> None:
    core, freezes, may_log = driver.Driver(Settings("train", "a", 1)), threading.Semaphore(0), threading.Event()
    core.execute_with(effects.Freeze, lambda _: freezes.release())
    core.post(events.WorkersStarted(1))
    with mock.patch.object(driver.log, "log", lambda *_: may_log.wait()):
        poster = driver.start_thread("news", core.post, events.News("suspended"))
        try:
            assert all(freezes.acquire(timeout=30) for _ in range(2))
        finally:
            may_log.set()
            poster.join()
    core.post(events.WorkersGone())
    core.close()


def test_a_long_outage_excuses_no_failure() -> None:
    core = thawed_core()
    assert core.state.fence.was_just_frozen(core.now)
    for _ in range(11):
        core.run(1)
        answer_calls(core)
    assert not core.state.fence.was_just_frozen(core.now)
