"""Restores a backup into the data directory of a new member with `rallypoint snapshot restore`."""

import subprocess
from pathlib import Path

from cluster import Cluster, Node, free_ports


def restore(cluster: Cluster, path: Path | str, node: Node) -> "subprocess.CompletedProcess[str]":
    arguments = [
        cluster.binary,
        "snapshot",
        "restore",
        str(path),
        "--data-dir",
        str(node.data_dir),
        "--name",
        node.name,
        "--initial-advertise-peer-urls",
        node.peer_url,
        "--initial-cluster-token",
        cluster.token,
    ]
    return subprocess.run(arguments, capture_output=True, text=True, timeout=60, check=False)


def alone(cluster: Cluster, name: str) -> Node:
    """A member of a cluster of its own, with an empty directory."""
    client_port, peer_port = free_ports(2)
    return rename(Node(cluster, 1, client_port, peer_port), name)


def rename(node: Node, name: str) -> Node:
    """So that its directory is not that of a member of the lost cluster."""
    node.name = name
    node.data_dir, node.log_path = node.cluster.base / name, node.cluster.base / f"{name}.log"
    return node


def restore_without_token(node: Node, file: Path | str) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(
        [
            node.cluster.binary,
            "snapshot",
            "restore",
            str(file),
            "--data-dir",
            str(node.data_dir),
            "--name",
            node.name,
            "--initial-advertise-peer-urls",
            node.peer_url,
        ],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
