"""MASTER_PORT admits only machines whose agents have knocked there (client/store/port_guard.h).

An agent knocks at the port of its own round, and at those of the other groups of its Lighthouse. Where the addresses of
a job cannot be known, the port admits all, because locked-out workers would stop the job.
"""

from __future__ import annotations

import contextlib
import ipaddress
import json
import pathlib
import re
import socket
import threading
from collections.abc import Iterable
from typing import NamedTuple

from ..errors import RallypointError
from .driver import log, start_thread
from .lighthouse import AgentLighthouse

_CONNECT_SECONDS = 5.0
_POLL_SECONDS = 1.0  # The port keeps a stranger waiting for 5 s.
_KNOCKS_BEHIND_NAT = 8
_ADDRESSES_MAX = 4096
_LOOPBACK, _EVERYBODY = ("127.0.0.0/8", "::1/128"), ("::/0",)


class StorePort(NamedTuple):
    host: str
    port: int
    secret: str


def machine_addresses() -> set[str]:
    found: set[str] = set()
    with contextlib.suppress(OSError):
        found.update(re.findall(r"([\d.]+)\n\s+/32 host LOCAL", pathlib.Path("/proc/net/fib_trie").read_text()))
    with contextlib.suppress(OSError):
        lines = pathlib.Path("/proc/net/if_inet6").read_text().splitlines()
        found.update(str(ipaddress.IPv6Address(bytes.fromhex(line[:32]))) for line in lines)
    return found


def _as_ipv6(text: str) -> str:
    network = ipaddress.ip_network(text)
    return str(network) if network.version == 6 else f"::ffff:{network.network_address}/{96 + network.prefixlen}"


def _knock(port: StorePort, networks: Iterable[str]) -> str:
    """Returns the address from which the port has seen this machine. Raises OSError or UnicodeError."""
    with socket.create_connection(port[:2], _CONNECT_SECONDS) as connection, connection.makefile() as answer:
        connection.sendall(f"K{port.secret} {' '.join(map(_as_ipv6, networks))}\n".encode())
        if not (source := answer.readline(100).strip()):
            raise ConnectionError("another program answers there")
        return source


class Knocks:
    """Its thread knocks at the ports of other groups, and again when this machine gets a new address."""

    def __init__(self, run: str, lighthouse: AgentLighthouse) -> None:
        self._run, self._lighthouse = run, lighthouse
        self._served: StorePort | None = None  # if this node has rank 0
        self._master: StorePort | None = None
        self._of_groups: list[StorePort] = []
        self._groups_hash = 0
        self._knocked: set[StorePort] = set()
        self._opened: StorePort | None = None
        self._is_closed = threading.Event()
        start_thread("knocks", self._follow)

    def close(self) -> None:
        self._is_closed.set()

    def serve(self, port: StorePort | None, clients: Iterable[str] = ()) -> None:
        """A round begins. `port` is the guarded one of this agent, if it has one."""
        if port is not None:
            _knock(StorePort("127.0.0.1", *port[1:]), [*_LOOPBACK, *clients])
        self._served, self._master = port, None

    def knock_at_master(self, port: StorePort) -> None:
        """Raises OSError or UnicodeError."""
        self._introduce(port)
        self._master = port

    def admit_all(self, reason: str) -> None:
        if (port := self._served) is not None and port != self._opened:
            _knock(StorePort("127.0.0.1", *port[1:]), _EVERYBODY)
            self._opened = port
            log.warning("run %s: MASTER_PORT admits all machines, because %s", self._run, reason)

    def _introduce(self, port: StorePort) -> None:
        own = machine_addresses()
        source = _knock(port, sorted(own)[:_ADDRESSES_MAX])
        if source not in own and any(_knock(port, ()) != source for _ in range(_KNOCKS_BEHIND_NAT)):
            _knock(port, _EVERYBODY)
            text = "run %s: port %d of %s admits all machines, because NAT gives this one changing addresses"
            log.warning(text, self._run, port.port, port.host)
        self._knocked.add(port)

    def _try(self, port: StorePort) -> None:
        try:
            self._introduce(port)
        except (OSError, UnicodeError):
            self._knocked.discard(port)

    def _follow(self) -> None:
        addresses = machine_addresses()
        while not self._is_closed.wait(_POLL_SECONDS):
            with contextlib.suppress(RallypointError, OSError, ValueError, TypeError):
                self._ask_lighthouse()
            ports = {*self._of_groups, *filter(None, [self._master])}
            before, addresses = addresses, machine_addresses() if ports else addresses
            self._knocked &= ports if addresses <= before else set()
            for port in ports - self._knocked:
                self._knocked.add(port)
                start_thread("knock", self._try, port)  # A dead group must not delay the others.

    def _ask_lighthouse(self) -> None:
        if not self._lighthouse.is_used:
            return
        answer = self._lighthouse.exchange_store_ports(
            json.dumps(self._served) if self._served else "", self._groups_hash
        )
        if "store_ports_hash" not in answer:
            self.admit_all("this cluster does not list the groups of a Lighthouse")
        elif answer["has_foreign_group"]:
            self.admit_all("the machines of a group of its Lighthouse are unknown")
        if (groups_hash := int(answer.get("store_ports_hash", 0))) != self._groups_hash:
            self._of_groups = [StorePort(*json.loads(text)) for text in answer["store_ports"]]
            self._groups_hash = groups_hash
