"""The rule of on_lost=peers, its faulty variants, and the fence that applies it."""

import os
import threading
from collections.abc import Iterator
from unittest import mock

import pytest
from rallypoint._agent import fence as fence_module
from rallypoint._agent.roll_call import LEASE_SECONDS, Call, RollCall, Tally, Work
from roll_call_simulation import Design, Finding, Simulation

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


@pytest.fixture
def clock() -> Iterator[mock.Mock]:
    with mock.patch.object(fence_module, "time") as time:
        time.monotonic.return_value = 100
        yield time.monotonic


def thawed_fence() -> tuple[fence_module.Fence, RollCall]:
    fence = fence_module.Fence("train", is_enabled=True)
    rule = fence.begin_roll_call()
    fence.take_news("suspended", "")
    assert fence.frozen_since == 100
    complete_calls(rule, 100)
    fence.continue_with_lease()
    assert fence.frozen_since is None
    return fence, rule


@pytest.mark.parametrize("news", ["broken", "closed", "lost"])
def test_the_end_of_the_round_freezes_thawed_workers_until_a_hold_lets_them_save(clock: mock.Mock, news: str) -> None:
    fence, rule = thawed_fence()
    fence.take_news(news, "")
    fence.continue_with_lease()
    assert fence.frozen_since is not None and complete_calls(rule, 102) == 0
    fence.end_freeze()
    fence.freeze_without_lease()
    assert fence.frozen_since is None


@pytest.mark.parametrize("is_resumed", [False, True])
def test_the_end_of_the_lease_freezes_only_a_suspended_agent(clock: mock.Mock, is_resumed: bool) -> None:
    fence, _ = thawed_fence()
    if is_resumed:
        fence.take_news("resumed", "")
    clock.return_value = 110
    fence.freeze_without_lease()
    assert (fence.frozen_since is None) == is_resumed


def test_a_blocked_log_does_not_hold_up_the_thread_that_ends_leases(clock: mock.Mock) -> None:
    fence, _ = thawed_fence()
    clock.return_value, meeting = 110, threading.Barrier(2, timeout=30)
    with mock.patch.object(fence_module.log, "log", lambda *_: meeting.wait()):
        fence.freeze_without_lease()
        meeting.wait()
    assert fence.frozen_since == 110


def test_a_long_outage_excuses_no_failure(clock: mock.Mock) -> None:
    fence, rule = thawed_fence()
    assert fence.was_just_frozen()
    clock.return_value = 111
    complete_calls(rule, 111)
    fence.continue_with_lease()
    assert not fence.was_just_frozen()
