"""What the trainings that test the callbacks share. They note what they do in files, and wait where the test says.

While a file `gate-NAME` exists, a worker waits at that point, and `at-NAME-RANK` has its host and its pid.
"""

import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import torch

BATCHES = 7  # per epoch and rank; a step accumulates two
STEPS = 18  # The training ends within an epoch.
RANK = os.environ.get("RANK", "0")


def make_sample(number: int) -> torch.Tensor:
    return torch.arange(4.0).add(number).sin()


def pass_gate(name: str, has_signal: Callable[[], bool] = lambda: False) -> None:
    with open(f"passed-{RANK}", "a") as file:
        print(name, file=file)
    gate = Path(f"gate-{name}")
    if gate.exists():
        Path(f"arriving-{RANK}").write_text(f"{socket.gethostname()} {os.getpid()}")
        os.rename(f"arriving-{RANK}", f"at-{name}-{RANK}")
    while gate.exists():
        if has_signal():
            sys.exit(143)
        time.sleep(0.05)


def upload(step: int) -> None:
    """moves_everywhere.py replaces it."""


def start_upload(step: int) -> None:
    threading.Thread(target=upload, args=(step,), daemon=True).start()


def note_step(step: int) -> None:
    pass_gate(f"step-{step}")


def note_weights(model: torch.nn.Module, step: int) -> None:
    Path(f"weight-{RANK}").write_text(f"step {step}: {[weight.tolist() for weight in model.parameters()]}")
