"""The package's build says what is missing, and its sdist is complete. tests/wheels installs it in each way."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from build_support.platform_tag import derive_tag
from cluster import REPOSITORY

pytestmark = pytest.mark.skipif("RALLY_CONDA_TEST" in os.environ, reason="it is about Debian's build; see tests/conda")


def call_backend(hook: str, source: Path, output: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", f"from setuptools import build_meta; build_meta.{hook}({str(output)!r})"]
    environment = {"PATH": os.environ["PATH"], "RALLYPOINT_TOOLCHAIN": "system", **variables}
    return subprocess.run(command, cwd=source, env=environment, capture_output=True, text=True, check=False)


def read_refusal(source: Path, hook: str = "build_wheel", **variables: str) -> str:
    result = call_backend(hook, source, source / "dist", **variables)
    assert result.returncode != 0 and "Traceback" not in result.stderr, result.stderr
    assert result.stderr.splitlines()[-1].startswith("error: rallypoint cannot be built"), result.stderr
    return result.stderr


def path_without_tools(folder: Path) -> str:
    for name in ("bash", "dirname"):
        (folder / name).symlink_to(shutil.which(name))
    return str(folder)


@pytest.fixture
def sdist(tmp_path: Path, sdist_archive: Path) -> Path:
    shutil.unpack_archive(sdist_archive, tmp_path)
    return next(tmp_path.glob("rallypoint-*"))


@pytest.fixture(scope="module")
def sdist_archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("sdist")
    ignored = shutil.ignore_patterns(".*", "build", "build-*", "tests", "*.egg-info", "__pycache__")
    shutil.copytree(REPOSITORY, folder / "checkout", ignore=ignored)
    result = call_backend("build_sdist", folder / "checkout" / "client" / "python", folder)
    assert result.returncode == 0, result.stderr
    return next(folder.glob("*.tar.gz"))


def test_sdist_has_every_input_of_the_build(sdist: Path) -> None:
    subprocess.run(["cmake", "--preset", "release"], cwd=sdist / "cpp", check=True)
    command = ["ninja", "-C", sdist / "cpp" / "build" / "release", "-t", "inputs", "rallypoint", "rallypoint_c"]
    inputs = [Path(line) for line in subprocess.check_output(command, text=True).splitlines()]
    assert sdist / "cpp" / "server" / "main.cc" in inputs
    sources = [path for path in inputs if path.is_absolute() and not path.is_relative_to(sdist / "cpp" / "build")]
    assert [path for path in sources if not path.exists()] == []


@pytest.mark.parametrize("hook", ["build_wheel", "build_editable"])
def test_missing_tools_are_named(sdist: Path, hook: str) -> None:
    assert "PATH has no cmake;" in read_refusal(sdist, hook, PATH=path_without_tools(sdist))


def test_missing_library_is_named(sdist: Path) -> None:
    lists = sdist / "cpp" / "server" / "libraries.cmake"
    lists.write_text(lists.read_text().replace("rally_rocksdb rocksdb", "rally_rocksdb absent"))
    assert "libabsent.a" in read_refusal(sdist)


def test_a_missing_library_leads_to_conda_forge(sdist: Path) -> None:
    (sdist / "cpp" / "server" / "libraries.cmake").write_text("find_library(path_of_absent NAMES absent REQUIRED)")
    (sdist / "micromamba").write_text(f'#!/bin/sh\necho "$@" >{sdist}/asked\nexit 1\n')
    (sdist / "micromamba").chmod(0o755)
    refusal = read_refusal(sdist, RALLYPOINT_TOOLCHAIN="", PATH=f"{sdist}:{os.environ['PATH']}")
    assert "path_of_absent" in refusal and "could not be fetched" in refusal
    assert "rocksdb=" in (sdist / "asked").read_text()


def test_build_folder_of_a_moved_checkout_is_named(sdist: Path) -> None:
    cache = sdist / "cpp" / "build" / "release" / "CMakeCache.txt"
    cache.parent.mkdir(parents=True)
    cache.write_text(f"CMAKE_CACHEFILE_DIR:INTERNAL={sdist}/old/build\nCMAKE_HOME_DIRECTORY:INTERNAL={sdist}/old\n")
    assert f"{cache.parent} could not be configured" in read_refusal(sdist)


def test_the_copy_of_an_old_pip_finds_its_own_checkout_and_no_other(tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    shutil.copytree(REPOSITORY / "client/python", copy, ignore=shutil.ignore_patterns("build", "_lib", "*.egg-info"))
    variables = {"PWD": str(REPOSITORY / "client"), "PATH": path_without_tools(tmp_path)}
    assert "PATH has no cmake" in read_refusal(copy, **variables)
    (copy / "setup.py").touch()
    assert "C++ sources are missing" in read_refusal(copy, **variables)


def test_missing_sources_and_binaries_are_named(sdist: Path) -> None:
    shutil.rmtree(sdist / "cpp")
    assert "C++ sources are missing" in read_refusal(sdist)
    assert "RALLYPOINT_BUILD=typo has no rallypoint" in read_refusal(sdist, RALLYPOINT_BUILD="typo")


@pytest.mark.parametrize(
    ("symbol", "glibc"),
    [("getpid", "2_17"), ("statx", "2_28"), ("arc4random", "2_36"), ("_ZSt28__throw_bad_array_new_lengthv", "2_34")],
)
def test_tag_follows_the_symbols(tmp_path: Path, symbol: str, glibc: str) -> None:
    source = f'extern "C" void {symbol}(); void use() {{ {symbol}(); }}'
    subprocess.run(
        ["c++", "-shared", "-fPIC", "-xc++", "-", "-o", tmp_path / "a.so"], input=source.encode(), check=True
    )
    assert derive_tag([tmp_path / "a.so"]) == f"manylinux_{glibc}_{os.uname().machine}"
