"""How long a static job without restarts waits for a node that has fallen silent.

The loss of a node ends such a job, but plain torchrun outlasts a pause of the network. So a running round keeps a silent
node for long. When the round has ended anyway, the wait would only hold the machines and delay the report. The agent on
node 0 then gives the node up after the usual time.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable

from ..._visible import visible
from ...errors import RallypointError
from ..membership import Membership, log

# The default of heartbeat_timeout. Linux gives a silent connection up after about this time, so the workers fail too.
RUNNING_ROUND_SECONDS = 900
_ENDED_ROUND_SECONDS = 25.0  # With the lease of a rank, this is the heartbeat_timeout of other jobs.
_CALL_SECONDS = 2.0


class SilentNodes:
    def __init__(self, membership: Membership, read_living_ranks: Callable[[], set[int]]) -> None:
        self._membership, self._read_living_ranks = membership, read_living_ranks
        self._silent_since: dict[int, float] = {}  # by rank

    def check(self) -> None:
        """Call it about once a second."""
        with contextlib.suppress(RallypointError):
            silent, now = set(range(self._membership.round.nodes)) - self._read_living_ranks(), time.monotonic()
            self._silent_since = {rank: self._silent_since.get(rank, now) for rank in silent}
            if overdue := {rank for rank, since in self._silent_since.items() if now - since >= _ENDED_ROUND_SECONDS}:
                self._give_up(overdue)

    def _give_up(self, ranks: set[int]) -> None:
        membership = self._membership
        if membership.end_cause is None and not membership.has_left:
            return
        answer = membership.call("Rendezvous/Describe", {"run": membership.run}, _CALL_SECONDS)
        if answer["run"]["state"] != "FORMING":
            return
        seats = answer["newest"]["seats"]
        silent = {seat["node"]["incarnation"] for seat in seats if seat["group_rank"] in ranks}
        for row in answer["members"]:
            node = row["node"]
            if node["incarnation"] in silent and row["state"] == "SEATED" and not int(row["hold_until_us"]):
                log.warning("run %s: node %s is silent, so it is given up", membership.run, visible(node["name"]))
                request = {"run": membership.run, "node": node["name"], "incarnation": node["incarnation"]}
                membership.call("Rendezvous/Leave", {**request, "reason": "it is silent"}, _CALL_SECONDS)
