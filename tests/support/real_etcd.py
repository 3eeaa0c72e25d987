"""A real etcd with its tools, for tests that move data between it and Rallypoint.

ETCD_BIN names a folder with etcd, etcdctl and, from 3.5 on, etcdutl. The default is Debian's, which tests/run unpacks.
"""

import os
import subprocess
from pathlib import Path

import pytest
from cluster import ETCD, Node, wait_for
from command_line import Cli

FOLDER = Path(os.environ.get("ETCD_BIN") or Path(ETCD).parent).resolve()
SERVER = str(FOLDER / "etcd")
FIRST_VERSION_WITH_ETCDS_FORMAT = 5


def require_server(path: str = SERVER) -> None:
    if not Path(path).exists():
        pytest.skip(f"it needs {path}: tests/support/unpack-packages unpack-etcd etcd")


def etcdctl(node: Node) -> Cli:
    return Cli(str(FOLDER / "etcdctl"), node.client_url)


def etcdutl() -> Cli:
    """etcd 3.4 has these commands in etcdctl."""
    return Cli(str(FOLDER / ("etcdutl" if (FOLDER / "etcdutl").exists() else "etcdctl")), "127.0.0.1:1")


def start(node: Node) -> Node:
    """Starts a member of etcd or of Rallypoint. etcd 3.6 has no --enable-v2."""
    node.start([argument for argument in node.arguments() if argument != "--enable-v2"])
    node.wait_healthy(60)
    return node


def restore(node: Node, backup: Path) -> "subprocess.CompletedProcess[str]":
    """Fills the member's data directory with the tool that belongs to its server."""
    tool = etcdutl() if node.cluster.binary == SERVER else Cli(node.cluster.binary, "127.0.0.1:1")
    options = [f"--name={node.name}", f"--data-dir={node.data_dir}", f"--initial-advertise-peer-urls={node.peer_url}"]
    options += [f"--initial-cluster={node.cluster.initial_cluster()}", f"--initial-cluster-token={node.cluster.token}"]
    environment = dict(os.environ, ETCDCTL_API="3")
    command = [tool.program, "snapshot", "restore", str(backup), *options]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=300, env=environment)


def start_from(node: Node, backup: Path) -> Node:
    done = restore(node, backup)
    assert done.returncode == 0, done.stderr
    return start(node)


def cluster_version(node: Node) -> int:
    page = node.get("/metrics").body.decode()
    return int(page.partition("\nrallypoint_cluster_version ")[2].split()[0])


def wait_for_etcds_format(node: Node) -> None:
    """A new cluster of Rallypoint raises its version just after its start."""
    wait_for("the cluster version", lambda: cluster_version(node) >= FIRST_VERSION_WITH_ETCDS_FORMAT, 30)


def switch_to_dumps(node: Node) -> None:
    """Lowers the cluster version, so that backups have the format of earlier releases."""
    wait_for_etcds_format(node)
    version = FIRST_VERSION_WITH_ETCDS_FORMAT - 1
    Cli(node.cluster.binary, node.client_url).ok("downgrade", "enable", f"{version}.0")
    wait_for("the lower cluster version", lambda: cluster_version(node) == version, 30)
