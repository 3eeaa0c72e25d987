"""A command for torchrun's backend `static`, which has --master_addr and --node_rank in place of an endpoint.

The agent with --node_rank=0 is the only listed host. Its member can't have --master_port, because scripts connect to
that port with torch's protocol. A first topology label with the rank makes the cluster assign the ranks as given:
the first round follows the labels, and later rounds fill their free ranks in that order (run/rank_assigner.h).
"""

from __future__ import annotations

import dataclasses
from typing import Any

from ...errors import InvalidArgument
from ..torch_adapter import MASTER_ADDR, MASTER_PORT, StaticOptions
from .hosts import CLUSTER_PORT, PORT_MAX, Host, is_host_name
from .silent_nodes import RUNNING_ROUND_SECONDS

PORT_OPTION = "member_port in --rdzv_conf"
# People choose round ports and their neighbours, so this distance seldom leads to the master port of another job.
_PORT_DISTANCE = 1013
_FIRST_USER_PORT = 1024
_START_SECONDS = 900  # So long the backend `static` waits for all nodes, unless the key `timeout` is set.


def default_member_port(master_port: int) -> int:
    """No two master ports from 1024 on have the same one."""
    return (master_port - _PORT_DISTANCE - _FIRST_USER_PORT) % (PORT_MAX + 1 - _FIRST_USER_PORT) + _FIRST_USER_PORT


@dataclasses.dataclass(frozen=True)
class StaticLaunch:
    node_rank: int
    master_addr: str  # as this node calls it; node 0 may call itself localhost
    master_port: int
    member_port: int
    awaits_lost_nodes: bool  # The user expects restarts, so the script can continue from a checkpoint.

    @property
    def host(self) -> Host:
        return Host(self.master_addr.lower(), self.member_port, is_public=True)

    def conf(self, given: dict[str, Any]) -> dict[str, Any]:
        """Returns the keys of --rdzv_conf with which the handler runs this launch."""
        timeout = str(given.get("timeout", "")).strip()
        defaults: dict[str, Any] = {
            "job_key": f"master port {self.master_port}",
            "join_timeout": int(timeout) if timeout.isdecimal() and int(timeout) else _START_SECONDS,
        }
        if not self.awaits_lost_nodes:
            defaults["heartbeat_timeout"] = RUNNING_ROUND_SECONDS
        topology = f"node-rank-{self.node_rank:05}/{given.get('topology', '')}"
        return {**defaults, **given, "master_port": self.master_port, "topology": topology}


def read_static_launch(params: Any, given: StaticOptions, options: dict[str, Any]) -> StaticLaunch | None:
    """Takes torch's RendezvousParameters, and the checked keys of --rdzv_conf. Returns None for any other command."""
    is_static = given.node_rank is not None or given.master_addr is not None
    if not is_static or (params.endpoint or "").strip() or params.max_nodes == 1:
        return None
    rank, address = given.node_rank or 0, (given.master_addr or MASTER_ADDR).strip()
    address = address[1:-1] if address[:1] + address[-1:] == "[]" else address
    master_port = options.get("master_port") or (MASTER_PORT if given.master_port is None else given.master_port)
    member_port = options.get("member_port") or default_member_port(master_port)
    if not 0 <= rank < params.max_nodes:
        raise InvalidArgument(
            f"--node_rank={rank}: {params.max_nodes} nodes have the ranks 0 to {params.max_nodes - 1}"
        )
    if not is_host_name(address):
        raise InvalidArgument(
            f"--master_addr: {address!r} is not a host's name or address; a port goes into --master_port"
        )
    if not 0 < master_port <= PORT_MAX:
        raise InvalidArgument(f"--master_port={master_port}: several nodes need a fixed port from 1 to {PORT_MAX}")
    if member_port in (master_port, CLUSTER_PORT):
        user = "--master_port" if member_port == master_port else "a cluster"
        raise InvalidArgument(f"the member cannot have port {member_port}, which is that of {user}; set {PORT_OPTION}")
    awaits_lost_nodes = given.max_restarts > 0 or "join_timeout" in params.config
    return StaticLaunch(rank, address, master_port, member_port, awaits_lost_nodes)
