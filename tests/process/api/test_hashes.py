"""HashKV gives the number of a real etcd with the same history. ETCD_BIN chooses etcd's version (real_etcd.py)."""

import json
import random
from pathlib import Path

import pytest
import real_etcd
from cluster import Cluster, MakeCluster, Node, wait_for
from command_line import Cli
from v3 import V3


@pytest.fixture
def member(own: bool, make_cluster: MakeCluster) -> Node:
    if not own:
        pytest.skip("it compares Rallypoint with etcd")
    node = make_cluster(1).nodes[0]
    wait_for("the cluster version", lambda: real_etcd.cluster_version(node) >= 6, 30)
    return node


@pytest.fixture
def etcd(request: pytest.FixtureRequest) -> Node:
    real_etcd.require_server()
    cluster = Cluster(1, binary=real_etcd.SERVER)
    request.addfinalizer(cluster.stop)
    return real_etcd.start(cluster.nodes[0])


def hash_of_file(program: str, path: Path, revision: int) -> int:
    return json.loads(Cli(program, "127.0.0.1:1").ok("hashkv", str(path), f"--rev={revision}", "-w", "json"))["hash"]


@pytest.mark.slow
def test_etcd_the_member_and_their_backups_agree(member: Node, etcd: Node, tmp_path: Path) -> None:
    ours, theirs = V3(member), V3(etcd)
    (tmp_path / "etcdutl").symlink_to(member.cluster.binary)
    tools = [str(path) for path in (tmp_path / "etcdutl", real_etcd.FOLDER / "etcdutl") if path.exists()]

    def etcds_hash(revision: int) -> int:  # The gateway of etcd 3.4 lacks this call.
        said = Cli(member.cluster.binary, etcd.client_url).ok("endpoint", "hashkv", f"--rev={revision}", "-w", "json")
        return json.loads(said)[0]["HashKV"]["hash"]

    choice = random.Random(1)
    for store in (ours, theirs):
        store.grant(3000, lease=7)
    compacted = 1
    for step in range(6):
        for _ in range(8):
            key, value, lease = choice.choice("abcd"), "v" * choice.choice([0, 1, 300, 70_000]), choice.choice([0, 7])
            deletes = choice.random() < 0.3
            for store in (ours, theirs):
                store.delete(key, "z") if deletes else store.put(key, value, lease=lease)
        if step % 2:  # etcd has a special case for a store without keys.
            for store in (ours, theirs):
                store.delete("a", "z")
        newest = ours.revision()
        if step >= 2:
            compacted = choice.randrange(compacted + 1, newest)
            for store in (ours, theirs):
                store.post("/kv/compaction", {"revision": compacted, "physical": True})
        for revision in (0, *range(compacted + 1, newest + 1)):
            assert ours.hash_kv(revision) == etcds_hash(revision), f"step {step}, revision {revision}"
        for node in (member, etcd):
            backup = tmp_path / f"{step}-{node is member}.db"
            Cli(member.cluster.binary, node.client_url).ok("snapshot", "save", str(backup))
            for revision in (0, compacted + 1):
                assert {hash_of_file(tool, backup, revision) for tool in tools} == {etcds_hash(revision)}


def test_older_cluster_versions_keep_their_number(member: Node) -> None:
    store = V3(member)
    store.put("k", "v")
    former = store.post("/maintenance/hash", {})["hash"]
    assert store.post("/maintenance/hashkv", {})["compact_revision"] == "-1"
    assert store.hash_kv(0) != former
    Cli(member.cluster.binary, member.client_url).ok("downgrade", "enable", "5.0")
    wait_for("the lower cluster version", lambda: real_etcd.cluster_version(member) == 5, 30)
    assert store.hash_kv(0) == former
    assert "compact_revision" not in store.post("/maintenance/hashkv", {})
