"""Gives each --node_rank of a static launch to one living agent, and gives that agent a name that goes with the rank.

Each agent has a leased key under its rank, and may join when no older key is left there. An agent that has joined
answers each other key, and so proves that it lives. The other agent then fails. It waits for an agent that is dead or
was told to stop, since those do not answer.

A job without restarts ends with any of its nodes. An agent that comes for that node's rank belongs to the next launch,
so it waits for that end. Only an agent that is told to stop passes its rank on.

    ranks/RANK/ID    the agent's description
    owners/RANK      in a job without restarts, the id of the agent that has had a seat and has not passed its rank on
    answers/ID       the description of the agent that has answered it
    names/NAME       the rank of the node with this name, because the cluster keeps a node's rank by its name

A node is named after its host. If another rank has had that name, the rank is appended, as in node2_3. Of two agents
with one rank, the earlier one fails too, unless it already takes part in a round.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import socket
import threading

from ... import txn
from ..._torch_versions import rendezvous_api
from ..._visible import visible
from ...client import Client, Lease
from ...errors import RallypointError
from ..core import events
from ..membership import Membership, log
from .silent_nodes import SilentNodes
from .static import StaticLaunch

_LEASE_SECONDS = 4  # The successor of a killed agent waits so long. A living agent writes a lost key again.
_OWNED = "an earlier launch has had this rank, and has not ended; without --max_restarts, all nodes must start again"


class RankClaim:
    """After attach(), one background thread calls publish(). The rest is for the thread of torch's agent."""

    def __init__(self, client: Client, run: str, launch: StaticLaunch, name: str) -> None:
        """`name` is the one that the node would like to have."""
        self.name = name
        self._client, self._rank, self._id = client, launch.node_rank, secrets.token_hex(8)
        self._prefix = f"rallypoint/embedded/static/{run}\0{launch.master_port}/"
        self._rank_prefix = f"{self._prefix}ranks/{self._rank}/"
        self.key = self._rank_prefix + self._id
        self._owner_key, self._is_owner = f"{self._prefix}owners/{self._rank}", False
        self._description = f"{socket.gethostname()} (pid {os.getpid()})"
        self._membership: Membership | None = None
        self._silent_nodes: SilentNodes | None = None
        self._lease: Lease | None = None
        self._is_closed = threading.Event()
        self._answered: dict[str, str] = {}  # the conflict with each agent that the last publish() has answered

    def find_obstacle(self) -> str:
        """Returns an empty text if this agent may join. Raises torch's RendezvousError, or the error of a call."""
        if self._is_owner_gone():
            if self._lease is not None:  # Node 0 would take this agent's key for a sign of life of the owner.
                self._lease.revoke()
                self._lease = None
            return _OWNED
        self._write_key()
        holders = self._read_holders()
        if answer := self._client.get(f"{self._prefix}answers/{self._id}"):
            raise rendezvous_api().RendezvousError(self._conflict(answer.decode(errors="replace"), self._description))
        if self._id not in holders:
            return "the member has been replaced"
        if (first := next(iter(holders))) != self._id:
            return f"the agent on {visible(holders[first])} has --node_rank={self._rank} too, and has not ended"
        if self._client.get(self._owner_key) is not None:  # The owner's lease has ended just now.
            return _OWNED
        if self._rank and not self._client.count(f"{self._prefix}names/", prefix=True):
            return "node 0 has not joined"  # It chooses first, so that it has the same name with each new member.
        if not self._write_name(self.name):
            self.name = f"{self.name}_{self._rank}"
            self._write_name(self.name)
        return ""

    def attach(self, membership: Membership) -> None:
        self._membership = membership
        if self._rank == 0 and membership.settings.ends_with_lost_node:
            self._silent_nodes = SilentNodes(membership, self._read_living_ranks)

    def check_round(self) -> None:
        """Call it with a new seat. An agent that was cut off may have missed another one with its rank."""
        assert self._membership is not None
        if (rank := self._membership.round.rank) != self._rank:
            raise rendezvous_api().RendezvousError(
                f"this agent has --node_rank={self._rank}, but the job has only rank {rank} for it; "
                "start the nodes with the same --nnodes and with different ranks"
            )
        if self._rank and self._membership.settings.ends_with_lost_node:
            self._is_owner = True
            with contextlib.suppress(RallypointError):
                self._client.put(self._owner_key, self._id)

    def publish(self) -> None:
        """Answers other agents, and writes the keys again if the member has lost them."""
        membership = self._membership
        if membership is None or membership.state.shortage.are_hosts_gone:  # A new member belongs to the next launch.
            return
        if self._silent_nodes is not None:
            self._silent_nodes.check()
        # The others have had time to read their answers, which may end with this agent.
        for conflict in self._answered.values():
            membership.core.post(events.RankDisputed(conflict))
        earlier, self._answered = self._answered, {}
        with contextlib.suppress(RallypointError):
            if self._write_key():
                self._write_name(self.name)
            outcome = membership.state.outcome
            if outcome.has_notice:
                self.pass_rank_on()
            if outcome.has_notice or outcome.has_left or self._is_closed.is_set():
                return
            if membership.settings.ends_with_lost_node and membership.end_cause is not None:
                return  # This job is likely to end, so the next launch should wait and not fail.
            for other, description in self._read_holders().items():
                if other != self._id:
                    self._client.put(f"{self._prefix}answers/{other}", self._description, self._lease)
                    self._answered[other] = self._conflict(self._description, description)
                    if other not in earlier:
                        log.error("run %s: %s", membership.run, self._answered[other])

    def close(self) -> None:
        self._is_closed.set()

    def pass_rank_on(self) -> None:
        """Either thread may call it when this agent was told to stop."""
        if self._is_owner:
            with contextlib.suppress(RallypointError):
                is_own = txn.value(self._owner_key) == self._id  # The member may be that of the next launch.
                self._client.txn(txn.Txn().when(is_own).then(txn.delete(self._owner_key)))
                self._is_owner = False

    def _is_owner_gone(self) -> bool:
        owner = self._client.get(self._owner_key)
        return owner is not None and self._client.get(self._rank_prefix + owner.decode()) is None

    def _conflict(self, first: str, second: str) -> str:
        return (
            f"two agents have --node_rank={self._rank}: the one on {visible(first)} and the one on {visible(second)}; "
            "stop an earlier launch, give each node its own rank, or give a separate job its own --master_port"
        )

    def _write_key(self) -> bool:
        """Returns whether it had to."""
        if self._is_closed.is_set() or (self._lease is not None and not self._lease.lost):
            return False
        lease = self._client.lease(_LEASE_SECONDS)
        try:
            self._client.put(self.key, self._description, lease)
        except RallypointError:
            lease.close()
            raise
        self._lease = lease
        return True

    def _write_name(self, name: str) -> bool:
        """Returns False if the name belongs to another rank."""
        key, rank = f"{self._prefix}names/{name}", str(self._rank).encode()
        return self._client.put_if_absent(key, rank) or self._client.get(key) == rank

    def _read_living_ranks(self) -> set[int]:
        items = self._client.range(f"{self._prefix}ranks/", prefix=True, keys_only=True)
        return {int(item.key.split(b"/")[-2]) for item in items}

    def _read_holders(self) -> dict[str, str]:
        """Returns the descriptions by id, the oldest first."""
        items = self._client.range(self._rank_prefix, prefix=True, sort_by="create_revision")
        return {item.key.decode().rpartition("/")[2]: item.value.decode(errors="replace") for item in items}
