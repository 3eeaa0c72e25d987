"""Imports of etcd clusters that have grown or are damaged. ETCD_BIN chooses etcd's version (real_etcd.py)."""

import shutil
import subprocess

import pytest
import real_etcd
from cluster import Cluster, MakeCluster, Node, wait_for, wait_for_newest_version
from command_line import Cli
from etcd_imports import OPTION, check_config, start_etcd
from folder_contents import contents
from v3 import V3

pytestmark = pytest.mark.usefixtures("only_own", "needs_real_etcd")


def put_on_all(nodes: list[Node], key: str, value: str) -> None:
    V3(nodes[0].wait_healthy(60)).put(key, value)
    wait_for("the write", lambda: all(V3(node).get(key, serializable=True) == value for node in nodes), 60)


def running_etcd(cluster: Cluster) -> list[Node]:
    for node in cluster.nodes:
        start_etcd(node, "--election-timeout=500")
    put_on_all([node.wait_healthy(60) for node in cluster.nodes], "k", "balance=100")
    return cluster.nodes


def stop(*nodes: Node) -> None:
    """A leader that stops first would wait for a successor."""

    def leads(node: Node) -> bool:
        status = V3(node).post("/maintenance/status")
        return status.get("leader") == status["header"]["member_id"]

    for node in sorted(nodes, key=leads):
        node.terminate(60)


def give_lists(cluster: Cluster, lists: str) -> None:
    """Each word has the numbers of the members that one member lists. 4 is a member that was removed."""
    listed = [*cluster.initial_cluster().split(","), "n4=unix://" + str(cluster.base / "gone:0")]
    for node, numbers in zip(cluster.nodes, lists.split(), strict=True):
        node.more_arguments = ["--initial-cluster=" + ",".join(listed[int(number) - 1] for number in numbers)]


def values_of(*nodes: Node) -> set[str]:
    for node in nodes:
        node.start()
    return {V3(node.wait_healthy(60)).get("k") for node in nodes}


def count_members(node: Node) -> int:
    return len(V3(node).post("/cluster/member/list")["members"])


def change_database(node: Node, old: bytes, new: bytes) -> None:
    database = node.data_dir / "member/snap/db"
    assert old in database.read_bytes()
    database.write_bytes(database.read_bytes().replace(old, new))


@pytest.mark.parametrize("lists, is_first_empty", [("1 2 3", False), ("1 12 123", True), ("41 412 123", False)])
def test_a_grown_cluster_moves_with_its_options(make_cluster: MakeCluster, lists: str, is_first_empty: bool) -> None:
    cluster = make_cluster(3, OPTION, start=False)
    nodes = running_etcd(cluster)
    stop(*nodes)
    give_lists(cluster, lists)
    assert [check_config(node)[0] for node in nodes] == [0] * 3
    if is_first_empty:
        nodes[0].data_dir = cluster.base / "other-disk/empty"
    nodes[0].start().wait_logged("founds no empty cluster" if is_first_empty else "the ports are open")
    assert values_of(*nodes[1:]) == {"balance=100"} and count_members(nodes[1]) == 3
    nodes[0].wait_healthy(60).terminate()
    assert values_of(nodes[0]) == {"balance=100"}


def test_a_member_that_the_founders_do_not_list_may_be_absent_or_late(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, OPTION, start=False)
    first, second, third = running_etcd(cluster)
    stop(first, second, third)
    give_lists(cluster, "12 12 123")
    assert values_of(first, second) == {"balance=100"} and count_members(first) == 2
    V3(first).put("k", "ours")
    assert values_of(third) == {"ours"} and count_members(first) == 3


def test_a_founder_that_waits_leaves_the_files_of_etcd_in_place(make_cluster: MakeCluster) -> None:
    """A StatefulSet replaces one member, which never gets ready, and the operator undoes that."""
    cluster = make_cluster(3, OPTION, start=False)
    node = cluster.nodes[2]
    node.more_arguments = [f"--wal-dir={node.data_dir}/wal"]
    running_etcd(cluster)
    stop(node)
    before = contents(node.data_dir)
    node.start().wait_logged("replace etcd on all of them")
    node.terminate()
    assert before.items() <= contents(node.data_dir).items()
    assert V3(start_etcd(node).wait_healthy(60)).get("k", serializable=True) == "balance=100"


def test_a_member_that_was_forgotten_on_the_way_back_does_not_replace_etcds_writes(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, OPTION, start=False)
    first, second, forgotten = nodes = running_etcd(cluster)
    for _ in range(20):  # The restored etcd stays below this index.
        V3(first).put("other", "v")
    stop(*nodes)
    assert values_of(*nodes) == {"balance=100"}
    wait_for_newest_version(first)
    backup = cluster.base / "backup.db"
    Cli(cluster.binary, first.client_url).ok("snapshot", "save", str(backup))
    for node in nodes:
        node.kill()
    for node in (first, second):
        shutil.rmtree(node.data_dir)
        options = [f"--name={node.name}", f"--initial-advertise-peer-urls={node.peer_url}"]
        options += [f"--initial-cluster={cluster.initial_cluster()}", f"--initial-cluster-token={cluster.token}"]
        command = [real_etcd.etcdutl().program, "snapshot", "restore", backup, f"--data-dir={node.data_dir}"]
        subprocess.run([*command, *options], check=True)
        start_etcd(node, "--election-timeout=500")
    put_on_all([first, second], "k", "later")
    stop(first, second)
    forgotten.start()
    assert first.start().wait_ended_by_itself(60) == 1 and "is at revision 23" in first.log_tail(1)
    forgotten.kill()
    shutil.rmtree(forgotten.data_dir)
    assert values_of(*nodes) == {"later"}


def test_the_majority_decides_which_data_is_damaged(make_cluster: MakeCluster) -> None:
    """The founders differ in their revisions and in what they have compacted."""
    first, second, third = nodes = running_etcd(make_cluster(3, OPTION, start=False))
    for value in ("old", "new"):
        put_on_all(nodes, "changed", value)
    stop(third)
    V3(first.wait_healthy(60)).compact(4)
    put_on_all([first, second], "later", "v")
    stop(first, second)
    change_database(first, b"balance=100", b"balance=900")
    change_database(third, b"balance=100", b"balance=500")
    for node in nodes:
        node.start()
    second.wait_logged("no majority shows which is damaged")
    third.kill()
    change_database(third, b"balance=500", b"balance=100")
    third.start()
    assert [V3(node.wait_healthy(60)).get("k") for node in nodes] == ["balance=100"] * 3
    assert V3(first).get("later") == "v" and "etcd at n1 is damaged" in second.log_tail(99)


def test_the_alarm_stops_the_import_of_a_lone_member(make_cluster: MakeCluster) -> None:
    (node,) = running_etcd(make_cluster(1, OPTION, start=False))
    member = V3(node).post("/maintenance/status")["header"]["member_id"]
    V3(node).post("/maintenance/alarm", {"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": member})
    node.terminate(60)
    code, said = check_config(node)
    assert code == 1 and "alarm CORRUPT against it" in said


def test_the_second_spare_segment_counts_only_until_etcd_runs_again(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, OPTION, start=False).nodes[0]
    store = V3(start_etcd(node, "--backend-batch-interval=1h").wait_healthy(60))
    for _ in range(66):  # more than one segment
        store.put("large", "x" * 1_000_000)
    store.grant(3000, lease=7)
    node.kill()
    assert "etcd was killed" in check_config(node)[1]
    V3(start_etcd(node).wait_healthy(60)).grant(3000, lease=8)
    node.terminate(60)
    assert (node.data_dir / "member/wal/1.tmp").exists() and "a start imports" in check_config(node)[1]
