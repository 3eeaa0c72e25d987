"""The libraries in the static binary: their versions, their pending updates and their licenses."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from build_support import native
from downloads import output_of

from .refusal import Refusal


@dataclass(frozen=True, order=True)
class Library:
    package: str
    version: str
    source: str
    source_version: str


def find_libraries(root: Path) -> list[Library]:
    """Returns the packages below `root` whose code the linker puts into the binary."""
    fields = "${db:Status-Status} ${Package} ${Version} ${source:Package} ${source:Version}\n"
    query = ["dpkg-query", f"--admindir={root}/var/lib/dpkg", "--show", f"--showformat={fields}"]
    rows = (line.split() for line in output_of(*query, *native.LINKED_PACKAGES.split()).splitlines())
    return sorted({Library(*row[1:]) for row in rows if row[0] == "installed"})


def format_libraries(libraries: Sequence[Library]) -> str:
    rows = [("# package", "version", "source package", "source version")]
    rows += [(library.package, library.version, library.source, library.source_version) for library in libraries]
    return "".join("{:24} {:26} {:16} {}\n".format(*row) for row in rows)


def is_newer(version: str, other: str) -> bool:
    return subprocess.call(["dpkg", "--compare-versions", version, "gt", other]) == 0


def refuse_pending_updates(libraries: Sequence[Library], apt_options: Sequence[str]) -> None:
    """Debian ships many security fixes only with its point releases, so each update of its stable suites counts."""
    if "bookworm-security" not in output_of("apt-get", *apt_options, "indextargets", "--format=$(RELEASE)").split():
        raise Refusal(
            "apt's sources lack the suite bookworm-security, so security updates would go unnoticed; "
            "add that suite below /etc/apt, or build in a Debian 12 container"
        )
    newest = {library.package: library.version for library in libraries}
    for line in output_of("apt-cache", *apt_options, "madison", *newest).splitlines():
        package, version, _ = (column.strip() for column in line.split("|"))
        if is_newer(version, newest[package]):
            newest[package] = version
    if outdated := [library for library in libraries if newest[library.package] != library.version]:
        updates = "".join(f"  {old.package} {old.version} -> {newest[old.package]}\n" for old in outdated)
        names = " ".join(old.package for old in outdated)
        raise Refusal(
            f"the binary would contain libraries for which Debian has a security or stable update:\n{updates}"
            f"Install the updates as root, and run this again:\n  apt-get update && apt-get install {names}"
        )


def read_licenses() -> dict[str, bytes]:
    """Returns the license texts by file name. They are the same for all architectures, and the wheel has them too."""
    with tempfile.TemporaryDirectory() as scratch:
        native.copy_licenses(Path(scratch) / "licenses")
        return {path.name: path.read_bytes() for path in Path(scratch).glob("licenses/*")}
