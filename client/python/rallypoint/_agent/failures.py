"""Finds the failure of this node's workers that came first, and reports it. The cluster compares those of all nodes.

A worker that raises may need seconds to exit, while the others fail at once because its connections have closed. So
failures are dated by their exceptions, and the agent waits for a worker that still cleans up after one.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import re
import signal
import threading
import time

from ..errors import RallypointError
from .evidence import location
from .known_texts import NO_RESTART_LEFT
from .membership import Membership, Message, log
from .victims import CLEAN_UP_SECONDS, Chain, is_consequence, is_exit_a_consequence, recent_exception, uncaught
from .worker import LAST_OPERATION_SECONDS, Frame, Worker, ask

_CAUSE_BYTES_MAX = 2000  # Longer texts are cut, so that the cluster accepts them.
_TRUE_CAUSE_SECONDS = 1.0  # A failure that another rank has caused ends the round only after this time.
_BLAME_MS = 600_000  # The cause of a round's end is final by then. A join ends the promise sooner.
_OUTPUT_BYTES_MAX = 65536  # Only the end of the error output is read.
# The text of an uncaught C++ exception, or the last words of one of NCCL's watchdogs.
_ABORT = r"^  what\(\):  (?P<what>.*)|(?P<watchdog>(?:Aborting process|Terminating the process after) .*)"
# The last line of a traceback, with the prefix that torch may add.
_TRACEBACK = r"^(?P<prefix>(?:\[rank\d+\]: )?)Traceback \(most recent call last\):\n(?:(?P=prefix) .*\n)+(?P=prefix)(?P<last>\S.*)"


def shortened(text: str) -> str:
    return " ".join(text.split()).encode(errors="replace")[:_CAUSE_BYTES_MAX].decode(errors="ignore")


def _recorded_error(error_file: str) -> str:
    """Returns the exception in the file that torch's @record writes."""
    with contextlib.suppress(OSError, ValueError, KeyError, TypeError), open(error_file, "rb") as file:
        message = json.load(file)["message"]
        return str(message if isinstance(message, str) else message["message"])
    return ""


def printed_error(worker: Worker, exit_code: int) -> str:
    """Returns the last error in the worker's error output, unless the script has survived it."""
    # The probe would have seen an exception that led to an abort.
    pattern = _ABORT if exit_code == -signal.SIGABRT and worker.last_answer else f"{_TRACEBACK}|{_ABORT}"
    with contextlib.suppress(OSError), open(worker.error_output, "rb") as file:
        file.seek(max(worker.survived_output_bytes, os.fstat(file.fileno()).st_size - _OUTPUT_BYTES_MAX))
        text = file.read(_OUTPUT_BYTES_MAX).decode(errors="replace")
        for match in reversed(list(re.finditer(pattern, text, re.MULTILINE))):
            return match[match.lastgroup or 0]
    return ""


def log_exception(run: str, worker: Worker, error: str, traceback: list[Frame]) -> None:
    """Python prints an exception only after all `finally` blocks. If one of them blocks, the kill would lose it."""
    if worker.logged_error == error or (worker.record() or {}).get("is_final"):
        return
    worker.logged_error = error
    lines = "".join(f'  File "{path}", line {line}, in {function}\n' for path, line, function in reversed(traceback))
    text = "run %s: rank %d has raised an exception, and still handles it or cleans up:\n%s%s"
    log.warning(text, run, worker.rank, lines, error)


def describe_exit(rank: int, exit_code: int, error_file: str, verb: str = "ended", error: str = "") -> str:
    """Says how a worker ended. Torch's @record writes the error file; a negative exit code is a signal."""
    if recorded := _recorded_error(error_file):
        return shortened(f"rank {rank}: {recorded}")
    how = f"{verb} with exit code {exit_code}"
    with contextlib.suppress(ValueError):
        how = f"was killed by {signal.Signals(-exit_code).name}"
    return shortened(f"rank {rank} {how}{error and ': '}{error}")


@dataclasses.dataclass
class Failure:
    worker: Worker
    exit_code: int | None  # None if the worker still runs
    time: float  # A failure that is not certain has the time of its discovery, so that a certain one comes first.
    error: str = ""
    location: str = ""
    is_consequence: bool = False
    traceback: list[Frame] = dataclasses.field(default_factory=list)

    def describe(self, verb: str = "ended") -> str:
        if self.exit_code is None:
            return shortened(f"rank {self.worker.rank} was still cleaning up after {self.error or 'sys.exit()'}")
        if self.exit_code == 0:
            return f"rank {self.worker.rank} exited with code 0 while other ranks still needed it"
        return describe_exit(self.worker.rank, self.exit_code, self.worker.error_file, verb, self.error)

    def order(self) -> tuple[bool, float]:
        return self.is_consequence, self.time


def failure_of(worker: Worker, exit_code: int | None, chain: Chain) -> Failure:
    now = time.monotonic()
    if not any(text for text, _, _ in chain):  # Before sys.exit(1), the script may have printed an exception.
        error = _recorded_error(worker.error_file)
        if not error and exit_code is not None and (exit_code > 0 or exit_code == -signal.SIGABRT):
            error = printed_error(worker, exit_code)
        is_victim = is_exit_a_consequence(worker, exit_code, chain, error)
        return Failure(worker, exit_code, chain[-1][1] if chain else now, error, "", is_victim)
    links = [link for link in uncaught(worker, chain) if link[0]] or chain[:1]
    remote = [is_consequence(worker, link) for link in links]
    if any(remote) and not remote[-1]:  # It communicated while it handled an error that it might have survived.
        return Failure(worker, exit_code, now, links[-1][0], location(links[-1][2]), False, links[-1][2])
    text, _, traceback = links[0]
    return Failure(worker, exit_code, min(link[1] for link in links), text, location(traceback), remote[-1], traceback)


class Failures:
    """The failures of this node's workers in one round. Thread-safe."""

    def __init__(self, membership: Membership, workers: list[Worker], is_last_restart: bool = False) -> None:
        self._membership, self._workers, self._round = membership, workers, membership.round.number
        self._is_last_restart = is_last_restart
        self._lock = threading.Lock()
        self._found: dict[int, Failure] = {}  # by rank
        self._stopped: set[int] | None = None  # the ranks that ran when the agent began to stop them
        self._reported: Failure | None = None

    @property
    def first(self) -> Failure | None:
        with self._lock:
            return min(self._found.values(), key=Failure.order, default=None)

    def note_exit(self, worker: Worker, exit_code: int) -> bool:
        """Returns False if the agent itself has stopped the worker."""
        if worker.rank in (self._stopped or ()):
            return False
        record = worker.record()
        # The script may have caught what sys.exit() raised.
        is_abort_in_exit = record and exit_code == -signal.SIGABRT and uncaught(worker, record["chain"])
        chain = record["chain"] if record and (record["is_final"] or exit_code > 0 or is_abort_in_exit) else []
        self._note(failure_of(worker, exit_code, chain))
        return True

    def _note(self, failure: Failure) -> None:
        with self._lock:
            self._found.setdefault(failure.worker.rank, failure)

    def note_result(self, exit_codes: dict[int, tuple[int, str]]) -> None:
        """Takes the exit code and the error file of each rank that torch lists, which includes those it has stopped."""
        workers = {worker.rank: worker for worker in self._workers}
        own = [rank for rank in exit_codes if rank not in (self._stopped or ())]
        for rank in [rank for rank in own if exit_codes[rank][0] != -signal.SIGTERM] or own:
            exit_code, error_file = exit_codes[rank]
            self.note_exit(workers.get(rank) or Worker(rank, 0, error_file=error_file), exit_code)

    def settle(self) -> None:
        """Call this before the agent stops the workers because one has failed, on this node or another."""
        if self._stopped is not None:
            return
        if not self._membership.was_just_frozen():
            deadline, failing = time.monotonic() + CLEAN_UP_SECONDS, self._cleaning_up(self._workers)
            if failing and self._has_worker_failed():
                while failing and time.monotonic() < deadline:
                    time.sleep(0.05)
                    failing = self._cleaning_up([failure.worker for failure in failing])
                for failure in failing:
                    self._note(failure)
            for failure in failing:
                if failure.error:
                    log_exception(self._membership.run, failure.worker, failure.error, failure.traceback)
            for worker, answer in zip(self._workers, ask(self._workers)):
                if (link := recent_exception(worker, answer)) and not worker.logged_error:
                    log_exception(self._membership.run, worker, link[0], link[2])
            while any(worker.is_dying() for worker in self._workers) and time.monotonic() < deadline:
                time.sleep(0.01)
            for worker in self._workers:
                if exit_code := worker.exit_code():
                    self.note_exit(worker, exit_code)
            self._note_early_exits(deadline)
        self.close()

    def _note_early_exits(self, deadline: float) -> None:
        """A worker that runs out of batches exits with 0. That is a failure only if it explains those of the others."""
        membership, first = self._membership, self.first
        if not (first.is_consequence if first else membership.end_cause is not None):
            return
        latest = max((worker.communicated_after for worker in self._workers), default=0.0) - LAST_OPERATION_SECONDS
        ends = [(worker, end) for worker in self._workers if (end := worker.end()) and not end["has_failed"]]
        early = [Failure(worker, 0, end["time"]) for worker, end in ends if end["time"] >= latest]
        if not early or membership.has_left:
            return
        self.report(patiently=False)  # The cluster may have a verdict on a hang for this consequence.
        ended = self._round_end()
        if not ended.get("reporter") or ended.get("culprit"):
            return
        for failure in early:
            while failure.worker.is_alive() and time.monotonic() < deadline:
                time.sleep(0.01)
            if exit_code := failure.worker.exit_code():
                self.note_exit(failure.worker, exit_code)
            elif not failure.worker.is_alive():
                self._note(failure)

    def close(self) -> None:
        """From now on the agent stops the workers, so their ends are no failures."""
        if self._stopped is None:
            self._stopped = {worker.rank for worker in self._workers if worker.is_alive()}

    def _cleaning_up(self, workers: list[Worker]) -> list[Failure]:
        """Returns the failures that running workers will have, if they would come before the first known one."""
        first, found = self.first, []
        for worker, answer in zip(workers, ask(workers)):
            record = worker.record()
            is_certain = record is not None and (record["is_final"] or answer is None)
            chain = record["chain"] if record and is_certain else answer["exception"] if answer else []
            if not worker.is_alive() or not uncaught(worker, chain):
                continue
            failure = failure_of(worker, None, chain)
            if not failure.is_consequence and (first is None or failure.order() < first.order()):
                found.append(failure if is_certain else dataclasses.replace(failure, time=time.monotonic()))
        return found

    def _round_end(self) -> Message:
        """Returns the RoundEnd of these workers' round. It is empty if the cluster has none, or does not answer."""
        with contextlib.suppress(RallypointError):
            ended: Message = (
                self._membership.call("Rendezvous/Describe", self._membership.brief, 5.0).get("ended") or {}
            )
            return ended if int(ended.get("round", 0)) == self._round else {}
        return {}

    def _has_worker_failed(self) -> bool:
        """After the loss of a node or a hang, no exception can become the cause."""
        if self._membership.end_cause is None:
            return True
        ended = self._round_end()
        return ended.get("kind") == "WORKER_FAILED" and not ended.get("hung")

    def final_text(self) -> str:
        """Describes the failure that ends the job, because this node has no restart left."""
        first = self.first
        if first is not None and first.is_consequence and (ended := self._round_end()).get("culprit"):
            return shortened(ended["cause"])
        return first.describe("failed") if first else "its workers failed"

    def _wait_for_true_cause(self) -> None:
        """A killed agent's sockets may close after its workers'. If the end of the round answered its call in between,
        the cluster would not see that call break, and would wait for the whole heartbeat timeout.
        """
        while (failure := self.first) and failure.is_consequence and self._membership.end_cause is None:
            if time.monotonic() >= failure.time + _TRUE_CAUSE_SECONDS:
                return
            time.sleep(0.01)

    def _announce_last_restart(self) -> None:
        """The other agents then know that no round follows if this node is blamed (outlook.py)."""
        membership, is_due, self._is_last_restart = self._membership, self._is_last_restart, False
        if is_due and not membership.was_just_frozen():
            request = {"run": membership.run, "node": membership.name, "incarnation": membership.incarnation}
            with contextlib.suppress(RallypointError):
                membership.call("Rendezvous/Promise", {**request, "for_ms": _BLAME_MS, "reason": NO_RESTART_LEFT}, 2.0)

    def report(self, patiently: bool) -> None:
        """Ends the round for all nodes. If it is over already, the failure may still become its cause."""
        self._wait_for_true_cause()
        membership, failure = self._membership, self.first
        if membership.newcomers or membership.has_left or (failure is not None and failure is self._reported):
            return
        if membership.end_cause is not None and (failure is None or failure.is_consequence):
            return
        # The cluster makes the cause final without waiting for the reporting node. Torch's poll reports later.
        if not patiently and failure is not None and failure.is_consequence and self._cleaning_up(self._workers):
            return
        self._announce_last_restart()
        request: Message = {"run": membership.run, "node": membership.name, "round": self._round}
        request["reason"] = failure.describe() if failure else "its workers failed"
        if failure is not None:
            request["failure"] = {
                "rank": failure.worker.rank,
                "age_us": max(0, int(1e6 * (time.monotonic() - failure.time))),
                "has_exception": bool(failure.error),
                "is_consequence": failure.is_consequence,
                "location": shortened(failure.location),
            }
        with contextlib.suppress(RallypointError):
            (membership.call_patiently if patiently else membership.call)("Rendezvous/Fail", request)
            self._reported = failure
