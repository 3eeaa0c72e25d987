"""The hosts of --rdzv_endpoint.

An agent repeats the lookup of the hosts' names while it waits, because DNS may be late.
"""

from __future__ import annotations

import contextlib
import dataclasses
import ipaddress
import re
import socket

from ...errors import InvalidArgument

MEMBER_PREFIX = "embedded-"
REFUSED = "connection refused"
_DEFAULT_PORT = 29400  # as in c10d
CLUSTER_PORT = 2379
PORT_MAX = 65535
_CONNECT_SECONDS = 1.0


@dataclasses.dataclass(frozen=True)
class Host:
    name: str
    port: int
    is_public: bool = False  # Its member serves other machines even if this agent calls it localhost.

    def __str__(self) -> str:
        return f"[{self.name}]:{self.port}" if ":" in self.name else f"{self.name}:{self.port}"

    @property
    def is_loopback(self) -> bool:
        """The name is not looked up, because Debian gives a machine's own name a loopback address."""
        with contextlib.suppress(ValueError):
            return ipaddress.ip_address(self.name).is_loopback
        return self.name == "localhost"

    @property
    def member_name(self) -> str:
        return f"{MEMBER_PREFIX}{self.name}-{self.port}"

    @property
    def peer(self) -> Host:
        return Host(self.name, self.port + 1)

    @property
    def listener(self) -> Host:
        is_private = self.is_loopback and not self.is_public
        return self if is_private else Host("0.0.0.0", self.port)  # A member adds IPv6 to that.

    def connection_error(self) -> str:
        """Returns an empty text if the port is open."""
        try:
            socket.create_connection((self.name, self.port), _CONNECT_SECONDS).close()
        except (socket.gaierror, UnicodeError):
            return "its name is not known"
        except ConnectionRefusedError:
            return REFUSED
        except OSError as error:
            return (error.strerror or str(error)).lower()
        return ""


def is_host_name(text: str) -> bool:
    """An IPv6 address has no brackets here."""
    with contextlib.suppress(ValueError):
        return bool(ipaddress.ip_address(text))
    return bool(re.fullmatch(r"[\w.-]+", text))


def _mistake(text: str) -> InvalidArgument:
    return InvalidArgument(f"--rdzv_endpoint: {text}")


def _parse_host(text: str) -> Host:
    if "@" in text or text.startswith("https://"):  # The message must not repeat a password.
        raise _mistake("embedded members have neither TLS nor logins; for a cluster, use --rdzv_backend=rallypoint")
    bare = text.removeprefix("http://").removeprefix("tcp://").rstrip("/")
    # As in c10d, the last colon of an address without brackets begins the port.
    found = re.fullmatch(r"(\[[\w.:]+\]|[\w.-]+)()", bare) or re.fullmatch(r"(\[[\w.:]+\]|[\w.:-]+):([0-9]{1,5})", bare)
    if not found or found[1].endswith(":") or int(found[2] or 0) > PORT_MAX:
        raise _mistake(f"{text!r} is not HOST, HOST:PORT or [IPV6]:PORT, with a port up to {PORT_MAX}")
    return Host(found[1].strip("[]"), int(found[2] or _DEFAULT_PORT))


def parse_hosts(endpoint: str) -> list[Host]:
    """Returns no host for an empty text. Port 0 stands for a free one."""
    hosts = [_parse_host(text) for text in re.findall(r"[^\s,]+", endpoint.lower())]
    if len(hosts) not in (0, 1, 3, 5):
        reason = "two would stop when either is lost" if len(hosts) == 2 else "the other nodes need not be listed"
        raise _mistake(f"it lists {len(hosts)} hosts; list one, three or five, because {reason}")
    ports = [*hosts, *(host.peer for host in hosts)] if len(hosts) > 1 else hosts
    if any(host.port == CLUSTER_PORT for host in ports):
        raise _mistake(
            "port 2379 is that of a cluster, and no embedded member may take its place; "
            "use --rdzv_backend=rallypoint for that cluster, or choose another port"
        )
    if len(hosts) > 1:
        _check_several(hosts)
    return hosts


def _check_several(hosts: list[Host]) -> None:
    for host in hosts:
        if host.port in (0, PORT_MAX):
            raise _mistake(f"{host}: each of several hosts needs a fixed port from 1 to {PORT_MAX - 1}")
        if hosts.count(host) > 1:
            raise _mistake(f"it lists {host} twice")
        if host.peer in hosts:
            raise _mistake(f"the member at {host} needs the next port too, so {host.peer} cannot be listed")
        if host.is_loopback != hosts[0].is_loopback:
            raise _mistake("it mixes localhost with other hosts; give all nodes the same list, with the hosts' names")


def addresses_of(name: str) -> dict[str, socket.AddressFamily]:
    with contextlib.suppress(OSError, UnicodeError):
        return {str(found[4][0]): found[0] for found in socket.getaddrinfo(name, None, type=socket.SOCK_DGRAM)}
    return {}


def _binds_any_address(family: socket.AddressFamily) -> bool:
    version = 6 if family == socket.AF_INET6 else 4
    with contextlib.suppress(OSError), open(f"/proc/sys/net/ipv{version}/ip_nonlocal_bind") as file:
        return file.read().strip() != "0"
    return False


def _is_own(address: str, family: socket.AddressFamily) -> bool:
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        if not _binds_any_address(family):
            probe.bind((address, 0))
            return True
        probe.connect((address, _DEFAULT_PORT))  # This selects a route and sends nothing.
        return bool(probe.getsockname()[0] == address)
    return False


def _is_here(host: Host, own_name: str) -> bool:
    """This is c10d's rule. It also accepts the addresses of further network cards."""
    if host.is_loopback or host.name == own_name:
        return True
    if host.name.startswith(own_name + ".") and f"{socket.getfqdn()}.".lower().startswith(host.name + "."):
        return True  # A pod knows its full name before DNS does.
    addresses = addresses_of(host.name)
    return any(_is_own(*pair) for pair in addresses.items()) or bool(addresses.keys() & addresses_of(own_name).keys())


def hosts_here(hosts: list[Host]) -> list[Host]:
    own_name = socket.gethostname().lower()
    # DNS may still give this pod's address for the name of a pod that had it before.
    namesakes = [host for host in hosts if host.name.partition(".")[0] == own_name.partition(".")[0]]
    return [host for host in namesakes or hosts if _is_here(host, own_name)]


def reserve_port(resources: contextlib.ExitStack) -> int:
    """Returns a free port. The kernel gives it to nobody else, but a member can listen on it."""
    holder = resources.enter_context(socket.socket())
    holder.bind(("", 0))
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return int(holder.getsockname()[1])
