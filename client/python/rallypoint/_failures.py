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

from ._evidence import location
from ._membership import Membership, Message
from ._worker import Frame, Worker, ask
from .errors import RallypointError

Chain = list[tuple[str, float, list[Frame]]]  # text, time and traceback of exceptions, newest first
_CAUSE_BYTES_MAX = 2000  # Longer texts are cut, so that the cluster accepts them.
_CLEAN_UP_SECONDS = 10.0  # After this time a worker that cleans up is stopped like the others.
_LAST_OPERATION_SECONDS = 2.0  # Operations may finish this long after an exception. Later ones show that it was caught.
_WATCHDOG_SECONDS = 10.0  # NCCL's watchdog aborts a worker that has waited. No timeout of it is shorter.
_TRUE_CAUSE_SECONDS = 1.0  # A failure that another rank has caused ends the round only after this time.
_OUTPUT_BYTES_MAX = 65536  # Only the end of the error output is read.
# These errors say that another rank went away or did not come in time.
_CONSEQUENCE = re.compile(
    r"gloo/.*(by peer|Broken pipe|Socket (unexpectedly )?closed|Connection refused|[Tt]imed out|[Tt]imeout)"
    r"|Gloo connectFullMesh failed|Application timeout caused pair closure|failed to pass monitoredBarrier"
    r"|ncclRemoteError|remote process exited|collective operation timeout|NCCL communicator was aborted"
    r"|^(torch\.distributed\.)?Dist(Network|Store)Error|Timed out initializing process group"
    r"|^RuntimeError: (Connection reset by peer|Broken pipe|Socket Timeout)"
    r"|^(rallypoint\.errors\.)?FailedPrecondition: .*\battempt\b",
    re.DOTALL,
)
# The last line of a traceback, with the prefix that torch may add, or the text of an uncaught C++ exception.
_PRINTED_ERROR = re.compile(
    r"^(?P<prefix>(?:\[rank\d+\]: )?)Traceback \(most recent call last\):\n(?:(?P=prefix) .*\n)+(?P=prefix)(?P<a>\S.*)"
    r"|^  what\(\):  (?P<b>.*)",
    re.MULTILINE,
)


def shortened(text: str) -> str:
    return " ".join(text.split()).encode(errors="replace")[:_CAUSE_BYTES_MAX].decode(errors="ignore")


def _recorded_error(error_file: str) -> str:
    """Returns the exception in the file that torch's @record writes."""
    with contextlib.suppress(OSError, ValueError, KeyError, TypeError), open(error_file, "rb") as file:
        message = json.load(file)["message"]
        return str(message if isinstance(message, str) else message["message"])
    return ""


def printed_error(error_output: str) -> str:
    """Returns the last exception in a file with a worker's error output."""
    with contextlib.suppress(OSError), open(error_output, "rb") as file:
        file.seek(max(0, os.fstat(file.fileno()).st_size - _OUTPUT_BYTES_MAX))
        for match in reversed(list(_PRINTED_ERROR.finditer(file.read(_OUTPUT_BYTES_MAX).decode(errors="replace")))):
            return match["a"] or match["b"]
    return ""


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

    def describe(self, verb: str = "ended") -> str:
        if self.exit_code is None:
            return shortened(f"rank {self.worker.rank} was still cleaning up after {self.error or 'sys.exit()'}")
        return describe_exit(self.worker.rank, self.exit_code, self.worker.error_file, verb, self.error)

    def order(self) -> tuple[bool, float]:
        return self.is_consequence, self.time


def _uncaught(worker: Worker, chain: Chain) -> Chain:
    """Leaves out the exceptions after which the training went on, as it does in `except ImportError: main()`."""
    return [link for link in chain if link[1] >= worker.communicated_after - _LAST_OPERATION_SECONDS]


def has_lost_peers(worker: Worker) -> bool:
    """Returns whether the worker is about to fail because of another rank."""
    chain = (worker.record() or {}).get("chain", []) + (worker.answer or {}).get("exception", [])
    since = time.monotonic() - _CLEAN_UP_SECONDS
    return any(raised_at > since and _CONSEQUENCE.search(text) for text, raised_at, _ in chain)


def failure_of(worker: Worker, exit_code: int | None, chain: Chain) -> Failure:
    now = time.monotonic()
    if not any(text for text, _, _ in chain):  # Before sys.exit(1), the script may have printed an exception.
        error = _recorded_error(worker.error_file)
        if not error and exit_code is not None and (exit_code > 0 or exit_code == -signal.SIGABRT):
            error = printed_error(worker.error_output)
        has_waited = bool(worker.last_answer) and now - worker.moved_at >= _WATCHDOG_SECONDS
        is_consequence = bool(_CONSEQUENCE.search(error)) if error else exit_code == -signal.SIGABRT and has_waited
        return Failure(worker, exit_code, chain[-1][1] if chain else now, error, "", is_consequence)
    links = [link for link in _uncaught(worker, chain) if link[0]] or chain[:1]
    remote = [bool(_CONSEQUENCE.search(text)) for text, _, _ in links]
    if any(remote) and not remote[-1]:  # It communicated while it handled an error that it might have survived.
        return Failure(worker, exit_code, now, links[-1][0], location(links[-1][2]))
    return Failure(worker, exit_code, min(link[1] for link in links), links[0][0], location(links[0][2]), remote[-1])


class Failures:
    """The failures of this node's workers in one round. Thread-safe."""

    def __init__(self, membership: Membership, workers: list[Worker]) -> None:
        self._membership, self._workers, self._round = membership, workers, membership.round.number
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
        chain = record["chain"] if record and (record["is_final"] or exit_code > 0) else []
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
            deadline, failing = time.monotonic() + _CLEAN_UP_SECONDS, self._cleaning_up(self._workers)
            if failing and self._has_worker_failed():
                while failing and time.monotonic() < deadline:
                    time.sleep(0.05)
                    failing = self._cleaning_up([failure.worker for failure in failing])
                for failure in failing:
                    self._note(failure)
            while any(worker.is_dying() for worker in self._workers) and time.monotonic() < deadline:
                time.sleep(0.01)
            for worker in self._workers:
                if exit_code := worker.exit_code():
                    self.note_exit(worker, exit_code)
        self.close()

    def close(self) -> None:
        """From now on the agent stops the workers, so their ends are no failures."""
        if self._stopped is None:
            self._stopped = {worker.rank for worker in self._workers if worker.is_alive()}
            for worker in self._workers:
                worker.kill_if_stopped()

    def _cleaning_up(self, workers: list[Worker]) -> list[Failure]:
        """Returns the failures that running workers will have, if they would come before the first known one."""
        first, found = self.first, []
        for worker, answer in zip(workers, ask(workers)):
            record = worker.record()
            is_certain = record is not None and (record["is_final"] or answer is None)
            chain = record["chain"] if record and is_certain else answer["exception"] if answer else []
            if not worker.is_alive() or not _uncaught(worker, chain):
                continue
            failure = failure_of(worker, None, chain)
            if not failure.is_consequence and (first is None or failure.order() < first.order()):
                found.append(failure if is_certain else dataclasses.replace(failure, time=time.monotonic()))
        return found

    def _has_worker_failed(self) -> bool:
        """After the loss of a node or a hang, no exception can become the cause."""
        if self._membership.end_cause is None:
            return True
        with contextlib.suppress(RallypointError):
            request = {"run": self._membership.run, "node": self._membership.name, "brief": True}
            ended = self._membership.call("Rendezvous/Describe", request, 5.0).get("ended") or {}
            return ended.get("kind") == "WORKER_FAILED" and not ended.get("hung")
        return False

    def _wait_for_true_cause(self) -> None:
        """A killed agent's sockets may close after its workers'. If the end of the round answered its call in between,
        the cluster would not see that call break, and would wait for the whole heartbeat timeout.
        """
        while (failure := self.first) and failure.is_consequence and self._membership.end_cause is None:
            if time.monotonic() >= failure.time + _TRUE_CAUSE_SECONDS:
                return
            time.sleep(0.01)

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
