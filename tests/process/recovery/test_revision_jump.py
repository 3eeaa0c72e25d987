"""After a restore or `recover`, no revision is used twice, and the backup's history stays readable."""

import json
from pathlib import Path
from typing import Any

import pytest
import rally
import real_etcd
from cluster import MakeCluster, Node, wait_for
from command_line import Cli
from v3 import V3, V3Error, encode

pytestmark = pytest.mark.usefixtures("only_own")

SAVED = 4  # the revision of the backup


def cli_of(node: Node) -> Cli:
    return Cli(node.cluster.binary, node.client_url)


def put(node: Node, value: str) -> int:
    return int(V3(node).put("k", value)["header"]["revision"])


def save(node: Node, path: Path) -> Path:
    real_etcd.wait_for_etcds_format(node)
    cli_of(node).ok("snapshot", "save", str(path))
    return path


def end_of_watch(node: Node, start: int) -> dict[str, Any]:
    return next(response for response in V3(node).watch("k", start_revision=start) if not response.get("created"))


def check_gap(node: Node, before: int, after: int) -> None:
    store = V3(node)
    assert store.get("k", revision=before) == store.get("k", revision=after)
    for revision in (before + 1, after - 1):
        read = {"request_range": {"key": encode("k"), "revision": revision}}
        for path, body in (
            ("/kv/range", read["request_range"]),
            ("/kv/txn", {"success": [read]}),
            ("/maintenance/hashkv", {"revision": revision}),
        ):
            with pytest.raises(V3Error, match="compacted"):
                store.post(path, body)
        ended = end_of_watch(node, revision)
        assert ended["canceled"] and int(ended["compact_revision"]) == after


@pytest.fixture
def backup(make_cluster: MakeCluster, tmp_path: Path) -> Path:
    node = make_cluster(1).nodes[0]
    assert [put(node, value) for value in ("first", "second", "saved")][-1] == SAVED
    path = save(node, tmp_path / "backup.db")
    node.kill()
    return path


def restored(make_cluster: MakeCluster, backup: Path, *options: str) -> Node:
    return real_etcd.start_from(make_cluster(1, *options, start=False).nodes[0], backup)


def test_the_gap_is_compacted_and_the_history_is_not(make_cluster: MakeCluster, backup: Path) -> None:
    node = restored(make_cluster, backup)
    jumped = V3(node).revision()
    assert 10**9 < jumped < 2**50
    check_gap(node, SAVED, jumped)
    assert [put(node, "new"), put(node, "newer")] == [jumped + 1, jumped + 2]
    assert V3(node).get("k", revision=2) == "first"

    seen: list[int] = []
    for response in V3(node).watch("k", start_revision=3):
        seen += [int(event["kv"]["mod_revision"]) for event in response.get("events", [])]
        if jumped + 2 in seen:
            break
    assert seen == [3, SAVED, jumped + 1, jumped + 2]
    listed = json.loads(cli_of(node).ok("history", "k", "-w", "json"))
    assert [row["revision"] for row in listed["revisions"]] == [jumped + 2, jumped + 1, SAVED, 3, 2]
    assert (listed["compacted"], listed["continue_at"]) == (0, 0)
    cli_of(node).ok("revert", "k", f"--undo={SAVED}", "--overwrite", "--yes")
    assert V3(node).get("k") == "second"

    node.kill()
    assert V3(node.start().wait_healthy()).revision() == jumped + 3
    check_gap(node, SAVED, jumped)


def test_each_restore_gets_beyond_all_earlier_ones(make_cluster: MakeCluster, backup: Path, tmp_path: Path) -> None:
    first = restored(make_cluster, backup)
    jumped = V3(first).revision()
    kept = put(first, "kept")
    later = save(first, tmp_path / "later.db")
    highest = put(first, "lost")
    for source in (later, later, backup):
        node = restored(make_cluster, source)
        revision = V3(node).revision()
        assert revision > highest
        if source == later:
            check_gap(node, SAVED, jumped)
            check_gap(node, kept, revision)
        highest = put(node, "lost")


def test_v2_indexes_and_attempts_are_not_used_twice(make_cluster: MakeCluster, tmp_path: Path) -> None:
    def new_attempt(node: Node, run: str) -> int:
        agent = {"name": "a", "incarnation": 1, "local_world_size": 1}
        joined = rally.call(
            node, "/rendezvous/join", {"run": run, "node": agent, "config": {"min_nodes": 1, "max_nodes": 1}}
        )
        return int(joined["round"]["attempt"])

    old = make_cluster(1).nodes[0]
    saved = old.put("/k", "saved").index
    backup = save(old, tmp_path / "backup.db")
    lost_index, lost_attempt = old.put("/k", "lost").index, new_attempt(old, "job")
    old.kill()

    node = restored(make_cluster, backup)
    assert new_attempt(node, "job") > lost_attempt
    assert node.read("/k", wait="true", waitIndex=lost_index + 1).json["errorCode"] == 401
    assert node.put("/k", "new").index > lost_index
    assert node.put("/k", "stale", prevIndex=lost_index).status == 412
    assert node.read("/k", wait="true", waitIndex=lost_index + 1).json["errorCode"] == 401
    assert [node.read("/k", wait="true", waitIndex=index).value for index in (saved, saved + 1)] == ["saved", "new"]


def test_all_members_jump_alike_and_recover_jumps_again(make_cluster: MakeCluster, backup: Path) -> None:
    cluster = make_cluster(3, start=False)
    for node in cluster.nodes[:2]:  # The third gets a snapshot.
        assert real_etcd.restore(node, backup).returncode == 0
    cluster.start()
    (jumped,) = {V3(node.wait_healthy(60)).revision() for node in cluster.nodes}
    for node in cluster.nodes:
        check_gap(node, SAVED, jumped)

    survivor, *others = cluster.nodes
    kept = put(survivor, "kept")
    for node in cluster.nodes:
        node.kill()
    cli_of(survivor).ok("recover", "--data-dir", str(survivor.data_dir), "--yes")
    recovered = V3(survivor.start().wait_healthy(60)).revision()
    assert recovered > kept + 1
    for node in others:
        assert V3(node.start().wait_healthy(60)).revision() == recovered
        check_gap(node, kept, recovered)
    assert len({V3(node).hash_kv(recovered) for node in cluster.nodes}) == 1


def test_compaction_by_count_ignores_the_gap(make_cluster: MakeCluster, backup: Path) -> None:
    node = restored(make_cluster, backup, "--auto-compaction-mode=revision", "--auto-compaction-retention=1")
    wait_for(
        "the compaction", lambda: "\netcd_debugging_mvcc_compact_revision 3\n" in node.get("/metrics").body.decode(), 60
    )
    assert V3(node).get("k", revision=3) == "second"


def test_a_write_reads_inside_the_gap_only_at_the_version_of_0_5_0(make_cluster: MakeCluster, backup: Path) -> None:
    node = restored(make_cluster, backup)
    jumped = V3(node).revision()
    read, write = {"key": encode("k"), "revision": SAVED + 1}, {"key": encode("other")}
    txn = {"success": [{"request_range": read}, {"request_put": write}]}
    with pytest.raises(V3Error, match="compacted"):
        V3(node).post("/kv/txn", txn)
    cli_of(node).ok("downgrade", "enable", "0.5.0")
    assert int(V3(node).post("/kv/txn", txn)["header"]["revision"]) == jumped + 1
    check_gap(node, SAVED, jumped)


def test_an_import_jumps_if_etcdutl_has_made_the_directory(make_cluster: MakeCluster, tmp_path: Path) -> None:
    real_etcd.require_server()
    origin = make_cluster(1, start=False)
    origin.binary = real_etcd.SERVER
    etcd = real_etcd.start(origin.nodes[0])
    saved = put(etcd, "saved")
    real_etcd.etcdctl(etcd).ok("snapshot", "save", str(tmp_path / "etcd.db"))
    etcd.kill()
    node = make_cluster(1, "--import-etcd-data", start=False).nodes[0]
    options = [f"--name={node.name}", f"--data-dir={node.data_dir}", f"--initial-advertise-peer-urls={node.peer_url}"]
    options += [f"--initial-cluster={node.cluster.initial_cluster()}"]
    real_etcd.etcdutl().ok("snapshot", "restore", str(tmp_path / "etcd.db"), *options, timeout=120)
    check_gap(node, saved, V3(node.start().wait_healthy(60)).revision())
