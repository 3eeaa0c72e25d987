"""Delivery of workers' progress reports. A cluster that is away must neither end the training nor slow each step."""

from __future__ import annotations

import asyncio
import functools
import logging
import os
import threading
import time
from collections.abc import Callable, Coroutine
from typing import Any

from ._waiting import run
from ._worker import outage_flag
from .errors import DeadlineExceeded, RallypointError, ResourceExhausted, Unavailable

log = logging.getLogger("rallypoint")

_RETRY_SECONDS = 0.5
Send = Callable[[], Coroutine[Any, Any, None]]


def is_outage(error: RallypointError) -> bool:
    """True if the error says nothing about the request. The base class stands for unknown and internal errors."""
    return isinstance(error, (Unavailable, DeadlineExceeded, ResourceExhausted)) or type(error) is RallypointError


async def _send_nothing() -> None:
    pass


class Reports:
    """Sends reports directly. After a failure, a thread sends the newest one of each rank until none is left."""

    def __init__(self, is_cluster_away: Callable[[], bool] = lambda: False) -> None:
        self.is_cluster_away = is_cluster_away
        self._reset()

    def _reset(self) -> None:
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._pending: dict[int, Send] = {}  # by rank; the thread runs while this is not empty

    async def send(self, rank: int, call: Send) -> None:
        if self._pid != os.getpid():  # The thread does not exist in a forked child.
            self._reset()
        with self._lock:
            if self._pending:
                self._pending[rank] = call
                return
        if self.is_cluster_away():
            self._defer(rank, call)
            return
        try:
            await call()
        except RallypointError as error:
            if not is_outage(error):
                raise
            log.warning("a report was not delivered; the newest one is sent when the cluster takes it: %s", error)
            self._defer(rank, call)
        except asyncio.CancelledError:
            self._defer(rank, call)
            raise

    def _defer(self, rank: int, call: Send) -> None:
        with self._lock:
            if not self._pending:
                threading.Thread(target=self._retry, name="rallypoint-reports", daemon=True).start()
            self._pending[rank] = call

    def discard(self, rank: int) -> None:
        if self._pid == os.getpid():
            with self._lock:
                if rank in self._pending:
                    self._pending[rank] = _send_nothing  # Only the thread removes entries.

    def _retry(self) -> None:
        while True:
            with self._lock:
                rank, call = next(iter(self._pending.items()))
            try:
                run(call())
            except RallypointError as error:
                if is_outage(error):
                    time.sleep(_RETRY_SECONDS)
                    continue
                call = self._pending[rank]  # Drops a newer one too, so that the next report raises the error.
            with self._lock:
                if (newest := self._pending.pop(rank)) is not call:
                    self._pending[rank] = newest
                if not self._pending:
                    return


def reports_for(job: str) -> Reports:
    is_told_of_outages = outage_flag.VARIABLE in os.environ and job == os.environ.get("RALLYPOINT_RUN")
    return _worker_reports(job) if is_told_of_outages else Reports()


@functools.cache
def _worker_reports(job: str) -> Reports:
    """A script may call Job.current() in each step, which must not start a thread each time."""
    return Reports(outage_flag.is_cluster_away)
