"""A member's stored data: `defrag` frees its space, and damage never becomes a gap in a backup."""

import hashlib
import pathlib
import subprocess
from collections.abc import Callable

import dumps
import pytest
import real_etcd
from blob_files import noise
from cluster import Cluster, Node, wait_for
from metrics_page import value
from restores import alone, restore
from v3 import V3, V3Error

ADVICE = "move the data directory away"
IN_TABLES, IN_BLOB_FILES = 400, 60_000  # sizes of values
TEXT = noise(500_000)


@pytest.fixture
def node(make_cluster: Callable[..., Cluster], own: bool) -> Node:
    if not own:
        pytest.skip("etcd has other files")
    member: Node = make_cluster(1).nodes[0]
    return member


def command(node: Node, *words: str) -> subprocess.CompletedProcess[str]:
    arguments = [node.cluster.binary, "--endpoints", node.client_url, *words]
    return subprocess.run(arguments, check=False, capture_output=True, text=True, timeout=120)


def data_files(node: Node, *suffixes: str) -> list[pathlib.Path]:
    return [path for path in node.data_dir.glob("state/state-*/*") if path.suffix in suffixes]


def test_defrag_returns_when_the_space_is_free(node: Node) -> None:
    client = V3(node)
    for number in range(40):
        for size in (IN_TABLES, IN_BLOB_FILES):
            client.put(f"{'gone' if number else 'kept'}/{size}/{number}", TEXT[:size])
    assert command(node, "defrag").returncode == 0
    before = int(client.status()["dbSize"])
    assert before > 40 * (IN_TABLES + IN_BLOB_FILES)
    client.delete("gone/", "gone0")
    client.compact(client.revision())
    assert command(node, "defrag").returncode == 0
    assert int(client.status()["dbSize"]) < before / 20
    assert sum(path.stat().st_size for path in data_files(node, ".sst", ".blob")) < before / 20
    assert client.get(f"kept/{IN_BLOB_FILES}/0") == TEXT[:IN_BLOB_FILES]
    wait_for(
        "the new files are checked",
        lambda: value(node, "rallypoint_state_checks_total") > 0,
        60,
    )


@pytest.mark.parametrize(
    ("size", "suffix", "finder"),
    [(IN_TABLES, ".sst", "backup"), (IN_BLOB_FILES, ".blob", "read")],
)
def test_a_member_that_meets_a_flipped_bit_stops_and_stays_down(
    node: Node, tmp_path: pathlib.Path, size: int, suffix: str, finder: str
) -> None:
    client = V3(node)
    for number in range(20):
        client.put(f"key{number}", TEXT[:size])
    assert command(node, "defrag").returncode == 0  # This puts all rows into files.
    wait_for(
        "the check after it",
        lambda: value(node, "rallypoint_state_checks_total") > 0,
        60,
    )
    if finder == "read":  # The values must not be in memory.
        node.terminate()
        node.start().wait_healthy()
    node.process.may_end = True
    path = max(data_files(node, suffix), key=lambda one: one.stat().st_size)
    with path.open("r+b") as file:
        # The first block may be in the cache, because it holds the meta row.
        offset = file.read().index(TEXT[:100].encode(), path.stat().st_size // 2) + 50
        file.seek(offset)
        file.write(b"!")
    if finder == "read":
        with pytest.raises((V3Error, OSError)):
            client.range("key", "kez")
    else:
        assert command(node, "snapshot", "save", str(tmp_path / "saved")).returncode != 0
        assert not (tmp_path / "saved").exists()
    assert node.wait_ended_by_itself(60) != 0
    assert ADVICE in node.log_tail(1)
    node.log_path.unlink()
    assert node.start().wait_ended_by_itself(60) != 0
    assert ADVICE in node.log_tail()


def test_damage_that_a_quick_start_has_not_read_stops_the_member_soon_and_for_good(node: Node) -> None:
    client = V3(node)
    for number in range(30):
        client.put(f"key{number}", TEXT if number == 3 else "x" * 500_000)
    assert command(node, "defrag").returncode == 0
    node.terminate()
    for path in data_files(node, ".blob"):
        path.write_bytes(path.read_bytes().replace(TEXT[:100].encode(), b"!" * 100, 1))
    for opens_its_ports in (True, False):
        node.log_path.unlink()
        assert node.start().wait_ended_by_itself(60) != 0
        assert ADVICE in node.log_tail()
        assert ("the ports are open" in node.log_path.read_text()) == opens_its_ports


@pytest.mark.parametrize("suffix", [".sst", ".blob"])
def test_a_missing_file_stops_the_start_with_advice(node: Node, suffix: str) -> None:
    V3(node).put("key", "x" * IN_BLOB_FILES)
    assert command(node, "defrag").returncode == 0
    node.terminate()
    for path in data_files(node, suffix):
        path.unlink()
    assert node.start().wait_ended_by_itself(60) != 0
    assert ADVICE in node.log_tail()


def without_row(saved: bytes, text: bytes) -> bytes:
    """A well-formed copy of a dump that lacks one row."""
    return dumps.with_rows(saved, {key: row for key, row in dumps.rows_of(saved).items() if text not in key + row})


def without_last_pair(saved: bytes, text: bytes) -> bytes:
    """A well-formed copy of a backup in etcd's format in which the leaf with that text lacks its last pair."""
    database = bytearray(saved[:-32])
    count_at = database.index(text) // 4096 * 4096 + 10
    database[count_at] -= 1
    return bytes(database) + hashlib.sha256(database).digest()


@pytest.mark.parametrize("is_dump", [True, False])
def test_a_backup_that_lacks_a_key_is_not_restored(node: Node, tmp_path: pathlib.Path, is_dump: bool) -> None:
    (real_etcd.switch_to_dumps if is_dump else real_etcd.wait_for_etcds_format)(node)
    for key in ("first", "second", "third"):
        V3(node).put(key, "value")
    path = tmp_path / "saved"
    assert command(node, "snapshot", "save", str(path)).returncode == 0
    assert command(node, "snapshot", "status", str(path)).returncode == 0
    path.write_bytes((without_row if is_dump else without_last_pair)(path.read_bytes(), b"second"))
    status = command(node, "snapshot", "status", str(path))
    assert status.returncode == 1 and "should have 3 versions of keys, but 2 were found" in status.stderr
    restored = alone(node.cluster, "restored")
    refused = restore(node.cluster, path, restored)
    assert refused.returncode != 0
    assert "should have 3 versions of keys, but 2 were found" in refused.stderr
    assert not (restored.data_dir / "identity").exists()
