"""The hold of the next round while the only host of an embedded job is away. The times of that host are scripted."""

import subprocess
import time
import types
from typing import Any, cast

import pytest
from cluster import wait_for
from rallypoint._agent.embedded.hosts import REFUSED
from rallypoint._agent.embedded.lost_hosts import LostHosts
from rallypoint._agent.ending_rule import Hold
from rallypoint._agent.fence import Fence
from rallypoint._agent.membership import Round
from rallypoint._agent.round_hold import RoundHold
from rallypoint.errors import DeadlineExceeded, NotFound


class ReturningHost:
    """It fails connections with `error` for some seconds, and is then an empty member."""

    def __init__(self, endpoint: str, error: str, seconds: float) -> None:
        self.returns_at = time.monotonic() + seconds
        self._endpoint, self._error = endpoint, error

    def __str__(self) -> str:
        return self._endpoint

    def connection_error(self) -> str:
        return self._error if time.monotonic() < self.returns_at else ""


class MembershipAfterRound:
    def __init__(self, host: ReturningHost) -> None:
        self.run, self.name, self.incarnation, self.round = "run", "b", 1, Round(number=1, nodes=2)
        self.fence = Fence(self.run, is_enabled=True)
        self.has_seat, self.is_closed, self.is_cluster_dead = True, False, False
        self.hold_expires_at = self.round_of_dead_cluster = None
        self.answers = 0
        self._host = host

    def wait_for_round_end(self, *_: Any) -> bool:
        return True

    def end_round(self, *_: Any) -> None:
        pass

    def call(self, _method: str, _request: Any, timeout: float) -> None:
        time.sleep(max(0.0, min(timeout, self._host.returns_at - time.monotonic())))
        if self._host.connection_error():
            raise DeadlineExceeded("no answer")
        self.answers += 1
        raise NotFound("no such run")


# The hold expires after 2.5 s, and refusing members count as dead after about 3.7 s.
@pytest.mark.parametrize(
    ("error", "seconds", "state"),
    [(REFUSED, 3.0, Hold.CONFIRMED), (REFUSED, 4.5, Hold.CONFIRMED), ("timed out", 4.5, Hold.LOST)],
)
def test_frozen_workers_continue_only_if_the_host_was_seen_dead(
    make_cluster: Any, error: str, seconds: float, state: Hold
) -> None:
    host = ReturningHost(f"127.0.0.1:{make_cluster(1).nodes[0].client_port}", error, seconds)
    membership = MembershipAfterRound(host)
    keeper = types.SimpleNamespace(failure="", own=None)
    hosts = LostHosts(cast(Any, membership), [cast(Any, host)], cast(Any, keeper), min_nodes=2)
    with subprocess.Popen(["sleep", "60"]) as process:
        worker = types.SimpleNamespace(pid=process.pid, is_alive=lambda: True)
        hold = RoundHold(cast(Any, membership), [cast(Any, worker)])
        try:
            wait_for("the outcome", lambda: membership.answers > 1 or hold.state == Hold.LOST, 60)
            assert hold.was_frozen_since(0.0) or hold.state == Hold.LOST
            assert hold.state == state
        finally:
            process.kill()
            hosts.close()
            hold.close()
