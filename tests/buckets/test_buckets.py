"""Backups in a mounted bucket: a real s3fs on rclone's S3 server, and write_once_fs.py in place of Mountpoint for S3."""

import contextlib
import os
import re
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cluster import MakeCluster, Node, free_ports, wait_for
from command_line import Cli
from manual_recipes import commands_of
from node_programs import create_environment, fetch_group
from scheduled_backups import age, backups, often, wait_for_more
from v3 import V3

MountWriteOnce = Callable[..., Path]
PROBE = ".rallypoint-probe"


@contextlib.contextmanager
def running(command: list[str], **variables: str) -> Iterator["subprocess.Popen[bytes]"]:
    process = subprocess.Popen(command, env={"PATH": os.environ["PATH"], **variables}, stdout=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def mounted(mount: Path, command: list[str], **variables: str) -> Iterator[None]:
    mount.mkdir()
    with running(command, **variables):
        wait_for("the mount", mount.is_mount, 60)
        try:
            yield
        finally:
            subprocess.run(["umount", "--lazy", mount], check=True)


def accepts_connections(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture
def s3_server(tmp_path: Path) -> Iterator[tuple[int, int]]:
    """Serves the folder objects/backups as a bucket. Yields its port and its process id."""
    rclone = fetch_group("conda-buckets", create_environment) / "bin/rclone"
    (tmp_path / "objects/backups").mkdir(parents=True)
    port = free_ports(1)[0]
    options = ["--config=", f"--cache-dir={tmp_path}/cache", f"--addr=127.0.0.1:{port}", "--quiet"]
    with running([str(rclone), "serve", "s3", *options, str(tmp_path / "objects")]) as server:
        wait_for("the S3 server", lambda: accepts_connections(port), 60)
        yield port, server.pid


@pytest.fixture
def s3fs(s3_server: tuple[int, int], tmp_path: Path) -> Iterator[Path]:
    """Mounts the bucket with the command of the manual."""
    mount = tmp_path / "mount"
    text = commands_of("Keep backups off the site")[0][0].replace("/mnt/backups", str(mount))
    command = ["bash", "-c", f"exec {text.replace('id -u rallypoint', 'id -u')} -f -o tmpdir={tmp_path}"]
    variables = {"BUCKET": "backups", "URL": f"http://127.0.0.1:{s3_server[0]}"}
    with mounted(mount, command, AWSACCESSKEYID="id", AWSSECRETACCESSKEY="word", **variables):
        yield mount


@pytest.fixture
def write_once(tmp_path: Path) -> Iterator[MountWriteOnce]:
    def mount(*options: str) -> Path:
        (tmp_path / "objects").mkdir()
        program = str(Path(__file__).with_name("write_once_fs.py"))
        command = [sys.executable, program, str(tmp_path), str(tmp_path / "mount"), *options]
        stack.enter_context(mounted(tmp_path / "mount", command))
        return tmp_path / "mount"

    with contextlib.ExitStack() as stack:
        yield mount


def filled(make_cluster: MakeCluster, megabytes: int = 1) -> Node:
    node: Node = make_cluster(1).nodes[0]
    for number in range(megabytes):
        V3(node).put(f"key/{number}", "x" * 1_000_000)
    return node


def restart(node: Node, *options: str) -> None:
    node.kill()
    node.more_arguments = list(options)
    node.start().wait_healthy()


def client_of(node: Node, **variables: str) -> Cli:
    return Cli(node.cluster.binary, node.client_url, **variables)


def names_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def test_a_backup_costs_s3fs_one_upload(
    s3fs: Path, s3_server: tuple[int, int], make_cluster: MakeCluster, tmp_path: Path, figure: Callable[[str], None]
) -> None:
    node = filled(make_cluster, 8)
    restart(node, f"--backup-dir={s3fs}")
    node.wait_logged("saved and verified a backup", 120)
    (stored,) = (tmp_path / "objects/backups").iterdir()
    counts = dict(line.split(": ") for line in Path(f"/proc/{s3_server[1]}/io").read_text().splitlines())
    figure(f"a backup of {stored.stat().st_size} bytes made the S3 server write or send {counts['wchar']}")
    # The server writes the upload, sends it back for the check, and copies it for the rename.
    assert int(counts["wchar"]) < 3.5 * stored.stat().st_size
    client_of(node).ok("snapshot", "status", str(stored))


def test_s3fs_rotates_backups_and_replaces_a_saved_file(s3fs: Path, make_cluster: MakeCluster, tmp_path: Path) -> None:
    node, objects = filled(make_cluster), tmp_path / "objects/backups"
    _, *arguments = commands_of("Keep backups off the site")[1][0].replace("/mnt/backups", str(s3fs)).split()
    for value in ("first", "second"):
        V3(node).put("k", value)
        client_of(node).ok(*arguments)
        (saved,) = objects.iterdir()
        assert client_of(node).ok("snapshot", "status", str(saved)).split(", ")[1] == str(V3(node).revision())
    restart(node, *often(s3fs))
    wait_for_more(objects, 4)
    wait_for("the rotation", lambda: len(names_in(objects)) == 3, 60)
    assert "a scheduled backup" not in node.log_tail(999)


@pytest.mark.parametrize("options", [["--allow-delete"], []], ids=["deletes", "keeps"])
def test_save_without_a_rename_writes_once_and_never_overwrites(
    write_once: MountWriteOnce, make_cluster: MakeCluster, tmp_path: Path, options: list[str]
) -> None:
    mount, cli = write_once(*options), client_of(filled(make_cluster))
    cli.ok("snapshot", "save", str(mount / "monday.db"))
    before = (tmp_path / "objects/monday.db").read_bytes()
    code, _, error = cli("snapshot", "save", str(mount / "monday.db"))
    assert code == 6 and "Choose a new name" in error and (mount / "monday.db").read_bytes() == before
    cli.ok("snapshot", "save", str(mount / "tuesday.db"))
    assert [name for name in (tmp_path / "created").read_text().split() if name != PROBE] == ["monday.db", "tuesday.db"]
    assert names_in(mount) == [PROBE] * (not options) + ["monday.db", "tuesday.db"]
    cli.ok("snapshot", "restore", str(mount / "tuesday.db"), "--data-dir", str(tmp_path / "restored"))


def test_a_failed_upload_of_save_leaves_nothing(
    write_once: MountWriteOnce, make_cluster: MakeCluster, tmp_path: Path
) -> None:
    mount, node = write_once("--allow-delete"), filled(make_cluster)
    (tmp_path / "fail").touch()
    code, _, error = client_of(node)("snapshot", "save", str(mount / "backup.db"))
    assert code == 6 and "no backup was saved" in error and names_in(mount) == []
    (tmp_path / "fail").unlink()

    small = tmp_path / "small"
    small.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=512k", "tmpfs", small], check=True)
    try:
        code, _, error = client_of(node, TMPDIR=str(small))("snapshot", "save", str(mount / "backup.db"))
    finally:
        subprocess.run(["umount", small], check=True)
    assert code == 6 and "Set TMPDIR" in error and names_in(mount) == []
    client_of(node, TMPDIR=str(tmp_path)).ok("snapshot", "save", str(mount / "backup.db"))


def test_members_share_a_bucket_without_a_rename(
    write_once: MountWriteOnce, make_cluster: MakeCluster, tmp_path: Path
) -> None:
    cluster = make_cluster(3, *often(write_once("--allow-delete")))
    wait_for_more(tmp_path / "objects", 4)
    wait_for("the rotation", lambda: len(backups(tmp_path / "objects")) == 2, 60)
    wait_for("all members know an age", lambda: all(0 <= age(node) < 1e6 for node in cluster.nodes), 60)
    for node in cluster.nodes:
        node.terminate(60)
        assert not (node.data_dir / "backup.part").exists()
    for path in backups(tmp_path / "objects").values():
        client_of(cluster.nodes[0]).ok("snapshot", "status", str(path))


def test_a_partial_file_pushes_no_backup_out(
    write_once: MountWriteOnce, make_cluster: MakeCluster, tmp_path: Path
) -> None:
    mount, node, objects = write_once("--allow-delete"), filled(make_cluster), tmp_path / "objects"
    restart(node, *often(mount))
    wait_for_more(objects, 3)
    (tmp_path / "hold").touch()
    partial = wait_for("an upload that hangs", lambda: hanging_upload(objects), 60)
    node.process.kill()
    (tmp_path / "fail").touch()
    (tmp_path / "hold").unlink()
    node.kill()
    good = [path for path in backups(objects).values() if path != partial]
    assert len(good) == 2 and partial.stat().st_size < 1_000_000

    node.start().wait_logged("a scheduled backup has failed")
    assert "its upload was cut short" in node.log_tail(99) and all(path.exists() for path in good)
    cli = client_of(node)
    assert cli("snapshot", "status", str(partial))[0] == 1
    assert cli("snapshot", "restore", str(partial), "--data-dir", str(tmp_path / "restored"))[0] == 1
    (tmp_path / "fail").unlink()
    wait_for("the end of the partial file", lambda: not partial.exists(), 60)


def hanging_upload(objects: Path) -> Path | None:
    with contextlib.suppress(FileNotFoundError):  # The rotation may remove a file meanwhile.
        newest = max(backups(objects).items())[1]
        size = newest.stat().st_size
        if 100_000 < size < 300_000:
            return newest
    return None


def test_a_bucket_that_deletes_nothing_gets_only_backups(
    write_once: MountWriteOnce, make_cluster: MakeCluster, tmp_path: Path
) -> None:
    node = make_cluster(1, *often(write_once())).nodes[0]
    node.wait_logged("an old backup can't be removed", 60)
    others = [name for name in names_in(tmp_path / "objects") if not re.fullmatch(r"backup-.*\.db", name)]
    assert others == [PROBE] and "a scheduled backup" not in node.log_tail(999)
