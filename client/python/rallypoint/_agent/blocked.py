"""After a failure, ends the workers that wait for a collective and therefore cannot obey SIGTERM.

Python runs a signal handler only between its own instructions. With NCCL, the survivors of a failure stand in native
code and notice nothing, so a handler such as Lightning's never runs, and torch would wait 30 s for each restart.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from .membership import log
from .processes import WorkerProcesses
from .victims import CLEAN_UP_SECONDS, uncaught
from .worker import Answer, Worker, ask

_POLL_SECONDS = 0.25
_BLOCKED_SECONDS = 1.5  # A worker must stand at one instruction for so long. NCCL notes the end of a wait sooner.
_TORCH_SHUTDOWN_SECONDS = 30


def has_shutdown_timeout(agent: Any) -> bool:
    """Returns whether the user has chosen how long workers get for SIGTERM. Torch keeps only the number."""
    return (
        getattr(agent, "_shutdown_timeout", _TORCH_SHUTDOWN_SECONDS) != _TORCH_SHUTDOWN_SECONDS
        or any(name in os.environ for name in ("TORCH_ELASTIC_SHUTDOWN_TIMEOUT", "PET_SHUTDOWN_TIMEOUT"))
        or any(word.startswith(("--shutdown-timeout", "--shutdown_timeout")) for word in sys.argv)
    )


class BlockedWorkers:
    """A thread that follows the workers of one round from their SIGTERM to their end."""

    def __init__(self, run: str, workers: list[Worker], has_round_failed: Callable[[], bool]) -> None:
        """`has_round_failed` is asked before each kill. Other ends of a round leave the workers all their time.

        Create it before the signal is sent. A worker that leaves its instruction after that has run its handler.
        """
        answers = zip(workers, ask(workers, b"t"))
        self._instructions = {worker.rank: answer["instruction"] for worker, answer in answers if answer}
        self._run, self._workers, self._has_round_failed = run, workers, has_round_failed
        self._began, self._is_cancelled = time.monotonic(), threading.Event()
        self._thread = threading.Thread(target=self._follow, name="rallypoint-blocked", daemon=True)
        self._thread.start()

    def cancel(self) -> None:
        self._is_cancelled.set()

    def _follow(self) -> None:
        places: dict[int, tuple[object, float]] = {}  # by rank: where it stands, and since when
        while not self._is_cancelled.wait(_POLL_SECONDS) and any(worker.is_alive() for worker in self._workers):
            blocked, asked_at = {}, time.monotonic()
            for worker, answer in zip(self._workers, ask(self._workers, b"t")):
                place = answer and answer["position"]
                if worker.rank not in places or places[worker.rank][0] != place:
                    places[worker.rank] = place, asked_at
                elif (
                    answer and asked_at - places[worker.rank][1] >= _BLOCKED_SECONDS and self._is_stuck(worker, answer)
                ):
                    blocked[worker.rank] = answer["pid"]
            if blocked and not self._kill(blocked):
                return

    def _is_stuck(self, worker: Worker, answer: Answer) -> bool:
        if not answer["waits"] or not answer["needs_main_thread"] or answer["is_in_handler"]:
            return False
        if answer["instruction"] != self._instructions.get(worker.rank):
            return False
        # SystemExit may be no failure, and then has no time of its own.
        raised_at = [link[1] for link in uncaught(worker, answer["exception"])]
        raised_at += [self._began] if answer["is_exiting"] else []
        return all(time.monotonic() >= at + CLEAN_UP_SECONDS for at in raised_at)

    def _kill(self, pids: dict[int, int]) -> bool:
        processes = WorkerProcesses(pids.values())
        if not self._has_round_failed() or self._is_cancelled.is_set():
            return False
        text = "run %s: rank %d waits for other ranks and cannot obey SIGTERM, so it is killed"
        for rank in pids:
            log.warning(text, self._run, rank)
        processes.freeze()
        processes.kill_frozen()
        return True
