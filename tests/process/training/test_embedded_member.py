"""The rules of a member with --embedded. tests/embedded has the jobs that start such members."""

import pathlib
import signal
import subprocess
import time

import pytest
from cluster import Cluster, MakeCluster, Node
from disasters import wipe


def embed(node: Node) -> None:
    node.data_dir = node.cluster.base / f"rallypoint-embedded-{node.name}" / "data"
    node.more_arguments = ["--embedded"]


@pytest.fixture
def embedded(make_cluster: MakeCluster) -> Cluster:
    cluster = make_cluster(3, start=False)
    for node in cluster.nodes:
        embed(node)
    return cluster.start()


def test_it_ignores_the_signals_of_schedulers(embedded: Cluster) -> None:
    for name in ("TERM", "INT", "HUP", "QUIT", "USR1", "USR2", "XCPU", "CONT"):
        for node in embedded.nodes:
            node.process.send_signal(signal.Signals["SIG" + name])
    with pytest.raises(subprocess.TimeoutExpired):
        embedded.nodes[0].process.wait(2)
    assert [node.put("/" + node.name, "v").status for node in embedded.nodes] == [201] * 3


def test_it_refuses_a_directory_that_is_not_temporary(binary: str, tmp_path: pathlib.Path) -> None:
    command = [binary, "--embedded", "--check-config", f"--data-dir={tmp_path}/data"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert result.returncode != 0 and "only a temporary --data-dir" in result.stderr


def test_it_does_not_replace_a_member_of_an_ordinary_cluster(cluster: Cluster) -> None:
    node = cluster.nodes[0]
    wipe(node)
    embed(node)
    node.start().wait_logged("belongs to a cluster that is not embedded")
    assert not node.healthy()


def test_an_ordinary_member_does_not_replace_it(embedded: Cluster) -> None:
    node = embedded.nodes[0]
    wipe(node)
    node.more_arguments = []
    node.start().wait_logged("belongs to a member that is embedded")
    assert not node.healthy()


def test_a_lost_quorum_is_recovered_only_when_all_members_answer(embedded: Cluster) -> None:
    survivor, second, third = embedded.nodes
    assert survivor.put("/kept", "v").status == 201
    wipe(second, third)
    survivor.wait_logged("no leader: 1 of 3")
    second.start()
    survivor.wait_logged("no data at n2")
    time.sleep(5)  # A recovery takes 3 s.
    assert not survivor.healthy()
    third.start()
    for node in embedded.nodes:
        node.wait_healthy()
        assert node.read("/kept").value == "v"
