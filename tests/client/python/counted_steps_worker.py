"""Trains for ten steps in many ways, and prints what was counted for each. See test_counted_steps.py."""

import copy
import importlib.util
import json
import os
import sys
from collections.abc import Callable, Iterable
from typing import Any

import torch
import torch.distributed as dist
from torch.optim import SGD, AdamW

STEPS = sys.modules["_rallypoint_steps"]
CASES: list[Callable[[], object]] = []
CAN_COMPILE = hasattr(torch, "compile") and tuple(map(int, torch.__version__.split(".")[:2])) >= (2, 3)
SKIPPED = "skipped"
case = CASES.append


def model() -> torch.nn.Module:
    return torch.nn.Linear(2, 2)


def train(net: Any, *steps: Callable[[], object], times: int = 10, batches: int = 1) -> None:
    for _ in range(times):
        for _ in range(batches):
            net(torch.ones(2)).sum().backward()
        for step in steps:
            step()
        net.zero_grad()


class Custom(torch.optim.Optimizer):
    def __init__(self, parameters: Iterable[torch.Tensor]) -> None:
        super().__init__(parameters, {})

    def step(self, closure: object = None) -> None:
        for parameter in self.param_groups[0]["params"]:
            parameter.data.add_(parameter.grad, alpha=-0.1)


@case
def plain_sgd() -> None:
    train(net := model(), SGD(net.parameters(), 0.1).step)


@case
def plain_adamw() -> None:
    train(net := model(), AdamW(net.parameters()).step)


@case
def accumulation() -> None:
    train(net := model(), SGD(net.parameters(), 0.1).step, batches=4)


@case
def scheduler() -> None:
    optimizer = AdamW((net := model()).parameters())
    schedule = torch.optim.lr_scheduler.StepLR(optimizer, 3)
    train(net, optimizer.step, schedule.step)


@case
def two_optimizers() -> None:
    train(net := model(), SGD([net.weight], 0.1).step, AdamW([net.bias]).step)


@case
def critic_steps_five_times() -> None:
    train(net := model(), *[SGD([net.weight], 0.1).step] * 5, SGD([net.bias], 0.1).step)


@case
def new_optimizer_in_each_step() -> None:
    train(net := model(), lambda: SGD(net.parameters(), 0.1).step())


@case
def parameters_in_parts() -> None:
    """DeepSpeed's ZeRO-3 steps its optimizer like this."""
    optimizer = SGD((net := model()).parameters(), 0.1)

    def step() -> None:
        for part in net.parameters():
            optimizer.param_groups[0]["params"] = [part]
            optimizer.step()
            optimizer.param_groups[0]["params"] = []

    train(net, step)


@case
def subclass_calls_super() -> None:
    class Clipping(AdamW):
        def step(self, closure: Any = None) -> Any:
            return super().step(closure)

    train(net := model(), Clipping(net.parameters()).step)


@case
def zero_redundancy() -> None:
    from torch.distributed.optim import ZeroRedundancyOptimizer

    dist.init_process_group("gloo", store=dist.HashStore(), rank=0, world_size=1)
    train(net := model(), ZeroRedundancyOptimizer(net.parameters(), AdamW).step)
    dist.destroy_process_group()


@case
def resume() -> None:
    earlier = AdamW((net := model()).parameters())
    train(net, earlier.step, times=40)
    begin_case()
    optimizer = AdamW(net.parameters())
    optimizer.load_state_dict(copy.deepcopy(earlier.state_dict()))
    train(net, optimizer.step)


@case
def step_before_the_checkpoint_is_loaded() -> None:
    earlier = AdamW((net := model()).parameters())
    train(net, earlier.step, times=40)
    begin_case()
    train(net, (optimizer := AdamW(net.parameters())).step, times=1)
    optimizer.load_state_dict(copy.deepcopy(earlier.state_dict()))
    train(net, optimizer.step)


@case
def odd_state() -> None:
    optimizer = Custom((net := model()).parameters())
    optimizer.state["anything"] = 7
    train(net, optimizer.step)


@case
def forked_child() -> None:
    train(net := model(), step := SGD(net.parameters(), 0.1).step)
    if os.fork() == 0:
        step()
        os._exit(0)
    os.wait()


@case
def state_dict_before_training() -> object:
    if importlib.util.find_spec("torch.distributed.checkpoint") is None:
        return SKIPPED
    from torch.distributed.checkpoint.state_dict import get_state_dict

    get_state_dict(net := model(), optimizer := AdamW(net.parameters()))
    return train(net, optimizer.step)


def graphs_of(run: Callable[[Callable[..., Any]], None]) -> int:
    """Returns how many graphs are compiled when `run` passes its argument as the backend."""
    graphs = []
    torch._dynamo.reset()
    run(lambda graph, _: graphs.append(graph) or graph)
    return len(graphs)


def compile_with_and_without_hook(run: Callable[[Callable[..., Any]], None]) -> object:
    if not CAN_COMPILE:
        return SKIPPED
    hooks = sys.modules["torch.optim.optimizer"]._global_optimizer_post_hooks
    ours = dict(hooks)
    assert len(ours) == 1
    hooks.clear()
    without = graphs_of(run)
    hooks.update(ours)
    assert graphs_of(run) == without != 0
    return None


@case
def compiled_model() -> object:
    return compile_with_and_without_hook(
        lambda backend: train(net := torch.compile(model(), backend=backend), AdamW(net.parameters()).step)
    )


@case
def compiled_optimizer_with_full_graph() -> object:
    def run(backend: Callable[..., Any]) -> None:
        optimizer = Custom((net := model()).parameters())
        train(net, torch.compile(lambda: optimizer.step(), backend=backend, fullgraph=True))

    return compile_with_and_without_hook(run)


@case
def compiled_step_with_graph_breaks() -> object:
    def run(backend: Callable[..., Any]) -> None:
        optimizer = AdamW((net := model()).parameters())
        train(net, torch.compile(lambda: optimizer.step(), backend=backend))

    return compile_with_and_without_hook(run)


def begin_case() -> None:
    """Leaves the counter as a new worker has it."""
    COUNTER._slot[STEPS.COUNT], COUNTER._slot[STEPS.STEPS_BEFORE] = 0, -1
    COUNTER._count = COUNTER._state_reads = 0
    COUNTER._updated.clear()


if __name__ == "__main__":
    import gc

    plain = CASES[0]
    plain()
    (COUNTER,) = (found for found in gc.get_objects() if type(found) is STEPS._Counter)
    for one in CASES:
        begin_case()
        result = None if one() == SKIPPED else [COUNTER._slot[STEPS.COUNT], COUNTER._slot[STEPS.STEPS_BEFORE]]
        print(json.dumps([one.__name__, result]), flush=True)
