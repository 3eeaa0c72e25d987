"""The server that goes into the packages: checked, stripped, and asked for its version."""

from __future__ import annotations

import json
import platform
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from build_support.platform_tag import read_elf
from downloads import DEBIAN_ARCHITECTURES, run

from .refusal import Refusal


@dataclass(frozen=True)
class Binary:
    path: Path  # The stripped copy.
    symbols: Path | None  # None if the original was stripped already.
    architecture: str
    build: dict[str, str]  # What `version -w json` prints. Release 0.1.0 has only the versions of itself and its API.

    @property
    def version(self) -> str:
        return self.build["version"]

    @property
    def stem(self) -> str:
        return f"rallypoint-{self.version}-linux-{self.architecture}"

    def completion(self, shell: str) -> bytes:
        return ask(self.path, self.architecture, "completion", shell)


def find_program(name: str, group: str) -> str:
    if not (path := shutil.which(name)):
        raise Refusal(f"PATH has no {name}; run 'deploy/install-packages {group}'")
    return path


def ask(path: Path, architecture: str, *arguments: str) -> bytes:
    emulator = [] if architecture == platform.machine() else [find_program(f"qemu-{architecture}-static", "portable")]
    # Variables such as RALLYPOINT_WRITE_OUT would change the answer.
    return subprocess.check_output([*emulator, str(path), *arguments], env={}, stdin=subprocess.DEVNULL, timeout=120)


def prepare_binary(original: Path, scratch: Path) -> Binary:
    advice = "give the program rallypoint of the preset release, or leave out --binary"
    if not original.is_file():
        raise Refusal(f"{original} is not a file; {advice}")
    with original.open("rb") as file:
        if file.read(4) != b"\x7fELF":
            raise Refusal(f"{original} is not a Linux program; {advice}")
    elf = read_elf(original)
    if elf.architecture not in DEBIAN_ARCHITECTURES:
        raise Refusal(f"{original} is for {elf.architecture}, and packages are for x86_64 or aarch64; {advice}")
    if elf.libraries:
        raise Refusal(f"{original} needs {', '.join(elf.libraries)}, and packages bring no libraries; {advice}")

    path, symbols = scratch / "rallypoint", None if elf.stripped else scratch / "rallypoint.debug"
    if symbols:
        objcopy = find_program(f"{elf.architecture}-linux-gnu-objcopy", "build wheel")
        run(objcopy, "--only-keep-debug", original, symbols)
        run(objcopy, "--strip-all", f"--add-gnu-debuglink={symbols}", original, path)
    else:
        shutil.copyfile(original, path)
    path.chmod(0o755)
    try:
        build = json.loads(ask(path, elf.architecture, "version", "--write-out=json"))
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        raise Refusal(f"'{original} version' does not print the version of Rallypoint; {advice}") from error
    return Binary(path, symbols, elf.architecture, build)
