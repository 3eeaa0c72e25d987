"""Warm restarts: interpreters that have imported torch wait for the next round, one for each local rank.

That import takes most of the time of a restart; tests/bench/restarts.py measures both ways.

They are children of the agent and no forks, so CUDA, OpenMP, random seeds and torch's supervision work as with cold
workers. _warm_worker.py is their program. Where torch would start a process, it gets the waiting one instead.

The next interpreter starts 5 s after the last one has become a worker, after 2 s if cores are idle, and at once if the
round ends. docs/reference/workers.md has the rules for users.
"""

from __future__ import annotations

import contextlib
import contextvars
import importlib.util
import json
import math
import os
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from typing import IO, Any

from .._worker import _warm_variables, _warm_worker
from ..security import LOGIN_SETTINGS, variable_of
from .hooks import WorkerHooks
from .membership import Membership, log
from .processes import descendants
from .torch_adapter import TorchAgent, intercept_starts, signals_process_groups

# New interpreters would take CPU time from workers that are starting. But until they are ready, a restart is slow.
_REFILL_DELAY_SECONDS = 5.0
_IDLE_REFILL_DELAY_SECONDS = 2.0  # if there is an idle core for each of them
_CHECK_SECONDS = 0.25
_DEATHS_MAX = 3  # for each local rank between two rounds; after that, the next round starts cold

_starting: contextvars.ContextVar[WarmInterpreters | None] = contextvars.ContextVar("starting", default=None)


def _take_waiting(command: tuple[str, ...], environment: dict[str, str], output: int, errors: int) -> Any:
    """Agents without warm restarts run unchanged."""
    interpreters = _starting.get()
    return interpreters and interpreters.take(command, environment, output, errors)


def _anonymous_file() -> IO[bytes]:
    if hasattr(os, "memfd_create"):
        return open(os.memfd_create("rallypoint"), "w+b")
    return tempfile.TemporaryFile()


def _idle_cores() -> int:
    try:
        with open("/proc/loadavg") as file:
            return len(os.sched_getaffinity(0)) - int(file.read().split()[3].partition("/")[0])  # runnable threads
    except (OSError, IndexError, ValueError):
        return 0


def _is_refill_due(seconds_since_start: float, count: int) -> bool:
    if seconds_since_start >= _REFILL_DELAY_SECONDS:
        return True
    return seconds_since_start >= _IDLE_REFILL_DELAY_SECONDS and _idle_cores() >= count


def obstacle(spec: Any) -> str | None:
    """Returns why the workers of torch's WorkerSpec must start cold, or None."""
    arguments = [str(argument) for argument in spec.args]
    target = arguments[2:] if arguments[1:2] == ["-m"] else arguments[1:]
    if not isinstance(spec.entrypoint, str):
        return "the workers are functions, as with --run_path"
    if spec.entrypoint != sys.executable or arguments[:1] != ["-u"] or not target or target[0].startswith("-"):
        return "the workers are not scripts or modules of the agent's Python, as with --no_python or PYTHON_EXEC"
    if getattr(spec, "numa_options", None) is not None:
        return "--numa-binding must apply from the start of a process"
    return None


class _Interpreter:
    def __init__(self, command: tuple[str, ...], environment: dict[str, str], modules: list[str]) -> None:
        """`command` is that of a cold worker. The process dies with the calling thread until it gets its round."""
        self.command = command
        self._channel, theirs = socket.socketpair()
        with theirs, _anonymous_file() as output, _anonymous_file() as errors:
            descriptors = [theirs.fileno(), output.fileno(), errors.fileno()]
            numbers = ",".join(map(str, [os.getpid(), *descriptors]))
            self.process = subprocess.Popen(
                [*command[:2], _warm_variables.OPTION, _warm_worker.__file__, numbers, ",".join(modules), *command[2:]],
                env={**environment, "PYTHONPATH": _warm_variables.search_path(environment.get("PYTHONPATH"))},
                pass_fds=descriptors,
                start_new_session=signals_process_groups(),
            )

    def hand_over(self, environment: dict[str, str], output: int, errors: int) -> None:
        """Does not wait: an interpreter that is still importing is ahead of a cold one. Raises OSError if it has died."""
        # The agent may have raised this limit for the round.
        resource.prlimit(self.process.pid, resource.RLIMIT_NOFILE, resource.getrlimit(resource.RLIMIT_NOFILE))
        request = {"environment": environment, "ignored_signals": _warm_worker.ignored_signals()}
        with _anonymous_file() as file:
            file.write(json.dumps(request).encode())
            file.seek(0)
            socket.send_fds(self._channel, [b"\n"], [file.fileno(), output, errors])

    def has_begun(self) -> bool:
        """True once the process has taken its round, or has ended. Do not call it again after that."""
        try:
            self._channel.recv(1, socket.MSG_DONTWAIT)
        except BlockingIOError:
            return False
        except OSError:
            pass
        self._channel.close()
        return True

    def kill(self) -> None:
        self._channel.close()
        if self.process.poll() is None:
            for pid in descendants(self.process.pid):
                with contextlib.suppress(OSError):
                    os.kill(pid, signal.SIGKILL)
            with contextlib.suppress(subprocess.TimeoutExpired):  # It may hang in a driver or a file system.
                self.process.wait(1.0)


class WarmInterpreters(WorkerHooks):
    """Keeps the interpreters of one agent. Its own thread starts them, from now until close()."""

    def __init__(self, agent: TorchAgent, membership: Membership, modules: list[str]) -> None:
        spec = agent.group.spec
        self._membership = membership
        self._modules = [*filter(importlib.util.find_spec, _warm_worker.TORCH_MODULES), *modules]
        self._launches = [self._launch(agent, spec, local_rank) for local_rank in range(spec.local_world_size)]
        self._lock = threading.RLock()  # protects the next five fields
        self._waiting: dict[int, _Interpreter] = {}  # by local rank
        self._taken: list[_Interpreter] = []  # have a round, but may still be importing
        self._starts_left = 0
        self._began_at = -math.inf  # when the last worker began
        self._next_rank = 0
        self._allow_starts()
        self._closed, self._is_filled = threading.Event(), threading.Event()
        intercept_starts(_take_waiting)
        # Since Python 3.14, a new process has the name of this thread at first, so that must not be READY_NAME.
        threading.Thread(target=self._keep, name="rallypoint-refill", daemon=True).start()
        self._is_filled.wait(5.0)  # The first round is warm too, so that all rounds behave alike.

    @staticmethod
    def _launch(agent: TorchAgent, spec: Any, local_rank: int) -> tuple[tuple[str, ...], dict[str, str]]:
        """Returns the command and the environment of a worker, as far as they are the same in all rounds."""
        environment = {**os.environ, "LOCAL_RANK": str(local_rank), "LOCAL_WORLD_SIZE": str(spec.local_world_size)}
        for name in LOGIN_SETTINGS:
            environment.pop(variable_of(name), None)
        agent.set_local_rank(environment, local_rank)
        return agent.worker_command(local_rank), environment

    def _allow_starts(self) -> None:
        self._starts_left = _DEATHS_MAX * len(self._launches)

    def _keep(self) -> None:
        membership = self._membership
        while True:
            with self._lock:
                # After a signal, torch does not shut the handler down.
                if self._closed.is_set() or membership.has_left:
                    self.close()
                    return
                if self._taken:
                    self._taken = [interpreter for interpreter in self._taken if not interpreter.has_begun()]
                    self._began_at = time.monotonic()
                is_due = _is_refill_due(time.monotonic() - self._began_at, len(self._launches))
                if (is_due or membership.end_cause is not None) and not membership.is_closed:
                    self._refill()
            self._is_filled.set()
            self._closed.wait(_CHECK_SECONDS)

    def _refill(self) -> None:
        for local_rank, launch in enumerate(self._launches):
            present = self._waiting.get(local_rank)
            if present and (status := present.process.poll()) is not None:
                text = "run %s: the waiting interpreter of local rank %d has ended with status %d"
                log.warning(text, self._membership.run, local_rank, status)
                self._waiting.pop(local_rank).kill()
            if local_rank not in self._waiting and self._starts_left > 0:
                self._starts_left -= 1
                try:
                    self._waiting[local_rank] = _Interpreter(*launch, self._modules)
                except OSError as error:
                    log.warning("run %s: a waiting interpreter cannot start: %s", self._membership.run, error)

    @contextlib.contextmanager
    def starting(self, agent: TorchAgent, group: Any) -> Iterator[None]:
        with self._lock:
            self._next_rank = 0
            token = _starting.set(self)
            try:
                yield
            finally:
                _starting.reset(token)
                self._allow_starts()
                self._began_at = time.monotonic()

    def take(self, command: tuple[str, ...], environment: dict[str, str], output: int, errors: int) -> Any:
        """Returns the Popen of the next local rank's worker, or None if torch must start it."""
        interpreter = self._waiting.pop(self._next_rank, None)
        self._next_rank += 1
        if interpreter is None:
            return None
        if interpreter.command == tuple(command) and interpreter.process.poll() is None:
            with contextlib.suppress(OSError):
                interpreter.hand_over(environment, output, errors)
                self._taken.append(interpreter)
                return interpreter.process
        interpreter.kill()
        return None

    def close(self) -> None:
        with self._lock:
            self._closed.set()
            for interpreter in [*self._waiting.values(), *self._taken]:
                interpreter.kill()
            self._waiting, self._taken = {}, []
