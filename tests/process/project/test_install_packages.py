"""deploy/install-packages and the commands that call it, on made-up systems: an os-release file, and stand-ins for apt."""

import os
import pathlib
import shutil
import subprocess

import pytest
from cluster import REPOSITORY

DEBIAN_12 = 'PRETTY_NAME="Debian GNU/Linux 12 (bookworm)"\nID=debian\nVERSION_ID="12"\n'
DEBIAN_13 = 'PRETTY_NAME="Debian GNU/Linux 13 (trixie)"\nID=debian\nVERSION_ID="13"\n'
UBUNTU_22 = 'PRETTY_NAME="Ubuntu 22.04.4 LTS"\nID=ubuntu\nID_LIKE=debian\nVERSION_ID="22.04"\nUBUNTU_CODENAME=jammy\n'
UBUNTU_24 = 'PRETTY_NAME="Ubuntu 24.04.1 LTS"\nID=ubuntu\nID_LIKE=debian\nVERSION_ID="24.04"\nUBUNTU_CODENAME=noble\n'

pytestmark = pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg to compare versions")

# apt knows nothing before its first update. Then it offers version 1 of each package, unless the file `offered` names another.
STAND_INS = {
    "id": "echo 0",
    "c++": "echo 16.2.0",
    "cmake": "echo cmake version 4.4.4",
    "micromamba": "echo micromamba was called; exit 1",
    "dpkg-query": "sed 's/^/installed /' installed",
    "apt-cache": """[ -e lists ] || exit 0
        for name; do
          version=$(awk -v name="$name" '$1 == name {print $2}' offered)
          printf '%s:\\n  Installed: (none)\\n  Candidate: %s\\n' "$name" "${version:-1}"
        done""",
    "apt-get": """case $1 in
        indextargets) [ ! -e lists ] || echo Packages ;;
        update) echo update >>lists ;;
        install) for name; do case $name in install | -*) ;; *) echo "$name 9" >>installed ;; esac; done ;;
        esac""",
}


class System:
    def __init__(self, folder: pathlib.Path, release: str, offered: dict[str, str], installed: str = "") -> None:
        self.folder = folder
        (folder / "os-release").write_text(release)
        (folder / "installed").write_text(installed)
        (folder / "offered").write_text("".join(f"{name} {version}\n" for name, version in offered.items()))
        for name, script in STAND_INS.items():
            self.add_program(name, script)

    def add_program(self, name: str, script: str) -> None:
        (self.folder / name).write_text(f"#!/bin/sh\ncd '{self.folder}'\n{script}\n")
        (self.folder / name).chmod(0o755)

    def run(self, command: str, *arguments: str, **variables: str) -> tuple[int, str]:
        environment = {
            "PATH": f"{self.folder}:{os.defpath}",
            "RALLYPOINT_OS_RELEASE": str(self.folder / "os-release"),
            "RALLYPOINT_CONDA_ENV": str(self.folder / "conda-env"),
            "HOME": str(self.folder),
            **variables,
        }
        done = subprocess.run(
            [REPOSITORY / command, *arguments],
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=60,
            start_new_session=True,  # It has no terminal.
            check=False,
        )
        return done.returncode, done.stdout

    def install(self, *groups: str) -> set[str]:
        code, out = self.run("deploy/install-packages", *groups)
        assert code == 0, out
        return {line.split()[0] for line in (self.folder / "installed").read_text().splitlines()}


@pytest.mark.parametrize("command", ["deploy/install-packages", "deploy/quickstart", "tests/run"])
@pytest.mark.parametrize(
    ("release", "reason"),
    [
        ('PRETTY_NAME="Debian GNU/Linux 11"\nID=debian\nVERSION_ID="11"\n', "Debian GNU/Linux 11 is too old"),
        (UBUNTU_22, "Ubuntu 22.04.4 LTS is too old"),
        ("PRETTY_NAME='Mint 21'\nID=linuxmint\nVERSION_ID=21\nUBUNTU_CODENAME=jammy\n", "Mint 21 is too old"),
        ('PRETTY_NAME="Rocky 9"\nID="rocky"\nID_LIKE="rhel centos"\n', "Rocky 9 does not install packages with apt"),
    ],
    ids=["debian-11", "ubuntu-22.04", "mint-21", "rocky-9"],
)
def test_a_system_that_cannot_build_is_sent_to_conda_forge(
    tmp_path: pathlib.Path, command: str, release: str, reason: str
) -> None:
    # Nothing is offered, so a command that fails to refuse still builds nothing.
    code, out = System(tmp_path, release, {"ninja-build": "(none)"}).run(command)
    assert code == 1 and reason in out and "docs/operations/build.md" in out
    assert not (tmp_path / "lists").exists()
    if command == "deploy/install-packages":
        assert "deploy/conda-env" in out and "micromamba" not in out
    else:
        assert out.index("Downloading") < out.index("rocksdb=") < out.index("micromamba was called")


@pytest.mark.parametrize("command", ["deploy/quickstart", "tests/run"])
@pytest.mark.parametrize(
    ("program", "script", "reason"),
    [
        ("c++", "echo 12", "older than GCC 16"),
        ("c++", "exit 127", "older than GCC 16"),
        ("cmake", "echo cmake version 3.31.6", "older than 4.4"),
    ],
    ids=["gcc-12", "no-compiler", "cmake-3.31"],
)
def test_a_system_with_older_tools_is_sent_to_conda_forge(
    tmp_path: pathlib.Path, command: str, program: str, script: str, reason: str
) -> None:
    system = System(tmp_path, DEBIAN_13, {"ninja-build": "(none)"})
    system.add_program(program, script)
    code, out = system.run(command)
    assert code == 1 and out.index(reason) < out.index("gxx=16") < out.index("micromamba was called")


@pytest.mark.parametrize(
    ("sudo", "code"),
    [("true", 0), ("echo Sorry, user a may not run sudo; false", 1), ("echo sudo: a password is required; false", 1)],
)
def test_missing_packages_are_usable_only_if_sudo_would_work(tmp_path: pathlib.Path, sudo: str, code: int) -> None:
    system = System(tmp_path, DEBIAN_13, {})
    system.install("torch")
    system.add_program("id", "echo 1000")
    system.add_program("sudo", sudo)
    assert system.run("deploy/install-packages", "--usable", "torch") == (0, "")
    assert system.run("deploy/install-packages", "--usable", "build")[0] == code
    assert "ninja-build" not in (tmp_path / "installed").read_text()


@pytest.mark.parametrize("command", ["deploy/quickstart", "tests/run"])
@pytest.mark.parametrize(
    ("release", "toolchain", "said"),
    [(DEBIAN_13, "conda", "was called"), (UBUNTU_22, "system", "too old"), (UBUNTU_22, "mamba", "system or conda")],
    ids=["conda", "system", "unknown"],
)
def test_the_user_may_choose(tmp_path: pathlib.Path, command: str, release: str, toolchain: str, said: str) -> None:
    code, out = System(tmp_path, release, {"ninja-build": "(none)"}).run(command, RALLYPOINT_TOOLCHAIN=toolchain)
    assert code != 0 and said in out and ("Downloading" in out) == (toolchain == "conda")


def test_an_environment_stays_if_its_replacement_cannot_be_fetched(tmp_path: pathlib.Path) -> None:
    record = tmp_path / "conda-env/conda-build/.fetched"
    record.parent.mkdir(parents=True)
    record.write_text("older versions")
    code, out = System(tmp_path, UBUNTU_22, {}).run("deploy/conda-env", "true")
    assert code == 1 and "micromamba was called" in out and record.read_text() == "older versions"


@pytest.mark.parametrize("getconf", ["echo glibc 2.17", "false"])
def test_nothing_is_downloaded_for_a_c_library_that_cannot_run_it(tmp_path: pathlib.Path, getconf: str) -> None:
    system = System(tmp_path, UBUNTU_22, {})
    system.add_program("getconf", getconf)
    code, out = system.run("deploy/conda-env", "true")
    assert code == 1 and "need glibc 2.28" in out and "Downloading" not in out


@pytest.mark.parametrize("release", [DEBIAN_13, UBUNTU_24, "ID=debian\n", "ID=linuxmint\nUBUNTU_CODENAME=noble\n"])
def test_current_systems_are_accepted(tmp_path: pathlib.Path, release: str) -> None:
    assert System(tmp_path, release, {}).run("deploy/install-packages", "--check-system") == (0, "")


def test_an_old_system_gets_the_packages_that_a_prebuilt_binary_is_tried_with(tmp_path: pathlib.Path) -> None:
    assert "python3-torch" in System(tmp_path, UBUNTU_22, {}).install("torch")


def test_a_boost_that_is_too_old_does_not_count_even_if_it_is_installed(tmp_path: pathlib.Path) -> None:
    offered = {f"libboost-{name}-dev": "(none)" for name in ("json", "url", "url1.83")}
    offered["libboost-dev"] = "1.74.0.3"
    installed = System(tmp_path, DEBIAN_12, offered, installed="libboost-dev 1.74.0.3\n").install("build")
    assert {"libboost1.81-dev", "libboost-json1.81-dev", "libboost-url1.81-dev"} <= installed


def test_a_newer_system_gets_its_own_boost(tmp_path: pathlib.Path) -> None:
    installed = System(tmp_path, DEBIAN_13, {"libboost-dev": "1.83.0.2"}).install("build")
    assert {"libboost-dev", "libboost-json-dev"} <= installed
    assert not [name for name in installed if "1.81" in name]


def test_a_system_without_pytorch_is_complete_and_is_not_updated_again(tmp_path: pathlib.Path) -> None:
    system = System(tmp_path, UBUNTU_24, {"python3-torch": "(none)"})
    assert system.install("torch") == system.install("torch") == {"python3-etcd"}
    assert (tmp_path / "lists").read_text() == "update\n"


def test_pytorch_is_found_although_apt_had_no_lists(tmp_path: pathlib.Path) -> None:
    assert "python3-torch" in System(tmp_path, DEBIAN_13, {}, installed="python3-etcd 1\n").install("torch")


def test_a_package_that_is_not_offered_is_named_and_nothing_is_installed(tmp_path: pathlib.Path) -> None:
    code, out = System(tmp_path, DEBIAN_13, {"clang-tidy-22": "(none)"}).run("deploy/install-packages", "lint")
    assert code == 1 and "13 (trixie) offers no clang-tidy-22" in out.splitlines()[0]
    assert (tmp_path / "installed").read_text() == ""
