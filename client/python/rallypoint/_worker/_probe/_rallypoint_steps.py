"""Counts the optimizer steps of a worker, in memory that it shares with its agent (_agent/steps.py).

The agent can read that memory after the worker has been killed, and a step needs no system call. The rules of the probe
apply: no error reaches the script, and the script is the first to import torch.

The file `steps` in the probes' folder names the memory. Each worker has a slot of doubles there.
"""

from __future__ import annotations

import os
import sys
from time import monotonic

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType
    from typing import Any

# A slot: the number of steps, the optimizer's steps before them (-1 = unknown), the time of the first one, and the
# times of the last TIMES_KEPT steps.
COUNT, STEPS_BEFORE, FIRST_TIME, TIMES = range(4)
TIMES_KEPT = 256
SLOT_DOUBLES = TIMES + TIMES_KEPT
_STEPS_FOR_PROBE = TIMES_KEPT // 4  # The script may be overwriting the oldest times.
_CALLERS_MAX = 8  # An optimizer that wraps another one calls it within so many frames.
# The optimizer's own step is read in the first steps. A script may make one before it loads its checkpoint.
STEPS_WITH_READS = 2
_READS_PER_STEP_MAX = 4  # A read may wait for the GPU, and a script may have an optimizer for each parameter.
# In these functions, get_state_dict() and DeepSpeed make a step that changes nothing.
_INITIALIZERS = frozenset(("_init_optim_state", "initialize_optimizer_states"))


_counters: list[_Counter] = []  # at most one


def counted_steps() -> int:
    """The probe calls this."""
    return _counters[0]._count if _counters else 0


def last_step_times() -> list[tuple[int, float]]:
    """The probe calls this. Returns counts of steps and when they were reached, oldest first."""
    count = counted_steps()
    counts = range(max(0, count - _STEPS_FOR_PROBE) + 1, count + 1)
    return [(step, _counters[0]._slot[TIMES + step % TIMES_KEPT]) for step in counts]


def arm() -> None:
    """Counts if the agent asks for it. Call it before the probe's arm(). Never raises."""
    if folder := os.environ.get("RALLYPOINT_PROBE"):
        _counters[:] = [_Counter(os.path.join(folder, "steps"))]
        watcher: Any = _ImportWatcher(_counters[0])
        watcher.find_spec()  # A warm interpreter has imported torch already.
        if watcher.counter is not None:
            sys.meta_path.insert(0, watcher)


class _ImportWatcher:
    """Finds no module. It adds the hook at the first import after that of torch's optimizer.

    That is before any step, and on the script's own thread. From another one, the change could make a step raise.
    """

    def __init__(self, counter: _Counter) -> None:
        self.counter: _Counter | None = counter

    def find_spec(self, *_: object, **__: object) -> None:
        module = sys.modules.get("torch.optim.optimizer") if self.counter is not None else None
        if self.counter is None or not hasattr(module, "Optimizer"):
            return
        counter, self.counter = self.counter, None
        try:
            _add_hook(sys.modules["torch"], module, counter.note_step)
        except Exception:  # noqa: BLE001, S110 (The job's steps stay unknown.)
            pass


def _add_hook(torch: Any, module: Any, note_step: Callable[[Any], None]) -> None:
    if not hasattr(module, "register_optimizer_step_post_hook"):  # PyTorch 1.13 calls this empty method instead.
        module.Optimizer._optimizer_step_code = lambda optimizer: note_step(optimizer)
        return
    # torch.compiler may not be imported yet. Early builds of 2.3 lack its function, and the other one warns since 2.4.
    has_public_name = tuple(map(int, str(torch.__version__).split(".")[:2])) >= (2, 4)
    if not has_public_name and not hasattr(torch._utils, "is_compiling"):
        return

    def count_step(optimizer: Any, *_: object) -> None:
        # Dynamo traces this function. Anything but this test would break the graph, or raise under fullgraph=True.
        if not (torch.compiler.is_compiling() if has_public_name else torch._utils.is_compiling()):
            note_step(optimizer)

    module.register_optimizer_step_post_hook(count_step)


def _first_parameter(optimizer: Any) -> object:
    for group in optimizer.param_groups:
        if group["params"]:
            return group["params"][0]
    return optimizer


def _own_step(optimizer: Any) -> int:
    """Returns the step that the optimizer's state has, which a checkpoint restores. It is 0 for SGD and Muon."""
    torch = sys.modules["torch"]
    if torch.cuda.is_initialized() and torch.cuda.is_current_stream_capturing():
        return 0
    state: Any = next(iter(optimizer.state.values()), {})
    step = state.get("step", optimizer.param_groups[0].get("step", 0))
    # Reading a lazy, fake or distributed tensor would run a graph or a collective.
    is_plain = type(step) is torch.Tensor and step.device.type in ("cpu", "cuda")
    return int(step) if is_plain or isinstance(step, (int, float)) else 0


class _Counter:
    """A step begins when parameters are updated that have been updated in the present step.

    So several optimizers count once, and so does one that updates its parameters in parts, as in DeepSpeed's ZeRO-3.
    """

    def __init__(self, path: str) -> None:
        self._path, self._rank = path, os.environ.get("RANK")
        self._is_on = True
        self._slot: Any = None
        self._count = 0
        self._updated: set[int] = set()  # the ids of first parameters
        self._state_reads = 0
        self._first_optimizer = 0  # the id of the one that has begun the present step
        self._depth = 2  # A scheduler puts one frame between step() and its caller.
        os.register_at_fork(after_in_child=self._switch_off)

    def _switch_off(self) -> None:
        self._is_on = False

    def note_step(self, optimizer: Any) -> None:
        if not self._is_on:
            return
        try:
            self._note_step(optimizer, sys._getframe(2))
        except Exception:  # noqa: BLE001 (The job's steps stay unknown.)
            self._is_on = self._slot is not None

    def _note_step(self, optimizer: Any, wrapper: FrameType) -> None:
        """`wrapper` is the frame of the function in which torch wraps each step()."""
        key = id(_first_parameter(optimizer))
        is_new_step = key in self._updated or not self._updated
        # Each frame costs half a microsecond, so later steps look only as far as the first ones had to.
        is_usual = is_new_step and self._count > STEPS_WITH_READS and id(optimizer) == self._first_optimizer
        is_nested, caller, wrapper_code = False, wrapper.f_back, wrapper.f_code
        for depth in range(1, 1 + (self._depth if is_usual else _CALLERS_MAX)):
            if caller is None:
                break
            code = caller.f_code
            if code is wrapper_code:
                is_nested, self._depth = True, max(self._depth, depth)
                break
            if code.co_name in _INITIALIZERS:
                return
            caller = caller.f_back
        if self._slot is None:
            self._attach()
        # The state may be in the inner optimizer, as with ZeroRedundancyOptimizer.
        count = self._count + is_new_step
        if count <= STEPS_WITH_READS and self._state_reads < count * _READS_PER_STEP_MAX:
            self._read_state(optimizer, count)
        if is_nested:
            return
        if is_new_step:
            self._updated.clear()
            self._first_optimizer = id(optimizer)
            now, slot = monotonic(), self._slot
            if count == 1:
                slot[FIRST_TIME] = now
            slot[TIMES + count % TIMES_KEPT] = now
            slot[COUNT] = self._count = count  # The agent reads this first.
        self._updated.add(key)

    def _read_state(self, optimizer: Any, count: int) -> None:
        self._state_reads += 1
        try:
            self._slot[STEPS_BEFORE] = max(self._slot[STEPS_BEFORE], _own_step(optimizer) - count)
        except Exception:  # noqa: BLE001, S110 (An optimizer may keep anything in its state.)
            pass

    def _attach(self) -> None:
        import mmap

        with open(self._path, encoding="ascii") as file:
            path, *numbers = file.read().split()
        device, inode, first_rank, slots = map(int, numbers)
        index = int(self._rank or os.environ["RANK"]) - first_rank  # A worker that is a function gets its rank late.
        found = os.stat(path)  # In another namespace, the path may lead to a file of somebody else.
        if (found.st_dev, found.st_ino) != (device, inode) or not 0 <= index < slots:
            raise ValueError
        with open(path, "r+b") as memory:
            doubles = memoryview(mmap.mmap(memory.fileno(), 0)).cast("d")
        self._slot = doubles[index * SLOT_DOUBLES : (index + 1) * SLOT_DOUBLES]
        self._count = int(self._slot[COUNT])  # A shell may run several programs as one worker.
