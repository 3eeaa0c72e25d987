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
_FIRST_BYTES = 40 << 20  # with the reserve of storage/fs/disk_budget.h


def _check_room(place: str) -> None:
    with contextlib.suppress(OSError):
        usage = shutil.disk_usage(place)
        if os.access(place, os.W_OK | os.X_OK) and (usage.free >= _FIRST_BYTES or not usage.total):
            return
    raise FailedPrecondition(
        f"the embedded member has no room in {place}, or cannot write there; "
        "name a local folder with 1 GiB of free space in --rdzv_conf=member_dir=PATH"
    )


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
        place = wanted_place or tempfile.gettempdir()  # /dev/shm is cleared when its user logs out.
        with contextlib.suppress(OSError):
            _sweep(place)
        _check_room(place)
        self._path = tempfile.mkdtemp(prefix=_own_prefix(), dir=place)
        self.data_dir = os.path.join(self._path, "data")
        # systemd deletes old files in /tmp, unless their folder has a lock.
        self._locks = os.open(f"{self._path}/lock", os.O_RDWR | os.O_CREAT, 0o600), os.open(self._path, os.O_RDONLY)
        with contextlib.suppress(OSError):  # Without locks, nobody can sweep either.
            for lock in self._locks:
                fcntl.flock(lock, fcntl.LOCK_EX)

    def remove(self) -> None:
        for lock in self._locks:
            os.close(lock)
        shutil.rmtree(self._path, ignore_errors=True)
