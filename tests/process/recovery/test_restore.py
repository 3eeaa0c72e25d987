"""`rallypoint snapshot restore`: the way back when the disks of a majority are gone."""
import os
import subprocess

import pytest

from cluster import wait_for
from installed_etcdctl import etcdctl
from restores import alone, rename, restore
from v2_members import add, change
from v3 import V3, V3Error

pytestmark = pytest.mark.usefixtures("only_own")

FULL_LEASE_SECONDS = 300


@pytest.fixture
def saved(cluster, tmp_path):
    """A snapshot of a cluster with history, a lease and v2 keys, and what was in it."""
    one = V3(cluster.nodes[0])
    for number in range(40):
        one.put(f"key{number}", f"first {number}")
    one.delete("key7")
    for number in range(20):
        one.put(f"key{number}", f"second {number}")
    lease = int(one.grant(FULL_LEASE_SECONDS))
    one.put("leased", "yes", lease=lease)
    cluster.nodes[1].put("/old", "v2")
    one.compact(30)
    path = tmp_path / "saved"
    V3(cluster.nodes[2]).revision()  # a snapshot is what its member has applied: now all of that
    assert etcdctl("snapshot", "save", str(path), node=cluster.nodes[2]).returncode == 0
    revision = one.revision()
    digest = one.hash_kv(revision)
    one.put("later", "not in it")
    return path, revision, digest, lease


def test_a_survivor_that_restarts_without_a_quorum_still_has_the_data(cluster, tmp_path):
    survivor = cluster.followers()[0]
    V3(survivor).put("kept", "yes")
    V3(survivor).put("last", "This entry stores that the first one is committed.")
    for node in [survivor, *cluster.others(survivor)]:
        node.kill()
    survivor.start()
    wait_for("the survivor's key", lambda: "yes" in etcdctl("get", "kept", "--consistency=s", node=survivor).stdout, 10)
    assert etcdctl("snapshot", "save", str(tmp_path / "saved"), node=survivor).returncode == 0
    first = alone(cluster, "r1")
    assert restore(cluster, tmp_path / "saved", first).returncode == 0
    survivor.kill()
    cluster.nodes[:] = [first]
    assert V3(first.start().wait_healthy()).get("kept") == "yes"


def test_a_snapshot_comes_back_with_history_leases_and_v2_and_the_cluster_grows_again(cluster, saved, figure):
    path, revision, digest, lease = saved
    for node in cluster.nodes:
        node.kill()
    first = alone(cluster, "r1")
    said = restore(cluster, path, first)
    assert said.returncode == 0, said.stderr
    figure(said.stdout.splitlines()[0])
    cluster.nodes[:] = [first]  # the harness names and stops these from here on
    first.start().wait_healthy()
    again = V3(first)
    assert again.revision() > revision + 1 and again.hash_kv(revision) == digest
    assert again.get("key3") == "second 3" and again.get("key3", revision=42) == "first 3"
    assert again.get("key7") == "second 7" and again.get("later") is None
    with pytest.raises(V3Error, match="compacted"):
        again.get("key3", revision=29)
    assert 0 < again.time_to_live(lease) <= FULL_LEASE_SECONDS
    assert first.read("/old").value == "v2"
    assert [member["name"] for member in first.get("/v2/members").json["members"]] == ["r1"]

    again.put("after", "restore")
    for name in ("r2", "r3"):  # the others come in as to any cluster, and then the first is not needed any more
        node = rename(cluster.prepare_node(), name)
        assert change(first, "POST", body={"peerURLs": [node.peer_url]}).status == 201
        node.start().wait_healthy(30)
    first.kill()
    other = V3(cluster.nodes[2])
    other.put("alone", "x")
    assert other.get("after") == "restore" and other.get("key3", revision=42) == "first 3"
    first.start().wait_healthy()
    assert V3(first).get("alone") == "x"


def test_the_restored_and_the_old_cluster_leave_each_other_alone(make_cluster, tmp_path):
    """The founder is restored at its old address while the members that it once added still run and dial it."""
    cluster = make_cluster(1)
    founder = cluster.nodes[0]
    V3(founder).put("key", "saved")
    others = [add(cluster), add(cluster)]
    path = tmp_path / "saved"
    assert etcdctl("snapshot", "save", str(path), node=founder).returncode == 0
    founder.kill()
    old_id = others[0].read("/").headers["X-Etcd-Cluster-Id"]
    founder.data_dir = cluster.base / "restored"
    said = restore(cluster, path, founder)
    assert said.returncode == 0, said.stderr
    founder.start(arguments=[*founder.arguments(), "--initial-cluster", f"{founder.name}={founder.peer_url}"]).wait_healthy()
    for other in others:
        wait_for(f"{other} is told that this is another cluster", lambda log=other.log_path: "is another cluster's" in log.read_text(), 30)
    V3(founder).put("key", "new")
    V3(others[0]).put("key", "old")
    assert [V3(node).get("key") for node in (founder, *others)] == ["new", "old", "old"]
    assert founder.read("/").headers["X-Etcd-Cluster-Id"] != old_id
    assert [member["name"] for member in founder.get("/v2/members").json["members"]] == ["n1"]
    founder.kill()
    founder.start(arguments=[*founder.arguments(), "--initial-cluster", f"{founder.name}={founder.peer_url}"]).wait_healthy()
    assert V3(founder).get("key") == "new"


@pytest.mark.parametrize("damage", ["flipped", "cut", "empty", "foreign", "longer"])
def test_a_damaged_file_is_refused_and_nothing_is_made_of_it(cluster, saved, tmp_path, damage):
    path = saved[0]
    content = bytearray(path.read_bytes())
    if damage == "flipped":
        content[len(content) // 2] ^= 1
    bad = {"flipped": bytes(content), "cut": bytes(content[:-100]), "empty": b"", "foreign": os.urandom(5000),
           "longer": bytes(content) + b"x"}[damage]
    (tmp_path / "bad").write_bytes(bad)
    node = alone(cluster, "r1")
    said = restore(cluster, tmp_path / "bad", node)
    assert said.returncode == 1 and str(tmp_path / "bad") in said.stderr
    assert not (node.data_dir / "identity").exists()
    assert restore(cluster, path, node).returncode == 0, "the good file can be tried afterwards"


def test_a_members_directory_is_not_overwritten(cluster, saved):
    path = saved[0]
    node = alone(cluster, "r1")
    assert restore(cluster, path, node).returncode == 0
    said = restore(cluster, path, node)
    assert said.returncode == 1 and "belongs to a member already" in said.stderr
    running = restore(cluster, path, cluster.nodes[0])
    assert running.returncode == 1 and "in use" in running.stderr


def test_mistakes_on_the_command_line_are_named(cluster, saved):
    usage = subprocess.run([cluster.binary, "snapshot", "restore"], capture_output=True, text=True, timeout=10)
    assert usage.returncode == 2 and "usage: rallypoint snapshot restore FILE" in usage.stderr
    gone = restore(cluster, "/no/such/file", alone(cluster, "r1"))
    assert gone.returncode == 1 and "/no/such/file" in gone.stderr
