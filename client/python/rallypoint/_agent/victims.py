"""Tells a worker's own error from a consequence: an error that it gets because another rank went away or was late.

A worker that fails while it waits for other ranks is a victim, whatever its error says, unless that names a fault of
its own. The texts of known consequences cover the workers that fail before their agent has seen them wait.

Errors of CUDA, of memory and of a DataLoader's process are such faults.
"""

from __future__ import annotations

import math
import re
import signal
import time

from .worker import LAST_OPERATION_SECONDS, Answer, Frame, Wait, Worker

Link = tuple[str, float, list[Frame]]  # the text, the time and the traceback of an exception
Chain = list[Link]  # newest first
CLEAN_UP_SECONDS = 10.0  # After this time a worker that cleans up is stopped like the others.
_COMMUNICATING_CLEAN_UP_SECONDS = 120.0  # A script that communicates for longer has survived its exception.
_WATCHDOG_SECONDS = 10.0  # NCCL's watchdog aborts a worker that has waited. No timeout of it is shorter.
_DATING_SECONDS = 0.2  # The probe may see an exception this much later than it was raised.
_LONG_WAIT_SECONDS = 2.0  # Before this, the worker's CPU may still be running ahead of its operations.
_RETIRE_SECONDS = 1.5  # NCCL's watchdogs note the end of an operation within this time.
_CONSEQUENCE = re.compile(
    r"gloo/.*(by peer|Broken pipe|Socket (unexpectedly )?closed|Connection refused|[Tt]imed out|[Tt]imeout)"
    r"|Gloo connectFullMesh failed|Application timeout caused pair closure|failed to pass monitoredBarrier"
    r"|ncclRemoteError|remote process exited|collective operation timeout|NCCL communicator was aborted"
    r"|store->get\(.*\) got error|Operation timed out after \d+ ?ms\b|NCCL operation timed out|timed out during finalize"
    r"|Aborting process .*due to timeout|due to collective timeout"
    r"|^(torch\.distributed\.)?Dist(Network|Store)Error|Timed out initializing process group"
    r"|^RuntimeError: (Connection reset by peer|Broken pipe|Socket Timeout)"
    r"|^(rallypoint\.errors\.)?FailedPrecondition: .*\battempt\b",
    re.DOTALL,
)
# These faults of the worker's own node come to light wherever it waits. An error of NVLink may be that of a peer.
_OWN_FAULT = re.compile(
    r"((?i:CUDA|HIP|cuDNN)( driver)? error|ncclUnhandledCudaError|Triton Error)(?!.*(?i:nvlink))"
    r"|out of memory|MemoryError|can't allocate memory|\bECC\b|DataLoader worker"
)


def uncaught(worker: Worker, chain: Chain) -> Chain:
    """Leaves out the exceptions after which the training went on, as it does in `except ImportError: main()`."""
    return [link for link in chain if link[1] >= worker.communicated_after - LAST_OPERATION_SECONDS]


def _is_victim(text: str, has_waited: bool) -> bool:
    return bool(_CONSEQUENCE.search(text)) or (has_waited and not _OWN_FAULT.search(text))


def _was_raised_in(wait: Wait, worker: Worker, link: Link) -> bool:
    """A worker that goes on after its wait and then raises seems to wait, until it is asked again."""
    _, raised_at, traceback = link
    if not wait.since < raised_at <= wait.over_at + _DATING_SECONDS:
        return False
    if wait.place in [frame[:2] for frame in traceback]:
        return True
    has_outlasted = wait.seen_at >= raised_at + _RETIRE_SECONDS or (worker.end() or {}).get("still_waits", False)
    return has_outlasted and raised_at - wait.since >= _LONG_WAIT_SECONDS


def is_consequence(worker: Worker, link: Link) -> bool:
    return _is_victim(link[0], any(_was_raised_in(wait, worker, link) for wait in worker.waits))


def is_exit_a_consequence(worker: Worker, exit_code: int | None, chain: Chain, error: str) -> bool:
    """For a worker that has ended without an exception. `chain` has its sys.exit(), and `error` is what it printed."""
    if chain:
        return is_consequence(worker, (error, *chain[-1][1:]))
    wait = next((wait for wait in worker.waits if wait.over_at == math.inf), None)
    if exit_code != -signal.SIGABRT:  # A watchdog of the script may call os._exit(). Other signals are never victims'.
        has_waited = wait is not None and wait.seen_at - wait.since >= _LONG_WAIT_SECONDS
        return _is_victim(error, has_waited and (exit_code or 0) > 0)
    if wait is None and worker.last_answer and not worker.last_answer["has_recorder"]:  # Its waits are invisible.
        return _is_victim(error, time.monotonic() - worker.moved_at >= _WATCHDOG_SECONDS)
    return _is_victim(error, wait is not None)


def recent_exception(worker: Worker, answer: Answer | None) -> Link | None:
    """Returns an exception that the worker still handles. Its clean-up may have communicated for a while."""
    since = worker.communicated_after - _COMMUNICATING_CLEAN_UP_SECONDS
    links: Chain = [link for link in (answer or {}).get("exception", []) if link[0] and link[1] >= since]
    return links[-1] if links and not _CONSEQUENCE.search(links[-1][0]) else None


def has_lost_peers(worker: Worker) -> bool:
    """Returns whether the worker is about to fail because of another rank."""
    chain = (worker.record() or {}).get("chain", []) + (worker.answer or {}).get("exception", [])
    since = time.monotonic() - CLEAN_UP_SECONDS
    return any(link[1] > since and is_consequence(worker, link) for link in chain)


def open_exception(worker: Worker) -> Link | None:
    """Returns the first of the exceptions that the worker still handles, or that have ended its script."""
    record = worker.record()
    chain = record["chain"] if record and record["is_final"] else (worker.answer or {}).get("exception", [])
    links = [link for link in uncaught(worker, chain) if link[0]]
    return links[-1] if links else None
