"""A worker for tests of planned moves: saving_worker.py FOLDER STYLE KIND STEPS

It appends its events to FOLDER/events, and ends after STEPS or when FOLDER/last names its step.

STYLE  saved     It calls should_save() and saved(), and has a handler for SIGTERM that does not end it.
       next      It never calls saved().
       exit      It exits with 0 after a save.
       stuck     Rank 0 never ends its first save.
       mixed     Only rank 0 calls saved(), so the others wait for it in their next step.
       signal    It never calls should_save(). After SIGTERM to any rank, all save and exit with $CODE.
       none      It never calls should_save().
KIND   plain     A shared file stands in for a collective, so that torch is not needed.
       gloo, ddp It trains a small model.
"""

import json
import mmap
import os
import pathlib
import signal
import sys
import time
from typing import Any

import rallypoint

FOLDER, STYLE, KIND, STEPS = pathlib.Path(sys.argv[1]), sys.argv[2], sys.argv[3], int(sys.argv[4])
RANK, WORLD_SIZE, ROUND = (int(os.environ[name]) for name in ("RANK", "WORLD_SIZE", "RALLYPOINT_ROUND"))
CHECKPOINT = FOLDER / "checkpoint"


def tell(what: str, **fields: object) -> None:
    event = {"what": what, "round": ROUND, "rank": RANK, "node": os.environ["RALLYPOINT_NODE"], "time": time.time()}
    with open(FOLDER / "events", "a") as file:
        file.write(json.dumps({**event, **fields}) + "\n")


class PlainTrainer:
    def __init__(self) -> None:
        with open(FOLDER / f"steps.{ROUND}", "a+b") as file:
            file.truncate(4096)
            self._shared = memoryview(mmap.mmap(file.fileno(), 4096)).cast("q")

    def load(self) -> int:
        return int(CHECKPOINT.read_text())

    def write(self, step: int, path: pathlib.Path) -> None:
        path.write_text(str(step))

    def step(self, step: int, flag: bool) -> bool:
        """Returns whether any rank has passed the flag."""
        time.sleep(0.005)
        flags = WORLD_SIZE * (1 + step % 2)  # A fast rank may be one step ahead.
        self._shared[flags + RANK], self._shared[RANK] = flag, step
        while min(self._shared[:WORLD_SIZE]) < step:
            time.sleep(0.002)
        return any(self._shared[flags : flags + WORLD_SIZE])

    def result(self) -> str:
        return ""


class TorchTrainer:
    def __init__(self) -> None:
        import torch

        self._torch = torch
        torch.distributed.init_process_group("gloo")
        torch.manual_seed(1)
        self._model = torch.nn.Sequential(torch.nn.Linear(8, 16), torch.nn.Tanh(), torch.nn.Linear(16, 1))
        self._forward: Any = torch.nn.parallel.DistributedDataParallel(self._model) if KIND == "ddp" else self._model
        self._momenta = [torch.zeros_like(weight) for weight in self._model.parameters()]

    def load(self) -> int:
        step, weights, self._momenta = self._torch.load(CHECKPOINT)
        self._model.load_state_dict(weights)
        return int(step)

    def write(self, step: int, path: pathlib.Path) -> None:
        self._torch.save((step, self._model.state_dict(), self._momenta), path)

    def step(self, step: int, flag: bool) -> bool:
        torch = self._torch
        time.sleep(0 if (FOLDER / "hurry").exists() else 0.02)
        inputs = torch.randn(16, 8, generator=torch.Generator().manual_seed(step * WORLD_SIZE + RANK))
        self._model.zero_grad()
        (self._forward(inputs) - inputs.sin().sum(1, keepdim=True)).square().mean().backward()
        for weight, momentum in zip(self._model.parameters(), self._momenta):
            if KIND == "gloo":
                torch.distributed.all_reduce(weight.grad)
            weight.data -= 0.002 * momentum.mul_(0.9).add_(weight.grad)
        return flag

    def result(self) -> str:
        return json.dumps([weight.flatten().tolist() for weight in self._model.parameters()])


def main() -> None:
    signals: list[int] = []
    if STYLE in ("saved", "signal"):
        signal.signal(signal.SIGTERM, lambda number, _: (signals.append(number), tell("signal")))
    job, trainer = rallypoint.Job.current(), PlainTrainer() if KIND == "plain" else TorchTrainer()
    first = step = trainer.load() if CHECKPOINT.exists() else 0
    tell("start", step=first, pid=os.getpid(), restarts=int(os.environ["TORCHELASTIC_RESTART_COUNT"]))
    while step < STEPS and not ((FOLDER / "last").exists() and step >= int((FOLDER / "last").read_text())):
        step += 1
        has_signal = trainer.step(step, bool(signals))
        must_save = has_signal if STYLE in ("signal", "none") else job.should_save()
        if step == first + 1 or step % 20 == 0 or KIND != "plain":
            tell("step", step=step)
        if not must_save:
            continue
        if RANK == 0:
            while STYLE == "stuck" and ROUND == 1:
                time.sleep(1)
            trainer.write(step, FOLDER / "draft")
            os.replace(FOLDER / "draft", CHECKPOINT)
        tell("saved", step=step)
        if STYLE in ("exit", "signal"):
            time.sleep(1 if signals else 0)  # The node with the signal is the last to end.
            sys.exit(int(os.environ.get("CODE", "0")))
        if STYLE != "next" and (STYLE != "mixed" or RANK == 0):
            job.saved()
    tell("done", step=step, result=trainer.result())


main()
