"""Members compress large values from cluster version 8 on, and leave or send no such file below it."""

import contextlib
import pathlib

import pytest
from blob_files import blob_bytes, compressed_files, document
from cluster import MakeCluster, Node, wait_for, wait_for_newest_version
from command_line import Cli
from long_logs import SMALL_MEMORY, STEADY_LEADER, cut_log, expect_values
from metrics_page import value
from peer_relays import PeerRelays
from restores import alone, restore
from v3 import V3

VALUE_BYTES = 200_000
pytestmark = pytest.mark.usefixtures("only_own")


def cli_of(node: Node) -> Cli:
    return Cli(node.cluster.binary, node.client_url)


def write_documents(node: Node, count: int) -> dict[str, str]:
    wait_for_newest_version(node)
    values = {f"document{number}": document(number, VALUE_BYTES) for number in range(count)}
    for key, text in values.items():
        V3(node).put(key, text)
    cli_of(node).ok("defrag")  # This puts all rows into files.
    assert compressed_files(node.data_dir)
    return values


def test_only_the_disk_shows_compression_and_a_downgrade_undoes_it(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    values = write_documents(node, 20)
    data_bytes = len(values) * VALUE_BYTES
    assert blob_bytes(node) < data_bytes / 4
    status, hashed = V3(node).status(), V3(node).hash_kv(0)
    assert int(status["dbSize"]) >= int(status["dbSizeInUse"]) > data_bytes
    on_disk = V3(node).post("/maintenance/status", {"with_condition": True})["condition"]["disk_bytes"]
    assert int(on_disk) < data_bytes / 4

    assert "without compression" in cli_of(node)("downgrade", "validate", "0.4.0")[2]
    cli_of(node).ok("downgrade", "enable", "0.4.0")
    wait_for("the removal of the replaced files", lambda: not compressed_files(node.data_dir), 30)
    assert blob_bytes(node) > data_bytes
    assert (V3(node).status()["dbSizeInUse"], V3(node).hash_kv(0)) == (status["dbSizeInUse"], hashed)
    node.kill()
    expect_values(node.start(), values)

    cli_of(node).ok("downgrade", "cancel")
    wait_for_newest_version(node)
    cli_of(node).ok("defrag")
    assert blob_bytes(node) < data_bytes / 4


def test_a_restore_compresses_only_if_the_version_of_the_backup_does(
    make_cluster: MakeCluster, tmp_path: pathlib.Path
) -> None:
    node = make_cluster(1).nodes[0]
    values = write_documents(node, 100)
    cli_of(node).ok("snapshot", "save", str(tmp_path / "new"))
    cli_of(node).ok("downgrade", "enable", "0.4.0")
    cli_of(node).ok("snapshot", "save", str(tmp_path / "old"))
    new, old = alone(node.cluster, "new-member"), alone(node.cluster, "old-member")
    for name, restored in (("new", new), ("old", old)):
        assert (tmp_path / name).stat().st_size > len(values) * VALUE_BYTES
        assert restore(node.cluster, tmp_path / name, restored).returncode == 0
    assert not compressed_files(old.data_dir)
    assert blob_bytes(new) < blob_bytes(old) * 3 / 4  # The first file may precede the switch.


@pytest.mark.slow
def test_a_snapshot_from_before_a_downgrade_is_not_sent_on(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, STEADY_LEADER, SMALL_MEMORY, "--catch-up-log-bytes=0", start=False)
    with contextlib.closing(PeerRelays(cluster)) as relays:
        leader, follower = cluster.start().leader(), cluster.followers()[0]
        wait_for_newest_version(follower)
        follower.kill()
        values = write_documents(leader, 100)
        cut_log(leader)
        relays.slow_down(100_000)
        follower.start()
        leader.wait_logged("made a snapshot")
        assert compressed_files(leader.data_dir / "state/snapshot")
        V3(leader).post("/maintenance/downgrade", {"action": "ENABLE", "version": "7.0"})
        wait_for("another snapshot", lambda: leader.log_path.read_text().count("made a snapshot") > 1, 30)
        assert not compressed_files(leader.data_dir / "state/snapshot")
        relays.heal()
        expect_values(follower, values)
    assert follower.log_path.read_text().count("installed a snapshot") == 1
    assert value(follower, "rallypoint_cluster_version") == 7
    assert not compressed_files(follower.data_dir)
