"""Runs the etcdctl that is in PATH against one member."""

import os
import subprocess

from cluster import Node


def etcdctl(*arguments: str, node: Node, seconds: float = 20) -> "subprocess.CompletedProcess[str]":
    environment = dict(os.environ, ETCDCTL_API="3")
    return subprocess.run(
        ["etcdctl", f"--endpoints={node.client_url}", *arguments],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
        timeout=seconds,
    )
