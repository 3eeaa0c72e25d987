"""Each way to use the C++ package, in projects outside the repository: `tests/run package`.

The client is compiled once, without optimization. A compiler cache provides its objects to the other ways.
"""

import os
import pathlib
import re
import shutil
import subprocess

import pytest
from cluster import REPOSITORY, Cluster
from cpp_manual import EXAMPLES, blocks_of, check_examples, write_merged

pytestmark = [pytest.mark.alone, pytest.mark.timeout(1800)]

OPTIONS = ["-GNinja", "-DCMAKE_CXX_FLAGS=-O0", "-DCMAKE_CXX_COMPILER_LAUNCHER=ccache"]
WAYS = {
    "find_package": "find_package(rallypoint 0.1 REQUIRED)",
    "add_subdirectory": f"add_subdirectory({REPOSITORY} _deps/rallypoint-build)",
    "FetchContent": f"""include(FetchContent)
        FetchContent_Declare(rallypoint SOURCE_DIR {REPOSITORY})
        FetchContent_MakeAvailable(rallypoint)""",
}
# These have etcd's names and other fields, so that a mix of the two copies cannot work by accident.
FOREIGN_PROTOS = {
    "kv": "package mvccpb; message KeyValue { string other = 9; }",
    "rpc": "package etcdserverpb; message PutRequest { string other = 9; }",
}
BESIDE_ETCD = """
#define RALLYPOINT_NO_ETCD_ALIASES
#include <rallypoint.h>
#include <iostream>
#include "client/client.h"
#include "kv.pb.cc"
#include "rpc.pb.h"

int main(int, char** argv) {
  rallypoint::light::Client client({.endpoints = {argv[1]}});
  etcdserverpb::PutRequest request;
  request.set_other("v");
  if (!client.put("k", request.other()).is_ok()) return 1;
  const rallypoint::mvccpb::KeyValue ours = *client.full().get("k").value();
  mvccpb::KeyValue theirs;
  theirs.set_other(ours.value());
  std::cout << ours.GetTypeName() << " " << theirs.GetTypeName() << " " << theirs.ShortDebugString();
}
"""


def run(*command: object, cwd: pathlib.Path | None = None) -> None:
    subprocess.run([str(part) for part in command], cwd=cwd, check=True)


@pytest.fixture(scope="module")
def scratch(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """Every way builds the client in build/_deps/rallypoint-build, because the cache compares paths."""
    return tmp_path_factory.mktemp("package")


@pytest.fixture(scope="module")
def prefix(scratch: pathlib.Path) -> pathlib.Path:
    build = scratch / "build" / "_deps" / "rallypoint-build"
    run("cmake", "-S", REPOSITORY, "-B", build, "-DRALLY_CLIENT_ONLY=ON", *OPTIONS)
    cache = re.sub(r"(?m)^//.*", "", (build / "CMakeCache.txt").read_text().lower())  # without help texts
    assert not [name for name in ("rocksdb", "jemalloc", "spdlog", "yaml", "gtest") if name in cache]
    run("cmake", "--build", build)
    run("cmake", "--install", build, "--prefix", scratch / "installed")
    return (scratch / "installed").rename(scratch / "moved")


@pytest.fixture(scope="module")
def flags(prefix: pathlib.Path) -> list[str]:
    environment = {**os.environ, "PKG_CONFIG_PATH": str(prefix / "lib" / "pkgconfig")}
    found = subprocess.check_output(["pkg-config", "--cflags", "--libs", "rallypoint"], env=environment, text=True)
    return ["-std=c++20", *found.split()]


@pytest.mark.parametrize("way", WAYS)
def test_a_cmake_project_runs_the_manual(way: str, scratch: pathlib.Path, prefix: pathlib.Path) -> None:
    lines = ["cmake_minimum_required(VERSION 3.25)", "project(app CXX)", WAYS[way]]
    for source in write_merged(scratch):
        lines.append(f"add_executable({source.stem} {source.name})")
        lines.append(f"target_link_libraries({source.stem} PRIVATE rallypoint::client)")
    (scratch / "CMakeLists.txt").write_text("\n".join(lines))
    shutil.rmtree(scratch / "build")
    choices = {"find_package": [f"-DCMAKE_PREFIX_PATH={prefix}"], "FetchContent": ["-DBUILD_SHARED_LIBS=ON"]}
    run("cmake", "-S", scratch, "-B", scratch / "build", *OPTIONS, *choices.get(way, []))
    run("cmake", "--build", scratch / "build")
    check_examples(scratch / "build")


def build_project(folder: pathlib.Path, prefix: pathlib.Path) -> pathlib.Path:
    run("cmake", "-S", folder, "-B", folder / "build", *OPTIONS, f"-DCMAKE_PREFIX_PATH={prefix}")
    run("cmake", "--build", folder / "build")
    return folder / "build"


def test_the_tools_of_debian_12_still_build_the_client(tmp_path: pathlib.Path) -> None:
    """The server needs newer ones, but released programs compile the client with GCC 12 and CMake 3.25."""
    compiler, cmake = shutil.which("g++-12"), shutil.which("cmake", path="/usr/bin")
    if not compiler or not cmake:
        pytest.skip("it needs Debian's g++-12 and cmake")
    lines = ["cmake_minimum_required(VERSION 3.25)", "project(app CXX)", WAYS["add_subdirectory"]]
    lines += ["add_executable(hello hello.cc)", "target_link_libraries(hello PRIVATE rallypoint::client)"]
    (tmp_path / "CMakeLists.txt").write_text("\n".join(lines))
    (tmp_path / "hello.cc").write_text(blocks_of("docs/clients/cpp.md", "cpp")[0])
    run(cmake, "-S", tmp_path, "-B", tmp_path / "build", *OPTIONS, f"-DCMAKE_CXX_COMPILER={compiler}")
    run(cmake, "--build", tmp_path / "build")
    with Cluster(1) as cluster:
        assert subprocess.check_output([tmp_path / "build/hello", cluster.nodes[0].client_url], text=True) == "hello\n"


def test_a_copy_of_the_examples_is_a_project(prefix: pathlib.Path, tmp_path: pathlib.Path) -> None:
    check_examples(build_project(shutil.copytree(EXAMPLES, tmp_path / "examples"), prefix), merged=False)


def test_the_first_project_of_the_manual_runs(prefix: pathlib.Path, tmp_path: pathlib.Path) -> None:
    (tmp_path / "CMakeLists.txt").write_text(blocks_of("docs/clients/cpp.md", "cmake")[0])
    (tmp_path / "hello.cc").write_text(blocks_of("docs/clients/cpp.md", "cpp")[0])
    program = build_project(tmp_path, prefix) / "hello"
    with Cluster(1) as cluster:
        assert subprocess.check_output([program, cluster.nodes[0].client_url], text=True) == "hello\n"


def test_pkg_config_runs_the_manual(flags: list[str], tmp_path: pathlib.Path) -> None:
    for source in write_merged(tmp_path):
        run("g++", source, "-o", source.with_suffix(""), *flags)
    check_examples(tmp_path)


def test_each_installed_header_finds_its_includes(prefix: pathlib.Path, flags: list[str]) -> None:
    headers = [f"-include{path}" for path in prefix.rglob("*.h")]
    run("g++", "-E", "-xc++", *headers, os.devnull, "-o", os.devnull, *flags)


def test_a_program_may_also_link_the_protos_of_etcd(flags: list[str], tmp_path: pathlib.Path) -> None:
    for name, text in FOREIGN_PROTOS.items():
        (tmp_path / f"{name}.proto").write_text(f'syntax = "proto3"; {text}')
        run("protoc", "--cpp_out=.", f"{name}.proto", cwd=tmp_path)
    (tmp_path / "both.cc").write_text(BESIDE_ETCD)
    run("g++", "both.cc", "rpc.pb.cc", "-o", "both", *flags, cwd=tmp_path)
    with Cluster(1) as cluster:
        printed = subprocess.check_output([tmp_path / "both", cluster.nodes[0].client_url], text=True)
    assert printed == 'rallypoint.mvccpb.KeyValue mvccpb.KeyValue other: "v"'
