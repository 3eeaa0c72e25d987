"""The agent's view of one worker: the state of its processes, and what its probe (_probe/) answers."""

from __future__ import annotations

import ast
import collections
import contextlib
import dataclasses
import math
import os
import re
import signal
import socket
import time
from typing import Any

from .processes import descendants, status_fields
from .writes import Writes

Frame = tuple[str, int, str]  # file, line, function
Answer = dict[str, Any]  # see _status() and _details() of the probe
LAST_OPERATION_SECONDS = 2.0  # Operations may finish this long after an exception. Later ones show that it was caught.
_SILENT_SECONDS = 2.0  # A probe that has not answered for so long cannot get the GIL.
_RETRY_SECONDS = 0.1  # A silent probe gets so long for each further question.
_PROBES_MAX = 4  # A shell may start more Python programs. The later ones are not asked.
_BUSY_PERCENT = 5  # The probe and idle threads use less CPU.
_WAITS_MAX = 3  # Older waits are forgotten. A worker that fails in one may wait again while it cleans up.
_OUTPUT_SIZES_MAX = 64  # Older sizes of the error output are forgotten. The newer ones include their bytes.
_DUMPED_FRAME = re.compile(r'^  File "(.*)", line (\d+) in (.*)$', re.MULTILINE)


def _stat(pid: int | str) -> tuple[str, float]:
    """Returns the state of the process, and the CPU seconds of it and of its ended children."""
    fields = status_fields(pid) or ["X"]
    return fields[0], sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def cpu_seconds_below(pid: int) -> float:
    return sum(_stat(child)[1] for child in descendants(pid)[1:])


@dataclasses.dataclass
class Wait:
    """A time in which a worker was seen to wait for other ranks, without any progress."""

    progress: int
    place: tuple[str, int] | None  # the file and the line of its innermost frame
    since: float
    seen_at: float
    over_at: float = math.inf  # when it was first seen not to wait there


@dataclasses.dataclass
class Worker:
    """One thread calls observe(). All times are those of time.monotonic(), which the probe shares."""

    rank: int
    pid: int
    folder: str = ""  # of the probes; empty if there are none
    error_file: str = ""  # Torch's @record writes it.
    error_output: str = ""  # the file of --redirects or --tee

    has_exited: bool = False
    has_ended: bool = False  # Its script has reached its end without an error.
    is_stopped: bool = False
    answer: Answer | None = None  # to the last question
    last_answer: Answer | None = None
    moved_at: float = dataclasses.field(default_factory=time.monotonic)
    communicated_after: float = 0.0  # It has begun or finished an operation after this time.
    cpu_percent: int = 0
    uses_cuda: bool = False
    logged_error: str = ""  # The agent's log has this exception already.
    waits: tuple[Wait, ...] = ()  # oldest first
    survived_output_bytes: int = 0  # It has gone on to communicate after it had written so much error output.
    _output_sizes: collections.deque[tuple[float, int]] = dataclasses.field(
        default_factory=lambda: collections.deque(maxlen=_OUTPUT_SIZES_MAX)
    )
    _writes: Writes | None = None
    _silent_since: float | None = None
    _cpu: tuple[float, float] = (0.0, 0.0)  # when it was read, and its seconds

    @property
    def is_visible(self) -> bool:
        """Whether the agent can tell if it stands still."""
        return not self.has_exited and (self.is_stopped or self.last_answer is not None)

    def exit_code(self) -> int | None:
        """Returns None if it runs, or if torch has collected it. A negative code is a signal."""
        with contextlib.suppress(OSError):
            if end := os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT | os.WNOHANG):
                return end.si_status if end.si_code == os.CLD_EXITED else -end.si_status
        return None

    def is_alive(self) -> bool:
        """Agrees with torch's poll: a process lives until all of its threads have ended."""
        if not self.has_exited:
            try:
                self.has_exited = os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT | os.WNOHANG) is not None
            except OSError:  # Torch has collected it, or it is no child of the agent.
                self.has_exited = _stat(self.pid)[0] in "ZX"
        return not self.has_exited

    def is_dying(self) -> bool:
        """Its main thread has ended, and its exit code comes when the kernel has released the rest."""
        return _stat(self.pid)[0] == "Z" and self.is_alive()

    def cpu_seconds(self) -> tuple[float, float]:
        """Returns those of all threads, and those of the script's main thread."""
        main = self.last_answer["pid"] if self.last_answer else self.pid
        return sum(_stat(pid)[1] for pid in descendants(self.pid)), _stat(f"{main}/task/{main}")[1]

    def is_process_stopped(self) -> bool:
        return _stat(self.last_answer["pid"] if self.last_answer else self.pid)[0] == "T"

    def kill_if_stopped(self) -> None:
        """A stopped process cannot obey SIGTERM, and torch would wait 30 s for it."""
        for pid in reversed(descendants(self.pid)) if self.is_alive() else []:  # A parent's death wakes its children.
            if _stat(pid)[0] == "T":
                with contextlib.suppress(OSError):
                    os.kill(pid, signal.SIGKILL)

    def record(self) -> Answer | None:
        """Returns what the probe has written about the exception that ends the worker."""
        return self._read("error")

    def end(self) -> Answer | None:
        """Returns what the probe has written when the script had ended. The process may need a second more."""
        return self._read("end")

    def _read(self, ending: str) -> Answer | None:
        with contextlib.suppress(OSError, SyntaxError, ValueError):
            with open(f"{self.folder}/{self.rank}.{ending}", encoding="ascii") as file:
                found: Answer = ast.literal_eval(file.read())
            return found
        return None

    def probed_pids(self) -> list[int]:
        return [pid for pid in descendants(self.pid) if os.path.exists(f"{self.folder}/{pid}.socket")]

    def send_question(self, question: bytes) -> list[tuple[int, socket.socket]]:
        """Returns a connection to each probe in the worker's processes."""
        if not self.folder or not self.is_alive():
            return []
        known = self.last_answer
        # A probe that ends removes only its socket, so a worker that hangs in its exit stays visible.
        if known and not any(os.path.exists(f"{self.folder}/{known['pid']}.{end}") for end in ("socket", "stacks")):
            self.last_answer = None  # Somebody has emptied /tmp. The silence of this worker is no hang.
        connections = []
        for pid in self.probed_pids()[:_PROBES_MAX]:
            if _stat(pid)[0] in "Tt":
                continue
            connection = socket.socket(socket.AF_UNIX)
            try:
                connection.setblocking(False)
                connection.connect(f"{self.folder}/{pid}.socket")
                connection.send(question)
                connections.append((pid, connection))
            except BlockingIOError:  # The probe has not taken the earlier questions. It gives no answer either.
                connections.append((pid, connection))
            except OSError as error:
                connection.close()
                if isinstance(error, ConnectionRefusedError) and known and known["pid"] == pid:
                    self.last_answer = None  # It has executed another program, which has no probe.
        return connections

    def receive_answer(self, connections: list[tuple[int, socket.socket]], asked_at: float) -> Answer | None:
        deadline = max((self._silent_since or asked_at) + _SILENT_SECONDS, asked_at + _RETRY_SECONDS)
        answers = []
        for pid, connection in connections:
            with contextlib.suppress(OSError, SyntaxError, ValueError), connection, connection.makefile("rb") as file:
                # An answer that has begun may be long, so the limit is for each read.
                connection.settimeout(max(deadline - time.monotonic(), 0.01))
                connection.recv(1, socket.MSG_PEEK)
                connection.settimeout(_SILENT_SECONDS)
                answers.append({**ast.literal_eval(file.readline().decode()), "pid": pid})
        # Among the programs of a shell, the one with a process group is the worker.
        known = self.last_answer
        if known and known["has_peers"] and _stat(known["pid"])[0] not in "ZX":
            answers = [answer for answer in answers if answer["pid"] == known["pid"]]
        self._silent_since = (self._silent_since or asked_at) if connections and not answers else None
        return max(answers, key=lambda answer: (answer["has_peers"], answer["is_joining"], answer["pid"]), default=None)

    def note(self, answer: Answer | None) -> None:
        """Takes the answer to the newest question, and decides whether the worker has moved."""
        if not self.is_alive():
            return
        now, before, (read_at, cpu_before) = time.monotonic(), self.last_answer, self._cpu
        states = {pid: _stat(pid) for pid in descendants(self.pid)}
        self._cpu = now, sum(seconds for _, seconds in states.values())
        self.cpu_percent = max(0, round(100 * (self._cpu[1] - cpu_before) / (now - read_at))) if read_at else 0
        self.answer, self.last_answer = answer, answer or before
        own = [self.last_answer["pid"]] if self.last_answer else states
        self.is_stopped = any(states[pid][0] in "Tt" for pid in own if pid in states)
        self._note_output(now)
        if answer is not None:
            self.uses_cuda = answer.get("uses_cuda", self.uses_cuda)
            self._note_wait(answer, now)
        if self.is_stopped:
            return
        had_ended = self.has_ended
        self.has_ended = answer["has_ended"] if answer else had_ended or not (self.end() or {}).get("has_failed", True)
        if self.last_answer is None or before is None or self.last_answer["pid"] not in states:
            self.moved_at, self.last_answer = now, answer  # A shell has gone on to another program.
        elif answer is not None and answer["progress"] != before["progress"]:
            self.moved_at = now
            if answer["has_peers"] and before["has_peers"]:
                self.communicated_after = read_at
        elif answer is not None and answer["steps"] != before["steps"]:
            self.moved_at = now
        elif self.has_ended:  # Only a save is worth the wait now.
            self._writes = self._writes or Writes(self.pid)
            is_saving = (answer or {}).get("save_call") or (
                (writing := self._writes.look()) and not writing.is_on_trial
            )
            self.moved_at = now if is_saving or not had_ended else self.moved_at
        elif not self.last_answer["has_peers"] and not (before["is_joining"] and self.last_answer["is_joining"]):
            # It has no operations to count, so any work is progress.
            is_working = self.cpu_percent >= _BUSY_PERCENT or self.last_answer["position"] != before["position"]
            self.moved_at = now if is_working else self.moved_at

    def _note_wait(self, answer: Answer, now: float) -> None:
        wait = self.waits[-1] if self.waits and self.waits[-1].over_at == math.inf else None
        if wait and answer["waits"] and answer["progress"] == wait.progress:
            wait.seen_at = now
            if not any(raised_at > wait.since for _, raised_at, _ in answer["exception"]):
                wait.place = answer["place"]
            return
        if wait:
            wait.over_at = now
        if answer["waits"]:
            self.waits = (*self.waits, Wait(answer["progress"], answer["place"], now, now))[-_WAITS_MAX:]

    def _note_output(self, now: float) -> None:
        sizes = self._output_sizes
        with contextlib.suppress(OSError):
            size = os.path.getsize(self.error_output)
            if size != (sizes[-1][1] if sizes else self.survived_output_bytes):
                sizes.append((now, size))
        while sizes and sizes[0][0] < self.communicated_after - LAST_OPERATION_SECONDS:
            self.survived_output_bytes = sizes.popleft()[1]

    def dump_stacks(self) -> list[list[Frame]]:
        """Returns the stacks of a worker whose probe is silent, with the main thread first.

        The signal handler reads them without the GIL, which is safe only because no other Python code can run. The
        signal goes to the probe's thread, so it interrupts no system call of the script.
        """
        if self._silent_since is not None:
            ask([self])  # It may have released the GIL while the agent was busy with other workers.
        known = self.last_answer
        is_silent = self._silent_since is not None and time.monotonic() - self._silent_since >= _SILENT_SECONDS
        if known is None or not known["owns_signal"] or not is_silent:
            return []
        text = ""
        with contextlib.suppress(OSError), open(f"{self.folder}/{known['pid']}.stacks", "r+", errors="replace") as file:
            os.stat(f"/proc/{known['pid']}/task/{known['thread']}")
            file.truncate()
            os.kill(known["thread"], signal.SIGURG)
            for _ in range(20):
                time.sleep(0.05)
                more = file.read()
                if text and not more:
                    break
                text += more
        threads = [part for part in reversed(text.split("\n\n")) if "_rallypoint_probe" not in part]
        return [[(path, int(line), name) for path, line, name in _DUMPED_FRAME.findall(part)] for part in threads]


def ask(workers: list[Worker], question: bytes = b"s") -> list[Answer | None]:
    """Asks all workers at once, so that silent ones cost their time only once."""
    asked_at = time.monotonic()
    connections = [worker.send_question(question) for worker in workers]
    return [worker.receive_answer(own, asked_at) for worker, own in zip(workers, connections)]


def observe(workers: list[Worker], with_details: bool = False) -> None:
    for worker, answer in zip(workers, ask(workers, b"d" if with_details else b"s")):
        worker.note(answer)
