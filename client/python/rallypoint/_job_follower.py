"""Follows one job for a Server: logs its events, and waits for its end.

It has a client of its own, so that close() ends all waits at once, also while the cluster is away.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from collections.abc import Callable

from ._job_info import converted
from ._native import Message
from ._waiting import Deadline
from .client import Client
from .errors import DeadlineExceeded, NotFound, RallypointError, Unavailable
from .jobs import Job, JobInfo

_POLL_SECONDS = 1.0  # The departure of the last agent need not be an event of the job.
_STOPPED_SECONDS = 3.0  # An agent that is started again at once does not end the wait.


class JobFollower:
    def __init__(self, client: Client, first: JobInfo, log: logging.Logger) -> None:
        """`first` is the job's present state. If it has ended or has no agents, that is an earlier launch."""
        self._client, self._log, self._first = client, log, first
        self._job = Job(client, first.id)
        self._newest = first
        self._has_had_agents = False
        self._note(first)
        self._logged = first.events if first.ended else 0
        self._log_lock = threading.Lock()
        self._closed = threading.Event()

    def close(self) -> None:
        self._closed.set()
        self._client.close()

    def _note(self, info: JobInfo) -> None:
        self._newest = info
        is_active = not info.ended and not info.no_agents and info.state != "QUEUED"
        self._has_had_agents |= is_active or info.round != self._first.round

    def _call(self, method: str, seconds: float | None, **fields: int) -> Message:
        request = {"job": self._job.id, **fields}
        return self._client._call("/rallypoint.v1.Jobs/" + method, request, timeout=seconds, repeatable=True)

    def _next(self, seen: int | None, deadline: Deadline) -> JobInfo | None:
        """Returns the state after the next event or a second. Returns None if it is not known."""
        try:
            if seen is not None:
                with contextlib.suppress(DeadlineExceeded):
                    self._call("Wait", min(_POLL_SECONDS, max(deadline.left, 0.001)), seen=seen)
            seconds = max(min(deadline.left, self._client.timeout or 10.0), _POLL_SECONDS)
            info = JobInfo(converted(self._call("Show", seconds)["job"]))
        except (Unavailable, DeadlineExceeded, NotFound):
            self._closed.wait(min(deadline.left, _POLL_SECONDS / 4))
            return None
        except RallypointError:
            if self._closed.is_set():
                return None
            raise
        self._note(info)
        return info

    def log_in_background(self) -> None:
        threading.Thread(target=self._log_until_closed, name="rallypoint-job-log", daemon=True).start()

    def _log_until_closed(self) -> None:
        seen, last_error = None, ""
        while not self._closed.is_set():
            try:
                if (info := self._next(seen, Deadline(None))) is not None:
                    seen = info.events
                    self._log_events(info)
            except RallypointError as error:  # A permission may be granted again.
                if str(error) != last_error:
                    self._log.warning("job %s: %s", self._job.id, last_error := str(error))
                self._closed.wait(5 * _POLL_SECONDS)

    def _log_events(self, info: JobInfo) -> None:
        with self._log_lock, contextlib.suppress(RallypointError):  # The next call catches up.
            if info.created_wall_us != self._first.created_wall_us:  # The job was forgotten, and this is a new one.
                self._first, self._logged = JobInfo({**info, "events": 0}), 0
            while self._logged < info.events and (events := self._call("History", None, after=self._logged)["events"]):
                for event in map(converted, events):
                    self._logged = event["number"]
                    cause = event["cause"] and f": {event['cause']}"
                    self._log.info("job %s, round %d: %s%s", self._job.id, event["round"], event["to"], cause)

    def wait(self, timeout: float | None, until_stopped: bool, is_alive: Callable[[], bool]) -> JobInfo:
        """Returns the job's last known state when it has ended, after close(), or when is_alive() is False."""
        deadline, seen, empty_since = Deadline(timeout), None, None
        while not self._closed.is_set() and is_alive():
            info = self._next(seen, deadline)
            if info is not None and info.no_agents and until_stopped and self._has_had_agents:
                empty_since = empty_since or time.monotonic()
            else:
                empty_since = None
            if info is not None:
                seen = info.events
                self._log_events(info)
                is_earlier_end = self._first.ended and info.events == self._first.events
                if info.ended and not is_earlier_end:
                    self._log.info("job %s: %s %s", info.id, info.state, info.cause)
                    break
                if empty_since and time.monotonic() - empty_since >= _STOPPED_SECONDS:
                    self._log.info("job %s was stopped: all its agents are gone", info.id)
                    break
            if not deadline.left:
                raise DeadlineExceeded(f"job {self._job.id} has not ended within {timeout:g} s")
        return self._newest
