"""The worker processes of one round: freezing, continuing and killing them together with all their descendants.

This file is also the program of the guard, so it imports nothing of the package. The guard is a small process that kills
the workers if their agent dies. It also freezes them while the agent is stopped, because that agent cannot keep the
fence. The guard then prints the time and the frozen processes, and the agent decides about them when it runs again.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable
from typing import IO

# Two checks must fit into the fence's margin of 0.5 s (raft/base/liveness.h).
_GUARD_CHECK_SECONDS = 0.15


def read_proc(pid: int | str, name: str) -> bytes:
    """Returns nothing if there is no such process."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/{name}", "rb") as file:
        return file.read()
    return b""


def descendants(pid: int) -> list[int]:
    """Returns the process and all processes below it, parents first."""
    found = [pid]
    for parent in found:
        with contextlib.suppress(OSError):
            for task in os.listdir(f"/proc/{parent}/task"):
                found += map(int, read_proc(parent, f"task/{task}/children").split())
    return found


def status_fields(pid: int | str) -> list[str]:
    """Returns those of /proc/PID/stat that follow the name, or nothing if there is no such process."""
    return read_proc(pid, "stat").rpartition(b")")[2].decode().split()


def _status_field(pid: int, index: int) -> str | None:
    return next(iter(status_fields(pid)[index:]), None)


def start_time(pid: int) -> str | None:
    """Tells a process from a later one with the same id."""
    return _status_field(pid, 19)


def _is_stopped(pid: int) -> bool:
    """By a signal or by a debugger."""
    return _status_field(pid, 0) in ("T", "t")


def frees_shared_memory(pid: int) -> bool:
    """Such a helper must survive the workers, or their shared memory would stay allocated."""
    command = read_proc(pid, "cmdline")
    return b"resource_tracker" in command or b"torch_shm_manager" in command


def send(pids: Iterable[int], number: int) -> None:
    for pid in pids:
        with contextlib.suppress(OSError):
            os.kill(pid, number)


def send_to_group(pid: int, number: int) -> None:
    """Signals a worker as torch does. Newer versions give each worker a process group."""
    with contextlib.suppress(OSError):
        os.kill(-pid if os.getpgid(pid) == pid else pid, number)


class WorkerProcesses:
    """A worker may be a shell whose child trains, so each method covers whole process trees. Thread-safe."""

    def __init__(self, pids: Iterable[int] = ()) -> None:
        self._start_times = {pid: start for pid in pids if (start := start_time(pid)) is not None}
        self._frozen: list[int] = []
        self._guard: subprocess.Popen[bytes] | None = None
        self._lock = threading.Lock()

    def adopt(self, pids: Iterable[int]) -> None:
        with self._lock:
            self._start_times.update({pid: start for pid in pids if (start := start_time(pid)) is not None})

    def freeze(self) -> list[int]:
        """Returns all frozen processes, parents first. Those that somebody else has continued are stopped again."""
        with self._lock:
            roots = self._roots()
            stopped: list[int] = []
            while True:  # A process may start another one before its signal arrives.
                found = [pid for root in roots for pid in descendants(root) if pid not in stopped]
                found = [pid for pid in found if not frees_shared_memory(pid)]
                if not found:
                    self._frozen = list(dict.fromkeys(self._frozen + stopped))
                    return list(self._frozen)
                send(found, signal.SIGSTOP)
                stopped += found

    def freeze_for_agent(self) -> list[int]:
        """Freezes the workers and forgets that, because the agent may continue them at any time."""
        frozen = self.freeze()
        self._frozen = []
        return frozen

    def is_running(self) -> bool:
        return any(_status_field(pid, 0) in ("R", "S") for pid in self._roots())

    def _roots(self) -> list[int]:
        return [pid for pid, start in self._start_times.items() if start_time(pid) == start]

    def resume(self) -> None:
        self._release(signal.SIGCONT)

    def kill_frozen(self) -> None:
        self._release(signal.SIGKILL)

    def _release(self, number: int) -> None:
        with self._lock:
            send(reversed(self._frozen), number)  # Children go first, because a parent's death would wake them.
            self._frozen = []

    def start_guard(self, may_continue: Callable[[float], bool]) -> None:
        """From now on the workers are killed if this process dies, and frozen while it is stopped.

        After a stop, another thread calls `may_continue` with the time of the freeze. If the result is False, the
        workers are killed. Raises OSError if the guard cannot start.
        """
        command = [sys.executable, "-I", "-S", __file__, str(os.getpid()), *map(str, self._start_times)]
        self._guard = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        reports, self._guard.stdout = self._guard.stdout, None  # Only the thread may close it.
        arguments = (reports, may_continue)
        threading.Thread(target=self._follow_guard, args=arguments, name="rallypoint-guard", daemon=True).start()

    def _follow_guard(self, reports: IO[bytes], may_continue: Callable[[float], bool]) -> None:
        with reports:
            for line in reports:
                since, *frozen = line.split()
                pids = {pid: start_time(pid) for pid in map(int, reversed(frozen))}
                number = signal.SIGCONT if may_continue(float(since)) else signal.SIGKILL
                with self._lock:  # What this process has frozen itself waits for the fence.
                    kept = self._frozen if number == signal.SIGCONT else []
                    send([pid for pid, start in pids.items() if pid not in kept and start_time(pid) == start], number)

    def stop_guard(self) -> None:
        guard, self._guard = self._guard, None
        if guard is not None:
            with guard:
                guard.kill()


def _guard(agent: int, *pids: int) -> None:
    # Schedulers signal every process of a job. The guard must outlast the agent.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
        signal.signal(number, signal.SIG_IGN)
    workers, stopped_checks = WorkerProcesses(pids), 0
    # The pipe closes with the agent, unless a forked child of the agent has inherited it.
    while os.getppid() == agent and not select.select([sys.stdin], [], [], _GUARD_CHECK_SECONDS)[0]:
        stopped_checks = stopped_checks + 1 if _is_stopped(agent) else 0
        # A profiler stops the agent only for a moment. Between two checks, the agent may have continued the workers.
        if stopped_checks == 2 or (stopped_checks > 2 and workers.is_running()):
            report = " ".join(map(str, [time.monotonic(), *workers.freeze_for_agent()]))
            with contextlib.suppress(OSError):  # The agent has just died.
                print(report, flush=True)
    workers.freeze()
    workers.kill_frozen()


if __name__ == "__main__":
    _guard(*map(int, sys.argv[1:]))
