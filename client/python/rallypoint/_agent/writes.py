"""Finds out from /proc whether the processes of a worker write something that is no log.

Each file that is open for writing is a log, a checkpoint, or of an unknown kind. One of an unknown kind counts only
while it grows faster than metrics do. docs/reference/save-rules.md has the rules for users.

A file of an unknown kind must grow by 4 KiB in the first second, and by as much every 5 s afterwards. A file on a FUSE
file system is never opened, because that could publish half of it. One of 1 MiB or more may pause there for 30 s.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import os
import re
import stat
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from .._worker import announcement
from .processes import descendants

QUIET_SECONDS = 30.0  # A save may write nothing for so long.
_TRIAL_SECONDS = 1.0  # A file of an unknown kind must grow by _GROWTH_BYTES within this time.
_GROWTH_BYTES = 4096
_PAUSE_SECONDS = 5.0  # From then on, it gets this time for each such growth.
_SECOND_LOOK_SECONDS = 0.15  # A file may only seem old, because the clock of its server is behind.
_SCAN_SECONDS = 2.0  # A scan that takes longer waits for a file system.
_HEAD_BYTES = 4096
_LARGE_BYTES = 1 << 20  # A file of this size that cannot be read may pause like a checkpoint.

_NO_DATA = re.compile(
    r"^/(proc|sys)/|^/dev/(?!shm/)|^/dev/shm/(torch_|nccl|cuda|sem\.|psm_|__KMP)|^/memfd:| \(deleted\)$"
    r"|/(__pycache__|torchinductor_[^/]*|\.triton|\.nv|\.cache/(huggingface|torch|pip))/"
    r"|/blobs/[^/]*\.incomplete$|\.(arrow|mds)(\.tmp)?$"  # downloads and prepared datasets
)
_LOG_ENDING = re.compile(
    r"\.(log|out|err|txt|csv|tsv|jsonl|ndjson|wandb|db|sqlite3?|lock|pid|stacks)([.-]\d+|-wal|-shm|-journal)?$|tfevents"
)
_LOG_WORD = re.compile(r"(?<![a-z])(logs?|metrics?|events?|history|stats|trace|stdout|stderr)(?![a-z])")
_CHECKPOINT_WORD = re.compile(
    r"checkpoint|ckpt|\.(pt|pth|safetensors|distcp)\b|(model|weights|optimizer|snapshot)[-_\d]*(\.|$)"
)
_TEXT_ENDING = re.compile(r"\.(json|ya?ml|toml|md)$")
_ANNOUNCEMENT = re.compile(announcement.PREFIX + r"(\d+)-")
# The beginnings of a ZIP archive as of torch.save(), of its older format, and of safetensors.
_CHECKPOINT_HEAD = re.compile(rb'PK\x03\x04|\x80\x02\x8a\x0al\xfc|.{4}\0{4}\{"', re.DOTALL)
_LINES = re.compile(rb"[^\0-\x06\x0e-\x1a\r\n]*[\r\n][^\0-\x06\x0e-\x1a]*")
_FLAGS = re.compile(rb"^flags:\s*([0-7]+)", re.MULTILINE)  # in fdinfo
_FUSE_DEVICE = re.compile(rb"^\d+ \d+ (\d+:\d+) .* - fuse(?:blk)?[. ]", re.MULTILINE)  # in mountinfo


class Kind(enum.IntEnum):
    """A higher value is a surer sign of a save."""

    LOG = 0
    UNKNOWN = 1
    CHECKPOINT = 2
    ANNOUNCEMENT = 3


def kind_of(path: str, head: bytes | None) -> Kind:
    """`head` is the beginning of the file. Without it, only the name decides."""
    name = os.path.basename(path).lower()
    if _CHECKPOINT_HEAD.match(head or b""):
        return Kind.CHECKPOINT
    if _LOG_ENDING.search(name) or (_LOG_WORD.search(name) and not _CHECKPOINT_WORD.search(name)):
        return Kind.LOG
    is_text = bool(_TEXT_ENDING.search(name) if head is None else _LINES.fullmatch(head))
    if _CHECKPOINT_WORD.search(name):
        return Kind.UNKNOWN if is_text or _LOG_WORD.search(name) else Kind.CHECKPOINT
    return Kind.LOG if is_text else Kind.UNKNOWN


@dataclasses.dataclass(frozen=True)
class Writing:
    text: str  # continues "rank 3 ..."
    kind: Kind
    written_at: float | None  # by time.monotonic(); None if no file is written
    is_on_trial: bool = False  # The file may still turn out to hold metrics, or to be idle.
    thread: int = 0  # the one that has announced the save
    found_at: float = 0.0  # when the file was first seen


@dataclasses.dataclass
class _File:
    path: str
    kind: Kind
    status: os.stat_result  # at written_at
    written_at: float
    found_at: float
    is_unread: bool = False
    has_grown: bool = False

    def update(self, status: os.stat_result, now: float) -> None:
        before = self.status
        growth = status.st_size - before.st_size or 512 * (status.st_blocks - before.st_blocks)
        has_changed = growth != 0 or status.st_mtime_ns != before.st_mtime_ns
        if has_changed if self.kind == Kind.CHECKPOINT else growth >= _GROWTH_BYTES:
            self.status, self.written_at, self.has_grown = status, now, True

    def is_written(self, now: float) -> bool:
        if self.kind == Kind.CHECKPOINT:
            return self.has_grown or now - self.written_at < QUIET_SECONDS
        seconds = _PAUSE_SECONDS if self.has_grown else _TRIAL_SECONDS
        seconds = QUIET_SECONDS if self.is_unread and self.status.st_size >= _LARGE_BYTES else seconds
        return self.kind == Kind.UNKNOWN and now - self.written_at < seconds

    def needs_second_look(self, now: float) -> bool:
        return self.kind != Kind.LOG and self.status.st_size > 0 and now - self.found_at < _SECOND_LOOK_SECONDS


def checkpoint_read_by(pid: int) -> str:
    return next((path for _, path in _open_files(pid, is_writable=False) if _CHECKPOINT_WORD.search(path)), "")


def _open_files(pid: int, is_writable: bool = True) -> Iterator[tuple[str, str]]:
    """Yields the link in /proc and the path of each such file."""
    with contextlib.suppress(OSError):
        for number in os.listdir(f"/proc/{pid}/fd"):
            link = f"/proc/{pid}/fd/{number}"
            with contextlib.suppress(OSError):
                if (path := os.readlink(link)).startswith("/") and _is_writable(pid, number) == is_writable:
                    yield link, path


def _is_writable(pid: int, descriptor: str) -> bool:
    """The mode of the link would say that too, but gVisor gives all links the same one."""
    flags = _FLAGS.search(Path(f"/proc/{pid}/fdinfo/{descriptor}").read_bytes())
    return flags is not None and int(flags[1], 8) & os.O_ACCMODE != os.O_RDONLY


def _mounts(link: str) -> bytes:
    """Returns the mounts of the process that has this link. They may differ from the agent's."""
    return (Path(link).parents[1] / "mountinfo").read_bytes()


def _read_head(link: str, device: int) -> bytes | None:
    """Returns None on FUSE, where a read or a close() can publish half of the file, as gcsfuse does."""
    with contextlib.suppress(OSError):
        if b"%d:%d" % (os.major(device), os.minor(device)) in _FUSE_DEVICE.findall(_mounts(link)):
            return None
        with open(link, "rb", buffering=0) as file:
            return file.read(_HEAD_BYTES) or b""
    return b""


def _summarize(files: list[_File], announcer: int) -> Writing | None:
    now = time.monotonic()
    written = [file for file in files if file.is_written(now)]
    best = max(written, key=lambda file: (file.kind, file.has_grown, file.written_at), default=None)
    if announcer:
        return Writing("has announced a save", Kind.ANNOUNCEMENT, best.written_at if best else None, thread=announcer)
    if best is not None:
        is_on_trial = best.kind == Kind.UNKNOWN and not best.has_grown
        return Writing(f"writes {best.path}", best.kind, best.written_at, is_on_trial, found_at=best.found_at)
    new = next((file for file in files if file.needs_second_look(now)), None)
    return Writing(f"writes {new.path}", Kind.UNKNOWN, None, is_on_trial=True) if new else None


class Writes:
    """Follows the files of one process and its descendants. One thread may use it."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._files: dict[tuple[int, int], _File] = {}  # the open ones, by device and inode
        self._found: Writing | None = None
        self._scanner: threading.Thread | None = None
        self._pending: tuple[str, float] | None = None  # the file that the scan reads, and since when

    def look(self) -> Writing | None:
        """Scans in another thread, because NFS answers only when it has sent the file's data, or never."""
        if self._scanner is None or not self._scanner.is_alive():
            self._scanner = threading.Thread(target=self._scan, name="rallypoint-writes", daemon=True)
            self._scanner.start()
            self._scanner.join(_SCAN_SECONDS)
        if self._found is None and (pending := self._pending) and time.monotonic() - pending[1] < QUIET_SECONDS:
            return Writing(f"writes {pending[0]}", Kind.UNKNOWN, pending[1])
        return self._found

    def _scan(self) -> None:
        files: dict[tuple[int, int], _File] = {}
        announcer = 0
        found = [file for pid in descendants(self.pid) for file in _open_files(pid)]
        outputs = {path for link, path in found if link.endswith(("/fd/2", f"/{self.pid}/fd/1"))}
        for link, path in found:
            with contextlib.suppress(OSError):  # The file was closed meanwhile.
                if match := _ANNOUNCEMENT.search(path):
                    announcer = int(match[1]) if os.stat(link).st_mtime > time.time() else announcer
                elif path not in outputs and not _NO_DATA.search(path) and not _LOG_ENDING.search(path):
                    self._pending = path, time.monotonic()
                    if stat.S_ISREG((status := os.stat(link)).st_mode):
                        files[status.st_dev, status.st_ino] = self._follow(link, path, status)
        # A save may have many files, each of which is closed before it can be seen to grow.
        closed = [file for key, file in self._files.items() if key not in files and not file.has_grown]
        closed = [dataclasses.replace(file, has_grown=True) for file in closed if file.status.st_size >= _GROWTH_BYTES]
        self._files = files
        self._found, self._pending = _summarize([*files.values(), *closed], announcer), None

    def _follow(self, link: str, path: str, status: os.stat_result) -> _File:
        file, now = self._files.get((status.st_dev, status.st_ino)), time.monotonic()
        if file is None or file.path != path:
            age = max(0.0, time.time() - status.st_mtime)
            head = _read_head(link, status.st_dev)
            return _File(path, kind_of(path, head), status, now - age, now, is_unread=head is None)
        if file.status.st_size < min(status.st_size, _HEAD_BYTES):
            file.kind = kind_of(path, _read_head(link, status.st_dev))
        file.update(status, now)
        return file
