"""Starts torchrun as a fork of an interpreter that has imported torch, because that import takes most of a short test.

The fork runs the script `torchrun` as it is, which then loads the launcher and the plug-in. Workers start as usual.
Only tests share an interpreter: a benchmark gets a new one for each agent.
"""

import ctypes
import functools
import json
import os
import pathlib
import runpy
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from typing import IO, Any

from processes import Process

PR_SET_CHILD_SUBREAPER = 36
READ_AT_START = ("PYTHON", "TORCH", "OMP_", "LD_")  # Agents share an interpreter only if these variables are equal.
LIBC = ctypes.CDLL(None)

is_enabled = False
_lock = threading.Lock()  # Some tests start jobs from several threads, which must not read each other's answers.


@functools.cache
def _interpreter(python: pathlib.Path, variables: tuple[tuple[str, str], ...]) -> Process:
    """It ends with this process, which holds its standard input."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    return Process([python, __file__], env=dict(variables), text=True, start_new_session=True, **pipes)


class _Fork(Process):
    """The interpreter forks twice, and this process adopts the orphan. So it can wait for it like for any child."""

    def __init__(self, interpreter: Process, request: dict[str, Any], log: IO[bytes]) -> None:
        self._interpreter, self._request = interpreter, request
        super().__init__(request["command"], stderr=log)

    def _execute_child(self, *_: Any) -> None:
        LIBC.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        try:
            print(json.dumps(self._request), file=self._interpreter.stdin, flush=True)
            answers = {self._interpreter.stdout.readline() for _ in range(2)}
            (self.pid,) = map(int, answers - {"adopted\n"})
            self._child_created = True
        finally:
            LIBC.prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


def start_agent(command: Sequence[Any], environment: Mapping[str, str], log: IO[bytes], host: int = 0) -> Process:
    """Starts the command in a session of its own. `host` is a process whose namespaces and folder it gets."""
    program = pathlib.Path(command[0])
    if is_enabled and program.name.endswith("torchrun"):
        variables = tuple(sorted(item for item in environment.items() if item[0].startswith(READ_AT_START)))
        request = {"command": list(map(str, command)), "environment": dict(environment), "log": log.name, "host": host}
        with _lock:
            return _Fork(_interpreter(program.with_name("python"), variables), request, log)
    enter = ["nsenter", f"--target={host}", "--net", "--uts", "--mount", "--wd"] if host else []
    streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
    return Process([*enter, *command], env=environment, start_new_session=True, **streams)


def _become_agent(command: list[str], environment: dict[str, str], log: str, host: int) -> None:
    os.setsid()
    if host:
        folder = os.readlink(f"/proc/{host}/cwd")
        for kind in ("net", "uts", "mnt"):
            with open(f"/proc/{host}/ns/{kind}") as namespace:
                assert LIBC.setns(namespace.fileno(), 0) == 0
        os.chdir(folder)
    os.write(1, b"%d\n" % os.getpid())
    with open(os.devnull) as nothing, open(log, "ab") as output:
        for number, file in enumerate((nothing, output, output)):
            os.dup2(file.fileno(), number)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv, sys.path[0] = command, os.path.dirname(command[0])
    runpy.run_path(command[0], run_name="__main__")


def _serve() -> None:
    import torch  # noqa: F401

    for line in sys.stdin:
        if os.fork() == 0:
            if os.fork() == 0:
                return _become_agent(**json.loads(line))
            os._exit(0)
        os.wait()
        os.write(1, b"adopted\n")


if __name__ == "__main__":
    _serve()
