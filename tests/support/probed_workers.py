"""Starts single workers with the agent's probe, and reads the evidence about them."""

import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import textwrap
import types
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from cluster import wait_for
from rallypoint._agent import failures as _failures
from rallypoint._agent.evidence import NodeEvidence
from rallypoint._agent.hangs import Diagnosis
from rallypoint._agent.processes import descendants
from rallypoint._agent.worker import Worker, observe

RESET = "RuntimeError: [./gloo/transport/tcp/pair.cc:598] Connection closed by peer [127.0.0.1]:18067"
Started = tuple[Worker, "subprocess.Popen[str]"]
Start = Callable[..., Started]


def group_of(entry_point: object) -> Any:
    return types.SimpleNamespace(spec=types.SimpleNamespace(entrypoint=entry_point))


@pytest.fixture
def start(tmp_path: pathlib.Path) -> Iterator[Start]:
    processes, membership = [], types.SimpleNamespace(run="train")
    diagnosis = Diagnosis(membership, None)

    def start_worker(code: str, shell: str = "", is_asked_for: bool = True) -> Started:
        membership.asks_for_diagnosis = is_asked_for
        script = tmp_path / "train.py"
        script.write_text("import os, sys, time\n" + textwrap.dedent(code).lstrip("\n"))
        command = ["sh", "-c", shell, sys.executable, script] if shell else [sys.executable, script]
        before = dict(os.environ)
        with diagnosis.starting(None, group_of(command[0])):
            pipes: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
            processes.append(subprocess.Popen(command, env={**os.environ, "RANK": "3"}, text=True, **pipes))
        assert dict(os.environ) == before
        return Worker(3, processes[-1].pid, diagnosis.folder), processes[-1]

    yield start_worker
    for process in processes:
        for pid in descendants(process.pid)[1:] if process.poll() is None else []:
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        process.kill()
        process.communicate()
    diagnosis.close()


def evidence_when(worker: Worker, condition: Callable[[dict[str, Any]], object]) -> dict[str, Any]:
    def look() -> Any:
        observe([worker], with_details=True)
        evidence = NodeEvidence(4)
        evidence.add(worker, has_moved=False)
        found = evidence.message["workers"][0]
        return condition(found) and found

    return wait_for("the evidence", look, 60)


def failure_at_exit(worker: Worker, process: "subprocess.Popen[str]") -> _failures.Failure:
    failures = _failures.Failures(types.SimpleNamespace(round=types.SimpleNamespace(number=1)), [worker])
    failures.note_exit(worker, process.wait(60))
    return failures.first


# The worker has a group, and its recorder shows an unfinished operation until it calls finish().
QUEUED = """
import ctypes, json, resource, signal, traceback, types
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
counters, space = {"last_completed_collective": 1, "last_enqueued_collective": 2}, types.SimpleNamespace
native = space(_dump_nccl_trace_json=lambda *_: json.dumps({"pg_status": {"0": counters}}).encode())
sys.modules["torch"] = space(_C=space(_distributed_c10d=native))
sys.modules["torch.distributed.distributed_c10d"] = space(_pg_names={1: "0"}, _pg_group_ranks={1: {0: 0, 3: 1}})
def finish():
    counters["last_completed_collective"] = counters["last_enqueued_collective"]
def block():
    mutex = ctypes.create_string_buffer(64)
    ctypes.CDLL(None).pthread_mutex_lock(mutex)
    print(flush=True)
    ctypes.CDLL(None).pthread_mutex_lock(mutex)
"""
