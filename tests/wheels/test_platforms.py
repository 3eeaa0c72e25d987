"""Each portable wheel runs where its tag says."""

import json
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from cluster import Cluster
from downloads import CACHE, REPOSITORY, install_tools, make_once, read_group, run, unpack_root

HERE = Path(__file__).parent
ARCHITECTURES = ["x86_64", "aarch64"]
Wheels = Callable[[str, str], Path]


def install_from_conda(package: str) -> Path:
    command = ["micromamba", "create", "-qy", "--no-pyc", "--override-channels", "-c", "conda-forge", package]
    return make_once(package.replace("=", "-"), [package], lambda folder: run(*command, "-p", folder))


def use_package(python: list[str | Path], site: Path, **variables: str) -> str:
    environment = {"PYTHONPATH": str(site), "HOME": str(site), **variables}
    return subprocess.check_output([*python, HERE / "use_package.py"], cwd=site, env=environment, text=True)


def write_emulated_server(binaries: Path, page_bytes: int = 4096) -> str:
    """Returns a script that starts the server, because the kernel need not know how to start programs for aarch64."""
    script = binaries / "emulated"
    command = shlex.join(["/usr/bin/qemu-aarch64-static", "-p", str(page_bytes), str(binaries / "rallypoint")])
    script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    script.chmod(0o755)
    return str(script)


@pytest.mark.parametrize("architecture", ARCHITECTURES)
@pytest.mark.parametrize(("family", "newest"), [("manylinux", (2, 28)), ("musllinux", (1, 2))])
def test_tag_and_size(
    find_wheel: Wheels, unpack: Wheels, family: str, newest: tuple[int, int], architecture: str
) -> None:
    wheel = find_wheel(family, architecture)
    assert wheel.stat().st_size < 20_000_000
    assert tuple(map(int, wheel.stem.split("_")[1:3])) <= newest
    library = unpack(family, architecture) / "librallypoint_c.so"
    exported = subprocess.check_output(["nm", "-Dj", "--defined-only", library], text=True).split()
    assert exported and [name for name in exported if not name.startswith("rp_")] == []
    if family == "manylinux":
        report = subprocess.check_output([install_tools() / "bin" / "auditwheel", "show", wheel], text=True)
        assert re.findall(r'platform\s+tag:\s+"(\w+)"', report) == [wheel.stem.split("-")[-1]], report


@pytest.mark.parametrize("package", read_group("conda-wheel"))
def test_python_version(find_wheel: Wheels, tmp_path: Path, package: str) -> None:
    python = install_from_conda(package) / "bin" / "python"
    run(python, "-m", "pip", "install", "-q", "--no-index", "--target", tmp_path, find_wheel("manylinux", "x86_64"))
    report = use_package([python], tmp_path)
    assert f"Python {package.split('=')[1]}." in report
    assert ("free-threaded" in report) == ("freethreading" in package)


def test_oldest_glibc(unpack: Wheels) -> None:
    glibc = next(install_from_conda(read_group("conda-glibc")[0]).glob("x86_64-*/sysroot/lib64"))
    python = install_from_conda(read_group("conda-wheel")[0]) / "bin" / "python"
    loader = [glibc / "ld-linux-x86-64.so.2", "--inhibit-cache", "--library-path", glibc]
    assert "glibc 2.28," in use_package([*loader, python], unpack("manylinux", "x86_64").parents[1])


@pytest.mark.parametrize("page_bytes", [4096, 65536])
def test_aarch64(unpack: Wheels, page_bytes: int) -> None:
    root, binaries = unpack_root("root", "aarch64", read_group("root-wheel")), unpack("manylinux", "aarch64")
    python = ["/usr/bin/qemu-aarch64-static", "-p", str(page_bytes), "-L", root, root / "usr" / "bin" / "python3"]
    server = write_emulated_server(binaries, page_bytes)
    assert "aarch64" in use_package(python, binaries.parents[1], RALLYPOINT_BINARY=server)


def test_aarch64_server_reads_data_written_on_x86(unpack: Wheels, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RALLYPOINT_BINARY", write_emulated_server(unpack("manylinux", "aarch64")))
    run(sys.executable, "-m", "pytest", "-q", REPOSITORY / "tests" / "released" / "test_released.py")


@pytest.mark.parametrize("architecture", ARCHITECTURES)
def test_musl(unpack: Wheels, cluster: Cluster, tmp_path: Path, architecture: str) -> None:
    zig = ["env", f"ZIG_GLOBAL_CACHE_DIR={CACHE / 'zig'}", install_tools() / "bin" / "python", "-m", "ziglang", "cc"]
    flags = [f"--target={architecture}-linux-musl", "-dynamic", "-O2", "-s", "-fPIC", f"-I{REPOSITORY}"]
    run(*zig, *flags, HERE / "use_library.c", "-o", tmp_path / "use")
    loader = unpack_root("root", architecture, read_group("root-wheel")) / "lib" / f"ld-musl-{architecture}.so.1"
    emulator = ["qemu-aarch64-static"] if architecture == "aarch64" else []
    library = unpack("musllinux", architecture) / "librallypoint_c.so"
    options = json.dumps({"endpoints": [f"localhost:{node.client_port}" for node in cluster.nodes]})
    answer = subprocess.check_output([*emulator, loader, tmp_path / "use", library, options], text=True)
    assert json.loads(answer)["kvs"][0]["value"] == "bXVzbA=="
