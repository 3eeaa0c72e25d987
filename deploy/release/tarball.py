"""The tar archive, which serves any Linux, and the archive of its debug symbols."""

from __future__ import annotations

import os
import re
from pathlib import Path

from downloads import REPOSITORY

from .archives import File, Link, Tree, compress, make_tar, with_folders
from .binary import Binary
from .image import ETCD_NAMES, list_etcds_paths
from .libraries import read_licenses

LOCAL_LINK = re.compile(r"(?P<mark>!?)\[(?P<text>[^\]]*)\]\((?P<path>[\w./-]+)(?P<anchor>#[^)]*)?\)")
README = b"""# Rallypoint

A replicated key-value store that replaces etcd, and a rendezvous service for torchrun.

`./rallypoint` starts one member on this machine, and `./rallypoint --help` lists the options.
[Install a cluster](manual/operations/install.md), or see the [other pages of the manual](manual/README.md).
Put the folder `etcd-names` into `PATH` for scripts that call `etcd`, `etcdctl` or `etcdutl`.
"""


def read_manuals() -> dict[str, bytes]:
    """Returns the pages of docs/ and the files that they link to. A link to any other file becomes plain text."""
    root = REPOSITORY.resolve()
    places = {path: f"manual/{path.relative_to(root / 'docs')}" for path in root.glob("docs/**/*.md")}
    for manual in list(places):
        for link in LOCAL_LINK.finditer(manual.read_text("utf-8")):
            target = (manual.parent / link["path"]).resolve()
            if target.is_file():
                places.setdefault(target, f"manual/source/{target.relative_to(root)}")

    def read(path: Path) -> bytes:
        def relink(link: re.Match[str]) -> str:
            place = places.get((path.parent / link["path"]).resolve())
            if place is None:
                return link["text"]
            target = os.path.relpath(place, os.path.dirname(places[path]))
            return f"{link['mark']}[{link['text']}]({target}{link['anchor'] or ''})"

        return LOCAL_LINK.sub(relink, path.read_text("utf-8")).encode() if path.suffix == ".md" else path.read_bytes()

    return {place: read(path) for path, place in places.items()}


def read_documents(library_list: str) -> dict[str, File]:
    """Returns the files that the Debian package has too."""
    manuals = read_manuals()
    licenses = {f"licenses/{name}": text for name, text in read_licenses().items()}
    return {path: File(text) for path, text in {**manuals, **licenses, "libraries.txt": library_list.encode()}.items()}


def make_tarball(binary: Binary, library_list: str, time: int) -> bytes:
    files: Tree = {
        "rallypoint": File(binary.path.read_bytes(), 0o755),
        "rallypoint.service": File((REPOSITORY / "deploy" / "rallypoint.service").read_bytes()),
        "README.md": File(README),
        "LICENSE": File((REPOSITORY / "LICENSE").read_bytes()),
        "completions/rallypoint.bash": File(binary.completion("bash")),
        "completions/_rallypoint": File(binary.completion("zsh")),
        "completions/rallypoint.fish": File(binary.completion("fish")),
        **{f"etcd-names/{name}": Link("../rallypoint") for name in ETCD_NAMES},
        "image-paths.tar": File(make_tar(with_folders(list_etcds_paths()), time)),  # For deploy/Containerfile.
        **read_documents(library_list),
    }
    return compress(make_tar(with_folders({f"{binary.stem}/{path}": file for path, file in files.items()}), time))


def make_symbols(binary: Binary, symbols: Path, time: int) -> bytes:
    """The file unpacks beside the binary, where gdb and perf look for it."""
    return compress(make_tar(with_folders({f"{binary.stem}/{symbols.name}": File(symbols.read_bytes())}), time))
