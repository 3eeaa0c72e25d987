"""Keeps the next round from starting while this node's workers of the last one live.

The session's fence ends with its round. From then on, this hold keeps two workers from having one rank: it is a short
lease that a thread renews, and the workers are frozen when it expires. The agent's next join ends it.
"""

from __future__ import annotations

import contextlib
import math
import threading
import time

from .._reports import is_outage
from ..errors import FailedPrecondition, NotFound, RallypointError
from .ending_rule import Hold
from .failures import shortened
from .membership import Membership, log
from .processes import WorkerProcesses
from .worker import Worker

_DELAY_SECONDS = 0.5  # Most workers have ended by then, and need no hold.
_FIRST_ANSWER_SECONDS = 2.5  # A node is lost 3 s after its connection has closed (raft/base/liveness.h).
_LEASE_SECONDS = 6.0  # If this node dies, the next round is late by this time at most.
_LEASE_SECONDS_PER_NODE = 0.003  # The nodes of a large job renew less often.
_MARGIN_SECONDS = 0.5  # the time to freeze the workers
_RETRY_SECONDS = 0.1
_CONFIRM_TRIES = 3  # Each is short, so that most of the lease is left when the workers continue.
_UNIMPLEMENTED = 12  # gRPC's code


class RoundHold:
    """Create it when the workers start. Thread-safe."""

    def __init__(self, membership: Membership, workers: list[Worker]) -> None:
        self.reason = ""  # why the workers are spared; the cluster then expects no report of a failure
        self.state = Hold.CONFIRMED
        self._resumed_at = -math.inf  # the end of the last freeze
        self._membership, self._round, self._workers = membership, membership.round, list(workers)
        self._processes = WorkerProcesses(worker.pid for worker in workers)
        self._lease_seconds = _LEASE_SECONDS + _LEASE_SECONDS_PER_NODE * self._round.nodes
        self._has_job_ended: bool | None = None  # by the newest answer; a new launch opens the run again
        self._lock, self._is_closed = threading.Lock(), threading.Event()
        threading.Thread(target=self._keep, name="rallypoint-hold", daemon=True).start()

    def close(self) -> None:
        """Call it when the workers have ended, or cannot be killed."""
        with self._lock:
            self._is_closed.set()
            self._processes.kill_frozen()

    def adopt(self, script: Worker) -> None:
        """Covers a script that may outlive its worker's shell."""
        self._workers.append(script)
        self._processes.adopt([script.pid])

    def was_frozen_since(self, moment: float) -> bool:
        return self.state == Hold.EXPIRED or self._resumed_at >= moment

    def confirm(self) -> bool:
        """Returns whether workers may continue that the fence or the guard has frozen. Their round must be over."""
        for _ in range(_CONFIRM_TRIES):
            with contextlib.suppress(RallypointError):
                self._renew(self._lease_seconds, self._lease_seconds / 3, is_frozen=True)
                return True
        return False

    def _keep(self) -> None:
        while not self._membership.wait_for_round_end(1.0, self._round):
            if self._is_closed.is_set():
                return
        self._renew_while_workers_live()
        self._membership.hold_expires_at = None

    def _renew_while_workers_live(self) -> None:
        membership, lease = self._membership, self._lease_seconds
        pause, expires_at = _DELAY_SECONDS, time.monotonic() + _FIRST_ANSWER_SECONDS
        while not self._is_closed.wait(pause) and any(worker.is_alive() for worker in self._workers):
            asked_at, membership.hold_expires_at = time.monotonic(), expires_at
            if asked_at >= expires_at and not membership.is_cluster_dead:
                self._become(Hold.EXPIRED)
            try:
                self._renew(lease, expires_at - asked_at if asked_at < expires_at else lease / 2)
            except RallypointError as error:
                if error.code == _UNIMPLEMENTED or not is_outage(error):
                    is_lost = isinstance(error, FailedPrecondition) or (
                        self.state == Hold.EXPIRED and not self._has_seat()
                    )
                    self._become(Hold.LOST if is_lost else Hold.UNAVAILABLE)
                    return
                pause = _RETRY_SECONDS
                continue
            expires_at = membership.hold_expires_at = asked_at + lease - _MARGIN_SECONDS
            pause = max(0.0, asked_at + lease / 4 - time.monotonic())
            if time.monotonic() < expires_at:
                self._become(Hold.CONFIRMED)

    def _renew(self, seconds: float, timeout: float, is_frozen: bool = False) -> None:
        membership = self._membership
        if membership.is_cluster_dead:  # No round can start.
            return
        request = {"run": membership.run, "node": membership.name, "incarnation": membership.incarnation}
        request.update(round=self._round.number, for_ms=int(1000 * seconds), reason=shortened(self.reason))
        try:
            answer = membership.call("Rendezvous/Hold", request, max(timeout, 0.01))
        except (FailedPrecondition, NotFound):
            is_frozen |= self.state != Hold.CONFIRMED or membership.fence.frozen_since is not None
            if membership.is_cluster_new(is_frozen):
                return
            raise
        self._has_job_ended = answer["run"]["state"] == "CLOSED"

    def _has_seat(self) -> bool:
        """A cluster that knows no holds waits for such a node until rejoin_timeout."""
        request = {"run": self._membership.run, "node": self._membership.name, "brief": True}
        with contextlib.suppress(RallypointError):
            rows = self._membership.call("Rendezvous/Describe", request, _LEASE_SECONDS)["members"]
            own = [row for row in rows if int(row["node"]["incarnation"]) == self._membership.incarnation]
            return any(row["state"] == "SEATED" for row in own)
        return False

    def _become(self, state: Hold) -> None:
        membership = self._membership
        has_job_ended = membership.is_closed if self._has_job_ended is None else self._has_job_ended
        if state != Hold.LOST and has_job_ended:
            state = Hold.CONFIRMED
        elif state != Hold.CONFIRMED and not membership.fence.is_enabled:
            state = Hold.UNAVAILABLE
        with self._lock:
            if self._is_closed.is_set():
                return
            is_news = state != self.state
            if state in (Hold.EXPIRED, Hold.LOST):
                self.state = state
                self._processes.freeze()  # each time, because they may have continued after confirm()
            elif self.state == Hold.EXPIRED and membership.fence.frozen_since is None:
                self._processes.resume()
                self._resumed_at = time.monotonic()
            self.state = state
        if is_news and membership.fence.frozen_since is None and (self.reason or state != Hold.UNAVAILABLE):
            log.warning("run %s: %s", membership.run, _NEWS[state])


_NEWS = {
    Hold.CONFIRMED: "the next round still waits for this node, so its workers continue",
    Hold.UNAVAILABLE: "the cluster does not hold the next round, so no save is waited for; that needs cluster version 7",
    Hold.EXPIRED: "the next round may begin without this node; its workers are frozen until the cluster answers",
    Hold.LOST: "the cluster no longer holds the next round for this node, so its workers are killed",
}
