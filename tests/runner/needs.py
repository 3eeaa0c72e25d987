"""What the checks of tests/parts.cmake may need: how tests/run installs it, and how a check sees that it is missing."""

import dataclasses
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
IS_CONDA = "RALLY_CONDA_TEST" in os.environ  # `deploy/conda-env --test` sets it.
CURRENT_TORCH = TOP / "build/current-torch"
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


def find_torch() -> dict[str, str]:
    """deploy/torch-python makes this environment on a system that offers no PyTorch."""
    if os.environ.get("RALLYPOINT_TORCH_PYTHON") or not (TOP / "build/torch/installed").exists():
        return {}
    return {"RALLYPOINT_TORCH_PYTHON": str(TOP / "build/torch/bin/python")}


def install_plug_in() -> dict[str, str]:
    """PyTorch finds only an installed plug-in. It is installed for each check, so it is never older than its source."""
    python = str(CURRENT_TORCH / "bin/python")
    build = str(Path(os.environ["RALLYPOINT_BINARY"]).resolve().parent)
    options = ["--quiet", "--force-reinstall", "--no-deps", "--no-build-isolation"]
    command = [python, "-m", "pip", "install", *options, str(TOP / "client/python")]
    subprocess.run(command, env={**os.environ, "RALLYPOINT_BUILD": build}, check=True)
    # Without the entry point, the scenarios would pass with our own launcher instead of torchrun.
    variables = {**os.environ, "RALLYPOINT_TORCH_PYTHON": python, "PYTHONPATH": str(TOP / "tests/support")}
    subprocess.run([python, "-c", "import training; assert training.finds_plug_ins()"], env=variables, check=True)
    return {"RALLYPOINT_TORCH_PYTHON": python, "RALLYPOINT_PYTEST_PYTHON": python}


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
    "python": Need("the Python of .python-version", 'python$(cat .python-version) -c ""'),
    "debian": Need("Debian's packages", "false" if IS_CONDA else "true"),
    "chromium": packages("console"),
    "clang": packages("fuzz"),
    "containers": packages("packages"),
    "go": Need("Go 1.27", "deploy/install-packages --check cluster && go -C tests/faults list -m", ("cluster",)),
    "kubernetes-tools": packages("kubernetes"),
    "linters": packages("lint"),
    "s3fs": packages("buckets"),
    "suites": packages("conformance"),
    "npm": Need("npm", "command -v npm", () if shutil.which("npm") else ("npm",)),
    "shells": Need("zsh and fish", groups=("shells",)),
    "haproxy": unpacked("unpack-proxies", "haproxy"),
    "prometheus": unpacked("unpack-monitoring", "prometheus"),
    "etcd": Need(
        "etcd's server", fetch=() if Path("/usr/bin/etcd").exists() else unpacked("unpack-etcd", "etcd").fetch
    ),
    "torch": Need("PyTorch", groups=("torch",), fetch=("deploy/torch-python",), variables=find_torch),
    "current-torch": Need(
        "`deploy/torch-python --current`",
        "test -f build/current-torch/installed",
        fetch=("deploy/torch-python", "--current"),
        variables=install_plug_in,
    ),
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
    NEEDS |= {name: NEEDS["debian"] for name, need in NEEDS.items() if need.groups or need.fetch}
    # The environment has PyTorch and etcd. The tests of a missing shell skip themselves.
    NEEDS |= {name: Need(name) for name in ("torch", "etcd", "shells")}
