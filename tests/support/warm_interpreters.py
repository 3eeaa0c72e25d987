"""Finds the interpreters that an agent keeps ready for a warm restart."""

import contextlib
import pathlib

from cluster import wait_for
from rallypoint._agent.processes import descendants
from rallypoint._worker import _warm_worker
from training import Training


def is_waiting(pid: int) -> bool:
    return pathlib.Path(f"/proc/{pid}/comm").read_bytes().strip() == _warm_worker.READY_NAME


def waiting_interpreter(nodes: Training, name: str) -> int:
    def find() -> int | None:
        with contextlib.suppress(OSError):  # A process has just ended.
            return next(filter(is_waiting, descendants(nodes.agents[name].pid)), None)
        return None

    return wait_for(f"an interpreter of {name} waits", find, 180)
