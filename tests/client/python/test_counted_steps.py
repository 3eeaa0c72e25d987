"""The steps that a worker with real optimizers counts, as its agent reads them. These tests need no cluster."""

import json
import os
import pathlib
import subprocess
import sys
import types
from typing import Any

import pytest
from rallypoint._agent.hangs import Diagnosis
from rallypoint._agent.steps import Marks, _SharedCounts
from rallypoint._worker._probe._rallypoint_steps import COUNT, STEPS_BEFORE
from training import PYTHON

CASES = pathlib.Path(__file__).with_name("counted_steps_worker.py")


def run_worker(command: list[str], has_memory: bool = True) -> tuple[str, list[int]]:
    """Returns the output of the worker with rank 3, and its count and its steps before."""
    diagnosis = Diagnosis(types.SimpleNamespace(run="train", asks_for_diagnosis=True), None)
    with diagnosis.starting(None, types.SimpleNamespace(spec=types.SimpleNamespace(entrypoint=PYTHON))):
        shared = _SharedCounts(diagnosis.folder, 2, 2)
        if not has_memory:
            os.unlink(os.path.join(diagnosis.folder, "steps"))
        environment = {**os.environ, "RANK": "3", "OMP_NUM_THREADS": "1", "GLOO_SOCKET_IFNAME": "lo"}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=600, check=False)
    other, own = shared.read()
    shared.close()
    diagnosis.close()
    assert done.returncode == 0, done.stderr
    assert other[COUNT] == 0
    return done.stdout, [int(own[COUNT]), int(own[STEPS_BEFORE])]


@pytest.fixture(scope="module")
def counted() -> dict[str, Any]:
    """One process runs all cases, because the import of torch takes most of the time."""
    output, _ = run_worker([PYTHON, str(CASES)])
    return dict(json.loads(line) for line in output.splitlines())


@pytest.mark.parametrize(
    ("case", "expected"),
    [
        ("plain_sgd", [10, -1]),
        ("plain_adamw", [10, 0]),
        ("accumulation", [10, -1]),
        ("scheduler", [10, 0]),
        ("two_optimizers", [10, 0]),
        ("critic_steps_five_times", [50, -1]),
        ("new_optimizer_in_each_step", [10, -1]),
        ("parameters_in_parts", [10, -1]),
        ("subclass_calls_super", [10, 0]),
        ("zero_redundancy", [10, 0]),
        ("resume", [10, 40]),
        ("step_before_the_checkpoint_is_loaded", [11, 39]),
        ("odd_state", [10, -1]),
        ("forked_child", [10, -1]),
        ("state_dict_before_training", [10, 1]),
        ("compiled_model", [10, 0]),
        ("compiled_optimizer_with_full_graph", [0, -1]),
        ("compiled_step_with_graph_breaks", [0, -1]),
    ],
)
@pytest.mark.main
@pytest.mark.alone  # Each job would run the fixture again.
def test_ten_steps_with(counted: dict[str, Any], case: str, expected: list[int]) -> None:
    if counted[case] is None:
        pytest.skip("this PyTorch lacks the feature")
    assert counted[case] == expected


TRAIN = """
import os, torch
optimizer = torch.optim.Adam([torch.zeros(1, requires_grad=True)])
optimizer.param_groups[0]["params"][0].grad = torch.ones(1)
for _ in range(1000):
    optimizer.step()
print("done", flush=True)
os._exit(0)
"""


def test_the_count_outlasts_a_worker_that_ends_at_once() -> None:
    assert run_worker([PYTHON, "-c", TRAIN]) == ("done\n", [1000, 0])


def test_a_script_runs_although_its_memory_is_missing() -> None:
    assert run_worker([PYTHON, "-c", TRAIN], has_memory=False) == ("done\n", [0, -1])


def test_a_script_without_torch_imports_nothing_more() -> None:
    code = "import sys; print('torch' in sys.modules, 'mmap' in sys.modules)"
    assert run_worker([sys.executable, "-c", code])[0] == "False False\n"


def test_a_long_batch_keeps_its_first_and_last_step_and_both_ends_of_each_pause() -> None:
    marks, now = Marks(), 0.0
    for count in range(1, 20_001):
        now += {5000: 47.0, 5001: 12.0, 17_000: 90.0}.get(count, 0.1 + count % 3 / 100)
        marks.add(count, now)
    assert len(marks.kept) <= 64
    assert {1, 4999, 5000, 5001, 16_999, 17_000, 20_000} <= {count for count, _ in marks.kept}
