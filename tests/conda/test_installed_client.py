"""Another project builds with the installed C++ client, and with the environment's current protobuf and Boost."""

import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from cluster import REPOSITORY, Cluster

# The first uses the light API. The second uses the full one, whose headers include protobuf.
PROGRAMS = ("hello", "calls")


def test_the_examples_build_and_run(binary: str, make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    def run(*command: str | Path) -> str:
        done = subprocess.run(command, check=False, capture_output=True, text=True, cwd=tmp_path)
        assert done.returncode == 0 and "CMake Warning" not in done.stderr, done.stdout + done.stderr
        return done.stdout

    build, prefix = Path(binary).parent, tmp_path / "prefix"
    run("cmake", "--install", build, "--component", "client", "--prefix", prefix)
    shutil.copytree(REPOSITORY / "client" / "examples", tmp_path / "project")
    run("cmake", "-GNinja", "-S", "project", "-B", "build", f"-DCMAKE_PREFIX_PATH={prefix}")
    run("cmake", "--build", "build", "--target", *PROGRAMS)

    libraries = run("ldd", "build/calls")
    assert f"{os.environ['CONDA_PREFIX']}/lib/libprotobuf.so" in libraries
    address = f"127.0.0.1:{make_cluster(1).nodes[0].client_port}"
    assert run("build/hello", address) == "hello\n"
    assert run("build/calls", address)


def test_a_project_with_another_protobuf_is_told_so(binary: str, tmp_path: Path) -> None:
    install = ["cmake", "--install", str(Path(binary).parent), "--component", "client", "--prefix", str(tmp_path)]
    subprocess.run(install, check=True)
    (tmp_path / "CMakeLists.txt").write_text("""
        cmake_minimum_required(VERSION 3.25)
        project(other CXX)
        add_library(protobuf::libprotobuf INTERFACE IMPORTED)
        set(Protobuf_VERSION 3.21.12)
        find_package(rallypoint REQUIRED)
    """)
    configure = ["cmake", "-GNinja", "-S", ".", "-B", "build", f"-DCMAKE_PREFIX_PATH={tmp_path}"]
    done = subprocess.run(configure, check=False, capture_output=True, text=True, cwd=tmp_path)
    assert done.returncode == 1 and "the project has found 3.21.12" in " ".join(done.stderr.split()), done.stderr
