"""Finds the processes that outlive the workers of a round, such as those of a dead worker's DataLoader.

Their parent is gone, so they are known by the worker's session, or by a variable that only this round has.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable

from .processes import frees_shared_memory, read_proc, send, start_time, status_fields
from .writes import QUIET_SECONDS, Kind, Writes, checkpoint_read_by

_STATE, _SESSION, _FLAGS, _THREADS, _START = 0, 3, 6, 17, 19
_ONLY_FORKED = 0x40  # PF_FORKNOEXEC


class Leftovers:
    """Any thread may use it once the workers have ended."""

    def __init__(self, workers: Iterable[int], variable: str) -> None:
        """`variable` is an entry of the workers' environment, as NAME=VALUE."""
        self._workers = {pid: start_time(pid) for pid in workers}
        self._variable = os.fsencode(variable)
        self._known: dict[int, str] | None = None  # with their start times; a killed process shows no variables
        self._writes: dict[int, Writes] = {}
        self._reads: dict[tuple[int, bytes], float] = {}  # when a process first had these counts of bytes

    def find(self) -> list[int]:
        if self._known == {}:  # Nobody is left who could start another one.
            return []
        known = {pid: start for pid, start in (self._known or {}).items() if _living(pid)[_START:][:1] == [start]}
        self._known = known or dict(self._scan())
        return list(self._known)

    def names(self) -> str:
        return ", ".join(sorted({read_proc(pid, "comm").decode(errors="replace").strip() for pid in self.find()}))

    def kill(self) -> list[int]:
        """Returns the processes that were still there."""
        self._known = self._known and {**self._known, **dict(self._scan())}
        send(pids := self.find(), signal.SIGKILL)
        return pids

    def save(self, pids: list[int], seconds: float) -> str:
        """Says how one of them saves. A file of an unknown kind may never be finished, so it counts only at first."""
        for pid in pids:
            writing = self._writes.setdefault(pid, Writes(pid)).look()
            if writing and (writing.kind > Kind.UNKNOWN or seconds < (2 if writing.is_on_trial else QUIET_SECONDS)):
                return writing.text
            path = _is_own_program(pid) and checkpoint_read_by(pid)  # It may be an upload.
            if path and seconds - self._reads.setdefault((pid, read_proc(pid, "io")), seconds) < QUIET_SECONDS:
                return f"reads {path}"
        return ""

    def _scan(self) -> Iterable[tuple[int, str]]:
        # The id of a worker that ended long ago may be that of another process by now.
        sessions = {str(pid) for pid, start in self._workers.items() if start_time(pid) in (None, start)}
        for pid in (int(name) for name in os.listdir("/proc") if name.isdecimal()):
            fields = _living(pid)
            is_ours = fields and (
                fields[_SESSION] in sessions
                or (fields[_STATE] != "D" and self._variable in read_proc(pid, "environ").split(b"\0"))
            )
            if is_ours and (fields[_STATE] == "D" or not frees_shared_memory(pid)):  # A read would block in state D.
                yield pid, fields[_START]


def _is_own_program(pid: int) -> bool:
    """A DataLoader's processes are not, and their dataset may look like a checkpoint."""
    fields = _living(pid)
    return (
        bool(fields) and not int(fields[_FLAGS]) & _ONLY_FORKED and b"multiprocessing" not in read_proc(pid, "cmdline")
    )


def _living(pid: int) -> list[str]:
    """Returns the fields of a process that still holds its memory and its devices, or nothing."""
    fields = status_fields(pid)
    return [] if not fields or (fields[_STATE] in "ZX" and int(fields[_THREADS]) <= 1) else fields
