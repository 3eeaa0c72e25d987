"""From a worker's flight recorder to the times that its agent sends. These tests need neither torch nor a cluster."""

# ruff: noqa: F811 (The fixture `start` is imported.)

import json
import math
import types
from collections.abc import Callable
from typing import Any

import pytest
from cluster import wait_for
from probed_workers import QUEUED, Start, start  # noqa: F401 (fixture)
from rallypoint._agent import samples
from rallypoint._agent.recorder import entries_of
from rallypoint._agent.step_times import STEPS_MIN, StepTimes
from rallypoint._agent.worker import Worker, observe
from rallypoint.errors import Unavailable

MS = 1_000_000
STEP_MS = 100
GROUPS = {"world": [0, 1, 2, 3], "first": [0, 1], "last": [2, 3]}
Record = dict[str, Any]


def record(name: str, at_ms: int, length_ms: float | None, group: str = "world") -> Record:
    found = {"process_group": [group, ""], "profiling_name": name, "input_dtypes": [], "input_sizes": []}
    found.update(time_created_ns=at_ms * MS, retired=length_ms is not None, is_p2p="send" in name or "recv" in name)
    if length_ms is None:
        return found
    if name.startswith("gloo"):
        return {**found, "time_discovered_completed_ns": (at_ms + length_ms) * MS}
    return {**found, "duration_ms": length_ms, "time_discovered_completed_ns": (at_ms + 1000) * MS}


def answer_of(step: Callable[[int], list[Record]], first: int = 1, last: int = 20, lost: int = 0) -> dict[str, Any]:
    """`step` gets the time at which a step begins. The recorder has lost its oldest `lost` entries."""
    records = [one for count in range(first, last + 1) for one in step(count * STEP_MS)]
    entries = [{**one, "record_id": number} for number, one in enumerate(records)][lost:]
    return {
        "groups": [(name, ranks, 0) for name, ranks in GROUPS.items()],
        "recorders": [json.dumps({"entries": entries})],
        "step_ends": [(count, (count + 1) * STEP_MS * MS) for count in range(first - 1, last + 1)],
    }


def figures_of(*answers: dict[str, Any], rank: int = 0) -> Any:
    times = StepTimes(rank)
    for answer in answers:
        times.add(answer["step_ends"], entries_of(answer))
    return times.figures()


def all_reduce(at: int) -> list[Record]:
    return [record("nccl:all_reduce", at + 1, 30)]


@pytest.mark.parametrize(
    ("operations", "own_ms", "longest_ms"),
    [
        ([("gloo:all_reduce", 10, 30), ("gloo:all_reduce", 20, 5), ("gloo:all_reduce", 30, 20)], 60, 30),
        ([("gloo:all_reduce", 10, 10), ("gloo:recv 0<-2", 90, 40)], 80, 40),
        ([("nccl:all_reduce", 1, 30), ("nccl:all_reduce", 2, 30)], 40, 30),
        ([("nccl:all_reduce", 1, 80), ("nccl:all_gather", 2, 70)], 0, 80),
        ([("nccl:send 0->2", 1, None), ("nccl:recv 0<-2", 2, None), ("nccl:coalesced", 3, 25)], 75, 25),
        ([("nccl:send 0->2", 1, 25), ("nccl:recv 0<-2", 2, 25)], 75, 25),
    ],
)
def test_own_time_is_the_step_without_its_communication(operations: list[Any], own_ms: int, longest_ms: int) -> None:
    found = figures_of(answer_of(lambda at: [record(name, at + after, length) for name, after, length in operations]))
    assert found["own_low_us"] == found["own_high_us"] == own_ms * 1000
    assert (found["step_us"], found["longest_us"]) == (STEP_MS * 1000, longest_ms * 1000)


def test_a_rare_pause_is_in_no_quartile() -> None:
    found = figures_of(answer_of(lambda at: [record("gloo:all_reduce", at, 1 if at % 500 == 0 else 50)], last=30))
    assert found["own_high_us"] == 50_000


@pytest.mark.parametrize(
    "step",
    [
        lambda at: [],
        lambda at: [{**record("nccl:all_reduce", at, 30), "duration_ms": None}],
        lambda at: [record("nccl2:send 0->2", at, None), record("nccl2:all_reduce", at + 1, 30)],
    ],
)
def test_steps_whose_waits_are_not_known_give_no_times(step: Callable[[int], list[Record]]) -> None:
    assert figures_of(answer_of(step)) is None
    assert figures_of(answer_of(all_reduce), answer_of(step, 21, 40)) is None


def test_steps_are_kept_across_samples_and_only_complete_ones_count() -> None:
    def step(at: int) -> list[Record]:
        return [record("nccl:all_gather", at + 1, 20), record("nccl:all_reduce", at + 2, 10)]

    first = answer_of(step, 1, 20, lost=23)  # It has eight steps and a half.
    assert figures_of(first, first) is None
    assert figures_of(first, answer_of(step, 101, 120, lost=25)) is None
    assert figures_of(first, answer_of(step, 101, 120, lost=23))["own_high_us"] == 70_000


def test_only_the_replicas_of_a_stage_have_one_role() -> None:
    def role(rank: int, has_replicas: bool) -> int:
        def step(at: int) -> list[Record]:
            replicas = [record("gloo:all_reduce", at + 2, 1, "first" if rank < 2 else "last")] * has_replicas
            return [record(f"gloo:send {rank}->{(rank + 2) % 4}", at, 1), record("gloo:barrier", at + 1, 1), *replicas]

        return int(figures_of(answer_of(step), rank=rank)["role"])

    assert role(0, True) == role(1, True) != role(2, True) == role(3, True)
    assert role(0, False) != role(1, False)


class SampledWorker:
    """An agent with one worker, whose probe and cluster are played by this class."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, step: Callable[[int], list[Record]] = all_reduce) -> None:
        self.now, self.reads, self.step = 0.0, 0, step
        self.requests: list[dict[str, Any]] = []
        self.errors: list[Exception] = []
        self.status = {"steps": 20, "has_peers": True, "has_recorder": True, "lacks_durations": False}
        monkeypatch.setattr(samples, "ask", lambda workers, _: [self.read() for _ in workers])
        monkeypatch.setattr(samples, "time", types.SimpleNamespace(monotonic=lambda: self.now))
        membership = types.SimpleNamespace(run="j", name="a", round=types.SimpleNamespace(attempt=1), call=self._call)
        self._sampler = samples.Sampler(membership, [Worker(0, 0, last_answer=self.status)])

    def read(self) -> dict[str, Any]:
        self.reads += 1
        return answer_of(self.step)

    def _call(self, _: str, request: dict[str, Any], __: float) -> None:
        if self.errors:
            raise self.errors.pop()
        self.requests.append({key: value for key, value in request.items() if key not in ("job", "attempt", "node")})

    def follow(self, sample: int, seconds: int) -> list[dict[str, Any]]:
        """Returns the requests of that time."""
        self.requests = []
        for _ in range(seconds):
            self._sampler.follow(sample)
            self.now += 1
        return self.requests


def test_an_agent_offers_samples_and_reads_each_one_once(monkeypatch: pytest.MonkeyPatch) -> None:
    agent = SampledWorker(monkeypatch)
    assert agent.follow(0, 20) == []
    agent.status["steps"] = STEPS_MIN
    assert agent.follow(0, 1) == []
    agent.status["steps"] = 20
    assert (agent.follow(0, 1), agent.reads) == ([{}], 0)
    agent.errors.append(Unavailable("no leader"))
    (first,) = agent.follow(1, 60)
    assert (first["sample"], first["times"]["ranks"][0]["own_low_us"], agent.reads) == (1, 70_000, 1)
    # A worker that has made no step since is left alone.
    assert (agent.follow(2, 60), agent.reads) == ([{**first, "sample": 2}], 1)


@pytest.mark.parametrize("answers", [True, False])
def test_a_recorder_that_is_large_or_late_is_read_less_often(monkeypatch: pytest.MonkeyPatch, answers: bool) -> None:
    agent = SampledWorker(monkeypatch)
    monkeypatch.setattr(samples, "_ENTRIES_PER_SAMPLE", math.ceil(len(samples.entries_of(answer_of(all_reduce))) / 4))
    if not answers:
        monkeypatch.setattr(samples, "ask", lambda workers, _: [agent.read() and None for _ in workers])
    for sample in range(1, 13):
        agent.status["steps"] += 100
        assert len(agent.follow(sample, 60)) == 1
    assert agent.reads == 4  # the samples 1, 4, 8 and 12, or 1, 2, 4 and 8


def test_nccl_is_not_read_without_its_timing(monkeypatch: pytest.MonkeyPatch) -> None:
    agent = SampledWorker(monkeypatch)
    agent.status["lacks_durations"] = True
    assert (agent.follow(0, 60) + agent.follow(1, 60), agent.reads) == ([{"lacks_durations": True}], 0)


def test_nccl_is_read_only_once_if_it_ignores_the_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    agent = SampledWorker(monkeypatch, lambda at: [{**record("nccl:all_reduce", at, 30), "duration_ms": None}])
    assert agent.follow(1, 60)[-1] == {"lacks_durations": True}
    agent.status["steps"] = 200
    assert (agent.follow(2, 60), agent.reads) == ([], 1)


@pytest.mark.parametrize(("value", "lacks_durations"), [(None, True), ("0", True), ("1", False)])
def test_the_probe_sees_whether_the_script_has_switched_the_timing_on(
    start: Start, value: str | None, lacks_durations: bool
) -> None:
    variable = "TORCH_NCCL_ENABLE_TIMING"
    switch = f"os.environ['{variable}'] = '{value}'" if value else f"assert '{variable}' not in os.environ"
    worker, _ = start(f"{switch}\n{QUEUED}input()")
    wait_for("the recorder", lambda: observe([worker]) or (worker.answer or {}).get("has_recorder"), 60)
    assert worker.answer["lacks_durations"] == lacks_durations
