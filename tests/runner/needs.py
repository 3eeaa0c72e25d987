"""What the checks of tests/parts.cmake may need: how tests/run installs it, and how a check sees that it is missing."""

import dataclasses
import importlib.util
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
IS_CONDA = "RALLY_CONDA_TEST" in os.environ  # `deploy/conda-env --test` sets it.
LAST_RELEASE = (TOP / "tests/released/last_release.txt").read_text().strip()
RELEASED_BINARY = TOP / f"build/release-{LAST_RELEASE}/build/release/rallypoint"


@dataclasses.dataclass(frozen=True)
class Need:
    text: str  # It completes the sentence "It needs ...".
    # A check is skipped unless this shell command succeeds. Without one, only single tests skip themselves.
    probe: str = "true"
    groups: tuple[str, ...] = ()  # tests/run installs these groups of deploy/packages.txt,
    fetch: tuple[str, ...] = ()  # and then runs this command.
    variables: Callable[[], dict[str, str]] = dict  # It runs just before the check, which gets the result.

    def is_met(self) -> bool:
        return subprocess.run(self.probe, shell=True, cwd=TOP, capture_output=True, check=False).returncode == 0

    def is_out_of_reach(self) -> bool:
        return not self.groups and not self.fetch and not self.is_met()


def packages(group: str) -> Need:
    return Need(f"`deploy/install-packages {group}`", f"deploy/install-packages --check {group}", (group,))


def unpacked(group: str, name: str) -> Need:
    command = ("tests/support/unpack-packages", group, name)
    return Need(f"`{' '.join(command)}`", f"test -d build/{name}", fetch=command)


def output_of(*command: str) -> str:
    return subprocess.check_output(command, cwd=TOP, text=True).strip()


def find_torch() -> dict[str, str]:
    """A system that offers no PyTorch takes that of the plug-in's tests."""
    if os.environ.get("RALLYPOINT_TORCH_PYTHON") or importlib.util.find_spec("torch"):
        return {}
    return {"RALLYPOINT_TORCH_PYTHON": output_of("deploy/torch-python")}


def plug_in(folder: str, *options: str, runs_pytest: bool = True) -> Need:
    """PyTorch finds only an installed plug-in. Each check brings it up to date."""
    command = ("deploy/torch-python", *options)

    def install() -> dict[str, str]:
        rows = map(str.split, (TOP / "deploy/packages.txt").read_text().splitlines())
        tools = [row[1] for row in rows if row[:1] == ["pypi-tests"]]
        build = os.path.dirname(os.path.realpath(os.environ["RALLYPOINT_BINARY"]))
        output_of("deploy/plug-in-env", folder, output_of(*command), build, *tools)
        python = str(TOP / folder / "bin/python")
        return {"RALLYPOINT_TORCH_PYTHON": python} | ({"RALLYPOINT_PYTEST_PYTHON": python} if runs_pytest else {})

    return Need(f"`{' '.join(command)}`", fetch=command, variables=install)


def find_last_release() -> dict[str, str]:
    return {"RALLYPOINT_RELEASED_BINARY": os.environ.get("RALLYPOINT_RELEASED_BINARY") or str(RELEASED_BINARY)}


def find_static_binary() -> dict[str, str]:
    path = TOP / (os.environ.get("RALLYPOINT_BINARY") or "build/release/rallypoint")
    return {"RALLYPOINT_STATIC_BINARY": str(path) if path.exists() else ""}


NEEDS = {
    "namespaces": Need("root and namespaces", "[ $(id -u) = 0 ] && unshare --net --pid --fork --mount-proc true"),
    "cgroups": Need("cgroup namespaces", "unshare --cgroup true"),
    "fuse": Need("/dev/fuse", "test -c /dev/fuse"),
    "tun": Need("/dev/net/tun", "test -c /dev/net/tun"),
    "micromamba": Need("micromamba", "command -v micromamba"),
    "debian": Need("Debian's packages", "false" if IS_CONDA else "true"),
    "chromium": packages("console"),
    "clang": packages("fuzz"),
    "containers": packages("packages"),
    "go": Need("Go 1.27", "deploy/install-packages --check cluster && go -C tests/faults list -m", ("cluster",)),
    "kubernetes-tools": packages("kubernetes"),
    "clang-tidy": packages("tidy"),
    "s3fs": packages("buckets"),
    "suites": packages("conformance"),
    "npm": Need("npm", "command -v npm", () if shutil.which("npm") else ("npm",)),
    "shells": Need("zsh and fish", groups=("shells",)),
    "haproxy": unpacked("unpack-proxies", "haproxy"),
    "prometheus": unpacked("unpack-monitoring", "prometheus"),
    "etcd": Need(
        "etcd's server", fetch=() if Path("/usr/bin/etcd").exists() else unpacked("unpack-etcd", "etcd").fetch
    ),
    "torch": Need("the system's PyTorch", groups=("torch",), variables=find_torch),
    "plug-in": plug_in("build/test-env"),
    "plug-in-for-agents": plug_in("build/test-env", runs_pytest=False),  # The tests themselves need Debian's modules.
    "oldest-plug-in": plug_in("build/oldest-test-env", "--oldest"),
    "last-release": Need(
        "`tests/released/build-last-release`",
        f'test -x "${{RALLYPOINT_RELEASED_BINARY:-{RELEASED_BINARY.relative_to(TOP)}}}"',
        fetch=("tests/released/build-last-release",),
        variables=find_last_release,
    ),
    # tests/run builds the product for this one. Checks of other presets use its C library or its static server.
    "release": Need("the release build"),
    "static-binary": Need("a static server", variables=find_static_binary),
}
if IS_CONDA:
    NEEDS |= {
        name: NEEDS["debian"] for name, need in NEEDS.items() if (need.groups or need.fetch) and "plug-in" not in name
    }
    # The environment has PyTorch and etcd. The tests of a missing shell skip themselves.
    NEEDS |= {name: Need(name) for name in ("torch", "etcd", "shells")}
