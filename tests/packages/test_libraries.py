"""The refusal of libraries with a pending update, on a made-up mirror that the real apt reads."""

import hashlib
import os
import subprocess
from pathlib import Path

import pytest
from build_support.native import LINKED_PACKAGES
from downloads import apt_options, unpack_package
from release.libraries import Library, find_libraries, refuse_pending_updates
from release.refusal import Refusal
from release.server import build_program
from runc_hosts import output

OPENSSL = Library("libssl-dev", "3.0.9-1~deb12u1", "openssl", "3.0.9-1~deb12u1")
ZLIB = Library("zlib1g-dev", "1:1.2.13-1", "zlib", "1:1.2.13-1")


def check(folder: Path, suites: dict[str, dict[str, str] | None]) -> None:
    """Each suite offers these versions of packages. None is a suite that the mirror has lost."""
    for suite, versions in suites.items():
        if versions is None:
            continue
        index = folder / "mirror/dists" / suite / "main/binary-amd64/Packages"
        index.parent.mkdir(parents=True)
        text = "".join(
            f"Package: {name}\nVersion: {version}\nArchitecture: amd64\nFilename: {name}.deb\nSize: 1\n\n"
            for name, version in versions.items()
        )
        index.write_text(text)
        (index.parents[2] / "Release").write_text(
            f"Codename: {suite}\nDate: Sat, 01 Jul 2023 00:00:00 UTC\nComponents: main\nArchitectures: amd64\nSHA256:\n"
            f" {hashlib.sha256(text.encode()).hexdigest()} {len(text)} main/binary-amd64/Packages\n"
        )
    lines = (f"deb [trusted=yes] file:{folder}/mirror {suite} main\n" for suite in suites)
    (folder / "sources.list").write_text("".join(lines))
    refuse_pending_updates([OPENSSL, ZLIB], apt_options("x86_64", "deb", folder, folder / "cache"))


@pytest.mark.parametrize("suite", ["bookworm-security", "bookworm-updates", "bookworm"])
def test_pending_update_is_refused_with_the_command_that_installs_it(tmp_path: Path, suite: str) -> None:
    current = {library.package: library.version for library in (OPENSSL, ZLIB)}
    with pytest.raises(Refusal) as refusal:
        check(tmp_path, {"bookworm": current, "bookworm-security": current, suite: {"libssl-dev": "3.0.22-1~deb12u1"}})
    assert "libssl-dev 3.0.9-1~deb12u1 -> 3.0.22-1~deb12u1" in str(refusal.value)
    assert str(refusal.value).endswith("apt-get update && apt-get install libssl-dev")


def test_older_versions_backports_and_other_packages_are_no_updates(tmp_path: Path) -> None:
    check(
        tmp_path,
        {
            "bookworm": {"libssl-dev": OPENSSL.version, "zlib1g-dev": "2.0-1"},
            "bookworm-security": {"libssl-dev": "3.0.9-1~deb12u1~rc1", "curl": "99"},
            "bookworm-backports": {"libssl-dev": "3.5.0-1~bpo12+1"},
        },
    )


def test_sources_without_the_security_suite_are_refused(tmp_path: Path) -> None:
    with pytest.raises(Refusal, match="lack the suite bookworm-security"):
        check(tmp_path, {"bookworm": {"libssl-dev": OPENSSL.version}})


def test_security_suite_that_cannot_be_read_stops_the_build(tmp_path: Path) -> None:
    with pytest.raises(subprocess.CalledProcessError):
        check(tmp_path, {"bookworm": {"libssl-dev": OPENSSL.version}, "bookworm-security": None})


def test_unpacked_root_lists_only_the_linked_libraries(tmp_path: Path) -> None:
    names = [pattern.replace("*", "81") for pattern in LINKED_PACKAGES.split()]
    (tmp_path / "package/DEBIAN").mkdir(parents=True)
    for name in (*names, "curl"):
        fields = f"Package: {name}\nVersion: 1+b1\nSource: source (1)\nArchitecture: arm64\n"
        (tmp_path / "package/DEBIAN/control").write_text(f"{fields}Maintainer: Test\nDescription: test\n")
        output("dpkg-deb", "-Znone", "--build", tmp_path / "package", tmp_path / f"{name}_1.deb")
        unpack_package(tmp_path / f"{name}_1.deb", tmp_path / "root")
    assert find_libraries(tmp_path / "root") == [Library(name, "1+b1", "source", "1") for name in sorted(names)]


def test_updated_library_is_linked_although_its_file_is_older_than_the_binary(tmp_path: Path) -> None:
    (tmp_path / "CMakeLists.txt").write_text(
        "cmake_minimum_required(VERSION 3.25)\nproject(test NONE)\n"
        "add_custom_command(OUTPUT program COMMAND cp ../library.a program DEPENDS library.a)\n"
        "add_custom_target(rallypoint DEPENDS program)\n"
    )
    build, library = tmp_path / "build", tmp_path / "library.a"
    library.write_text("old")
    output("cmake", "-GNinja", "-S", tmp_path, "-B", build)
    build_program(build, [OPENSSL])
    library.write_text("new")
    os.utime(library, (1, 1))
    build_program(build, [OPENSSL])
    assert (build / "program").read_text() == "old"
    build_program(build, [Library("libssl-dev", "3.0.22-1", "openssl", "3.0.22-1")])
    assert (build / "program").read_text() == "new"
