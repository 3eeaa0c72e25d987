"""Runs a shell command with a time limit, without blocking the agent.

A test of a broken GPU can hang in the driver, where even SIGKILL does not end it. So nothing here waits without a limit.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Mapping

from .processes import WorkerProcesses

_OUTPUT_BYTES_MAX = 16384  # Only the end of the output is read.
_KILL_SECONDS = 5.0


@dataclasses.dataclass(frozen=True)
class Outcome:
    failure: str  # how the command has failed; empty if it has succeeded
    output: str


class Command:
    def __init__(self, text: str, seconds: float, variables: Mapping[str, str] | None = None) -> None:
        """Starts the command. Raises OSError if that is not possible."""
        self._seconds, self._deadline = seconds, time.monotonic() + seconds
        # Unlike a pipe, a file needs no reader.
        self._output = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", text],
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            env={**os.environ, **(variables or {})},
            start_new_session=True,
        )
        self._tree = WorkerProcesses([self._process.pid])

    @property
    def seconds_left(self) -> float:
        return max(0.0, self._deadline - time.monotonic())

    def end_with_agent(self) -> None:
        """Has the command killed if the agent dies, so that it does not keep the GPUs."""
        with contextlib.suppress(OSError):
            self._tree.start_guard(may_continue=lambda _: True)

    def wait(self, seconds: float) -> Outcome | None:
        """Returns None if the command still runs and has time left. After an outcome, the object is closed."""
        try:
            code = self._process.wait(min(seconds, self.seconds_left))
            failure = f"exit code {code}" if code > 0 else f"killed by signal {-code}" if code else ""
        except subprocess.TimeoutExpired:
            if self.seconds_left:
                return None
            failure = f"no result after {self._seconds:g} s"
        descriptor = self._output.fileno()
        start = max(0, os.fstat(descriptor).st_size - _OUTPUT_BYTES_MAX)
        output = os.pread(descriptor, _OUTPUT_BYTES_MAX, start).decode(errors="replace")
        self.close()
        return Outcome(failure, output)

    def close(self) -> None:
        """Kills the command and its descendants, which might keep the GPUs. A daemon that has left it survives."""
        if self._process.poll() is None:
            self._tree.freeze()
            self._process.kill()
            self._tree.kill_frozen()
        with contextlib.suppress(OSError):  # The group also has processes whose parent has ended.
            os.killpg(self._process.pid, signal.SIGKILL)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(_KILL_SECONDS)
        self._tree.stop_guard()
        self._output.close()
