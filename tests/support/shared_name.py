"""One host name for all members of a cluster, as a headless service of Kubernetes gives them."""

import contextlib
import random
import socket
import subprocess
from collections.abc import Iterator

import pytest
from cluster import Cluster, Node, free_ports

NAME = "members.test"


class SharedName:
    """Starts the cluster. Each member also listens on a loopback address of its own, and all use one port."""

    def __init__(self, cluster: Cluster) -> None:
        if subprocess.run(["unshare", "--mount", "true"], capture_output=True, check=False).returncode != 0:
            pytest.skip("namespaces need root")
        (self.port,) = free_ports(1)
        self.endpoint = f"{NAME}:{self.port}"
        self._network = f"127.54.{random.randrange(256)}"
        self._hosts = cluster.base / "hosts"
        scheme = "https" if cluster.certificates else "http"
        for node in cluster.nodes:
            node.more_arguments += [
                "--listen-client-urls",
                f"{node.client_url},{scheme}://{self.address(node)}:{self.port}",
            ]
        cluster.start()
        self.resolve_to(*map(self.address, cluster.nodes))

    def address(self, node: Node) -> str:
        return f"{self._network}.{node.number + 100}"

    def resolve_to(self, *addresses: str) -> None:
        """Running programs see the change too."""
        self._hosts.write_text("127.0.0.1 localhost\n" + "".join(f"{address} {NAME}\n" for address in addresses))

    def command(self, *arguments: object) -> list[str]:
        """Returns a command that runs a program with its own /etc/hosts."""
        script = 'mount --bind "$0" /etc/hosts && RESOLV_MULTI=on exec "$@"'
        return ["unshare", "--mount", "sh", "-c", script, str(self._hosts), *map(str, arguments)]

    def run(self, *arguments: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.command(*arguments), input=stdin, capture_output=True, text=True, timeout=120, check=False
        )

    @contextlib.contextmanager
    def bad_addresses(self, fault: str, count: int = 3) -> Iterator[list[str]]:
        """A "frozen" address accepts connections and never answers. A "silent" one drops all packets."""
        addresses = [f"{self._network}.{number + 1}" for number in range(count)]
        with contextlib.ExitStack() as sockets:
            for address in addresses:
                sockets.enter_context(
                    socket.create_server((address, self.port), backlog=100 if fault == "frozen" else 0)
                )
                if fault == "silent":  # Linux drops the SYNs of further connections while the backlog is full.
                    sockets.enter_context(socket.create_connection((address, self.port)))
            yield addresses
