"""A follower that has missed more than the leader's memory holds returns from the disk, or with the engine's files."""

import contextlib
import re

import pytest
from cluster import Cluster, MakeCluster, Node, wait_for, wait_for_newest_version
from command_line import Cli
from long_logs import SMALL_MEMORY, STEADY_LEADER, VALUE_BYTES, cut_log, expect_values, write
from peer_relays import PeerRelays
from v3 import V3


def stop_follower(cluster: Cluster) -> tuple[Node, Node]:
    leader, follower = cluster.leader(), cluster.followers()[0]
    wait_for_newest_version(leader)
    follower.kill()
    return leader, follower


@pytest.mark.slow
def test_a_follower_returns_from_the_log_on_disk(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, STEADY_LEADER, SMALL_MEMORY)
    write(cluster.leader(), "before", 40)
    leader, follower = stop_follower(cluster)
    values = write(leader, "missed", 30)
    kept = leader.data_dir / "wal/kept"
    wait_for("a kept segment", lambda: write(leader, "filler", 1) and kept.exists(), 60)
    expect_values(follower.start(), values)
    assert "snapshot" not in follower.log_path.read_text()
    wait_for("the end of the kept segments", lambda: not kept.exists(), 30)


def test_a_follower_beyond_the_limit_gets_the_files_of_the_state(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, STEADY_LEADER, SMALL_MEMORY, "--catch-up-log-bytes=1000000")
    leader, follower = stop_follower(cluster)
    values = write(leader, "missed", 30)
    cut_log(leader)
    follower.start()
    values |= write(leader, "meanwhile", 20)
    expect_values(follower, values)
    assert leader.log_path.read_text().count("made a snapshot") == 1
    assert "files" in next(line for line in leader.log_path.read_text().splitlines() if "made a snapshot" in line)
    follower.kill()
    expect_values(follower.start(), values)
    assert len({V3(node).post("/maintenance/hashkv", {"revision": 30})["hash"] for node in cluster.nodes}) == 1


@pytest.mark.slow
def test_status_shows_how_much_of_a_snapshot_has_arrived(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, STEADY_LEADER, SMALL_MEMORY, "--catch-up-log-bytes=0", start=False)
    with contextlib.closing(PeerRelays(cluster)) as relays:
        leader, follower = stop_follower(cluster.start())
        values = write(leader, "missed", 30)
        cut_log(leader)
        relays.slow_down(1_000_000)
        follower.start()
        cli = Cli(str(cluster.binary), f"127.0.0.1:{leader.client_port}")
        progress = re.compile(r"receiving a snapshot: [1-9]\d* of \d\d+ MB have arrived")
        wait_for("the progress", lambda: progress.search("".join(cli("status")[1:])), 30)
        relays.heal()
        expect_values(follower, values)
        assert "snapshot" not in cli.ok("status")


@pytest.mark.slow
def test_a_follower_installs_no_damaged_files(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, STEADY_LEADER, SMALL_MEMORY, "--catch-up-log-bytes=0")
    leader, follower = stop_follower(cluster)
    values = write(leader, "missed", 30)
    cut_log(leader)
    other = next(node for node in cluster.nodes if node not in (leader, follower))
    wait_for("the other follower", lambda: V3(other).get("missed29") is not None, 30)
    with max(leader.data_dir.glob("state/*/*.blob"), key=lambda path: path.stat().st_size).open("r+b") as blob:
        blob.seek(VALUE_BYTES // 2)
        blob.write(b"damage")
    follower.start()
    leader.wait_ended_by_itself(30)
    expect_values(follower, values)
    log = follower.log_path.read_text()
    assert log.index("this member keeps its data and asks for another") < log.index("installed a snapshot")
