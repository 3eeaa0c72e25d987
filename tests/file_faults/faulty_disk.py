"""Starts a program whose file operations below one directory are counted, and can fail.

The server is a static binary, so no library can be preloaded. A seccomp filter hands its calls to a thread of this
process instead (seccomp_unotify(2), Linux 5.8). That needs no privileges. A failed call has no effect on the file.
"""

import collections
import contextlib
import ctypes
import errno
import fcntl
import os
import platform
import re
import select
import signal
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

# A member derives the sizes of its files from this, so a small disk makes each case cheap.
DISK_BYTES = 128 << 20
LASTING_SECONDS = 1.5  # A lasting fault also meets the member's first retries.
READING_CALLS = ("open", "read", "list")

# The columns are our name, how the first arguments name the file, and the numbers on x86_64 and on aarch64.
CALL_TABLE: list[tuple[str, str, list[int], list[int]]] = [
    ("open", "at", [257], [56]),
    ("read", "descriptor", [0, 17, 19, 295], [63, 65, 67, 69]),
    ("list", "descriptor", [217], [61]),
    ("write", "descriptor", [1, 20], [64, 66]),
    ("pwrite", "descriptor", [18, 296, 328], [68, 70, 287]),
    ("fsync", "descriptor", [74], [82]),
    ("fdatasync", "descriptor", [75], [83]),
    ("sync_file_range", "descriptor", [277], [84]),
    ("fallocate", "descriptor", [285], [47]),
    ("truncate", "descriptor", [77], [46]),
    ("truncate", "path", [76], [45]),
    ("rename", "path", [82], []),
    ("rename", "at", [264, 316], [38, 276]),
    ("link", "path", [86], []),
    ("link", "at", [265], [37]),
    ("unlink", "path", [84, 87], []),
    ("unlink", "at", [263], [35]),
    ("mkdir", "path", [83], []),
    ("mkdir", "at", [258], [34]),
    ("statfs", "path", [137], [43]),
]
IS_ARM = platform.machine() == "aarch64"
CALLS = {number: (name, form) for name, form, x86, arm in CALL_TABLE for number in (arm if IS_ARM else x86)}

# These are from linux/seccomp.h, filter.h, prctl.h and fcntl.h.
SYS_SECCOMP, SET_MODE_FILTER, FLAG_NEW_LISTENER, FLAG_CONTINUE = 277 if IS_ARM else 317, 1, 8, 1
NOTIF_RECV, NOTIF_SEND, RET_ALLOW, RET_USER_NOTIF = 0xC0502100, 0xC0182101, 0x7FFF0000, 0x7FC00000
BPF_LOAD, BPF_JUMP_IF_EQUAL, BPF_RETURN = 0x20, 0x15, 0x06
PR_SET_PDEATHSIG, PR_SET_NO_NEW_PRIVS, AT_FDCWD = 1, 38, -100
NOTIFICATION = struct.Struct("QI4xi12x6Q")

THREADS = {"rocksdb:high": "flush", "rocksdb:low": "compaction", "rocksdb:reclaim": "reclaimer"}


class Kind(NamedTuple):
    thread: str  # A value of THREADS, or "member".
    call: str
    file: str  # The path below the directory, with N for each number.


class Fault(NamedTuple):
    kind: Kind
    number: int  # The operations of each kind count from 1, so other threads rarely change which one is meant.
    error: str
    is_lasting: bool  # Then operations of all kinds fail afterwards.


def errors_of(call: str) -> list[str]:
    return ["EIO"] if call in READING_CALLS else ["ENOSPC", "EDQUOT", "EIO"]


def install_filter(parent: socket.socket, numbers: list[int]) -> None:
    """Runs in the child before exec, and sends the filter's descriptor to the parent."""
    steps = [(BPF_LOAD, 0, 0, 0)]
    steps += [(BPF_JUMP_IF_EQUAL, len(numbers) - place, 0, number) for place, number in enumerate(numbers)]
    steps += [(BPF_RETURN, 0, 0, RET_ALLOW), (BPF_RETURN, 0, 0, RET_USER_NOTIF)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    libc = ctypes.CDLL(None)
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    listener = libc.syscall(SYS_SECCOMP, SET_MODE_FILTER, FLAG_NEW_LISTENER, program)
    parent.sendmsg([b"."], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack("i", listener))])


class FaultyDisk:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.counts: collections.Counter[Kind] = collections.Counter()  # Between arm() and disarm().
        self.trace: list[str] = []
        self.activity = 0  # It counts the operations that an idle member does not make.
        self.fault: Fault | None = None
        self.fired_at: float | None = None
        self.is_watched = True  # Otherwise the next program only gets the size of the disk, which is cheaper.
        self._is_armed = False
        self._lock = threading.Lock()

    def arm(self) -> None:
        self._is_armed = True

    def disarm(self) -> None:
        with self._lock:
            self._is_armed = False

    def has_just_fired(self) -> bool:
        return self.fired_at is not None and time.monotonic() < self.fired_at + LASTING_SECONDS

    def lasting_error(self) -> str | None:
        return self.fault.error if self.fault and self.fault.is_lasting and self.has_just_fired() else None

    def launch(self, command: Sequence[str], log: Path) -> subprocess.Popen[bytes]:
        numbers = [number for number, (call, _) in CALLS.items() if self.is_watched or call == "statfs"]
        ours, theirs = socket.socketpair()
        # The thread starts first, because the child may make filtered calls before Popen returns.
        threading.Thread(target=self._serve, args=[ours], daemon=True).start()
        with theirs, log.open("ab") as output:
            return subprocess.Popen(
                command,
                cwd=self.directory.parent,
                stdout=output,
                stderr=output,
                preexec_fn=lambda: install_filter(theirs, numbers),  # noqa: PLW1509 - it shares no lock with a thread
            )

    def _serve(self, child: socket.socket) -> None:
        with child:
            (descriptor,) = socket.recv_fds(child, 1, 1)[1]
        with open(descriptor, "rb", buffering=0) as listener:
            events = select.poll()
            events.register(listener, select.POLLIN)
            while not events.poll()[0][1] & select.POLLHUP:
                with contextlib.suppress(FileNotFoundError, InterruptedError):  # The caller was killed.
                    notification = fcntl.ioctl(listener, NOTIF_RECV, bytes(NOTIFICATION.size))
                    cookie, thread, number, *arguments = NOTIFICATION.unpack(notification)
                    error = None
                    with contextlib.suppress(OSError):  # The kernel answers calls with bad arguments.
                        error = self._answer(f"/proc/{thread}", number, arguments)
                    flags = FLAG_CONTINUE if error is None else 0
                    fcntl.ioctl(listener, NOTIF_SEND, struct.pack("QqiI", cookie, 0, -(error or 0), flags))

    def _answer(self, caller: str, number: int, arguments: list[int]) -> int | None:
        """Returns the call's errno, 0 for success, or None if the kernel shall run it."""
        call, form = CALLS[number]
        if call == "sync_file_range" and ctypes.c_int(arguments[3]).value == 0:
            return None  # RocksDB asks whether the call exists. Without flags it does no I/O, so it cannot fail.
        path = find_path(caller, form, arguments)
        if not f"{path}/".startswith(f"{self.directory}/"):
            return None
        if call == "statfs":
            # As on a real disk, an exceeded quota does not show here.
            write_statfs(caller, arguments[1], 0 if self.lasting_error() == "ENOSPC" else DISK_BYTES * 7 // 8)
            return 0
        # For a name that exists, these calls only look it up, which needs no space.
        if call == "open" and arguments[2] & os.O_CREAT and (arguments[2] & os.O_TRUNC or not os.path.exists(path)):
            call = "create"
        elif call == "mkdir" and os.path.exists(path):
            call = "open"
        path = path.removeprefix(str(self.directory)).removesuffix(" (deleted)").strip("/") or "."
        with open(f"{caller}/comm", "rb", buffering=0) as name:
            thread = THREADS.get(name.read(16).decode().rstrip("0123456789\n"), "member")
        error = self._count(Kind(thread, call, re.sub(r"[0-9a-f]{16}|\d+", "N", path)))
        self.activity += call not in ("open", "list")
        self.trace.append(f"{time.time():.3f} {thread} {call} {path} {error or ''}\n")
        return int(getattr(errno, error)) if error else None

    def _count(self, kind: Kind) -> str | None:
        with self._lock:
            if not self._is_armed:
                return None
            self.counts[kind] += 1
            if self.fault and (kind, self.counts[kind]) == (self.fault.kind, self.fault.number):
                self.fired_at = time.monotonic()
                return self.fault.error
            error = self.lasting_error()
            return error if error in errors_of(kind.call) else None


def find_path(caller: str, form: str, arguments: list[int]) -> str:
    descriptor = AT_FDCWD if form == "path" else ctypes.c_int(arguments[0]).value
    base = os.readlink(f"{caller}/cwd" if descriptor == AT_FDCWD else f"{caller}/fd/{descriptor}")
    if form == "descriptor":
        return base
    with open(f"{caller}/mem", "rb", buffering=0) as memory:
        name = os.pread(memory.fileno(), 4096, arguments[1 if form == "at" else 0]).partition(b"\0")[0]
    return os.path.normpath(os.path.join(base, os.fsdecode(name)))


def write_statfs(caller: str, address: int, free_bytes: int) -> None:
    block, inodes, name_bytes, has_flags = 4096, 1 << 20, 255, 0x20
    free = free_bytes // block
    fields = (0, block, DISK_BYTES // block, free, free, inodes, inodes, 0, name_bytes, block, has_flags)
    with open(f"{caller}/mem", "r+b", buffering=0) as memory:
        os.pwrite(memory.fileno(), struct.pack("11q32x", *fields), address)
