"""Derives a wheel's platform tag (PEP 600, PEP 656) from what its ELF files require of the system."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

_ARCHITECTURES = {"Advanced Micro Devices X86-64": "x86_64", "AArch64": "aarch64"}
# Below 2.34, auditwheel has policies only for these versions of glibc, so others are rounded up.
_POLICY_MINORS = (17, 24, 26, 27, 28, 31, 34)
# A manylinux tag also promises a C++ runtime. These pairs from auditwheel's policy are (the newest version of the
# runtime's symbols, the first glibc 2.N whose distributions all have it).
_RUNTIME_VERSIONS = {
    "GLIBCXX_3.4.": ((19, 17), (22, 24), (24, 27), (28, 31), (29, 34), (30, 35), (33, 39)),
    "CXXABI_1.3.": ((7, 17), (10, 24), (11, 27), (12, 31), (13, 34), (15, 39)),
}


@dataclass(frozen=True)
class Elf:
    architecture: str
    libraries: frozenset[str]  # the shared libraries that the file needs
    versions: frozenset[str]  # the symbol versions that it needs, such as GLIBC_2.28
    stripped: bool


def read_elf(path: Path) -> Elf:
    """Reads a file of any architecture."""
    command = ["readelf", "--wide", "--file-header", "--sections", "--dynamic", "--version-info", str(path)]
    text = subprocess.check_output(command, text=True, env={**os.environ, "LC_ALL": "C"})
    return Elf(
        architecture=_ARCHITECTURES.get(re.findall(r"Machine: +(.*)", text)[0], os.uname().machine),
        libraries=frozenset(re.findall(r"\(NEEDED\).*\[(.*)\]", text)),
        versions=frozenset(re.findall(r"Name: (\S+) +Flags:", text)),
        stripped=".symtab" not in text,
    )


def _find_glibc_minor(version: str) -> int | None:
    """Returns the first glibc 2.N whose distributions have this symbol version, or None if that is unknown."""
    if version == "GLIBC_ABI_DT_RELR":
        return 36
    if version.startswith("GLIBC_"):
        return int(version.split(".")[1]) if version.startswith("GLIBC_2.") else None
    for prefix, steps in _RUNTIME_VERSIONS.items():
        if version.startswith(prefix):
            return next((minor for newest, minor in steps if int(version[len(prefix) :]) <= newest), None)
    return 0


def derive_tag(paths: Iterable[Path]) -> str:
    """Returns the most widely installable tag for these files, which must have one architecture."""
    files = [read_elf(path) for path in paths]
    architecture = files[0].architecture
    if any(name.startswith("librocksdb") for file in files for name in file.libraries):
        return f"linux_{architecture}"  # The server is not static, so its libraries decide where it runs.
    if any(name == "libc.so" or name.startswith("libc.musl-") for file in files for name in file.libraries):
        return f"musllinux_1_2_{architecture}"  # musl's symbols have no versions
    minors = {_find_glibc_minor(version) for file in files for version in file.versions}
    if None in minors:
        return f"linux_{architecture}"
    needed = max(filter(None, minors), default=0)
    return f"manylinux_2_{next((minor for minor in _POLICY_MINORS if minor >= needed), needed)}_{architecture}"
