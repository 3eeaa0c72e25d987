"""A file system with the limits of Mountpoint for S3. usage: write_once_fs.py FOLDER MOUNT [--allow-delete]

It takes one sequential write of a new file, which a sync ends, and lets nobody read the file before it is closed.
It has no rename, no truncate and no modes. FOLDER/objects has the files, and FOLDER/created lists all names that
were written. While FOLDER/fail exists, a write beyond the first 100 kB fails; while FOLDER/hold exists, it waits.
An upload that has passed 300 kB goes on, so that a test knows where the held one stands.
"""

import errno
import os
import sys
import time
from pathlib import Path
from typing import Any, NoReturn

import fusepy

FIRST_BYTES = 100_000


def refuse(number: int) -> NoReturn:
    raise fusepy.FuseOSError(number)


class WriteOnce(fusepy.Operations):  # type: ignore[misc]
    def __init__(self, folder: Path, allows_delete: bool) -> None:
        self.folder, self.allows_delete = folder, allows_delete
        self.writers: dict[str, int] = {}
        self.synced: set[int] = set()

    def real(self, path: str) -> Path:
        return self.folder / f"objects{path}"

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        found = self.real(path).stat()
        return {name: getattr(found, name) for name in ("st_mode", "st_nlink", "st_size", "st_mtime")}

    def readdir(self, path: str, fh: int) -> list[str]:
        return [".", "..", *(one.name for one in self.real(path).iterdir())]

    def mkdir(self, path: str, mode: int) -> None:
        self.real(path).mkdir()

    def create(self, path: str, mode: int, fi: Any = None) -> int:
        self.writers[path] = os.open(self.real(path), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
        with (self.folder / "created").open("a") as created:
            created.write(f"{path[1:]}\n")
        return self.writers[path]

    def open(self, path: str, flags: int) -> int:
        if flags & os.O_ACCMODE != os.O_RDONLY or path in self.writers:
            refuse(errno.EPERM)
        return os.open(self.real(path), os.O_RDONLY)

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        return os.pread(fh, size, offset)

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        if fh in self.synced or offset != os.fstat(fh).st_size:
            refuse(errno.EINVAL)
        while FIRST_BYTES < offset < 3 * FIRST_BYTES and (self.folder / "hold").exists():
            time.sleep(0.02)
        if offset > FIRST_BYTES and (self.folder / "fail").exists():
            refuse(errno.EIO)
        return os.write(fh, data)

    def fsync(self, path: str, datasync: int, fh: int) -> None:
        self.synced.add(fh)

    def release(self, path: str, fh: int) -> None:
        if self.writers.get(path) == fh:
            del self.writers[path]
        self.synced.discard(fh)
        os.close(fh)

    def unlink(self, path: str) -> None:
        if not self.allows_delete or path in self.writers:
            refuse(errno.EPERM)
        self.real(path).unlink()

    def rename(self, old: str, new: str) -> None:
        refuse(errno.ENOSYS)

    def fsyncdir(self, path: str, datasync: int, fh: int) -> None:
        refuse(errno.EOPNOTSUPP)


if __name__ == "__main__":
    operations = WriteOnce(Path(sys.argv[1]), "--allow-delete" in sys.argv)
    fusepy.FUSE(operations, sys.argv[2], foreground=True, hard_remove=True, big_writes=True, attr_timeout=0)
