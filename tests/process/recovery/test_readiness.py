"""A member that has restarted or has no data serves no old state, and a stopped member's data can be restored."""

import shutil
import socket

import pytest
from cluster import Node, wait_for
from disasters import cli_of
from folder_contents import content
from load import about_data
from restores import restore_without_token
from v3 import UNAVAILABLE, V3, V3Error

pytestmark = pytest.mark.usefixtures("only_own")


def start_until_port_opens(node: Node) -> None:
    def is_open() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", node.client_port)) == 0

    node.start()
    wait_for("the port opens", is_open, 20)


def enable_authentication(node: Node) -> None:
    for command in ("user add root:pw", "user grant-role root root", "auth enable"):
        cli_of(node).ok(*command.split())


@pytest.mark.parametrize("stop", [Node.terminate, Node.kill])
def test_the_first_answer_after_a_restart_has_all_writes(make_cluster, stop):
    node = make_cluster(1).nodes[0]
    client = V3(node)
    for attempt in range(6):
        revision = int(client.put("k", str(attempt))["header"]["revision"])
        stop(node)
        start_until_port_opens(node)
        with about_data():
            if attempt % 2:
                assert int(next(client.watch("k"))["header"]["revision"]) == revision
            else:
                assert client.get("k", serializable=True) == str(attempt)


def test_a_member_that_was_shut_down_serves_its_last_write_without_a_quorum(cluster):
    node = cluster.followers()[0]
    V3(node).put("k", "last")
    node.terminate()
    for other in cluster.others(node):
        other.kill()
    start_until_port_opens(node)
    with about_data():
        assert V3(node).get("k", serializable=True) == "last"


@pytest.mark.parametrize("size", [1, 3])
def test_a_restart_does_not_switch_authentication_off(make_cluster, size):
    cluster = make_cluster(size)
    node = cluster.nodes[0]
    V3(node).put("k", "secret")
    enable_authentication(node)
    for member in cluster.nodes:
        member.kill()
    start_until_port_opens(node)
    with about_data(), pytest.raises(V3Error, match=r"user name is empty|needs a leader|timed out"):
        V3(node).get("k", serializable=True, deadline=1)
    assert node.get("/livez").status == 200
    cli_of(node).ok("endpoint", "status", "--user", "root:pw")


def test_a_wiped_member_sends_its_clients_to_other_members(cluster, tmp_path):
    node = cluster.nodes[0]
    V3(node).put("k", "v")
    backup = tmp_path / "backup.db"
    cli_of(node).ok("snapshot", "save", str(backup))
    good = backup.read_bytes()
    for member in cluster.nodes:
        member.kill()
    shutil.rmtree(node.data_dir)
    start_until_port_opens(node)
    with about_data():
        with pytest.raises(V3Error, match="has not received the cluster's data") as refusal:
            V3(node).get("k", serializable=True)
        assert refusal.value.code == UNAVAILABLE
        assert node.read("/k", quorum="false").status == 500
        status, _, error = cli_of(node)("snapshot", "save", str(backup), "--command-timeout=3s")
        assert status != 0 and "has not received the cluster's data" in error
        assert backup.read_bytes() == good
    cli_of(node).ok("endpoint", "status")
    assert (node.get("/livez").status, node.get("/readyz/serializable_read").status) == (200, 503)
    node.kill()
    stranger = cluster.prepare_node()
    assert "had not received the cluster's data" in restore_without_token(stranger, node.data_dir).stderr


def test_a_stopped_member_is_restored_with_the_unconfirmed_end_of_its_log(make_cluster):
    old = make_cluster(3)
    survivor = old.nodes[0]
    new = make_cluster(1, start=False).nodes[0]
    assert "stop that member first" in restore_without_token(new, survivor.data_dir).stderr
    V3(survivor).put("k", "secret")
    enable_authentication(survivor)
    for member in old.nodes:
        member.kill()
    before = content(survivor.data_dir)
    assert "it has no file 'identity'" in restore_without_token(new, survivor.data_dir / "wal").stderr
    assert "lies within the source" in restore_without_token(new, f"{new.data_dir.parent}/").stderr
    done = restore_without_token(new, survivor.data_dir)
    assert done.returncode == 0, done.stderr
    assert content(survivor.data_dir) == before
    assert not (new.data_dir / "restore.part").exists()
    new.start().wait_healthy()
    with about_data():
        assert cli_of(new).ok("get", "k", "--user", "root:pw") == "k\nsecret\n"
        assert "user name is empty" in cli_of(new)("get", "k")[2]
