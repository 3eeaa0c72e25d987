"""Commands replace only regular files, and only with good ones. All targets are in the test's own folder."""

import fcntl
import os
import stat
import subprocess
from pathlib import Path
from typing import Any

import pytest
from cluster import free_ports
from command_line import Cli
from fake_snapshots import dump_without_data, member_that_sends, saved

pytestmark = pytest.mark.usefixtures("only_own")

KINDS = ["device", "pipe", "socket", "directory", "link to a pipe", "link to nothing", "link of another user"]


@pytest.fixture
def cli(make_cluster: Any, binary: str) -> Cli:
    return Cli(binary, make_cluster(1).nodes[0].client_url)


def make(kind: str, path: Path) -> None:
    other = path.with_name("other")
    if kind == "directory":
        path.mkdir()
    elif kind.startswith("link"):
        path.symlink_to(other.name)
    try:
        if kind == "device":
            os.mknod(path, stat.S_IFCHR | 0o600, os.makedev(0, 0))  # No driver has this number.
        elif kind == "socket":
            os.mknod(path, stat.S_IFSOCK | 0o600)
        elif kind.endswith("pipe"):
            os.mkfifo(path if kind == "pipe" else other)
        elif kind == "link of another user":
            other.write_text("precious")
            os.lchown(path, os.geteuid() + 1, -1)
    except PermissionError:
        pytest.skip(f"only root can make a {kind}")


def content(folder: Path) -> dict[str, tuple[int, int, bytes]]:
    return {
        path.name: (path.lstat().st_ino, path.lstat().st_mode, path.read_bytes() if path.is_file() else b"")
        for path in folder.iterdir()
    }


@pytest.mark.parametrize("name", ["backup", "backup.part"])
@pytest.mark.parametrize("kind", KINDS)
def test_save_refuses_other_files_before_it_connects(binary: str, tmp_path: Path, kind: str, name: str) -> None:
    make(kind, tmp_path / name)
    before = content(tmp_path)
    code, _, err = Cli(binary, f"127.0.0.1:{free_ports(1)[0]}")("snapshot", "save", str(tmp_path / "backup"))
    assert code == 6 and f"{tmp_path / name} is a " in err, err
    assert content(tmp_path) == before


def test_save_follows_links_and_replaces_a_stale_temporary_file(cli: Cli, tmp_path: Path) -> None:
    (tmp_path / "volume").mkdir()
    target, stale, precious = tmp_path / "volume/monday", tmp_path / "volume/monday.part", tmp_path / "precious"
    target.write_text("old")
    precious.write_text("precious")
    os.link(precious, stale)
    (tmp_path / "volume/newest").symlink_to("monday")
    (tmp_path / "latest").symlink_to("volume/newest")
    cli.ok("snapshot", "save", str(tmp_path / "latest"))
    assert (tmp_path / "latest").resolve() == target and precious.read_text() == "precious" and not stale.exists()
    assert stat.S_IMODE(target.stat().st_mode) == 0o600
    cli.ok("snapshot", "status", str(target))  # The cluster has no keys, and its backup is valid.


def test_two_saves_do_not_share_a_temporary_file(cli: Cli, tmp_path: Path) -> None:
    with open(tmp_path / "backup.part", "wb") as first:
        fcntl.flock(first, fcntl.LOCK_EX)
        before = content(tmp_path)
        code, _, err = cli("snapshot", "save", str(tmp_path / "backup"))
        assert code == 6 and "another process is writing" in err and content(tmp_path) == before


@pytest.mark.parametrize(
    ("blob", "reason"),
    [
        (saved(dump_without_data()), "has no data"),
        (saved(b""), "not a snapshot"),
        (b"", "SHA-256"),
        (saved(b"cut")[:-1], "SHA-256"),
    ],
    ids=["no data", "only a digest", "nothing", "cut"],
)
def test_a_bad_download_leaves_the_old_backup(binary: str, tmp_path: Path, blob: bytes, reason: str) -> None:
    (tmp_path / "backup").write_text("yesterday")
    before = content(tmp_path)
    with member_that_sends(blob) as endpoint:
        code, _, err = Cli(binary, endpoint)("snapshot", "save", str(tmp_path / "backup"))
    assert code != 0 and reason in err and content(tmp_path) == before, err


def test_save_asks_the_next_member_if_one_has_no_data(cli: Cli, tmp_path: Path) -> None:
    cli.ok("put", "k", "v")
    empty = saved(dump_without_data())
    with member_that_sends(empty) as first, member_that_sends(empty) as second:
        for _ in range(5):  # The order of the endpoints is random.
            Cli(cli.program, f"{first},{second},{cli.endpoints}").ok("snapshot", "save", str(tmp_path / "backup"))
            assert cli.ok("snapshot", "status", str(tmp_path / "backup")).split(", ")[1] == "2"


def test_status_refuses_the_file_of_a_member_without_data(binary: str, tmp_path: Path) -> None:
    (tmp_path / "backup").write_bytes(saved(dump_without_data()))
    done = subprocess.run(
        [binary, "snapshot", "status", tmp_path / "backup"], check=False, capture_output=True, text=True
    )
    assert done.returncode == 1 and "had no data" in done.stderr, done


def certs(binary: str, folder: Path, *arguments: str) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(
        [binary, "certs", *arguments, "--dir", folder], check=False, capture_output=True, text=True, timeout=60
    )


@pytest.mark.parametrize(
    ("name", "kind"), [("ca.crt", "link to nothing"), ("n1.key", "link to nothing"), ("n1.key.part", "device")]
)
def test_certs_replaces_only_regular_files(binary: str, tmp_path: Path, name: str, kind: str) -> None:
    make(kind, tmp_path / name)
    before = content(tmp_path)[name]
    done = certs(binary, tmp_path, "create", "--member", "n1=127.0.0.1")
    assert done.returncode != 0 and f"{name} is a " in done.stderr and content(tmp_path)[name] == before, done
    (tmp_path / name).unlink()
    assert certs(binary, tmp_path, "create", "--member", "n1=127.0.0.1").returncode == 0


def test_a_renewed_certificate_stays_behind_its_link(binary: str, tmp_path: Path) -> None:
    assert certs(binary, tmp_path, "create", "--member", "n1=127.0.0.1").returncode == 0
    link, installed = tmp_path / "n1.crt", tmp_path / "installed"
    link.rename(installed)
    link.symlink_to(installed)
    before = installed.read_text()
    assert certs(binary, tmp_path, "renew").returncode == 0
    assert link.is_symlink() and installed.read_text() != before
