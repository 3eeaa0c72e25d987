"""Finds the processes that outlive the workers of a round, such as those of a dead worker's DataLoader.

Their parent is gone, so they are known by the worker's session, or by a variable that only this round has.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
from collections.abc import Iterable

from .processes import frees_shared_memory, start_time, status_fields

_STATE, _SESSION, _THREADS, _START = 0, 3, 17, 19


class Leftovers:
    """Any thread may use it once the workers have ended."""

    def __init__(self, workers: Iterable[int], variable: str) -> None:
        """`variable` is an entry of the workers' environment, as NAME=VALUE."""
        self._workers = {pid: start_time(pid) for pid in workers}
        self._variable = os.fsencode(variable)
        self._known: dict[int, str] | None = None  # with their start times; a killed process shows no variables

    def find(self) -> list[int]:
        if self._known == {}:  # Nobody is left who could start another one.
            return []
        known = {pid: start for pid, start in (self._known or {}).items() if _living(pid)[_START:][:1] == [start]}
        self._known = known or dict(self._scan())
        return list(self._known)

    def look_again(self) -> None:
        self._known = self._known and {**self._known, **dict(self._scan())}

    def _scan(self) -> Iterable[tuple[int, str]]:
        # The id of a worker that ended long ago may be that of another process by now.
        sessions = {str(pid) for pid, start in self._workers.items() if start_time(pid) in (None, start)}
        for pid in (int(name) for name in os.listdir("/proc") if name.isdecimal()):
            fields = _living(pid)
            is_ours = fields and (fields[_SESSION] in sessions or (fields[_STATE] != "D" and self._has_variable(pid)))
            if is_ours and (fields[_STATE] == "D" or not frees_shared_memory(pid)):  # A read would block in state D.
                yield pid, fields[_START]

    def _has_variable(self, pid: int) -> bool:
        with contextlib.suppress(OSError):
            return self._variable in pathlib.Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
        return False


def _living(pid: int) -> list[str]:
    """Returns the fields of a process that still holds its memory and its devices, or nothing."""
    fields = status_fields(pid)
    return [] if not fields or (fields[_STATE] in "ZX" and int(fields[_THREADS]) <= 1) else fields
