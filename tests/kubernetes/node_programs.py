"""Fetches Kubernetes, Helm and a container runtime into build/kubernetes. Nothing is installed on the machine.

Run as a program, it prints the variables that tests/kubernetes/node needs: `eval "$(python3 tests/kubernetes/node_programs.py)"`.
"""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
PROGRAMS = TOP / "build" / "kubernetes"


def fetch_group(group: str, fetch: Callable[[Path, list[str]], None]) -> Path:
    """Returns the folder of a group of deploy/packages.txt, which is fetched again when the group changes."""
    rows = (line.split() for line in (TOP / "deploy" / "packages.txt").read_text().splitlines())
    names = [row[1] for row in rows if row and row[0] == group]
    folder, stamp = PROGRAMS / group, PROGRAMS / group / ".packages"
    if not stamp.exists() or stamp.read_text().split() != names:
        shutil.rmtree(folder, ignore_errors=True)
        PROGRAMS.mkdir(parents=True, exist_ok=True)
        fetch(folder, names)
        stamp.write_text("\n".join(names))
    return folder


def create_environment(folder: Path, names: list[str]) -> None:
    command = ["micromamba", "create", "-y", "-q", "-p", str(folder), "-c", "conda-forge", *names]
    subprocess.run(command, check=True, stdout=sys.stderr)


def unpack_packages(folder: Path, names: list[str]) -> None:
    """Installing them would start containerd as a service of the machine."""
    (folder / "wrappers").mkdir(parents=True)
    subprocess.run(["apt-get", "-qq", "download", *names], cwd=folder, check=True, stdout=sys.stderr)
    for archive in folder.glob("*.deb"):
        subprocess.run(["dpkg-deb", "-x", archive, folder], check=True)
        archive.unlink()
    extensions = next(folder.glob("usr/lib/*/xtables"))
    for name in ("iptables", "iptables-save", "iptables-restore"):
        variables = [f"LD_LIBRARY_PATH={extensions.parent}", f"XTABLES_LIBDIR={extensions}"]
        command = shlex.join(["env", *variables, f"{folder}/usr/sbin/xtables-nft-multi", name])
        (folder / "wrappers" / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (folder / "wrappers" / name).chmod(0o755)


def fetch_helm() -> Path:
    return fetch_group("conda-helm", create_environment) / "bin" / "helm"


def fetch_for_node() -> dict[str, str]:
    """Returns the variables with which the node finds its programs."""
    debian = fetch_group("root-kubernetes", unpack_packages)
    conda = fetch_group("conda-kubernetes", create_environment)
    folders = [fetch_helm().parent, conda / "bin", debian / "wrappers", debian / "usr/bin", debian / "usr/sbin"]
    return {"PATH": ":".join([*map(str, folders), os.environ["PATH"]]), "CNI_DIR": str(debian / "usr/lib/cni")}


if __name__ == "__main__":
    for variable, value in fetch_for_node().items():
        print(f"export {variable}={shlex.quote(value)}")
