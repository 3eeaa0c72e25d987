"""deploy/toolchain, deploy/install-packages and the commands that call them, on systems with stand-ins for apt."""

import os
import pathlib
import shutil
import subprocess

import pytest
from cluster import REPOSITORY

OLD_BOOST = {"libboost-dev": "1.74.0.3", "libboost1.81-dev": "(none)"}  # as in Ubuntu 22.04 and Debian 11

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
    def __init__(self, folder: pathlib.Path, offered: dict[str, str], installed: str = "") -> None:
        self.folder = folder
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


@pytest.mark.parametrize("command", ["deploy/quickstart", "tests/run"])
def test_a_system_with_older_libraries_is_sent_to_conda_forge(tmp_path: pathlib.Path, command: str) -> None:
    code, out = System(tmp_path, OLD_BOOST).run(command)
    assert code == 1 and out.index("offers no libboost-dev>=1.81") < out.index("rocksdb=") < out.index("was called")
    assert (tmp_path / "installed").read_text() == ""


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
    system = System(tmp_path, {"ninja-build": "(none)"})
    system.add_program(program, script)
    code, out = system.run(command)
    assert code == 1 and out.index(reason) < out.index("gxx=16") < out.index("micromamba was called")


@pytest.mark.parametrize(
    ("sudo", "answer"),
    [
        ('case $1 in -*) ;; *) exec "$@" ;; esac', "system"),
        ('case $1 in -n) false ;; -*) ;; *) exec "$@" ;; esac', "system"),
        ("echo sudo: a password is required; false", "conda"),
        ('[ "$1" = -v ]', "conda"),
    ],
    ids=["no-password", "password", "refused", "only-other-commands"],
)
def test_missing_packages_are_taken_only_if_sudo_works(tmp_path: pathlib.Path, sudo: str, answer: str) -> None:
    system = System(tmp_path, {})
    system.install("torch")
    system.add_program("id", "echo 1000")
    system.add_program("sudo", sudo)
    for group, expected in (("torch", "system"), ("build", answer)):
        code, out = system.run("deploy/toolchain", group)
        assert (code, out.splitlines()[-1]) == (0, expected)
    assert ("ninja-build" in (tmp_path / "installed").read_text()) == (answer == "system")


def test_a_failed_installation_is_an_error_and_no_reason_for_other_tools(tmp_path: pathlib.Path) -> None:
    system = System(tmp_path, {})
    system.add_program("apt-get", STAND_INS["apt-get"].replace("install) ", "install) exit 100; "))
    code, out = system.run("deploy/toolchain", "build")
    assert code != 0 and "apt-get install failed" in out.splitlines()[-1]


@pytest.mark.parametrize(("status", "answer"), [(0, "system"), (1, "conda")])
def test_for_pip_the_status_of_cmake_decides(tmp_path: pathlib.Path, status: int, answer: str) -> None:
    system = System(tmp_path, {})
    system.add_program("cmake", f"echo cmake version 4.10.0; [ $1 = --version ] || exit {status}")
    code, out = system.run("deploy/toolchain", "--as-is")
    assert (code, out.splitlines()[-1]) == (0, answer) and not (tmp_path / "lists").exists()


@pytest.mark.parametrize("command", ["deploy/quickstart", "tests/run"])
@pytest.mark.parametrize(
    ("toolchain", "said"), [("conda", "is conda"), ("system", "offers no"), ("mamba", "system or conda")]
)
def test_the_user_may_choose(tmp_path: pathlib.Path, command: str, toolchain: str, said: str) -> None:
    code, out = System(tmp_path, OLD_BOOST).run(command, RALLYPOINT_TOOLCHAIN=toolchain)
    assert code != 0 and said in out and ("Downloading" in out) == (toolchain == "conda")


def test_an_environment_stays_if_its_replacement_cannot_be_fetched(tmp_path: pathlib.Path) -> None:
    record = tmp_path / "conda-env/conda-build/.fetched"
    record.parent.mkdir(parents=True)
    record.write_text("older versions")
    code, out = System(tmp_path, {}).run("deploy/conda-env", "true")
    assert code == 1 and "micromamba was called" in out and record.read_text() == "older versions"


@pytest.mark.parametrize("getconf", ["echo glibc 2.17", "false"])
def test_nothing_is_downloaded_for_a_c_library_that_cannot_run_it(tmp_path: pathlib.Path, getconf: str) -> None:
    system = System(tmp_path, {})
    system.add_program("getconf", getconf)
    code, out = system.run("deploy/conda-env", "true")
    assert code == 1 and "need glibc 2.28" in out and "Downloading" not in out


def test_an_old_system_gets_the_packages_that_a_prebuilt_binary_is_tried_with(tmp_path: pathlib.Path) -> None:
    assert "python3-torch" in System(tmp_path, {}).install("torch")


def test_a_boost_that_is_too_old_does_not_count_even_if_it_is_installed(tmp_path: pathlib.Path) -> None:
    offered = {f"libboost-{name}-dev": "(none)" for name in ("json", "url", "url1.83")}
    offered["libboost-dev"] = "1.74.0.3"
    installed = System(tmp_path, offered, installed="libboost-dev 1.74.0.3\n").install("build")
    assert {"libboost1.81-dev", "libboost-json1.81-dev", "libboost-url1.81-dev"} <= installed


def test_a_newer_system_gets_its_own_boost(tmp_path: pathlib.Path) -> None:
    installed = System(tmp_path, {"libboost-dev": "1.83.0.2"}).install("build")
    assert {"libboost-dev", "libboost-json-dev"} <= installed
    assert not [name for name in installed if "1.81" in name]


def test_a_system_without_pytorch_is_complete_and_is_not_updated_again(tmp_path: pathlib.Path) -> None:
    system = System(tmp_path, {"python3-torch": "(none)"})
    assert system.install("torch") == system.install("torch") == {"python3-etcd"}
    assert (tmp_path / "lists").read_text() == "update\n"


def test_pytorch_is_found_although_apt_had_no_lists(tmp_path: pathlib.Path) -> None:
    assert "python3-torch" in System(tmp_path, {}, installed="python3-etcd 1\n").install("torch")


def test_a_package_that_is_not_offered_is_named_and_nothing_is_installed(tmp_path: pathlib.Path) -> None:
    code, out = System(tmp_path, {"clang-format-22": "(none)"}).run("deploy/install-packages", "lint")
    assert code == 1 and "offers no clang-format-22" in out.splitlines()[-1]
    assert (tmp_path / "installed").read_text() == ""
