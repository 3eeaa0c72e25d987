"""The Python package of the pinned environment is self-contained. `bare-system` tries it beside PyTorch from PyPI."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from torch_job import PACKAGE
from wheels import build_wheel

USE = """
import rallypoint
with rallypoint.Server(run_id="job") as server:
    server.get_client().put("key", "value")
    print(server.get_client().get("key").decode())
"""
GLIBC = re.compile(r"lib(c|dl|m|pthread|rt)\.so|ld-linux")


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("package")
    target = folder / "site packages"
    install = ["pip", "install", "--quiet", "--no-index", "--target", target, build_wheel(folder)]
    subprocess.run([sys.executable, "-m", *install], check=True)
    return target


def run_python(installed: Path, folder: Path, *arguments: str | Path) -> str:
    environment = {"PATH": os.defpath, "HOME": str(folder), "PYTHONPATH": str(installed), "GLOO_SOCKET_IFNAME": "lo"}
    return subprocess.check_output([sys.executable, *arguments], env=environment, cwd=folder, text=True, timeout=300)


@pytest.mark.parametrize(
    "before",
    ["", "import torch", "import os, sys; sys.setdlopenflags(os.RTLD_GLOBAL | os.RTLD_NOW); import torch"],
    ids=["torch-later", "torch-first", "torch-global"],
)
def test_it_works_beside_the_other_protobuf_of_pytorch(installed: Path, tmp_path: Path, before: str) -> None:
    script = f"{before}{USE}import torch{USE}print('/libprotobuf.so' in open('/proc/self/maps').read())"
    assert run_python(installed, tmp_path, "-c", script) == "value\nvalue\nTrue\n"


def test_it_trains_with_embedded_members(installed: Path, tmp_path: Path) -> None:
    launcher = ["-m", "torch.distributed.run", "--nproc_per_node=2", "--rdzv_backend=rallypoint-embedded"]
    script = [PACKAGE / "examples/elastic_training.py", "--steps=10", "--checkpoint=checkpoint.pt"]
    output = run_python(installed, tmp_path, *launcher, *script)
    assert "world of 2" in output and "weights" in output


@pytest.mark.parametrize("name", ["rallypoint", "librallypoint_c.so"])
def test_only_glibc_is_loaded_from_outside_the_package(installed: Path, name: str) -> None:
    environment = {**os.environ, "LD_LIBRARY_PATH": f"{sys.prefix}/lib"}  # It has libraries of the same names.
    output = subprocess.check_output(["ldd", "-r", installed / "rallypoint/_lib" / name], env=environment, text=True)
    others = [line for line in output.splitlines() if "=>" in line and not GLIBC.search(line)]
    assert others and all(str(installed) in line for line in others), output
    assert "undefined symbol" not in output


def test_the_client_shares_no_symbol_with_other_libraries(installed: Path) -> None:
    files = [installed / "rallypoint/_lib/librallypoint_c.so", *installed.glob("rallypoint/_lib/client-libraries/*")]
    symbols = re.findall(r"(?m)^.{16} ([^Avw]) (\S+)$", subprocess.check_output(["nm", "-D", *files], text=True))
    assert len(symbols) > 1000
    assert [name for _, name in symbols if not name.startswith(("rp_", "rallypoint_")) and "@GLIBC_" not in name] == []


def test_it_has_the_licenses_of_its_libraries(installed: Path) -> None:
    folders = {path.name for path in installed.glob("rallypoint/_lib/licenses/*/")}
    assert folders >= {"libprotobuf", "openssl", "rocksdb", "spdlog"}
