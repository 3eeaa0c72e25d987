"""Reads what a build with deploy/conda-env has recorded about its environment."""

from __future__ import annotations

import json
import re
import shutil
import sys
from pathlib import Path

# The binaries contain code from the headers of these packages.
_HEADER_PACKAGES = ("cli11", "fmt", "libboost-headers", "spdlog")


def find_environment(build: Path) -> Path | None:
    """Returns the prefix of the environment, or None for another kind of build."""
    cache = build / "CMakeCache.txt"
    found = (
        re.search(r"(?m)^RALLY_CONDA_BUILD:\w+=(.+)$", cache.read_text(errors="replace")) if cache.is_file() else None
    )
    return Path(found[1]) if found else None


def copy_licenses(prefix: Path, libraries: set[str], destination: Path) -> None:
    """Lists the packages that these library files come from, and copies their licenses from the package cache."""
    destination.mkdir()
    files = {f"lib/{name}" for name in libraries}
    lines = []
    for path in sorted(prefix.glob("conda-meta/*.json")):
        package = json.loads(path.read_bytes())
        name = package["name"]
        if name not in _HEADER_PACKAGES and files.isdisjoint(package["files"]):
            continue
        lines.append(f"{name} {package['version']}: {package.get('license', 'unknown')}\n")
        cached = Path(package.get("extracted_package_dir") or prefix)
        texts = [folder for folder in (cached / "info/licenses", cached / "share/licenses") if folder.is_dir()]
        if texts:
            shutil.copytree(texts[0], destination / name)
        else:
            print(f"warning: the license of {name} is missing; add it before you distribute the wheel", file=sys.stderr)
    (destination / "packages.txt").write_text("".join(lines))
