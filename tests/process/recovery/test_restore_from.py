"""--restore-from replaces only the founding of an empty cluster, so it can stay in a unit or a chart."""

import gzip
import shutil
from pathlib import Path

import pytest
from cluster import Cluster, MakeCluster, Node, wait_for
from command_line import Cli
from disasters import wait_for_status
from v2_members import add
from v3 import V3

RESTORED = '"restored a backup"'


@pytest.fixture
def backup(own: bool, make_cluster: MakeCluster, binary: str, tmp_path: Path) -> Path:
    """It has k = saved at revision 2."""
    if not own:
        pytest.skip("etcd has no such option")
    node = make_cluster(1).nodes[0]
    V3(node).put("k", "saved")
    Cli(binary, node.client_url).ok("snapshot", "save", str(tmp_path / "backup.db"))
    node.kill()
    return tmp_path / "backup.db"


def restores(cluster: Cluster) -> list[int]:
    return [node.log_path.read_text().count(RESTORED) for node in cluster.nodes]


def values(cluster: Cluster) -> set[str]:
    return {V3(node).get("k") for node in cluster.nodes}


def wipe(node: Node) -> None:
    node.kill()
    shutil.rmtree(node.data_dir)


def test_the_option_stays_through_restarts_a_lost_disk_and_the_loss_of_all(
    make_cluster: MakeCluster, backup: Path
) -> None:
    cluster = make_cluster(3, "--restore-from", str(backup))
    assert values(cluster) == {"saved"} and V3(cluster.nodes[2]).revision() > 10**9
    V3(cluster.nodes[1]).put("k", "newer")
    for node in cluster.nodes:
        node.kill()
    cluster.start()
    wipe(cluster.nodes[0])
    cluster.nodes[0].start().wait_healthy()
    assert values(cluster) == {"newer"} and restores(cluster) == [1, 0, 0]

    for node in cluster.nodes:
        node.kill()
    wipe(cluster.nodes[0])
    backup.write_bytes(gzip.compress(backup.read_bytes()))
    cluster.nodes[0].start().wait_logged("no answer from")  # Those that are down may have the data.
    wipe(cluster.nodes[1])
    cluster.nodes[1].start()
    cluster.nodes[2].start()
    cluster.nodes[0].wait_logged("this member has no data, and joins cluster")
    assert restores(cluster) == [1, 0, 0]
    for node in cluster.nodes:
        wipe(node)
    cluster.start()
    assert values(cluster) == {"saved"} and restores(cluster) == [2, 0, 0]


@pytest.mark.parametrize("others", ["no option", "no file", "empty directory"])
def test_one_founder_with_the_file_is_enough(make_cluster: MakeCluster, backup: Path, others: str) -> None:
    cluster = make_cluster(3, start=False)
    for node in cluster.nodes:
        node.more_arguments = [] if others == "no option" else ["--restore-from", f"{backup}.missing"]
    if others == "empty directory":
        Path(f"{backup}.missing").mkdir()
    cluster.nodes[2].more_arguments = ["--restore-from", str(backup)]
    cluster.start()
    assert values(cluster) == {"saved"} and restores(cluster) == [0, 0, 1]


@pytest.mark.parametrize("fault", ["missing", "damaged"])
def test_a_bad_file_stops_only_the_start_that_needs_it(make_cluster: MakeCluster, backup: Path, fault: str) -> None:
    good = backup.read_bytes()

    def spoil() -> None:
        backup.unlink()
        if fault == "damaged":
            backup.write_bytes(good[:-1] + bytes([good[-1] ^ 1]))

    cluster = make_cluster(3, start=False)
    restorer = cluster.nodes[1]
    restorer.more_arguments = ["--restore-from", str(backup)]
    spoil()
    for node in cluster.nodes:
        node.start()
    assert restorer.wait_ended_by_itself(30) == 1
    assert "--restore-from: no founder has data" in restorer.log_tail(1) and str(backup) in restorer.log_tail(1)
    for node in cluster.others(restorer):
        wait_for(f"{node} waits", lambda n=node: "no answer from n2" in n.log_tail(1), 30)
        assert not (node.data_dir / "identity").exists()

    backup.write_bytes(good)
    restorer.start()
    for node in cluster.nodes:
        node.wait_healthy()
    spoil()
    wipe(restorer)
    restorer.start().wait_healthy()
    assert values(cluster) == {"saved"}


@pytest.mark.alone  # The founder waits only briefly for a call from its peers.
def test_a_wiped_sole_founder_returns_to_the_cluster_that_has_grown(make_cluster: MakeCluster, backup: Path) -> None:
    cluster = make_cluster(1, "--restore-from", str(backup))
    founder = cluster.nodes[0]
    arguments = founder.arguments()
    add(cluster)
    add(cluster)
    V3(founder).put("k", "newer")
    wipe(founder)
    founder.start(arguments).wait_healthy()
    assert values(cluster) == {"newer"} and restores(cluster) == [1, 0, 0]


def test_founders_that_follow_a_wanted_size_restore_too(make_cluster: MakeCluster, backup: Path) -> None:
    cluster = make_cluster(3, "--restore-from", str(backup), start=False)
    (cluster.base / "size").write_text("3")
    joins = ["--join", ",".join(node.peer_url for node in cluster.nodes), "--allow-join"]
    for node in cluster.nodes:
        arguments = node.arguments()
        at = arguments.index("--initial-cluster")
        node.start([*arguments[:at], *arguments[at + 2 :], *joins, "--wanted-size-file", str(cluster.base / "size")])
    for node in cluster.nodes:
        node.wait_healthy()
    assert values(cluster) == {"saved"} and restores(cluster) == [1, 0, 0]


def test_a_sole_founder_that_restored_beside_its_grown_cluster_says_so(make_cluster: MakeCluster, backup: Path) -> None:
    cluster = make_cluster(1, "--restore-from", str(backup))
    first = cluster.nodes[0]
    command = first.arguments()
    others = [add(cluster), add(cluster)]
    for node in others:
        node.pause()
    wipe(first)
    first.start(command).wait_healthy()
    for node in others:
        node.resume()
    wait_for_status(first, "two clusters take writes")


def test_a_directory_stands_for_its_newest_good_backup(make_cluster: MakeCluster, backup: Path, tmp_path: Path) -> None:
    folder = tmp_path / "scheduled"
    folder.mkdir()
    newest = "backup-20260101T000000Z-aa-10.db"  # The number counts, because a clock can jump.
    shutil.copy(backup, folder / newest)
    (folder / "backup-20260102T000000Z-aa-9.db").write_text("older")
    (folder / "backup-20260103T000000Z-aa-11.db.cc.part").write_text("unfinished")
    (folder / "backup-20260104T000000Z-aa-12.db").write_bytes(backup.read_bytes()[:-5000])
    cluster = make_cluster(1, "--restore-from", str(folder))
    assert values(cluster) == {"saved"}
    cluster.nodes[0].wait_logged("damaged or partial")
