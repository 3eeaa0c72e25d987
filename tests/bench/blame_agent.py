"""An agent and its workers for blame_table.py: `blame_agent.py FOLDER BACKEND TORCHRUN_ARGUMENTS...`.

The agent is torchrun with the plug-in. It differs in one point: it forks its workers, because importing torch eight
times for each fault would take hours. A worker trains with DDP and uses nothing of Rallypoint. It reads the faults that
it shall have from FOLDER/order.
"""

import atexit
import contextlib
import ctypes
import datetime
import gc
import json
import os
import pathlib
import resource
import signal
import socket
import sys
import time
from typing import Any, NoReturn

import torch
import torch._dynamo  # DDP would import it in each worker.
import torch.distributed as dist
from rallypoint import torchrun
from rallypoint._worker._probe import _rallypoint_probe
from torch.distributed.elastic.multiprocessing.subprocess_handler import SubprocessHandler

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
import nccl_like

FOLDER, BACKEND = pathlib.Path(sys.argv[1]), sys.argv[2]
DEVICE = "cuda" if BACKEND == "nccl" else "cpu"
synchronize = {"nccl": torch.cuda.synchronize, nccl_like.BACKEND: nccl_like.synchronize}.get(BACKEND, lambda: None)
Order = dict[str, Any]  # number, kind, rank


def read_order() -> Order:
    return json.loads((FOLDER / "order").read_text())


def announce(name: str, value: int) -> None:
    (FOLDER / f"{name}.draft").write_text(str(value))
    (FOLDER / f"{name}.draft").rename(FOLDER / name)


def is_released(order: Order) -> bool:
    return os.path.exists(f"{FOLDER}/released-{order['number']}")


# ---- The faults. A verdict must show the function of its fault.


def sleep(order: Order) -> None:
    while not os.path.exists(f"{FOLDER}/released-{order['number']}"):
        time.sleep(0.05)


def evaluation(order: Order) -> None:
    matrix = torch.rand(200, 200)
    while not os.path.exists(f"{FOLDER}/released-{order['number']}"):
        matrix.mm(matrix)


def loader(order: Order) -> None:
    for _ in torch.utils.data.DataLoader([0], num_workers=1, collate_fn=lambda _: sleep(order)):
        pass


def stop(_: Order) -> None:
    os.kill(os.getpid(), signal.SIGSTOP)


def gil(_: Order) -> None:
    os.close(ctypes.PyDLL(None).open(bytes(FOLDER / "fifo"), os.O_RDONLY))


def mismatch(order: Order) -> None:
    dist.broadcast(torch.ones(72, device=DEVICE), order["rank"])  # DDP's all-reduce has this size too.
    synchronize()


def exception(_: Order) -> None:
    raise ValueError("loss is nan")


def slow_exit(_: Order) -> None:
    try:
        raise ValueError("loss is nan")
    finally:
        dist.destroy_process_group()
        # The model still refers to the group, whose connections would stay open until the exit.
        for descriptor in os.listdir("/proc/self/fd"):
            with contextlib.suppress(OSError), socket.socket(fileno=os.dup(int(descriptor))) as connection:
                if connection.family != socket.AF_UNIX and connection.getpeername():
                    connection.shutdown(socket.SHUT_RDWR)
        time.sleep(1.5)


def kill(_: Order) -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def uneven(_: Order) -> None:
    synchronize()
    sys.exit(0)


def device(_: Order) -> None:
    nccl_like.fail_device()


def inject(order: Order, pairs: list[Any]) -> None:
    """All ranks call this before the same step."""
    rank, size, kind, guilty = dist.get_rank(), dist.get_world_size(), order["kind"], order["rank"]
    if kind == "chain" and not pairs:
        pairs += [dist.new_group([first, (first + 1) % size]) for first in range(size)]
    if kind == "timeout":
        impatient = dist.new_group(timeout=datetime.timedelta(seconds=order["timeout"]))
    if rank == guilty:
        announce(f"injected-{order['number']}", os.getpid())
        (sleep if kind in ("chain", "receive", "timeout") else globals()[kind])(order)
    distance = (guilty - rank) % size
    if kind == "receive" and distance == 0:
        dist.send(torch.ones(1, device=DEVICE), (rank - 1) % size)
    elif kind == "receive" and distance == 1:
        dist.recv(torch.ones(1, device=DEVICE), guilty)
    elif kind == "chain":  # The rank before the guilty one waits for it, and the one before that waits for this one.
        for first in {0: [rank - 1], 1: [rank, rank - 1], 2: [rank]}.get(distance, []):
            dist.all_reduce(torch.ones(1, device=DEVICE), group=pairs[first])
    elif kind == "timeout":
        dist.all_reduce(torch.ones(1, device=DEVICE), group=impatient)


def train() -> None:
    order = read_order()
    if order["kind"] == "start" and order["rank"] == int(os.environ["RANK"]) and not is_released(order):
        announce(f"injected-{order['number']}", os.getpid())
        sleep(order)
    if BACKEND == "nccl":
        torch.cuda.set_device(int(os.environ["RANK"]))
    dist.init_process_group(BACKEND)
    with nccl_like.in_step() if BACKEND == nccl_like.BACKEND else contextlib.nullcontext():
        model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(8, 8, device=DEVICE))
        for _ in range(2):  # DDP rebuilds its buckets in the second step.
            model(torch.rand(4, 8, device=DEVICE)).sum().backward()
    done, pairs, newest = order["number"], [], torch.tensor([order["number"]], device=DEVICE)
    while True:
        model(torch.rand(4, 8, device=DEVICE)).sum().backward()
        if dist.get_rank() == 0:
            announce("training", int(os.environ["RALLYPOINT_ROUND"]) << 32 | done)
            newest[0] = read_order()["number"]
        dist.broadcast(newest, 0)
        synchronize()
        if int(newest) == done:
            time.sleep(0.05)
        elif (order := read_order())["kind"] != "start":
            inject(order, pairs)
        done = int(newest)


def run_worker(environment: dict[str, str]) -> NoReturn:
    """Does what a new interpreter would do around the script."""
    status = 1
    try:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        gc.freeze()  # The agent's objects must not close descriptors whose numbers the worker uses again.
        os.closerange(3, 4096)
        os.setsid()
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT):
            signal.signal(number, signal.SIG_DFL)
        os.environ.update(environment)
        atexit._clear()
        _rallypoint_probe.arm()
        train()
    except SystemExit:
        status = 0
        atexit._run_exitfuncs()
    except BaseException:  # noqa: BLE001
        sys.excepthook(*sys.exc_info())
        atexit._run_exitfuncs()
    finally:
        os._exit(status)


class ForkedWorker:
    """The part of subprocess.Popen that torch uses."""

    def __init__(self, environment: dict[str, str]) -> None:
        self.returncode: int | None = None
        self.pid = os.fork() or run_worker(environment)
        while os.getsid(self.pid) != self.pid:  # Torch signals the worker's group.
            time.sleep(0.001)

    def poll(self, options: int = os.WNOHANG) -> int | None:
        if self.returncode is None and (ended := os.waitpid(self.pid, options))[0]:
            self.returncode = os.waitstatus_to_exitcode(ended[1])
        return self.returncode

    def wait(self, _: float | None = None) -> int | None:
        return self.poll(0)


if __name__ == "__main__":
    SubprocessHandler._popen = lambda _, __, environment: ForkedWorker(environment)
    torchrun.main([*sys.argv[3:], __file__])
