"""The tar archive, which serves any Linux, and the archive of its debug symbols."""

from __future__ import annotations

from pathlib import Path

from downloads import REPOSITORY

from .archives import File, compress, make_tar, with_folders
from .binary import Binary
from .libraries import read_licenses


def read_documents(library_list: str) -> dict[str, File]:
    """Returns the files that the Debian package has too. The manuals link to each other, so they share a folder."""
    manuals = {f"manual/{path.name}": path.read_bytes() for path in REPOSITORY.glob("deploy/*.md")}
    licenses = {f"licenses/{name}": text for name, text in read_licenses().items()}
    return {path: File(text) for path, text in {**manuals, **licenses, "libraries.txt": library_list.encode()}.items()}


def make_tarball(binary: Binary, library_list: str, time: int) -> bytes:
    files = {
        "rallypoint": File(binary.path.read_bytes(), 0o755),
        "rallypoint.service": File((REPOSITORY / "deploy" / "rallypoint.service").read_bytes()),
        "LICENSE": File((REPOSITORY / "LICENSE").read_bytes()),
        "completions/rallypoint.bash": File(binary.completion("bash")),
        "completions/_rallypoint": File(binary.completion("zsh")),
        "completions/rallypoint.fish": File(binary.completion("fish")),
        **read_documents(library_list),
    }
    return compress(make_tar(with_folders({f"{binary.stem}/{path}": file for path, file in files.items()}), time))


def make_symbols(binary: Binary, symbols: Path, time: int) -> bytes:
    """The file unpacks beside the binary, where gdb and perf look for it."""
    return compress(make_tar(with_folders({f"{binary.stem}/{symbols.name}": File(symbols.read_bytes())}), time))
