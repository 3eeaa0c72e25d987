"""What the agents of a round agree on before they start workers: MASTER_ADDR, MASTER_PORT and gloo's switches.

Every agent has a TCPStore port on loopback. The agent of rank 0 opens a second port for the machines of the round
(knocks.py). All these ports lead to the same keys, which are in the cluster. The workers use that second port by
default (store=shared), because large groups start faster with it than with store=local; tests/bench/groups_table.py
measures both.

A PyTorch without libuv can't connect to an agent's store in init_process_group(). Its worker of rank 0 serves
MASTER_PORT itself, so the agent only chooses that port.

If all agents have on_lost=peers, rank 0's second port leads to PyTorch's own TCPStore, which needs no cluster.
That is decided after they have met, so any other round works as if none had the option.

If PyTorch lacks libuv too, a worker serves MASTER_PORT, and that TCPStore takes another free port.
"""

from __future__ import annotations

import base64
import contextlib
import dataclasses
import errno
import json
import os
import random
import resource
import secrets
import socket
from collections.abc import Callable, Iterator
from typing import Any

from .. import _torch_versions
from .._store_port import LoggingPort
from .._worker import outage_flag
from ..errors import FailedPrecondition, NotFound, Unavailable
from .attendance import Place
from .credentials import WorkerVariables
from .knocks import Knocks, StorePort
from .lighthouse import AgentLighthouse
from .master_address import aliases_of, are_all_loopback, choose_alias, reachable_address
from .membership import Membership, Round, log

_MASTER_KEY = "rallypoint/master"
_ROLL_CALL_KEY = "rallypoint/roll-call"
# Programs open stores of their own on MASTER_PORT+1 and up. The blocks lie below Linux's range for outgoing
# connections, which would take such ports, and below Kubernetes' node ports.
_PORTS_IN_BLOCK = 10
_PORT_BLOCKS = range(15100, 19000, _PORTS_IN_BLOCK)
_LARGE_WORLD_SIZE = 1024
_CONNECT_SECONDS = 5.0
_CONNECTIONS_PER_WORKER = 16  # Torch clones its store for each process group.
_FALLBACK = (
    "The workers here get this agent's port instead, so MASTER_ADDR differs between nodes. Set node_address or "
    "master_port in --rdzv_conf, or store=local"
)
_NO_FALLBACK = "With on_lost=peers no other port has its keys. Set node_address or master_port in --rdzv_conf"
_MIXED_ROUND = (
    "run %s: on_lost=peers has no effect in round %d, because only %d of its %d agents are known to have it; "
    "an outage of the cluster will freeze the workers"
)


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("", port))
        except OSError as error:
            return error.errno != errno.EADDRINUSE
    return True


def _free_blocks() -> Iterator[int]:
    """Yields the first port of each free block, in random order."""
    for first in random.SystemRandom().sample(_PORT_BLOCKS, len(_PORT_BLOCKS)):
        if all(map(_is_free, range(first, first + _PORTS_IN_BLOCK))):
            yield first


def _allow_descriptors(count: int) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if 0 <= soft < count:
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (count if hard < 0 else min(count, hard), hard))


@dataclasses.dataclass(frozen=True)
class Master:
    """What the user has chosen. The rest is chosen here."""

    address: str | None = None  # This and the ports apply if this node gets rank 0.
    port: int = 0
    port_option: str = "--rdzv_conf: master_port"
    preferred_port: int = 0  # Another one is taken if it is not free.
    seen_as: str = ""  # MASTER_ADDR on this node, whatever rank 0 offers


class RoundSetup:
    def __init__(
        self,
        membership: Membership,
        options: dict[str, Any],
        lighthouse: AgentLighthouse,
        master: Master,
        check_round: Callable[[], None] | None = None,
    ) -> None:
        """No workers of a round start before `check_round` has returned on all its nodes."""
        self._check_round = check_round
        self._aliases: list[str] = []  # of the address that rank 0 offers
        self.lacks_job = False  # The cluster has more runs than it keeps jobs for, so it has no barrier.
        self._is_uniform = False  # All its agents have the same PyTorch and the same gloo switches.
        self._membership, self._is_local, self._master = membership, options.get("store") == "local", master
        self._clients: list[str] = options.get("store_clients", [])
        is_named = bool(self._clients or master.address or lighthouse.is_used)
        self._is_for_one_machine = not is_named and are_all_loopback(membership.native.endpoints)
        self._knocks = Knocks(membership.run, lighthouse)
        self._secret = ""  # for knocks at rank 0's port; empty if that needs none
        self._own: LoggingPort | None = None
        self._shared: LoggingPort | None = None
        self._peer_store: Any = None  # PyTorch's own TCPStore, on rank 0
        self._peers = 0  # the round's agents that have on_lost=peers
        self._variables = WorkerVariables(membership.native.security.tls)
        self._user_switches = {name: os.environ[name] for name in _torch_versions.GLOO_SWITCHES if name in os.environ}
        self._worker_serves = _torch_versions.lacks_libuv()
        if self._worker_serves:
            os.environ["USE_LIBUV"] = "0"
            text = (
                "PyTorch %s was built without libuv, so the worker of rank 0 serves MASTER_PORT, and its keys are not "
                "in the cluster, and are open to all machines. PyTorch from PyPI and rallypoint.store.agent_store() use the cluster's store"
            )
            log.warning(text, _torch_versions.version())

    @property
    def serves_others(self) -> bool:
        return self._shared is not None or self._peer_store is not None

    @property
    def own_port(self) -> int:
        assert self._own is not None
        return int(self._own.port)

    def open(self) -> LoggingPort:
        """Opens the agent's own port. Doing so before the join keeps a node with a bad certificate out of the round."""
        self._own = self._own or self._listen()
        return self._own

    def begin(self, round_: Round) -> tuple[str, int] | None:
        """Returns MASTER_ADDR and MASTER_PORT, or None if the round ended before all its agents had met."""
        membership = self._membership
        if self._check_round is not None:
            self._check_round()
        self.open().begin(round_.attempt)
        self._peer_store, self._secret = None, ""
        self._knocks.serve(None)
        try:
            master = self._meet(round_, self._offer(round_))
            place = self._meet_peers(round_, master)
        except (FailedPrecondition, NotFound):
            return None
        if place:
            self._can_reach((place.host, place.port), _NO_FALLBACK)
            master = master if self._worker_serves else (place.host, place.port)
        elif master and not self._worker_serves and (self._is_local or not self._can_reach(master, _FALLBACK)):
            master = None
        if master and (alias := choose_alias(master, self._aliases, is_listening=not self._worker_serves)) != master:
            master = alias if not self._secret or self._can_reach(alias, "") else master
        token = membership.worker_token()
        if membership.end_cause is not None:
            return None
        if membership.settings.watches_outages:
            os.environ[outage_flag.VARIABLE] = membership.outages.begin_round(place)
        self._variables.export(token)
        os.environ.update(
            RALLYPOINT_RUN=membership.run,
            RALLYPOINT_ROUND=str(round_.number),
            RALLYPOINT_ATTEMPT=str(round_.attempt),
            RALLYPOINT_NODE=membership.name,
            RALLYPOINT_ENDPOINTS=",".join(membership.native.security.urls(membership.native.endpoints)),
            RALLYPOINT_STORE_PORT=str(self.own_port),
        )
        self._set_gloo_switches(round_.world_size if self._is_uniform else 0)
        return master or ("127.0.0.1", self.own_port)

    def end(self) -> None:
        self._knocks.close()
        for port in (self._own, self._shared):
            if port is not None:
                port.close()
        self._own = self._shared = self._peer_store = None
        os.environ.pop(outage_flag.VARIABLE, None)
        self._variables.restore()
        self._set_gloo_switches(0)

    def _listen(self, port: int = 0, host: str = "", secret: str = "") -> LoggingPort:
        return LoggingPort(self._membership.native, self._membership.run, port, host, secret=secret)

    def _offer(self, round_: Round) -> tuple[str, int] | None:
        if not self._worker_serves or round_.rank != 0:
            return self._open_shared(round_)
        port = self._master.port or next(filter(_is_free, self._free_ports(0)), 0)
        if not port:
            raise Unavailable("no block of ports for MASTER_PORT is free; set master_port in --rdzv_conf")
        return self._master.address or reachable_address(self._membership.native.endpoints), port

    def _open_shared(self, round_: Round) -> tuple[str, int] | None:
        """Takes a new port in each round, so that a late worker of the last round cannot reach the new keys."""
        last_port = 0
        if self._shared is not None:
            last_port = self._shared.port
            self._shared.close()
            self._shared = None
        if round_.rank != 0 or self._is_local:
            return None
        if round_.world_size >= _LARGE_WORLD_SIZE and not self._membership.outages.wants_roll_calls:
            text = (
                "run %s: this agent serves MASTER_PORT to all %d ranks. Process groups form faster with "
                "--rdzv_conf=store=local or rallypoint.store.agent_store()"
            )
            log.warning(text, self._membership.run, round_.world_size)
        sockets = 3 if self._membership.outages.wants_roll_calls else 1  # A forwarded connection has two more.
        _allow_descriptors(512 + sockets * _CONNECTIONS_PER_WORKER * round_.world_size)
        is_private = self._is_for_one_machine and round_.nodes == 1
        # With TLS, the port admits only clients that have the job's key or certificate.
        self._secret = "" if is_private or _torch_versions.store_tls() else secrets.token_hex(16)
        self._shared = self._listen_for_workers(last_port, "" if is_private else "*")
        self._shared.begin(round_.attempt)
        if is_private:
            return "127.0.0.1", self._shared.port
        address = self._master.address or reachable_address(self._membership.native.endpoints)
        if self._secret:
            self._knocks.serve(StorePort(address, self._shared.port, self._secret), self._clients)
        return address, self._shared.port

    def _listen_for_workers(self, last_port: int, host: str) -> LoggingPort:
        if self._master.port:
            try:
                return self._listen(self._master.port, host, self._secret)
            except Unavailable as error:
                cause = str(error).partition(";")[0]  # The library's advice is for its own callers.
                raise Unavailable(
                    f"{self._master.port_option}={self._master.port}: {cause}; choose another port"
                ) from None
        for port in self._free_ports(last_port):
            with contextlib.suppress(Unavailable):  # Another process was faster.
                return self._listen(port, host, self._secret)
        return self._listen(0, host, self._secret)

    def _free_ports(self, last_port: int) -> Iterator[int]:
        """The preferred one may be taken."""
        if self._master.preferred_port:
            yield self._master.preferred_port
        yield from (first for first in _free_blocks() if first != last_port)

    def _meet(self, round_: Round, offer: tuple[str, int] | None) -> tuple[str, int] | None:
        """Waits for all agents, since one may have died while the round formed. Returns what rank 0 offers."""
        membership = self._membership
        table = {"run": membership.run, "attempt": round_.attempt}
        master_key = _encoded(_MASTER_KEY)
        # Agents that are alike count under the same key.
        count_key = _encoded(f"rallypoint/agents/{_torch_versions.version()}/{json.dumps(self._user_switches)}")
        if round_.rank == 0:
            aliases = aliases_of(offer[0], membership.native.endpoints) if offer and not self._master.address else []
            value = _encoded(json.dumps(offer and [*offer, aliases, self._secret]))
            request = {**table, "operation": "STORE_SET", "keys": [master_key], "values": [value]}
            membership.call_patiently("Store/Call", request)
        counters = [_encoded("rallypoint/agents"), count_key, _encoded("rallypoint/knocking")]
        if membership.outages.wants_roll_calls:
            counters.append(_encoded("rallypoint/peers"))
        for index, counter in enumerate(counters):
            request = {**table, "operation": "STORE_ADD", "keys": [counter], "amount": 1}
            membership.call_patiently("Store/Call", request, f"{membership.incarnation:x}-{round_.attempt}-{index}")
        try:
            request = {"job": membership.run, "attempt": round_.attempt, "name": "rallypoint/agents"}
            membership.hold("Jobs/Barrier", {**request, "party": membership.name, "size": round_.nodes})
            have_met = True
        except NotFound:
            have_met = False
        request = {**table, "operation": "STORE_GET", "keys": [master_key, *counters], "no_wait": have_met}
        master, _, count, knocking, *peers = map(base64.b64decode, membership.hold("Store/Call", request)["values"])
        self._peers = int(peers[0] or 0) if peers and have_met else 0
        self._is_uniform = have_met and int(count or 0) == round_.nodes
        self.lacks_job = not have_met
        if not have_met or int(knocking or 0) != round_.nodes:
            self._knocks.admit_all("not all agents of the round tell their addresses")
        found = json.loads(master or "null")
        self._secret = found[3] if found and found[3:] else ""
        self._aliases = found[2] if found and found[2:] and not self._master.seen_as else []
        return (self._master.seen_as or found[0], found[1]) if found else None

    def _meet_peers(self, round_: Round, master: tuple[str, int] | None) -> Place | None:
        """Returns where the roll calls are held, or None if this round has none."""
        membership = self._membership
        if master is None or self._peers != round_.nodes:
            if membership.outages.wants_roll_calls:
                log.warning(_MIXED_ROUND, membership.run, round_.number, self._peers, round_.nodes)
            return None
        request = {"run": membership.run, "attempt": round_.attempt, "keys": [_encoded(_ROLL_CALL_KEY)]}
        if round_.rank != 0:
            values = membership.hold("Store/Call", {**request, "operation": "STORE_GET"})["values"]
            return Place(master[0], *json.loads(base64.b64decode(values[0]))[1:3])
        # If a worker serves MASTER_PORT, this store has only the roll calls.
        self._peer_store = _torch_versions.serve(is_private=self._shared is not None)
        if self._shared is not None:
            self._shared.forward_to(self._peer_store.port)
        place = Place(master[0], (self._shared or self._peer_store).port, f"{_ROLL_CALL_KEY}/{secrets.token_hex(8)}")
        request.update(operation="STORE_SET", values=[_encoded(json.dumps(place))])
        membership.call_patiently("Store/Call", request)
        return place

    def _can_reach(self, master: tuple[str, int], advice: str) -> bool:
        for tries_left in (2, 1, 0):  # Together the tries outlast a network failover.
            try:
                if self._secret:
                    self._knocks.knock_at_master(StorePort(*master, self._secret))
                else:
                    socket.create_connection(master, _CONNECT_SECONDS).close()
                return True
            except (OSError, UnicodeError) as error:
                if self._membership.wait_for_round_end(0.2):
                    break
                if not tries_left:
                    text = "run %s: rank 0's node is not reachable at %s, port %d (%s). %s"
                    log.warning(text, self._membership.run, *master, error, advice)
        return False

    def _set_gloo_switches(self, world_size: int) -> None:
        """The switches change what ranks send to each other, so all nodes must set the same ones."""
        for name, world_size_min in _torch_versions.GLOO_SWITCHES.items():
            if name in self._user_switches:
                continue
            if world_size >= world_size_min:
                os.environ[name] = "1"
                log.info("run %s: workers get %s=1; set it to 0 to prevent that", self._membership.run, name)
            else:
                os.environ.pop(name, None)
