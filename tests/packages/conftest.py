"""The files that deploy/package makes of the binary under test, and a network for containers."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cluster import REPOSITORY

sys.path += [str(REPOSITORY / name) for name in ("deploy", "deploy/wheel", "tests/packages")]

from runc_hosts import Network


@pytest.fixture(scope="session")
def packed(binary: str, tmp_path_factory: pytest.TempPathFactory) -> Callable[[str, str], Path]:
    """packed(artifact, pattern) returns a file. Each artifact is made once, when a test first needs it."""
    folders = tmp_path_factory.mktemp("packages")

    def find(artifact: str, pattern: str) -> Path:
        folder = folders / artifact
        if not any(folder.glob(pattern)):
            command = [REPOSITORY / "deploy/package", artifact, "--binary", binary, "--output", folder]
            subprocess.run(command, check=True)
        (path,) = folder.glob(pattern)
        return path

    return find


@pytest.fixture
def image(packed: Callable[[str, str], Path]) -> Path:
    return packed("image", "*.oci.tar")


@pytest.fixture
def etcd_image(packed: Callable[[str, str], Path]) -> Path:
    return packed("image-etcd", "*.oci.tar")


@pytest.fixture
def deb(packed: Callable[[str, str], Path]) -> Path:
    return packed("deb", "*.deb")


@pytest.fixture(scope="session")
def needs_namespaces() -> None:
    if os.geteuid() != 0 or subprocess.call(["unshare", "--net", "--mount", "true"]) != 0:
        pytest.skip("it needs root and namespaces")


@pytest.fixture
def network(needs_namespaces: None, tmp_path: Path) -> Iterator[Network]:
    made = Network(tmp_path / "network")
    yield made
    made.close()
