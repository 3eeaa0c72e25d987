"""Creates an environment from conda-forge on a machine that has Python, but no conda tool. deploy/conda-env calls it.

The system's Python runs this file, so it must work with Python 3.8.
"""

from __future__ import annotations

import argparse
import asyncio
import importlib
import importlib.util
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

# An old pip needs distutils, of which Debian's bare Python has only the first module.
RUN_UNPACKED_PIP = """
import pathlib, runpy, sys
root = pathlib.Path(sys.argv.pop(1))
sys.path[:0] = map(str, root.glob("usr/share/python-wheels/*.whl"))
for folder in root.glob("usr/lib/python3.%d/distutils" % sys.version_info.minor):
    import distutils
    distutils.__path__.append(str(folder))
runpy.run_module("pip", run_name="__main__")
"""


def unpack_debian_pip(packages: list[str], folder: Path) -> None:
    """Debian and Ubuntu split pip from Python. With lists of its own, apt downloads it without root."""
    (folder / "lists/partial").mkdir(parents=True)
    apt = ["apt-get", "-qq", f"-oDir::State::lists={folder}/lists", f"-oDir::Cache={folder}"]
    subprocess.run([*apt, "update"], check=False)  # One broken source does not matter.
    for package in packages:  # Each release has only some of them.
        subprocess.run([*apt, "download", package], cwd=folder, capture_output=True, check=False)
    for archive in folder.glob("*.deb"):
        subprocess.run(["dpkg-deb", "--extract", str(archive), str(folder)], check=True)


def find_pip(debian_packages: list[str], scratch: Path) -> list[str]:
    """Returns a command that runs pip."""
    if importlib.util.find_spec("pip"):
        return [sys.executable, "-m", "pip"]
    venv = scratch / "venv"
    if subprocess.run([sys.executable, "-m", "venv", str(venv)], capture_output=True, check=False).returncode == 0:
        return [str(venv / "bin/python"), "-m", "pip"]
    if shutil.which("apt-get"):
        print(f"{sys.executable} has no pip, so apt downloads one into {scratch}.")
        unpack_debian_pip(debian_packages, scratch)
        if any(scratch.glob("usr/share/python-wheels/pip-*.whl")):
            return [sys.executable, "-c", RUN_UNPACKED_PIP, str(scratch)]
    sys.exit(f"{sys.executable} has no pip. Install pip or micromamba; neither needs root.")


def fetch_rattler(requirement: str, debian_packages: list[str], folder: Path) -> None:
    """Unpacks the wheel, because `pip install` obeys settings that would put it elsewhere."""
    print(f"No conda tool is installed. Downloading {requirement} (20 MB) from PyPI into {folder}.")
    with tempfile.TemporaryDirectory(dir=folder.parent) as name:
        scratch = Path(name)
        options = ["--quiet", "--disable-pip-version-check", "--no-deps", "--only-binary=:all:", "--dest", name]
        command = [*find_pip(debian_packages, scratch), "download", *options, requirement]
        if subprocess.call(command, env={**os.environ, "PIP_REQUIRE_VIRTUALENV": "0"}) != 0:
            sys.exit(f"pip could not download {requirement}.")
        with zipfile.ZipFile(next(scratch.glob("*.whl"))) as wheel:
            wheel.extractall(scratch / "unpacked")
        (scratch / "unpacked").rename(folder)


async def create(prefix: Path, packages: list[str]) -> None:
    rattler = importlib.import_module("rattler")
    alias = os.environ.get("CONDA_CHANNEL_ALIAS")  # conda and mamba read the same variable.
    channel = f"{alias.rstrip('/')}/conda-forge" if alias else "conda-forge"
    records = await rattler.solve([channel], packages, virtual_packages=rattler.VirtualPackage.detect())
    megabytes = sum(record.size or 0 for record in records) // 10**6
    print(f"With their dependencies, these are {len(records)} packages and {megabytes} MB.")
    await rattler.install(records, prefix, show_progress=sys.stderr.isatty())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rattler", required=True, help="the requirement for pip")
    parser.add_argument("--debian-pip", required=True, help="Debian's packages of pip, separated by white space")
    parser.add_argument("prefix", type=Path)
    parser.add_argument("packages", nargs="+")
    options = parser.parse_args()
    folder = options.prefix.parent / options.rattler.replace("==", "-")
    if not folder.exists():
        fetch_rattler(options.rattler, options.debian_pip.split(), folder)
    sys.path.insert(0, str(folder))
    try:
        asyncio.run(create(options.prefix, options.packages))
    except Exception as error:  # noqa: BLE001 (rattler's errors have no common base class)
        sys.exit(f"{type(error).__name__}: {error}")
    os._exit(0)  # rattler's threads may still call into Python, which can crash an interpreter that is finalizing.


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C needs no traceback.
    main()
