"""A data directory goes from the build with the newest RocksDB to the one with the oldest, and back.

RALLYPOINT_BINARY is of the preset conda, and RALLYPOINT_STATIC_BINARY has Debian's libraries.
"""

import contextlib
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import content
import pytest
from cluster import MakeCluster, Node, start_as, wait_for
from rally import store
from upgrade import cluster_version
from v3 import V3, V3Error, post_json

from tests.conda.rocks_files import Table, tables_of

# The state goes to RocksDB every few entries, so a start does not take it from the log.
FREQUENT_FLUSHES = "--snapshot-count=10"
# RocksDB 7.8 does not know this type of a table's bound (storage/engine/rocks_manifest.h).
MAX_VALID = 26
# Large values go to blob files, so only long keys fill tables quickly.
KEY_BYTES, KEYS_PER_MEBIBYTE = 4096, 256
BALLAST_MEBIBYTES = 61
DISK_BYTES_MIN = 16 << 30
BALLAST, CLEARED = "ballast", "cleared"  # Their rows sort in this order.
PASSWORDS = {"root": "first", "alice": "second"}


def state_of(node: Node) -> Path:
    (state,) = node.data_dir.glob("state/state-*")
    return state


def set_keys(node: Node, run: str, keys: list[str]) -> None:
    store(node, "SET", keys, [key[:8] for key in keys], run=run)


def fill(node: Node, run: str, mebibytes: int) -> None:
    for part in range(mebibytes):
        set_keys(node, run, [f"m{part:03}-{number:03}".ljust(KEY_BYTES, ".") for number in range(KEYS_PER_MEBIBYTE)])


def write_large_values(node: Node, text: str) -> None:
    """The second value of each key makes the first unused, after the compaction."""
    for number in range(40):
        V3(node).put(f"large/{number % 20}", f"{text} {number} " * 2000, lease=content.LEASE)
        assert node.put(f"/large/{number % 20}", f"{text} {number} " * 200).status in (200, 201)
    V3(node).compact(V3(node).revision() - 5)


def defragment(node: Node) -> None:
    V3(node).post("/maintenance/defragment", timeout=120)


def write_until(node: Node, what: str, is_reached: Callable[[list[Table]], bool]) -> None:
    """Makes small tables in level 0, so that RocksDB compacts."""

    def write_and_look() -> bool:
        for _ in range(10):
            store(node, "ADD", ["counter"], run=CLEARED, amount=1)
        with contextlib.suppress(FileNotFoundError):
            return is_reached(tables_of(state_of(node)))
        return False

    wait_for(what, write_and_look, 120)


def deletions_in_level_1(tables: list[Table]) -> set[Path]:
    return {table.path for table in tables if table.level == 1 and table.has_range_deletions()}


def has_unknown_bound(tables: list[Table]) -> bool:
    return any(table.first_bound_type == MAX_VALID for table in tables)


def split_a_range_deletion(node: Node) -> None:
    """Makes RocksDB write the bound MAX_VALID. Level 1 and a table hold 64 MiB each.

    Two tables of level 2 meet among the keys m of the cleared store. A compaction into level 1 ends its table at such a
    place if that is mostly full. So the key z begins a table, within the first deletion. The next compaction cuts there
    again. The second deletion has removed z by then, so the bound comes from the first.
    """
    fill(node, BALLAST, BALLAST_MEBIBYTES)
    fill(node, CLEARED, 5)
    write_until(node, "level 2", lambda tables: any(table.level == 2 for table in tables))
    defragment(node)

    fill(node, BALLAST, 48)
    store(node, "CLEAR", run=CLEARED)
    set_keys(node, CLEARED, ["z"])
    write_until(node, "a cut in the deletion", lambda tables: len(deletions_in_level_1(tables)) > 1)

    store(node, "CLEAR", run=CLEARED)
    set_keys(node, CLEARED, ["a"])
    fill(node, BALLAST, 4)  # With less, RocksDB would merge the tables of level 0 only with each other.
    write_until(node, "the bound MAX_VALID", has_unknown_bound)


def write_everything(node: Node) -> None:
    content.write(node, cluster_version(node))
    V3(node).post("/maintenance/alarm", {"action": "DEACTIVATE", "memberID": "1", "alarm": "NOSPACE"})
    for name, password in PASSWORDS.items():
        V3(node).post("/auth/user/add", {"name": name, "password": password})
    V3(node).post("/auth/role/add", {"name": "root"})
    V3(node).post("/auth/user/grant", {"user": "root", "role": "root"})
    write_large_values(node, "new")
    split_a_range_deletion(node)


def expect_logins(node: Node) -> None:
    V3(node).post("/auth/enable")
    tokens = {
        name: V3(node).post("/auth/authenticate", {"name": name, "password": password})["token"]
        for name, password in PASSWORDS.items()
    }
    post_json(node.client_port, "/v3/auth/disable", {}, {"Authorization": tokens["root"]}, 15, V3Error)


def summary_of(node: Node) -> dict[str, Any]:
    """Unlike content.ask(), this changes nothing."""
    return {
        "hash": V3(node).hash_kv(0),
        "v3": V3(node).range("\0", "\0"),
        "v2": node.read("/large", recursive="true", sorted="true").json,
        "leased": sorted(V3(node).post("/lease/timetolive", {"ID": content.LEASE, "keys": True})["keys"]),
        "users": V3(node).post("/auth/user/list")["users"],
        "store keys": [store(node, "COUNT", run=run)["number"] for run in (BALLAST, CLEARED)],
        "store values": store(node, "GET", ["a", "counter"], run=CLEARED)["values"],
    }


def answers_from_copy(make_cluster: MakeCluster, original: Node, binary: str) -> dict[str, Any]:
    cluster = make_cluster(1, start=False)
    shutil.copytree(original.data_dir, cluster.nodes[0].data_dir, symlinks=True)
    node = start_as(cluster.nodes[0], binary).wait_healthy()
    answers = content.ask(node)
    node.kill()
    shutil.rmtree(node.data_dir)
    return answers


@pytest.mark.parametrize("stop", [Node.terminate, Node.kill], ids=["stopped", "killed"])
def test_a_directory_goes_to_the_oldest_rocksdb_and_back(
    make_cluster: MakeCluster,
    builds: dict[str, str],
    stop: Callable[[Node], object],
) -> None:
    def move_to(build: str) -> None:
        before = summary_of(node)
        stop(node)
        tables = tables_of(state_of(node))
        assert {1, 2} <= {table.level for table in tables}
        assert {table.has_range_deletions() for table in tables} == {True, False}
        assert list(state_of(node).glob("*.blob"))
        assert has_unknown_bound(tables) == (build == "debian")
        conda, debian = (answers_from_copy(make_cluster, node, builds[name]) for name in ("conda", "debian"))
        assert conda == debian
        assert summary_of(start_as(node, builds[build]).wait_healthy()) == before
        expect_logins(node)

    node = make_cluster(1, FREQUENT_FLUSHES).nodes[0]
    if shutil.disk_usage(node.data_dir).total < DISK_BYTES_MIN:
        pytest.skip("a disk below 16 GiB gets smaller tables; set TMPDIR to a folder on a larger one")
    write_everything(node)
    move_to("debian")

    inherited = deletions_in_level_1(tables_of(state_of(node)))
    write_large_values(node, "old")
    set_keys(node, CLEARED, ["z"])
    write_until(node, "a compaction of the deletion", lambda tables: not inherited & deletions_in_level_1(tables))
    move_to("conda")

    # A store is read from RocksDB only at a start. Deleted rows would return now if a compaction had lost the deletion.
    write_large_values(node, "new again")
    defragment(node)
    before = summary_of(node)
    assert before["store keys"] == [str(BALLAST_MEBIBYTES * KEYS_PER_MEBIBYTE), "3"]
    stop(node)
    assert summary_of(start_as(node, builds["debian"]).wait_healthy()) == before
