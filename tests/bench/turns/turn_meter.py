"""Measures the turns of a member's node thread from outside, in CPU time of that thread.

The member must run with --threads=2, so that this thread also serves the client port. Then a read is
answered only in a turn, and /version also in a yield. A process of its own sends both. It asks only when the thread has
worked since the last answer, so that the probes add little to the time that is measured.
"""

import contextlib
import dataclasses
import multiprocessing
import os
import pathlib
import select
import time
from multiprocessing.connection import Connection

from turn_client import Link, http_request

POLL_SECONDS = 0.001
PROBE_AFTER_MS = 1.0
# The work of a call is over when the thread has been nearly idle for several ticks.
QUIET_SECONDS = 0.04
QUIET_MS_MAX = 3.0
SETTLE_SECONDS_MAX = 20


@dataclasses.dataclass(frozen=True)
class Times:
    turn_ms: float
    silence_ms: float
    total_ms: float


class NodeThread:
    def __init__(self, pid: int) -> None:
        tasks = []
        for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):  # The thread has ended.
                if (task / "comm").read_text() == "node\n":
                    tasks.append(task)
        self.task = min(tasks, key=lambda task: int(task.name))  # Threads that it starts inherit its name.

    def cpu_ms(self) -> float:
        return int((self.task / "schedstat").read_bytes().split()[0]) / 1e6

    def wait_until_quiet(self) -> None:
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        while time.monotonic() < deadline:
            before = self.cpu_ms()
            time.sleep(QUIET_SECONDS)
            if self.cpu_ms() - before < QUIET_MS_MAX and "(node) S" in (self.task / "stat").read_text():
                return


class Probe:
    def __init__(self, port: int, request: bytes, now_ms: float) -> None:
        self.link, self.request = Link(port), request
        self.is_waiting, self.answered_ms, self.longest_ms = False, now_ms, 0.0

    def poll(self, now_ms: float) -> None:
        self.longest_ms = max(self.longest_ms, now_ms - self.answered_ms)
        if self.is_waiting and select.select([self.link.socket], [], [], 0)[0]:
            self.link.receive()
            self.is_waiting, self.answered_ms = False, now_ms
        elif not self.is_waiting and now_ms - self.answered_ms >= PROBE_AFTER_MS:
            self.link.send(self.request)
            self.is_waiting = True


def _run_probes(thread: NodeThread, port: int, read: bytes, pipe: Connection) -> None:
    # If this process waits for a core, it takes several turns for one.
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    began_ms = thread.cpu_ms()
    turn, silence = (Probe(port, request, began_ms) for request in (read, http_request("GET", "/version")))
    while True:
        is_asked = bool(select.select([pipe], [], [], POLL_SECONDS)[0])
        now_ms = thread.cpu_ms()
        turn.poll(now_ms)
        silence.poll(now_ms)
        if is_asked:
            pipe.recv()
            pipe.send(Times(turn.longest_ms, min(turn.longest_ms, silence.longest_ms), now_ms - began_ms))
            began_ms, turn.longest_ms, silence.longest_ms = now_ms, 0.0, 0.0


class Meter:
    def __init__(self, pid: int, port: int, read: bytes) -> None:
        self.thread = NodeThread(pid)
        self.pipe, far_end = multiprocessing.Pipe()
        self.process = multiprocessing.Process(target=_run_probes, args=(self.thread, port, read, far_end), daemon=True)
        self.process.start()
        far_end.close()

    def take(self) -> Times:
        """Returns the times since the last call."""
        self.pipe.send(None)
        return self.pipe.recv()

    def close(self) -> None:
        self.process.kill()
        self.process.join()
