"""Backups travel through pipes and compressors, and a restore says what it did. All files are the test's own."""

import gzip
import io
import lzma
import os
import pty
import random
import shutil
import subprocess
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster, MakeCluster, is_etcd
from command_line import Cli
from fake_snapshots import dump_without_data, member_that_sends, saved
from restores import alone
from v3 import V3, V3Error

Run = Callable[..., "subprocess.CompletedProcess[bytes]"]
REVISION = 5


@pytest.fixture(scope="module")
def source(binary: str) -> Iterator[Cluster]:
    if is_etcd(binary):
        pytest.skip("etcd's binary has no sub-commands")
    with Cluster(1, binary=binary) as cluster:
        node = cluster.nodes[0]
        V3(node).put("k", "first")
        V3(node).put("k", "saved", lease=int(V3(node).grant(3000)))
        V3(node).put("large", random.Random(1).randbytes(400_000).hex())
        V3(node).put("other", "x")
        node.put("/old", "v2")
        Cli(binary, node.client_url).ok("snapshot", "save", str(cluster.base / "backup.db"))
        yield cluster


@pytest.fixture
def backup(source: Cluster) -> bytes:
    return Path(source.base / "backup.db").read_bytes()


@pytest.fixture
def run(binary: str, tmp_path: Path) -> Run:
    def call(line: str, variables: dict[str, str] | None = None, **more: Any) -> "subprocess.CompletedProcess[bytes]":
        environment = dict(os.environ, TMPDIR=str(tmp_path), **(variables or {}))
        more = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **more}
        return subprocess.run([binary, *line.split()], cwd=tmp_path, env=environment, timeout=60, check=False, **more)

    return call


def packed_by(*command: str) -> Callable[[bytes], bytes]:
    return lambda data: subprocess.run(command, input=data, capture_output=True, check=True).stdout


PACKINGS: dict[str, Callable[[bytes], bytes]] = {
    "plain": lambda data: data,
    "gzip": gzip.compress,
    "gzip in members, with padding": lambda data: gzip.compress(data[:7]) + gzip.compress(data[7:]) + bytes(99),
    "zstd": packed_by("zstd"),
    "zstd with a long window": packed_by("zstd", "--long=28"),
    "zstd in frames": packed_by("pzstd", "-p1", "-c"),
}


@pytest.mark.parametrize("packing", PACKINGS)
def test_all_packings_are_read_from_files_and_pipes(run: Run, backup: bytes, tmp_path: Path, packing: str) -> None:
    if packing == "zstd in frames" and not shutil.which("pzstd"):
        pytest.skip("it needs pzstd")
    (tmp_path / "plain").write_bytes(backup)
    packed = PACKINGS[packing](backup)
    (tmp_path / "nightly").write_bytes(packed)
    (tmp_path / "input").symlink_to("/proc/self/fd/0")
    status = run("snapshot status plain").stdout
    assert status and run("snapshot status nightly").stdout == status
    assert run("snapshot status -", input=packed).stdout == status
    assert run("snapshot status input", input=packed).stdout == status
    with open(tmp_path / "nightly", "rb") as file:
        assert run("snapshot status -", stdin=file).stdout == status
    for done in (run("snapshot restore nightly --data-dir a"), run("snapshot restore - --data-dir b", input=packed)):
        assert f"revision {REVISION}, 3 keys".encode() in done.stdout, done.stderr
    assert not list(tmp_path.rglob("rallypoint-backup-*"))


def in_tar(data: bytes) -> bytes:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w:gz") as tar:
        member = tarfile.TarInfo("backup.db")
        member.size = len(data)
        tar.addfile(member, io.BytesIO(data))
    return archive.getvalue()


BAD_INPUTS: dict[str, tuple[Callable[[bytes], bytes], str]] = {
    "empty": (lambda data: b"", "is empty"),
    "cut": (lambda data: data[:-10], "damaged"),
    "text": (lambda data: b"Error: no such pod\n", "no snapshot"),
    "cut gzip": (lambda data: gzip.compress(data)[:-4], "ends too early"),
    "cut zstd": (lambda data: PACKINGS["zstd"](data)[:-2], "ends too early"),
    "gzip and text": (lambda data: gzip.compress(data) + b"pod deleted\n", "gzip can't unpack it"),
    "damaged before gzip": (lambda data: gzip.compress(data.replace(b"saved", b"SAVED")), "SHA-256"),
    "xz": (lambda data: lzma.compress(data, preset=0), "packed with xz"),
    "tar": (in_tar, "packed with tar"),
}


@pytest.mark.parametrize("kind", BAD_INPUTS)
def test_bad_input_is_refused_under_its_own_name(run: Run, backup: bytes, tmp_path: Path, kind: str) -> None:
    spoil, reason = BAD_INPUTS[kind]
    for command in ("status -", "restore - --data-dir d"):
        done = run(f"snapshot {command}", input=spoil(backup))
        error = done.stderr.decode()
        assert done.returncode == 1 and "the standard input" in error and reason in error and "/proc" not in error
    assert not (tmp_path / "d/identity").exists()
    assert run("snapshot restore - --data-dir d", input=backup).returncode == 0


def test_save_writes_only_the_backup_to_the_standard_output(run: Run, source: Cluster, tmp_path: Path) -> None:
    save = f"--endpoints {source.nodes[0].client_url} snapshot save"
    (tmp_path / "output").symlink_to("/proc/self/fd/1")
    for line in (f"{save} -", f"{save} - -w json", f"{save} output"):
        done = run(line)
        assert done.returncode == 0 and run("snapshot status -", input=done.stdout).returncode == 0, done.stderr
    with open(tmp_path / "redirected", "wb") as file:
        assert run(f"{save} output", stdout=file).returncode == 0
        assert os.fstat(file.fileno()).st_nlink == 1
    assert run("snapshot status redirected").returncode == 0
    assert sorted(path.name for path in tmp_path.iterdir()) == ["output", "redirected"]
    assert (tmp_path / "output").is_symlink()

    reader, writer = os.pipe()
    os.close(reader)
    assert b"can't write the backup" in run(f"{save} -", stdout=writer).stderr
    os.close(writer)


def test_a_terminal_is_no_place_for_a_backup(run: Run, source: Cluster) -> None:
    ours, theirs = pty.openpty()
    try:
        assert b"terminal" in run(f"--endpoints {source.nodes[0].client_url} snapshot save -", stdout=theirs).stderr
        assert b"terminal" in run("snapshot restore - --data-dir d", stdin=theirs).stderr
    finally:
        os.close(ours)
        os.close(theirs)


def test_a_bad_transfer_never_leaves_a_whole_backup_on_the_output(run: Run, backup: bytes) -> None:
    del backup  # It skips the test for etcd.
    for blob, reason in ((saved(dump_without_data()), b"has no data"), (saved(bytes(9))[:-1], b"SHA-256")):
        with member_that_sends(blob) as endpoint:
            done = run(f"--endpoints {endpoint} snapshot save -")
        assert done.returncode != 0 and reason in done.stderr and done.stdout == b""


def test_a_restore_says_what_it_found_and_that_the_revision_jumps(run: Run, backup: bytes) -> None:
    said = run("snapshot restore - --data-dir d", input=backup).stdout.decode()
    assert f"revision {REVISION}, 3 keys, 1 lease, 0 users, 0 roles, 0 jobs, 0 runs, 1 v2 key;" in said
    assert "Left out: the former members" in said and "The revision jumps" in said


def test_members_that_bump_the_revision_alike_form_one_cluster(
    run: Run, backup: bytes, make_cluster: MakeCluster
) -> None:
    cluster = make_cluster(2, start=False)
    for node in cluster.nodes:
        options = " ".join(node.arguments()[1:])
        done = run(f"snapshot restore - --bump-revision 1000000000 --mark-compacted {options}", input=backup)
        assert f"The revision is now {REVISION + 10**9}".encode() in done.stdout, done.stderr
    first, second = (V3(node) for node in cluster.start().nodes)
    assert first.revision() == REVISION + 10**9 and second.get("k") == "saved"
    for revision in (REVISION, REVISION + 10**9 - 1):
        with pytest.raises(V3Error, match="compacted"):
            first.get("k", revision=revision)
    first.put("k", "later")
    for node in cluster.nodes:
        node.terminate()
    cluster.start()
    assert second.revision() == REVISION + 10**9 + 1 and second.get("k", revision=REVISION + 10**9) == "saved"
    assert first.hash_kv(0) == second.hash_kv(0)


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ("--bump-revision 5", 2),
        ("--mark-compacted", 2),
        ("--bump-revision -5 --mark-compacted", 2),
        ("--bump-revision 1e9 --mark-compacted", 2),
        ("--bump-revision 18446744073709551615 --mark-compacted", 2),
        (f"--bump-revision {2**62} --mark-compacted", 1),
        ("--bump-revision=0 --mark-compacted=false", 0),
    ],
)
def test_the_revision_is_bumped_only_with_both_options(run: Run, backup: bytes, options: str, code: int) -> None:
    assert run(f"snapshot restore - --data-dir d {options}", input=backup).returncode == code


def test_a_restore_names_its_variables_and_ignores_those_of_a_running_member(
    run: Run, backup: bytes, make_cluster: MakeCluster
) -> None:
    cluster = make_cluster(1, start=False)
    node = cluster.nodes[0] = alone(cluster, "restored")
    used = {
        "ETCD_NAME": node.name,
        "RALLYPOINT_DATA_DIR": str(node.data_dir),
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": node.peer_url,
    }
    unused = {
        "ETCD_INITIAL_CLUSTER_STATE": "existing",
        "ETCD_FORCE_NEW_CLUSTER": "true",
        "ETCD_DISCOVERY_SRV": "example.invalid",
        "ETCD_LISTEN_CLIENT_URLS": "https://127.0.0.1:1",
        "ETCD_LISTEN_PEER_URLS": "https://127.0.0.1:2",
        "ETCD_ELECTION_TIMEOUT": "1",
        "ETCD_CONFIG_FILE": "missing.yml",
    }
    assert run("snapshot restore -", {**used, "ETCD_DATA_DIR": "other"}, input=backup).returncode == 2
    done = run("snapshot restore -", {**used, **unused}, input=backup)
    notes = done.stderr.decode()
    assert done.returncode == 0 and all(f"{name} sets" in notes for name in used), notes
    assert not any(name in notes for name in unused)
    assert V3(node.start().wait_healthy()).get("k") == "saved"
