"""Moves a training of one process at each point where its callback offers a save. The argument names the framework.

This program stands in for the agent. After each move, the steps, evaluations and weights must be those of an undisturbed
training.
"""

import concurrent.futures
import contextlib
import importlib
import os
import sys
import tempfile
import time
from pathlib import Path
from typing import Any
from unittest import mock

import torch
from rallypoint._worker.save_point import POINT, VARIABLE

framework = sys.argv[1]
training = importlib.import_module(f"moves_{framework}")


class Killed(BaseException):
    pass


class Agent:
    """Asks for a save at the given calls, which it counts over all rounds."""

    def __init__(self, due: range | list[int], moves: bool = True) -> None:
        self.due, self.moves, self.calls, self.saves, self.is_saving = due, moves, 0, 0, False
        self.failures: list[str] = []
        vars(POINT).update(connect=lambda: None, _send=lambda _: None, _is_saving=True)
        vars(POINT).update(should_save=self.should_save, saved=self.saved, save_failed=self.save_failed)

    def should_save(self) -> bool:
        assert not self.is_saving, "a save was not confirmed"
        self.calls += 1
        self.is_saving = self.calls in self.due
        return self.is_saving

    def save_failed(self, reason: str) -> None:
        self.is_saving = False
        self.failures.append(reason)

    def saved(self) -> None:
        if self.is_saving:
            self.is_saving, self.saves = False, self.saves + 1
            self.files = {path: path.stat().st_size for path in Path("checkpoints").rglob("*")}
            if framework == "huggingface":
                assert all((path / "added").exists() for path in Path("checkpoints").glob("checkpoint-*"))
            if self.moves:
                raise Killed


def train(agent: Agent, options: dict[str, Any]) -> tuple[list[str], str]:
    while True:
        try:
            training.train("checkpoints", **options)
        except Killed:
            now = {path: path.stat().st_size for path in Path("checkpoints").rglob("*")}
            assert now == agent.files, "the save was confirmed before it was written"
        else:
            assert not agent.is_saving, "a save was not confirmed"
            passed = [name for name in Path("passed-0").read_text().split() if name != "start"]
            return passed, Path("weight-0").read_text()


def begin() -> None:
    os.chdir(tempfile.mkdtemp(dir=top))


def check_moves(options: dict[str, Any], calls: int) -> None:
    begin()
    agent = Agent([])
    expected = train(agent, options)
    assert agent.calls == calls, (options, agent.calls)
    for due, moves in ((range(99), True), (range(0, 99, 2), True), (range(0, 99, 3), True), (range(99), False)):
        begin()
        agent = Agent(due, moves)
        found = train(agent, options)
        assert found == expected, f"{options}, {due}, {moves}\n{found}\n{expected}"
        assert agent.saves
        assert len(list(Path("checkpoints").glob("*planned*"))) == (framework == "lightning")


def check_crash_in_save(writes: int) -> None:
    """The second save is cut off in one of its writes."""
    begin()
    expected = train(Agent([]), {})
    begin()
    agent, save, left = Agent([2, 3]), torch.save, [writes]

    def cut_off(value: Any, target: Any, **options: Any) -> None:
        save(value, target, **options)
        left[0] -= agent.calls == 3
        if left[0] == 0:
            left[0], agent.is_saving = -1, False
            Path(target if isinstance(target, str) else "checkpoints/planned.incomplete").write_text("cut")
            raise InterruptedError

    with mock.patch("torch.save", cut_off), contextlib.suppress(InterruptedError):
        train(agent, {})
    assert left == [-1]
    assert train(agent, {}) == (expected[0][:3] + expected[0][2:], expected[1])


def check_uploads(options: dict[str, Any], is_kept: bool = True) -> None:
    """A callback of the script uploads in a thread. The upload of step 2 is slow, and that of step 3 fails."""
    uploaded, confirmed = [], []

    def upload(step: int) -> None:
        time.sleep(1 if step == 2 else 0)
        if step == 3:
            raise OSError("the bucket is full")
        uploaded.append(step)

    begin()
    agent = Agent([2, 3], moves=False)
    vars(POINT).update(saved=lambda: (confirmed.append([*uploaded]), agent.saved()))
    with mock.patch("moves.upload", upload):
        train(agent, {"max_steps": 4, **options})
    assert confirmed == [[2]] and len(agent.failures) == 1 and "the bucket is full" in agent.failures[0]
    if framework == "lightning":
        assert [path.stem for path in Path("checkpoints").glob("last-*")] == [f"last-planned-{3 if is_kept else 2}"]


def check_push_to_hub() -> None:
    """The push of the periodic save at step 2 lasts beyond the planned save at step 3."""
    pool, pushed = concurrent.futures.ThreadPoolExecutor(1), []

    def push(commit_message: str, **_: Any) -> Any:
        return pool.submit(lambda: (time.sleep(1), pushed.append(commit_message[-1])))

    begin()
    with mock.patch("transformers.trainer.hf_api") as api, contextlib.suppress(Killed):
        api().upload_folder = push
        Agent([3])
        training.train("checkpoints", push_to_hub=True, save_steps=2)
    assert pushed == ["2", "3"]


def make_slow_writer() -> Any:
    class SlowWriter(training.lightning.plugins.TorchCheckpointIO):
        def save_checkpoint(self, *arguments: Any, **options: Any) -> None:
            time.sleep(0.02)
            super().save_checkpoint(*arguments, **options)

    return training.lightning.plugins.AsyncCheckpointIO(SlowWriter())


top = os.getcwd()
begin()
outside = Agent(range(99))
train(outside, {})
assert outside.calls == 0
os.environ[VARIABLE] = "agent"
if framework == "lightning":
    other = {"lightning.pytorch": "pytorch_lightning", "pytorch_lightning": "lightning"}[training.lightning.__name__]
    assert other not in sys.modules
    check_moves({}, 18)
    check_moves({"max_steps": -1, "max_epochs": 3, "plugins": [make_slow_writer()]}, 12)
    check_moves({"max_steps": 12, "val_check_interval": 2, "every_n_train_steps": 0}, 12)
    check_moves({"max_steps": -1, "max_epochs": 3, "val_check_interval": 3}, 12)  # Gradients are pending at one.
    check_moves({"max_steps": 10, "limit_val_batches": 0}, 10)
    check_uploads({})
    check_uploads({"plugins": [make_slow_writer()]}, is_kept=False)
    check_crash_in_save(1)
else:
    check_uploads({})
    check_push_to_hub()
    check_moves({}, 17)  # No call follows a step that ends an epoch and is saved anyway.
    check_moves({"max_steps": -1, "num_train_epochs": 3, "save_strategy": "epoch"}, 12)
    check_moves({"max_steps": 10, "eval_strategy": "steps", "eval_steps": 2, "save_steps": 4}, 7)
    check_moves({"max_steps": 10, "save_strategy": "best", "metric_for_best_model": "loss"}, 7)
    check_crash_in_save(1)
    check_crash_in_save(2)
    last = next(Path("checkpoints").glob("checkpoint-*"))
    (last / "rng_state.pth").write_text("cut")
    train(Agent([]), {})
