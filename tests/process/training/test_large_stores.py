"""A worker store with many keys and a long appended value, through a snapshot, a backup and a downgrade."""

import pathlib
import time
from collections.abc import Callable

from cluster import Cluster, Node, free_ports, wait_for, wait_for_newest_version
from command_line import Cli
from rally import call, decode, store
from real_etcd import cluster_version
from restores import alone, restore
from tcpstore import TcpStoreClient

NAMES = [b"key/%060d" % i for i in range(20_000)]


def keys_of(node: Node) -> list[bytes]:
    return [decode(key) for key in store(node, "LIST")["values"]]


def leave_keys_and_append(node: Node, names: list[bytes], parts: list[bytes]) -> None:
    call(node, "/rendezvous/join", {"run": "job", "node": {"name": "a", "incarnation": 1, "local_world_size": 1}})
    store(node, "SET", names, ["v"] * len(names))
    call(node, "/rendezvous/leave", {"run": "job", "node": "a", "finished": True})
    for part in parts:
        store(node, "APPEND", ["input"], [part])


def test_a_port_sends_a_long_list_and_then_serves_the_next_call(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(1, start=False)
    port = free_ports(1)[0]
    cluster.nodes[0].more_arguments = ["--listen-tcpstore-urls", f"job=tcp://127.0.0.1:{port}"]
    cluster.start()
    client = TcpStoreClient(port)
    assert client.list_keys() == []
    client.multi_set(dict.fromkeys([*NAMES, b""], "v"))
    assert client.list_keys() == [b"", *NAMES]
    assert client.num_keys() == len(NAMES) + 1


def test_leftovers_and_appends_survive_a_restore_and_a_downgrade(
    make_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    cluster = make_cluster(1)
    node = cluster.nodes[0]
    wait_for_newest_version(node)
    names, parts = NAMES[:2000], [bytes([i]) * 3000 for i in range(5)]
    leave_keys_and_append(node, names, parts)
    assert Cli(cluster.binary, node.client_url)("snapshot", "save", str(tmp_path / "saved"))[0] == 0
    restored = alone(cluster, "restored")
    assert restore(cluster, tmp_path / "saved", restored).returncode == 0

    assert Cli(cluster.binary, node.client_url)("downgrade", "enable", "0.3.0")[0] == 0
    wait_for("cluster version 6", lambda: cluster_version(node) == 6, 30)
    node.terminate()
    for member in (node, restored):
        cluster.nodes[:] = [member]
        member.start().wait_healthy()
        assert keys_of(member) == [b"input", *names]
        call(member, "/rendezvous/reopen", {"run": "job"})
        assert keys_of(member) == [b"input"]
        assert decode(store(member, "GET", ["input"])["values"][0]) == b"".join(parts)
        member.kill()


def test_leftovers_and_appends_reach_a_follower_by_a_snapshot(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(3, "--snapshot-count", "20")
    leader, behind = cluster.leader(), cluster.followers()[0]
    wait_for_newest_version(behind)
    behind.kill()
    names, parts = NAMES[:2000], [bytes([i]) * 3000 for i in range(5)]
    leave_keys_and_append(leader, names, parts)

    def installs_a_snapshot() -> bool:
        """Members cut their logs by a timer, and do not show when."""
        behind.kill()
        for _ in range(100):
            store(leader, "APPEND", ["input"], [b"."])
            parts.append(b".")
            time.sleep(0.05)
        assert keys_of(behind.start().wait_healthy()) == [b"input", *names]
        return "installed a snapshot" in behind.log_path.read_text()

    wait_for("a snapshot is installed", installs_a_snapshot, 60)
    store(behind, "APPEND", ["input"], [b"end"])
    call(behind, "/rendezvous/reopen", {"run": "job"})
    assert keys_of(behind) == [b"input"]
    assert decode(store(behind, "GET", ["input"])["values"][0]) == b"".join([*parts, b"end"])
