"""A backup counts as verified only if a restore can decode its state. All files here have valid checksums."""

import lzma
from collections.abc import Callable
from pathlib import Path

import dumps
import pytest
from cluster import REPOSITORY, Cluster
from command_line import Cli
from fake_snapshots import member_that_sends
from scheduled_backups import backups, often, wait_for_more
from v3 import V3

pytestmark = pytest.mark.usefixtures("only_own")

#: It has rows of most tables. It has no tally, which would catch changes of the keyspace first.
GOOD = lzma.decompress((REPOSITORY / "tests/released/0.1.0/snapshot.xz").read_bytes())
ROWS = dumps.rows_of(GOOD)
GARBAGE = b"\xff" * 9


def changed(prefix: bytes, value: bytes | None = GARBAGE) -> dumps.Rows:
    """Replaces or removes the first row with this prefix."""
    key = next(key for key in ROWS if key.startswith(prefix))
    rows = {**ROWS, key: value or b""}
    if value is None:
        del rows[key]
    return rows


BAD_RUN = dumps.with_rows(GOOD, changed(b"rrtrain"))
UNDECODABLE = {
    "run": changed(b"rrtrain"),
    "round": changed(b"rotrain"),
    "job": changed(b"jj"),
    "v2 key": changed(b"2n/app/config"),
    "kept answer": changed(b"1i"),
    "worker store": {**ROWS, b"w\0\5train" + bytes(8) + b"q": b"item"},
    "revision": changed(b"k"),
    "revision above the keyspace's": changed(b"Kmeta", (30).to_bytes(8, "big") + bytes(16)),
    "key without its lease": changed(b"l\x80", None),
    "no meta row": changed(b"0meta", None),
}


@pytest.mark.parametrize("damage", UNDECODABLE)
def test_status_refuses_what_a_restore_refuses(binary: str, tmp_path: Path, damage: str) -> None:
    file, cli = tmp_path / "backup", Cli(binary, "127.0.0.1:1")
    file.write_bytes(dumps.with_rows(GOOD, UNDECODABLE[damage]))
    assert cli("snapshot", "restore", str(file), "--data-dir", str(tmp_path / "data"))[0] != 0
    code, out, err = cli("snapshot", "status", str(file))
    assert (code, out) == (1, "") and f"{file} can't be restored" in err, err


def test_status_accepts_old_revisions_whose_lease_has_ended(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    node = make_cluster(1).nodes[0]
    api, cli = V3(node), Cli(node.cluster.binary, node.client_url)
    api.grant(600, lease=1)
    api.put("deleted with the lease", "v", lease=1)
    api.put("outlives the lease", "v", lease=1)
    api.put("outlives the lease", "w")
    api.revoke(1)
    assert cli("snapshot", "save", str(tmp_path / "backup"))[::2] == (0, "")
    assert cli("snapshot", "status", str(tmp_path / "backup"))[::2] == (0, "")


def test_save_keeps_the_old_file(binary: str, tmp_path: Path) -> None:
    file = tmp_path / "backup"
    file.write_bytes(GOOD)
    with member_that_sends(BAD_RUN) as endpoint:
        code, _, err = Cli(binary, endpoint)("snapshot", "save", str(file))
    assert code == 6 and "can't be restored" in err, err
    assert list(tmp_path.iterdir()) == [file] and file.read_bytes() == GOOD


def test_save_to_the_standard_output_fails_too(binary: str, tmp_path: Path) -> None:
    with member_that_sends(BAD_RUN) as endpoint:
        code, out, err = Cli(binary, endpoint, TMPDIR=str(tmp_path))("snapshot", "save", "-")
    assert (code, out) == (6, "") and "the backup can't be restored" in err, err
    assert not list(tmp_path.iterdir())


def test_save_warns_of_the_state_of_a_later_release(binary: str, tmp_path: Path) -> None:
    later = dumps.with_rows(GOOD, changed(b"0meta", ROWS[b"0meta"] + b"\x08\x1f"))  # version 31
    with member_that_sends(later) as endpoint:
        code, _, err = Cli(binary, endpoint)("snapshot", "save", str(tmp_path / "backup"))
    assert code == 0 and "not verified" in err and (tmp_path / "backup").read_bytes() == later, err


def test_undecodable_files_push_no_scheduled_backup_out(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    node = make_cluster(1, *often(tmp_path, keep=3)).nodes[0]
    wait_for_more(tmp_path, 1)
    node.kill()
    number, good = max(backups(tmp_path).items())
    for newer, rows in enumerate(UNDECODABLE.values(), number + 10):
        good.with_name(good.name.replace(f"-{number}.db", f"-{newer}.db")).write_bytes(dumps.with_rows(GOOD, rows))
    node.more_arguments = ["--backup-interval", "1h"]
    good.rename(good := good.with_name("backup-20200101T000000Z" + good.name.partition("Z")[2]))  # A new one is due.
    node.start().wait_healthy()
    node.wait_logged("can't be restored")
    node.wait_logged(f"-{number + 10 + len(UNDECODABLE)}.db")
    assert good.exists()
    V3(node).put("still", "serving")
