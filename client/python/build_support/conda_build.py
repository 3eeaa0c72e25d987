"""Reads what a build with deploy/conda-env has recorded about its environment."""

from __future__ import annotations

import json
import re
import shutil
import sys
from pathlib import Path

# The binaries contain code from the headers of these packages.
_HEADER_PACKAGES = ("cli11", "fmt", "libboost-headers", "spdlog")


def read_setting(build: Path, name: str) -> str:
    """Returns a variable of CMake's cache, or an empty text if the folder has none."""
    cache = build / "CMakeCache.txt"
    text = cache.read_text(errors="replace") if cache.is_file() else ""
    return "".join(re.findall(rf"(?m)^{name}:\w+=(.*)$", text))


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
