"""The temporary folder of a member. Each launch has a new one, so that no data is stale.

The agent removes it, or the member if its agent was killed. If both were killed, a later launch does.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import pathlib
import shutil
import tempfile

from ...errors import FailedPrecondition

_PREFIX = "rallypoint-embedded-"  # as in server/common/config/embedded.h
_SHARED_MEMORY = "/dev/shm"
_AMPLE_BYTES = 1 << 30
_FIRST_BYTES = 32 << 20
_RESERVE_BYTES = 8 << 20  # as in storage/fs/disk_budget.h


def _room(place: str) -> int:
    """Returns what a member may write there."""
    with contextlib.suppress(OSError):
        if os.access(place, os.W_OK | os.X_OK):
            usage = shutil.disk_usage(place)
            return usage.free - _RESERVE_BYTES if usage.total else _AMPLE_BYTES
    return 0


def _choose_place(places: list[str]) -> str:
    """Returns the first with ample room, or else the one with the most."""
    best = max(places, key=lambda place: min(_room(place), _AMPLE_BYTES))
    if _room(best) < _FIRST_BYTES:
        raise FailedPrecondition(
            f"the embedded member has no room in {' or '.join(places)}, or cannot write there; "
            "name a local folder with 1 GiB of free space in --rdzv_conf=member_dir=PATH"
        )
    return best


def _own_prefix() -> str:
    """Machines may share a folder without seeing each other's locks."""
    with contextlib.suppress(OSError):
        return _PREFIX + pathlib.Path("/proc/sys/kernel/random/boot_id").read_text()[:8] + "-"
    return f"{_PREFIX}{os.uname().nodename}-"


def _sweep(place: str) -> None:
    for folder in pathlib.Path(place).glob(_own_prefix() + "*"):
        with contextlib.suppress(OSError):
            # A folder has its lock before it has data.
            if folder.lstat().st_uid == os.geteuid() and (folder / "data").exists():
                with open(folder / "lock", "r+b") as lock:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    shutil.rmtree(folder)


class Folder:
    def __init__(self, wanted_place: str | None) -> None:
        # Memory comes first, because a checkpoint can stall a disk.
        places = [wanted_place] if wanted_place else [_SHARED_MEMORY, tempfile.gettempdir()]
        for place in places:
            with contextlib.suppress(OSError):
                _sweep(place)
        self._path = tempfile.mkdtemp(prefix=_own_prefix(), dir=_choose_place(places))
        self.data_dir = os.path.join(self._path, "data")
        self._lock = os.open(os.path.join(self._path, "lock"), os.O_RDWR | os.O_CREAT, 0o600)
        with contextlib.suppress(OSError):  # Without locks, nobody can sweep either.
            fcntl.flock(self._lock, fcntl.LOCK_EX)

    def remove(self) -> None:
        os.close(self._lock)
        shutil.rmtree(self._path, ignore_errors=True)
