"""The process group "nccl_like": it carries CPU tensors over gloo, and behaves as NCCL does when a rank fails.

- The CPU runs ahead. A call only queues its operation on the process's stream, and synchronize() waits for the results.
- Survivors notice nothing. They stand in native code, where no signal handler of Python runs, until a watchdog aborts.
- destroy_process_group() waits for the other ranks.

Its flight recorder has the format of the old NCCL backend, and is off unless a variable sets its size.
With TORCH_NCCL_ENABLE_TIMING=1, its entries get their time on the stream when they are retired.
Import this module in a worker, and pass BACKEND to init_process_group().
"""

import collections
import contextlib
import ctypes
import datetime
import itertools
import json
import os
import queue
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import torch
import torch.distributed as dist

BACKEND = "nccl_like"
_WATCHDOG_SECONDS = 0.1
_NEVER = datetime.timedelta(days=1)
_libc, _native = ctypes.CDLL(None), torch._C._distributed_c10d
Entry = dict[str, Any]


class _Device:
    """The stream, the flight recorder and the watchdog of this process."""

    def __init__(self) -> None:
        size = os.environ.get("TORCH_FR_BUFFER_SIZE") or os.environ.get("TORCH_NCCL_TRACE_BUFFER_SIZE") or 0
        self.runs_ahead, self.has_failed = True, False
        self._entries: collections.deque[Entry] = collections.deque(maxlen=int(size))
        self._unretired: collections.deque[Entry] = collections.deque()
        self._status: dict[str, dict[str, int]] = {}  # by group
        self._stream: queue.SimpleQueue[tuple[Callable[[], object], Entry]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._is_timed, self._record_ids = os.environ.get("TORCH_NCCL_ENABLE_TIMING") == "1", itertools.count()
        self._durations_ms: dict[int, float] = {}  # by record id, until the entry is retired
        _native._dump_nccl_trace_json = self._dump
        _native._dump_fr_trace_json = lambda *_: b"{}"  # Gloo's own recorder would show the loss of a peer as progress.
        for target in (self._run_stream, self._watch):
            threading.Thread(target=target, daemon=True).start()

    def enqueue(self, run: Callable[[], object], entry: Entry) -> None:
        entry.update(record_id=next(self._record_ids), time_created_ns=time.time_ns(), state="scheduled", retired=False)
        with self._lock:
            counters = dict.fromkeys(("last_enqueued_collective", "last_completed_collective"), 0)
            self._status.setdefault(entry["process_group"][0], counters)["last_enqueued_collective"] += 1
            self._entries.append(entry)
            self._unretired.append(entry)
        self._stream.put((run, entry))

    def synchronize(self) -> None:
        mutex = ctypes.create_string_buffer(64)
        _libc.pthread_mutex_lock(mutex)
        self._stream.put((lambda: _libc.pthread_mutex_unlock(mutex), {}))
        _libc.pthread_mutex_lock(mutex)  # No signal interrupts this call.

    def _run_stream(self) -> None:
        with contextlib.suppress(RuntimeError):  # A lost peer leaves the stream standing.
            while True:
                run, entry = self._stream.get()
                began = time.monotonic()
                run()
                if entry and self.has_failed:
                    return
                if entry and self._is_timed:
                    self._durations_ms[entry["record_id"]] = 1000 * (time.monotonic() - began)
                entry["state"] = "completed"

    def _watch(self) -> None:
        while not self.has_failed:
            time.sleep(_WATCHDOG_SECONDS)
            with self._lock:
                while self._unretired and self._unretired[0]["state"] == "completed":
                    entry = self._unretired.popleft()
                    entry["retired"] = True
                    if self._is_timed:
                        entry["duration_ms"] = self._durations_ms.pop(entry["record_id"])
                    self._status[entry["process_group"][0]]["last_completed_collective"] += 1
                now = time.time_ns()
                if any(now - entry["time_created_ns"] > entry["timeout_ms"] * 1e6 for entry in self._unretired):
                    print(f"Aborting process on rank {os.getenv('RANK')} due to timeout", file=sys.stderr, flush=True)
                    os.abort()

    def _dump(self, with_entries: bool, _: bool) -> bytes:
        with self._lock:
            dump = {"pg_status": self._status, "entries": list(self._entries) if with_entries else []}
            return json.dumps(dump if self._entries.maxlen else {}, separators=(",", ":")).encode()


_devices: list[_Device] = []  # The first group creates the only one, so a process may fork before that.


class _Group(dist.ProcessGroup):
    def __init__(self, store: Any, rank: int, size: int, timeout: datetime.timedelta) -> None:
        super().__init__(rank, size)
        self._gloo, self._timeout, self._collectives = dist.ProcessGroupGloo(store, rank, size, _NEVER), timeout, 0
        _devices[:] = _devices or [_Device()]

    def _enqueue(self, name: str, tensors: list[Any], start: Callable[[], Any], result: object = None) -> Any:
        is_p2p = name.startswith(("send", "recv"))
        self._collectives += not is_p2p
        entry = {
            "process_group": [dist.distributed_c10d._pg_names[self], ""],
            "profiling_name": f"nccl:{name}",
            "collective_seq_id": self._collectives,
            "is_p2p": is_p2p,
            "input_sizes": [list(tensor.shape) for tensor in tensors],
            "input_dtypes": [str(tensor.dtype) for tensor in tensors],
            "timeout_ms": self._timeout.total_seconds() * 1000,
        }
        _devices[0].enqueue(lambda: start().wait(), entry)
        if not _devices[0].runs_ahead or name == "barrier":
            synchronize()
        future: Any = torch.futures.Future()
        future.set_result(result or tensors)
        return _native._create_work_from_future(future)

    def allreduce(self, tensors: list[Any], opts: Any = None) -> Any:
        options = dist.AllreduceOptions()  # Those of a caller in C++ do not outlive the call.
        options.reduceOp = (opts or options).reduceOp
        return self._enqueue("all_reduce", tensors, lambda: self._gloo.allreduce(tensors, options))

    def broadcast(self, tensors: list[Any], opts: Any) -> Any:
        options = dist.BroadcastOptions()
        options.rootRank = opts.rootRank
        return self._enqueue("broadcast", tensors, lambda: self._gloo.broadcast(tensors, options))

    def allgather(self, outputs: list[Any], tensors: list[Any], opts: Any = None) -> Any:
        return self._enqueue("all_gather", tensors, lambda: self._gloo.allgather(outputs, tensors), outputs[0])

    def barrier(self, opts: Any = None) -> Any:
        return self._enqueue("barrier", [], self._gloo.barrier)

    def send(self, tensors: list[Any], peer: int, tag: int) -> Any:
        return self._enqueue(f"send {self.rank()}->{peer}", tensors, lambda: self._gloo.send(tensors, peer, tag))

    def recv(self, tensors: list[Any], peer: int, tag: int) -> Any:
        return self._enqueue(f"recv {self.rank()}<-{peer}", tensors, lambda: self._gloo.recv(tensors, peer, tag))

    def shutdown(self) -> None:
        """Like ncclCommFinalize(), it is in no recorder, and matches no collective of another rank."""
        synchronize()
        tag, ring = 1 << 20, [(self.rank() + step) % self.size() for step in (1, -1)]

        def meet() -> None:
            works = [self._gloo.send([torch.ones(1)], ring[0], tag), self._gloo.recv([torch.ones(1)], ring[1], tag)]
            for work in works:
                work.wait()

        if self.size() > 1:
            _devices[0]._stream.put((meet, {}))
            synchronize()

    def _get_sequence_number_for_group(self) -> int:
        return self._collectives

    def _set_sequence_number_for_group(self) -> None:
        pass

    def getBackendName(self) -> str:
        return BACKEND


def synchronize() -> None:
    """Stands for torch.cuda.synchronize(), and for .item() of a tensor on the device."""
    _devices[0].synchronize()


def compute(seconds: float) -> None:
    """Stands for kernels: the stream is busy for so long, and the CPU goes on."""
    _devices[0]._stream.put((lambda: time.sleep(seconds), {}))


@contextlib.contextmanager
def in_step() -> Iterator[None]:
    """Each operation ends before its call returns. DDP needs that in its first steps, where it reads their results."""
    _devices[0].runs_ahead = False
    try:
        yield
    finally:
        _devices[0].runs_ahead = True


def fail_device() -> None:
    """As in real dumps, the peers finish one more operation, but this rank does not learn of it."""
    synchronize()
    _devices[0].has_failed = True


# These stand for native code, so a verdict must not take them for the user's.
for _function in (synchronize, _Device.synchronize, _Group.shutdown, _Group._enqueue, _Group.barrier):
    _function.__code__ = _function.__code__.replace(co_filename="<nccl_like>")

if hasattr(dist.ProcessGroup, "shutdown"):
    dist.Backend.register_backend(BACKEND, _Group, devices=["cpu"])
else:  # In older versions, destroy_process_group() calls nothing of the group. Its first step is this one.
    dist.Backend.register_backend(BACKEND, _Group)
    _update = dist.distributed_c10d._update_default_pg
    dist.distributed_c10d._update_default_pg = lambda group: _update(group or dist.group.WORLD.shutdown())
