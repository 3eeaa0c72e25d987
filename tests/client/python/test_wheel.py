"""The wheel, as a user gets it: built from the source, put into a bare environment, used without anything of this machine but glibc."""
import os
import re
import shutil
import subprocess
import sys
import zipfile

import pytest

from cluster import REPOSITORY, slowness
from wheels import build_wheel

pytestmark = pytest.mark.skipif("RALLY_CONDA_TEST" in os.environ, reason="it is about Debian's build; see tests/conda")
PYTHON = "/usr/bin/python3"
USE = """
import ctypes, sys
import rallypoint
with rallypoint.Server(run_id="bare") as server:
    client = server.get_client()
    client.put("k", "v")
    assert client.get("k") == b"v"
    server.job.params["lr"] = 0.5
    assert server.job.params["lr"] == 0.5
maps = open("/proc/self/maps").read()
print("\\n".join(sorted({line.split()[-1] for line in maps.splitlines() if ".so" in line})))
"""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    if slowness() > 1:
        pytest.skip("a wheel is made of a release build, and this one has sanitizers")
    return build_wheel(tmp_path_factory.mktemp("wheel"))


def pythons():
    named = [shutil.which(f"python3.{minor}") for minor in range(9, 16)]
    works = [path for path in named if path and subprocess.run([path, "-c", ""], capture_output=True, check=False).returncode == 0]
    return [PYTHON, *works]


@pytest.mark.parametrize("python", pythons())
def test_it_works_in_a_bare_environment(wheel, tmp_path, python):
    environment = tmp_path / "venv"
    subprocess.run([python, "-m", "venv", str(environment)], check=True)
    installed = environment / "bin" / "python"
    subprocess.run([str(installed), "-m", "pip", "-q", "install", "--no-index", "--no-deps", str(wheel)], check=True)
    used = subprocess.run([str(installed), "-I", "-c", USE], cwd=tmp_path, env={"HOME": str(tmp_path)}, capture_output=True, text=True, check=False, timeout=60)
    assert used.returncode == 0, used.stderr
    command = subprocess.run([str(environment / "bin" / "rallypoint"), "help"], env={}, capture_output=True, text=True, check=False, timeout=10)
    assert command.returncode == 0 and "snapshot" in command.stdout, command
    loaded = [path for path in used.stdout.splitlines() if re.search(r"protobuf|nghttp2|librallypoint_c", path)]
    assert len(loaded) == 3 and all(str(environment) in path for path in loaded), loaded


def test_its_floor_is_what_its_name_says(wheel, tmp_path):
    subprocess.run([sys.executable, "-m", "zipfile", "-e", str(wheel), str(tmp_path)], check=True)
    needed = {}
    for path in tmp_path.rglob("*"):
        if path.is_file() and path.parent.name != "runtime" and (".so" in path.name or path.name == "rallypoint"):
            symbols = subprocess.run(["objdump", "-T", str(path)], capture_output=True, text=True, check=False).stdout
            versions = [tuple(map(int, found.split("."))) for found in re.findall(r"\bGLIBC_(\d+\.\d+)", symbols)]
            needed[path.name] = max(versions, default=(2, 0))
    floor = tuple(map(int, re.search(r"-py3-none-manylinux_(\d+)_(\d+)_x86_64", wheel.name).groups()))
    assert max(needed.values()) <= floor, needed
    assert floor <= (2, 35), "Ubuntu 22.04 would refuse the wheel"
    assert "librallypoint_c.so" in needed
    points = next(tmp_path.rglob("entry_points.txt")).read_text()
    assert "[torchrun.handlers]\nrallypoint = rallypoint.torchrun:get_handler" in points
    assert next(tmp_path.rglob("py.typed")) and "Requires-Python: >=3.9" in next(tmp_path.rglob("METADATA")).read_text()
    assert "Requires-Dist" not in next(tmp_path.rglob("METADATA")).read_text()


def test_it_has_the_license_of_each_library(wheel):
    listed = re.findall(r"(?m)^build +(lib[\w.+-]+)-dev", (REPOSITORY / "deploy" / "packages.txt").read_text())
    packed = {path.name for path in zipfile.Path(wheel, "rallypoint/_lib/licenses/").iterdir()}
    packed |= {re.sub(r"1\.\d+$", "", name) for name in packed}  # Boost without its version
    assert "libssl" in listed and packed >= {*listed, "Apache-2.0"}
