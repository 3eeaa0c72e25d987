"""Builds the wheel from the source and the binaries under test."""

import os
import pathlib
import shutil
import subprocess
import sys

from cluster import REPOSITORY, find_binary


def build_wheel(folder: pathlib.Path) -> pathlib.Path:
    source = folder / "repository" / "client" / "python"  # so that nothing is left in the work tree
    ignored = shutil.ignore_patterns("__pycache__", "build", "_lib", "*.egg-info")
    shutil.copytree(REPOSITORY / "client" / "python", source, ignore=ignored)
    command = [
        sys.executable,
        "-m",
        "pip",
        "wheel",
        "-q",
        "--no-deps",
        "--no-build-isolation",
        "-w",
        folder,
        source,
    ]
    environment = {**os.environ, "RALLYPOINT_BUILD": str(pathlib.Path(find_binary()).parent)}
    subprocess.run(command, check=True, env=environment, stdin=subprocess.DEVNULL)
    return next(folder.glob("*.whl"))
