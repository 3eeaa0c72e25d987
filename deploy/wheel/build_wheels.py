#!/usr/bin/python3
"""Builds the portable wheels and the sdist on Debian 12 for x86-64. CMAKE_BUILD_PARALLEL_LEVEL limits the jobs."""

from __future__ import annotations

import argparse
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from downloads import CACHE, REPOSITORY, install_tools, make_once, read_group, run, unpack_root, unpack_sources

HERE = Path(__file__).resolve().parent
PACKAGE = REPOSITORY / "client" / "python"
ZIG_TARGETS = {
    "x86_64-glibc": "x86_64-linux-gnu.2.28",
    "aarch64-glibc": "aarch64-linux-gnu.2.28",
    "x86_64-musl": "x86_64-linux-musl",
    "aarch64-musl": "aarch64-linux-musl",
}


def configure(source: Path, folder: Path, **variables: str | Path) -> None:
    run("cmake", "-GNinja", "-S", source, "-B", folder, *(f"-D{name}={value}" for name, value in variables.items()))


def unpack_openssl(architecture: str) -> Path:
    return unpack_root("openssl", architecture, read_group("unpack-wheel"))


def configure_library(target: str) -> Path:
    os.environ.setdefault("ZIG_GLOBAL_CACHE_DIR", str(CACHE / "zig"))
    zig = next(install_tools().glob("lib/*/site-packages/ziglang/zig"))
    sources, openssl = unpack_sources("source-wheel"), unpack_openssl(target.split("-")[0])

    def make(folder: Path) -> None:
        configure(
            HERE,
            folder,
            CMAKE_SYSTEM_NAME="Linux",
            CMAKE_C_COMPILER=f"{zig};cc;--target={ZIG_TARGETS[target]}",
            CMAKE_CXX_COMPILER=f"{zig};c++;--target={ZIG_TARGETS[target]}",
            # A probe that links would make Zig compile its C++ runtime once more.
            CMAKE_TRY_COMPILE_TARGET_TYPE="STATIC_LIBRARY",
            CMAKE_C_COMPILER_ID_TEST_FLAGS_FIRST="-c",
            CMAKE_CXX_COMPILER_ID_TEST_FLAGS_FIRST="-c",
            SOURCE_PACKAGES=sources,
            OPENSSL_PACKAGE=openssl,
        )

    # Unpacked files keep their old dates, so the build would not notice a new version of them.
    return make_once(f"library-{target}", [(folder / ".inputs").read_text() for folder in (sources, openssl)], make)


def server_root(architecture: str) -> Path:
    """Returns the folder below which the server's libraries are installed."""
    if architecture == "x86_64":
        return Path("/")
    return unpack_root("libraries", architecture, [name for name in read_group("build") if name.startswith("lib")])


def fetch_gcc_runtime(architecture: str) -> Path:
    """Returns the folder with GCC's libstdc++ and libgcc. They come from conda-forge, because Debian's lack C++23."""
    names = read_group(f"conda-{architecture}")
    options = ["--rattler", *read_group("pypi-rattler"), "--debian-pip", " ".join(read_group("unpack-pip"))]

    def make(folder: Path) -> None:
        run(sys.executable, REPOSITORY / "deploy" / "conda" / "create_environment.py", *options, folder, *names)

    return next(make_once(f"gcc-{architecture}", names, make).glob("lib/gcc/*/*"))


def configure_server(architecture: str) -> Path:
    """The server is linked statically, so one build serves glibc and musl."""
    if architecture == "x86_64":
        run("cmake", "--preset", "release", "-DRALLY_STATIC=ON", cwd=REPOSITORY)
        return REPOSITORY / "build" / "release"
    folder = CACHE / f"server-{architecture}"
    configure(
        REPOSITORY,
        folder,
        CMAKE_TOOLCHAIN_FILE=HERE / f"{architecture}.cmake",
        CMAKE_SYSROOT=server_root(architecture),
        CMAKE_CXX_FLAGS=f"-O2 -g1 --gcc-install-dir={shlex.quote(str(fetch_gcc_runtime(architecture)))}",
        RALLY_UNITY="ON",
        RALLY_STATIC="ON",
    )
    return folder


def build_wheel(target: str, server: Path | None, output: Path) -> None:
    architecture, library_build = target.split("-")[0], configure_library(target)
    run("cmake", "--build", library_build)
    if server is None:
        server = configure_server(architecture) / "rallypoint"
        run("cmake", "--build", server.parent, "--target", "rallypoint")
    with tempfile.TemporaryDirectory() as scratch:
        # The package's own build can strip only programs for this machine.
        run(f"{architecture}-linux-gnu-strip", "-o", Path(scratch) / "rallypoint", server)
        shutil.copy(library_build / "librallypoint_c.so", scratch)
        # Setuptools would also pack what earlier builds have left in the package's folder.
        source = Path(scratch) / "python"
        shutil.copytree(PACKAGE, source, ignore=shutil.ignore_patterns("build", "_lib", "*.egg-info"))
        frontend = install_tools() / "bin" / "pyproject-build"
        run("env", f"RALLYPOINT_BUILD={scratch}", frontend, "--wheel", "--outdir", scratch, source)
        wheel = next(Path(scratch).glob("*.whl"))
        # pip could prefer an earlier build of this version and target that has another tag.
        for earlier in output.glob(re.sub(r"linux_\d+_\d+_", "linux_*_", wheel.name)):
            earlier.unlink()
        output.mkdir(parents=True, exist_ok=True)
        shutil.copy(wheel, output)


def main() -> None:
    known = [*ZIG_TARGETS, "sdist"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("targets", nargs="*", metavar="TARGET", help=f"any of {', '.join(known)}; the default is all")
    parser.add_argument("--output", type=Path, default=CACHE / "dist", help="the default is build/wheels/dist")
    parser.add_argument("--server", type=Path, help="pack this static server instead of building one")
    arguments = parser.parse_intermixed_args()
    if unknown := [target for target in arguments.targets if target not in known]:
        parser.error(f"there is no target {unknown[0]}; choose from {', '.join(known)}")
    if arguments.server and not arguments.server.is_file():
        parser.error(f"--server: {arguments.server} is not a file")
    if platform.machine() != "x86_64":
        parser.error("this needs an x86-64 machine; 'pip wheel ./client/python' builds a wheel for this one")
    run(REPOSITORY / "deploy" / "install-packages", "build", "wheel")
    for target in arguments.targets or known:
        if target == "sdist":
            run(install_tools() / "bin" / "pyproject-build", "--sdist", "--outdir", arguments.output, PACKAGE)
        else:
            build_wheel(target, arguments.server, arguments.output)
    for path in sorted(arguments.output.glob("rallypoint-*")):
        print(f"{path.stat().st_size / 1e6:5.1f} MB  {path}")


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as error:
        sys.exit(f"build_wheels.py: this command failed for the reason above: {' '.join(map(str, error.cmd))}")
