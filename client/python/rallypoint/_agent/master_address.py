"""The address of rank 0's node, which becomes MASTER_ADDR.

Scripts write tcp://$MASTER_ADDR:$MASTER_PORT, which is no URL with an IPv6 address. So rank 0 offers aliases for such
an address. Only each node can tell whether an alias works there, and it keeps the address if none does.

A node takes rank 0's IPv4 address if it can connect to that, or else a name that resolves to the address.
"""

from __future__ import annotations

import contextlib
import functools
import ipaddress
import re
import socket
import urllib.parse
from collections.abc import Iterator
from typing import Any

_PROBE_SECONDS = 1.0  # A firewall that drops IPv4 delays each try by this time.


def _targets(endpoints: list[str], family: int = socket.AF_UNSPEC) -> Iterator[tuple[int, Any]]:
    for endpoint in endpoints:
        with contextlib.suppress(OSError, ValueError):
            url = urllib.parse.urlsplit(endpoint if "://" in endpoint else "//" + endpoint)
            for found in socket.getaddrinfo(url.hostname, url.port, family, socket.SOCK_DGRAM):
                yield found[0], found[4]


def _is_for_other_nodes(text: str) -> bool:
    address = ipaddress.ip_address(text)
    return not address.is_loopback and not address.is_link_local


def are_all_loopback(endpoints: list[str]) -> bool:
    """A name is not looked up, because Debian gives a machine's own name a loopback address."""
    pattern = r"unixs?:.*|(\w+://)?(localhost|127\.[\d.]+|\[::1\]|)(:\d+)?/?"
    return all(re.fullmatch(pattern, endpoint.strip().lower()) for endpoint in endpoints)


def reachable_address(endpoints: list[str]) -> str:
    """Returns the address from which this machine reaches the cluster. Other nodes often cannot resolve its name."""
    for family, target in _targets(endpoints):
        with contextlib.suppress(OSError, ValueError), socket.socket(family, socket.SOCK_DGRAM) as route:
            route.connect(target)  # This selects a route and sends nothing.
            if _is_for_other_nodes(address := route.getsockname()[0]):
                return str(address)
    with contextlib.suppress(OSError, ValueError):  # The cluster runs on this machine.
        name = socket.gethostname()
        own = ipaddress.ip_address(socket.gethostbyname(name))
        return name if own.is_loopback else str(own)
    return "127.0.0.1"


def _own_ipv4(endpoints: list[str]) -> Iterator[str]:
    for _, target in _targets(endpoints, socket.AF_INET):
        with contextlib.suppress(OSError), socket.create_connection(target, _PROBE_SECONDS) as connection:
            if _is_for_other_nodes(address := connection.getsockname()[0]):
                yield address


@functools.cache
def _own_names(address: str) -> tuple[str, str]:
    """A name server that is down must not delay each round. An address without a name stands for itself."""
    return socket.gethostname(), socket.getfqdn(address)


def _resolves_to(name: str, address: str) -> bool:
    with contextlib.suppress(OSError, UnicodeError):
        return any(found[4][0] == address for found in socket.getaddrinfo(name, None, socket.AF_INET6))
    return False


def aliases_of(address: str, endpoints: list[str]) -> list[str]:
    """Returns what may stand for this machine's address in a URL, the best first."""
    if ":" not in address:
        return []
    ipv4 = next(_own_ipv4(endpoints), None)
    # A short name may be known only here, so the other nodes get both.
    names = [name for name in dict.fromkeys(_own_names(address)) if name != address and _resolves_to(name, address)]
    return [ipv4, *names] if ipv4 else names


def _accepts(address: str, port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((address, port), _PROBE_SECONDS):
        return True
    return False


def choose_alias(master: tuple[str, int], aliases: list[str], is_listening: bool) -> tuple[str, int]:
    """An IPv4 address may be private to its machine, so it counts only if the port accepts a connection there."""
    address, port = master
    for alias in aliases:
        is_ipv4 = alias.replace(".", "").isdecimal()
        if (is_listening and _accepts(alias, port)) if is_ipv4 else _resolves_to(alias, address):
            return alias, port
    return master
