"""Each way of `pip install` gives a package that trains outside the checkout. The binaries come from the portable wheel."""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from cluster import Cluster
from downloads import REPOSITORY, install_tools, run


def prepare_source(way: str, checkout: Path) -> list[str | Path]:
    """Returns the arguments for `pip install`."""
    package = checkout / "client" / "python"
    if way == "git":
        git = ["git", "-C", checkout, "-c", "user.name=Test", "-c", "user.email=test@localhost"]
        for arguments in (["init", "-q"], ["add", "."], ["commit", "-qm", "All files"]):
            run(*git, *arguments)
        return [f"git+{checkout.as_uri()}#subdirectory=client/python"]
    if way == "sdist":
        run(install_tools() / "bin" / "pyproject-build", "--sdist", "--outdir", checkout.parent, package)
        shutil.rmtree(checkout)
        return [next(checkout.parent.glob("*.tar.gz"))]
    if way == "editable-strict":
        return ["-e", package, "--config-settings=editable_mode=strict"]
    return ["-e", package] if way == "editable" else [package]


@pytest.mark.parametrize("way", ["checkout", "git", "sdist", "editable", "editable-strict"])
def test_installed_package_trains(
    unpack: Callable[[str, str], Path], tmp_path: Path, way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    checkout, programs = tmp_path / "my checkout", tmp_path / "venv" / "bin"
    ignored = shutil.ignore_patterns(".git", "build", "build-*", "tests", "_lib", "*.egg-info")
    shutil.copytree(REPOSITORY, checkout, ignore=ignored)
    run(sys.executable, "-m", "venv", "--system-site-packages", "--without-pip", programs.parent)
    binaries = unpack("manylinux", "x86_64")
    variables = {**os.environ, "PWD": str(tmp_path), "RALLYPOINT_BUILD": str(binaries.relative_to(tmp_path))}
    install = [programs / "python", "-m", "pip", "install", "-q", *prepare_source(way, checkout)]
    subprocess.run(install, cwd=tmp_path, env=variables, check=True)
    shutil.rmtree(binaries)
    if not way.startswith("editable"):
        shutil.rmtree(checkout, ignore_errors=True)

    script = shutil.copy(REPOSITORY / "client" / "python" / "examples" / "elastic_training.py", tmp_path)
    # The harness needs this variable, but the installed command must find the server without it.
    monkeypatch.setenv("RALLYPOINT_BINARY", str(programs / "rallypoint"))
    with Cluster(1, environment={"RALLYPOINT_BINARY": ""}) as cluster:
        options = ["--nproc_per_node=2", "--rdzv_id=train", f"--rdzv_endpoint=127.0.0.1:{cluster.nodes[0].client_port}"]
        command = [programs / "rallypoint-torchrun", *options, script, "--steps=10", "--checkpoint=checkpoint.pt"]
        output = subprocess.check_output(
            command, cwd=tmp_path, env={"PATH": os.defpath, "GLOO_SOCKET_IFNAME": "lo"}, text=True
        )
    assert "world of 2" in output and "weights" in output
