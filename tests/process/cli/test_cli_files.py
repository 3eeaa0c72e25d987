"""Commands replace only regular files, and only with good ones. All targets are in the test's own folder."""

import fcntl
import hashlib
import os
import socket
import stat
import struct
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import h2.config
import h2.connection
import h2.events
import pytest
from cluster import free_ports
from command_line import Cli
from frames import crc32c
from grpc_client import field

KINDS = ["device", "pipe", "socket", "directory", "link to a pipe", "link to nothing", "link of another user"]


@pytest.fixture(autouse=True)
def only_ours(own: bool) -> None:
    if not own:
        pytest.skip("etcd's binary has no sub-commands")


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


def saved(dump: bytes) -> bytes:
    dump += bytes(-len(dump) % 512)
    return dump + hashlib.sha256(dump).digest()


def dump_without_data() -> bytes:
    """No rows, at index 0 (storage/snapshot/snapshot_file.h)."""
    head = b"RALLYSNP" + struct.pack("<IIQQ", 1, 0, 0, 0)
    head += struct.pack("<I", crc32c(head))
    foot = struct.pack("<IQQI", 0, 0, len(head), 0)
    return head + foot + struct.pack("<I", crc32c(foot)) + b"RALLYEND"


def answer_calls(client: socket.socket, blob: bytes) -> None:
    http2 = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
    http2.initiate_connection()
    message = field(3, blob)
    while received := client.recv(65536):
        for event in http2.receive_data(received):
            if isinstance(event, h2.events.StreamEnded):
                http2.send_headers(event.stream_id, [(":status", "200"), ("content-type", "application/grpc")])
                http2.send_data(event.stream_id, struct.pack(">BI", 0, len(message)) + message)
                http2.send_headers(event.stream_id, [("grpc-status", "0")], end_stream=True)
        client.sendall(http2.data_to_send())


@contextmanager
def member_that_sends(blob: bytes) -> Iterator[str]:
    """Yields the endpoint of a server whose snapshot is `blob`."""

    def serve() -> None:
        with suppress(OSError):
            while True:
                with listener.accept()[0] as client, suppress(ConnectionError):
                    answer_calls(client, blob)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"127.0.0.1:{listener.getsockname()[1]}"
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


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
