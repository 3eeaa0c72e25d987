"""The hold of the next round, with a scripted cluster."""

import math
import subprocess
import time
import types
from typing import Any, cast

import pytest
from cluster import wait_for
from rallypoint._agent.ending_rule import Hold
from rallypoint._agent.fence import Fence
from rallypoint._agent.membership import Round
from rallypoint._agent.round_hold import RoundHold
from rallypoint.errors import DeadlineExceeded, NotFound


class ReturningHost:
    """A membership whose first call times out. An empty member answers the later ones."""

    def __init__(self, was_seen_dead: bool) -> None:
        self.run, self.name, self.incarnation, self.round = "run", "b", 1, Round(number=1, nodes=2)
        self.fence = Fence(self.run, is_enabled=True)
        self.is_closed = self.is_cluster_dead = False
        self.round_of_dead_cluster = self.round if was_seen_dead else None
        self.cluster_dead_until = -math.inf
        self.calls = 0

    def wait_for_round_end(self, *_: Any) -> bool:
        return True

    def is_cluster_new(self) -> bool:
        return True

    def call(self, _method: str, _request: Any, timeout: float) -> None:
        self.calls += 1
        if self.calls > 1:
            raise NotFound("no such run")
        time.sleep(timeout)
        self.cluster_dead_until = time.monotonic()
        raise DeadlineExceeded("no answer")


@pytest.mark.parametrize(("was_seen_dead", "state"), [(True, Hold.CONFIRMED), (False, Hold.LOST)])
def test_members_that_were_dead_during_a_call_renew_the_hold(was_seen_dead: bool, state: Hold) -> None:
    membership = ReturningHost(was_seen_dead)
    with subprocess.Popen(["sleep", "60"]) as process:
        worker = types.SimpleNamespace(pid=process.pid, is_alive=lambda: True)
        hold = RoundHold(cast(Any, membership), [cast(Any, worker)])
        try:
            wait_for("the outcome", lambda: membership.calls > 2 or hold.state == Hold.LOST, 60)
            assert hold.state == state
        finally:
            hold.close()
            process.kill()
