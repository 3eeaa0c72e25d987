"""One Kubernetes node for all tests, and a namespace for each.

RALLYPOINT_KUBE_NODE=DIR uses a node that `tests/kubernetes/node up DIR` has started, and leaves it running.
"""

import os
import secrets
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from kube import HERE, Namespace, load_image
from node_programs import fetch_for_node

# These count or describe what the machine does. Nobody sets them.
CHANGING_SYSCTLS = (
    "fs.aio-nr",
    "fs.binfmt_misc.",
    "fs.dentry-state",
    "fs.file-nr",
    "fs.inode-",
    "fs.quota.",
    "kernel.ns_last_pid",
    "kernel.pty.nr",
    "kernel.random.",
    "net.netfilter.nf_conntrack_count",
)


def read_sysctls() -> set[str]:
    lines = subprocess.run(["sysctl", "-a"], capture_output=True, text=True, check=False).stdout.splitlines()
    assert any(line.startswith("kernel.panic_on_oops") for line in lines)
    return {line for line in lines if not line.startswith(CHANGING_SYSCTLS)}


@pytest.fixture(scope="session")
def node(binary: str) -> Iterator[Path]:
    os.environ.update(fetch_for_node())
    if running := os.environ.get("RALLYPOINT_KUBE_NODE"):
        yield Path(running)
        return
    before = read_sysctls()
    with tempfile.TemporaryDirectory(prefix="kube-") as parent:
        folder = Path(parent) / "n"
        try:
            subprocess.run([HERE / "node", "up", folder, binary], check=True)
            load_image(folder, binary, "0.5.0")
            yield folder
        finally:
            subprocess.run([HERE / "node", "down", folder], check=True)
    assert read_sysctls() ^ before == set(), "the node has changed settings of this machine"


@pytest.fixture(params=["plain", "secured"])
def kube(node: Path, binary: str, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Namespace]:
    space = Namespace(node, f"test-{secrets.token_hex(3)}", tmp_path, binary, request.param == "secured")
    space.shell(
        "kubectl create namespace $NS; kubectl label namespace $NS pod-security.kubernetes.io/enforce=restricted"
    )
    yield space
    report = getattr(request.node, "call_report", None)
    if report is None or report.failed:
        print(space.describe())
    space.shell("kubectl delete namespace $NS --wait=false")
