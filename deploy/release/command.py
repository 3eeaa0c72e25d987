"""The command line of deploy/package, and the order of its steps."""

from __future__ import annotations

import argparse
import hashlib
import os
import platform
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from downloads import DEBIAN_ARCHITECTURES, REPOSITORY, run

from . import chart, deb, image, tarball, wheel
from .binary import Binary, prepare_binary
from .libraries import format_libraries
from .refusal import Refusal
from .server import build_server

ARTIFACTS = ("tar", "deb", *image.VARIANTS, "chart", "wheel")
ARCHITECTURES = {"x86_64": "x86_64", "x86-64": "x86_64", "amd64": "x86_64", "aarch64": "aarch64", "arm64": "aarch64"}
CHECKSUMS = "SHA256SUMS"
TIME_WITHOUT_GIT = 1_700_000_000


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="deploy/package",
        description="Builds the files of a release, on Debian 12 for x86-64. See docs/operations/install.md.",
        epilog="CMAKE_BUILD_PARALLEL_LEVEL limits the jobs. SOURCE_DATE_EPOCH replaces the commit's time in archives.",
    )
    add = parser.add_argument
    add("artifacts", nargs="*", metavar="ARTIFACT", help=f"any of {', '.join(ARTIFACTS)}; the default is all")
    add("--architecture", choices=ARCHITECTURES, metavar="NAME", help="x86_64, which is the default, or aarch64")
    add("--binary", type=Path, metavar="FILE", help="pack this static server; its libraries are not checked")
    name_help = "default: %(default)s:VERSION; image-etcd, which runs as root, appends -etcd to the tag"
    add("--image-name", metavar="NAME[:TAG]", default=image.DEFAULT_REPOSITORY, help=name_help)
    add("--output", type=Path, metavar="FOLDER", default=REPOSITORY / "build/packages", help="default: build/packages")
    arguments = parser.parse_intermixed_args()
    if unknown := [name for name in arguments.artifacts if name not in ARTIFACTS]:
        parser.error(f"there is no artifact '{unknown[0]}'; choose from {', '.join(ARTIFACTS)}")
    arguments.artifacts = set(arguments.artifacts or ARTIFACTS)
    arguments.architecture = ARCHITECTURES.get(arguments.architecture)
    return arguments


def time_of_files() -> int:
    if given := os.environ.get("SOURCE_DATE_EPOCH"):
        if not re.fullmatch("[0-9]{1,10}", given):
            raise Refusal(f"SOURCE_DATE_EPOCH is '{given}'; set it to a number of seconds since 1970, or unset it")
        return int(given)
    if (REPOSITORY / ".git").exists():
        try:
            return int(subprocess.check_output(["git", "log", "-1", "--format=%ct"], cwd=REPOSITORY))
        except (OSError, subprocess.CalledProcessError):
            pass
    return TIME_WITHOUT_GIT


def prepare_compiling(arguments: argparse.Namespace) -> None:
    system = platform.freedesktop_os_release()
    # A member refuses the data of a newer RocksDB, so all releases link the same one.
    if (system["ID"], system.get("VERSION_ID"), platform.machine()) != ("debian", "12", "x86_64"):
        raise Refusal(
            f"releases are compiled on Debian 12 for x86_64, and this is {system['PRETTY_NAME']} for "
            f"{platform.machine()}; use a container of debian:12, or pack your own build: "
            "deploy/package tar deb image image-etcd chart --binary build/release/rallypoint"
        )
    groups = ["build"]
    if "wheel" in arguments.artifacts or arguments.architecture == "aarch64":
        groups += ["wheel", "portable"]
    run(REPOSITORY / "deploy" / "install-packages", *groups)


def describe_build(binary: Binary) -> str:
    labels = {"commit": "Commit", "openssl_version": "OpenSSL", "rocksdb_version": "RocksDB"}
    facts = "".join(f"# {label}: {binary.build[key]}\n" for key, label in labels.items() if key in binary.build)
    return f"# The libraries in Rallypoint {binary.version} for {binary.architecture}.\n{facts}"


def make_files(arguments: argparse.Namespace, scratch: Path) -> Iterator[tuple[str, bytes]]:
    """Yields the name and the content of each file."""
    chosen, time = arguments.artifacts, time_of_files()
    image.split_name(arguments.image_name)
    if chosen != {"chart"}:
        if "wheel" in chosen or not arguments.binary:
            prepare_compiling(arguments)
        wheel_sources = wheel.fetch_sources(arguments.architecture or "x86_64") if "wheel" in chosen else ""
        if arguments.binary:
            program, table = arguments.binary, "# The binary was given with --binary, so its packages are unknown.\n"
        else:
            program, libraries = build_server(arguments.architecture or "x86_64")
            table = format_libraries(libraries)
        binary = prepare_binary(program, scratch)
        if arguments.architecture not in (None, binary.architecture):
            raise Refusal(f"{program} is for {binary.architecture}; leave out --architecture, or give another binary")
        yield from pack_binary(arguments, binary, describe_build(binary) + table, wheel_sources, time)
    if "chart" in chosen:
        yield f"rallypoint-{chart.chart_version()}.tgz", chart.make_chart(time)


def pack_binary(
    arguments: argparse.Namespace, binary: Binary, library_list: str, wheel_sources: str, time: int
) -> Iterator[tuple[str, bytes]]:
    if "wheel" in arguments.artifacts:
        yield wheel.make_wheel(binary, time)
    if "tar" in arguments.artifacts:
        yield f"{binary.stem}.tar.gz", tarball.make_tarball(binary, library_list, time)
        if binary.symbols:
            yield f"{binary.stem}.debug.tar.gz", tarball.make_symbols(binary, binary.symbols, time)
    if "deb" in arguments.artifacts:
        name = f"rallypoint_{binary.version}_{DEBIAN_ARCHITECTURES[binary.architecture]}.deb"
        yield name, deb.make_deb(binary, library_list, time)
    for artifact, variant in image.VARIANTS.items():
        if artifact in arguments.artifacts:
            name = f"rallypoint-{binary.version}{variant.suffix}-linux-{binary.architecture}.oci.tar"
            yield name, image.make_image(binary, arguments.image_name, variant, time)
    yield f"{binary.stem}.libraries.txt", (library_list + wheel_sources).encode()


def write_file(path: Path, content: bytes) -> None:
    """An interrupted run leaves no file that looks complete."""
    partial = path.with_name(f".{path.name}.partial")
    partial.write_bytes(content)
    partial.replace(path)
    print(f"{len(content) / 1e6:5.1f} MB  {path}", flush=True)


def list_checksums(folder: Path) -> bytes:
    """Covers the files of earlier runs too, such as those for the other architecture."""
    paths = sorted(path for path in folder.glob("rallypoint[-_][0-9]*") if path.is_file())
    return "".join(f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in paths).encode()


def main() -> None:
    arguments = parse_arguments()
    try:
        arguments.output.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory() as scratch:
            files = list(make_files(arguments, Path(scratch)))
        for name, content in files:
            write_file(arguments.output / name, content)
        write_file(arguments.output / CHECKSUMS, list_checksums(arguments.output))
    except (Refusal, OSError) as error:
        sys.exit(f"deploy/package: {error}")
    except subprocess.CalledProcessError as error:
        sys.exit(f"deploy/package: this command failed for the reason above: {' '.join(map(str, error.cmd))}")
    except KeyboardInterrupt:
        sys.exit(130)
