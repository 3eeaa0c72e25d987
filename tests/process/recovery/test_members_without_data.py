"""What clients and operators see of a member that has lost its data, or has not got it yet."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
import real_etcd
from cluster import MakeCluster, Node, free_ports, wait_for
from command_line import Cli
from etcd_imports import check_config, check_refused
from scheduled_backups import often, wait_for_more
from v3 import V3

pytestmark = pytest.mark.usefixtures("only_own")


def wipe(node: Node) -> None:
    node.kill()
    shutil.rmtree(node.data_dir)
    node.log_path.unlink()


def begin_put(node: Node) -> "subprocess.Popen[str]":
    command = [real_etcd.etcdctl(node).program, "--endpoints", node.client_url, "--command-timeout=60s"]
    return subprocess.Popen([*command, "put", "k", "v"], stderr=subprocess.PIPE, text=True)


def has_started_put(node: Node) -> bool:
    lines = node.get("/metrics").body.decode().splitlines()
    return any(re.fullmatch(r'grpc_server_started_total\{.*"Put".*\} [1-9]\d*', line) for line in lines)


def test_etcds_client_sends_its_writes_and_logins_to_other_members(make_cluster: MakeCluster) -> None:
    real_etcd.require_server()
    cluster = make_cluster(3, "--bcrypt-cost=4")
    leader, node = cluster.leader(), cluster.followers()[0]
    node.wait_logged('"status":"SERVING"')
    wipe(node)
    node.more_arguments = [f"--listen-peer-urls=http://127.0.0.1:{free_ports(1)[0]}"]  # No data reaches it.
    node.start().wait_logged("the ports are open")
    etcdctl = Cli(real_etcd.etcdctl(node).program, f"{node.client_url},{leader.client_url}")
    for _ in range(10):
        etcdctl.ok("put", "k", "v")
    assert V3(leader).revision() == 11
    real_etcd.etcdctl(node).ok("endpoint", "status")
    for words in ("user add root:pw", "role add root", "user grant-role root root", "auth enable"):
        etcdctl.ok(*words.split())
    for _ in range(10):
        etcdctl.ok("--user=root:pw", "put", "k", "v")
    assert "no data" in Cli(cluster.binary, leader.client_url)("--user=root:pw", "status")[1]
    assert (node.get("/livez").status, node.get("/readyz").status) == (200, 503)
    assert "SERVING" not in node.log_tail(99)


def test_a_write_of_etcds_client_outlasts_the_join(make_cluster: MakeCluster) -> None:
    real_etcd.require_server()
    cluster = make_cluster(1)
    first, node = cluster.nodes[0], cluster.prepare_node()
    Cli(cluster.binary, first.client_url).ok("member", "add", node.name, f"--peer-urls={node.peer_url}")
    first.terminate()
    node.start().wait_logged("the ports are open")
    with begin_put(node) as client:
        assert "there is no connection available" in client.stderr.readline()
        first.start()
        said = client.stderr.read()
    assert client.returncode == 0 and V3(first).revision() == 2, said


def test_a_write_of_etcds_client_outlasts_the_wait_for_other_founders(make_cluster: MakeCluster) -> None:
    """A member that has lost its disk takes itself for a founder until a peer answers."""
    real_etcd.require_server()
    node, *others = make_cluster(3).nodes
    for other in others:
        other.kill()
    wipe(node)
    node.start().wait_logged("the ports are open")
    with begin_put(node) as client:
        wait_for("the write", lambda: has_started_put(node), 30)
        for other in others:
            other.start()
        said = client.stderr.read()
    assert client.returncode == 0 and V3(node).revision() == 2, said


@pytest.mark.parametrize("write", [None, "put k own", "user add reader:pw"])
def test_a_lone_founder_yields_to_its_cluster_unless_it_was_used(make_cluster: MakeCluster, write: str | None) -> None:
    first, *others = make_cluster(3, "--bcrypt-cost=4").nodes
    V3(first).put("k", "real")
    for node in others:
        node.kill()
    wipe(first)
    first.more_arguments = [f"--initial-cluster={first.name}={first.peer_url}"]
    first.start().wait_healthy(60)
    if write:
        Cli(first.cluster.binary, first.client_url).ok(*write.split())
        for node in others:
            node.start()
        first.wait_logged("two clusters take writes")
        assert V3(first).get("k") != "real"
        return
    others[0].start()
    first.wait_logged("this member has founded an empty cluster, but")
    wait_for("the end of its service", lambda: not first.healthy(), 30)
    others[1].start()
    assert V3(first.wait_healthy(60)).get("k") == "real"


@pytest.mark.alone  # The founder waits only briefly for a call from its peers.
def test_a_lone_founder_that_others_can_reach_holds_its_clients(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, start=False)
    first = cluster.nodes[0]
    # The member takes this address for one that other machines reach, but it leads to loopback.
    first.peer_url = f"http://127.1:{first.peer_port}"
    first.more_arguments = [f"--initial-cluster={first.name}={first.peer_url}"]
    first.start().wait_logged("the ports are open")
    V3(first).put("k", "real")
    assert first.log_tail(99).count("the ports are open") == 2, "it has founded without a wait"
    cli = Cli(cluster.binary, first.client_url)
    for _ in range(2):
        node = cluster.prepare_node()
        add = ("member", "add", node.name, f"--peer-urls={node.peer_url}")
        wait_for("the addition", lambda add=add: cli(*add)[0] == 0, 30)
        node.start().wait_healthy(60)
    wipe(first)
    first.start().wait_logged("the ports are open")
    assert V3(first).get("k") == "real"
    assert "this member founds a cluster" not in first.log_tail(99)


@pytest.mark.parametrize("option", ["--import-etcd-data", "--backup-dir=backups"])
def test_a_lone_member_founds_no_empty_cluster_against_evidence(binary: str, tmp_path: Path, option: str) -> None:
    (tmp_path / "backups").mkdir()
    (tmp_path / "backups/backup-20261230T092654Z-690747559ad309d3-1.db").touch()
    urls = ["--listen-client-urls=http://127.0.0.1:0", "--listen-peer-urls=http://127.0.0.1:0"]
    command = [binary, option, *urls, "--initial-advertise-peer-urls=http://localhost:2380"]
    for more in (["--check-config"], []):
        done = subprocess.run([*command, *more], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 1 and "founds no empty" in done.stdout + done.stderr


def test_one_founder_with_backups_stops_an_empty_cluster_and_nothing_else(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    cluster = make_cluster(3, start=False)
    first, second, _ = cluster.nodes
    second.more_arguments = often(tmp_path)
    V3(cluster.start().nodes[0]).put("k", "v")
    wait_for_more(tmp_path, 2)
    wipe(second)
    assert V3(second.start().wait_healthy(60)).get("k") == "v"
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        wipe(node)
    for node in cluster.nodes:
        node.start()
    second.wait_logged("--backup-dir has backups of an earlier cluster")
    first.wait_logged("n2 is meant to have the data")
    assert not any((node.data_dir / "identity").exists() for node in cluster.nodes)
    first.kill()
    first.more_arguments = [f"--restore-from={tmp_path}"]
    first.start()
    assert [V3(node.wait_healthy(60)).get("k") for node in cluster.nodes] == ["v"] * 3


def test_the_check_reads_what_the_start_would_read(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = make_cluster(1).nodes[0]
    V3(node).put("k", "saved")
    backup = tmp_path / "backup.db"
    Cli(node.cluster.binary, node.client_url).ok("snapshot", "save", str(backup))
    node.terminate()
    node.more_arguments = [f"--restore-from={backup}"]
    backup.write_bytes(backup.read_bytes().replace(b"saved", b"sAved"))
    assert check_config(node)[0] == 0
    shutil.rmtree(node.data_dir / "wal")
    check_refused(node, f"{node.data_dir}/wal")
    wipe(node)
    check_refused(node, str(backup))
    backup.write_bytes(backup.read_bytes().replace(b"sAved", b"saved"))
    assert check_config(node)[0] == 0
