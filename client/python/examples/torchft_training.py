"""One replica group of a torchft job (docs/training/torchft.md). Nothing in it is specific to Rallypoint."""

import argparse
import time
from datetime import timedelta
from typing import Any

import torch
import torchft

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--steps", type=int, default=1000)
parser.add_argument("--pause", type=float, default=0.1, help="seconds that a step takes")
options = parser.parse_args()

model = torch.nn.Linear(4, 1)
sgd = torch.optim.SGD(model.parameters(), lr=0.01)


def load_state(state: dict[str, Any]) -> None:
    model.load_state_dict(state["model"])
    sgd.load_state_dict(state["optimizer"])


manager = torchft.Manager(
    pg=torchft.ProcessGroupGloo(timeout=timedelta(seconds=30)),
    load_state_dict=load_state,
    state_dict=lambda: {"model": model.state_dict(), "optimizer": sgd.state_dict()},
    min_replica_size=1,
)
optimizer = torchft.Optimizer(manager, sgd)

while (step := manager.current_step()) < options.steps:
    optimizer.zero_grad()  # This asks the Lighthouse for the step's quorum.
    inputs = torch.randn(8, 4)
    targets = inputs.sum(1, keepdim=True) + torch.randn(8, 1)
    torch.nn.functional.mse_loss(model(inputs), targets).backward()
    # In torchft 0.2.0, DistributedDataParallel fails an assertion if another group dies during this exchange.
    for parameter in model.parameters():
        manager.allreduce(parameter.grad).wait()
    optimizer.step()
    if manager.current_step() > step:
        weights = model.weight.sum().item()
        print(f"step {manager.current_step()}: {manager.num_participants()} groups, weights {weights:.6f}", flush=True)
    time.sleep(options.pause)
manager.shutdown()
