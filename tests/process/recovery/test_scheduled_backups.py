"""Real members save backups by themselves. tests/server/lifecycle/backups/backup_schedule_test.cc has the rules in detail."""

import shutil
from pathlib import Path

import pytest
from cluster import Cluster, MakeCluster, wait_for
from command_line import Cli
from restores import alone, restore
from scheduled_backups import age, backups, often, wait_for_more
from v3 import V3

pytestmark = pytest.mark.usefixtures("only_own")


def value_in_newest(cluster: Cluster, folder: Path, key: str) -> str:
    for node in cluster.nodes:
        node.kill()
    cluster.arguments.clear()
    node = alone(cluster, "restored")
    assert restore(cluster, max(backups(folder).items())[1], node).returncode == 0
    cluster.nodes[:] = [node]
    return str(V3(node.start().wait_healthy()).get(key))


def test_a_shared_directory_outlives_the_leader_and_the_member_that_saves(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    folder = tmp_path / "not/made/yet"
    cluster = make_cluster(3, *often(folder))
    wait_for_more(folder, 1)
    saver = wait_for("a saver", lambda: [n for n in cluster.nodes if "saved and verified" in n.log_tail(99)], 30)[0]
    for node in (saver, None):
        node = node or cluster.leader()
        node.kill()
        V3(cluster.leader()).put("k", f"without {node.name}")
        wait_for_more(folder, 2)
        node.start().wait_healthy()
    wait_for("the rotation", lambda: len(backups(folder)) == 2, 30)
    wait_for("all members know an age", lambda: all(0 <= age(one) < 1e6 for one in cluster.nodes), 30)
    assert value_in_newest(cluster, folder, "k") == f"without {node.name}"


def test_each_member_fills_its_own_directory_but_not_without_a_quorum(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    cluster = make_cluster(2, start=False)
    for node in cluster.nodes:
        node.more_arguments = often(tmp_path / node.name)
    cluster.start()
    for node in cluster.nodes:
        wait_for_more(tmp_path / node.name, 1)
    survivor, lost = cluster.nodes
    lost.kill()
    last = max(backups(tmp_path / survivor.name)) + 1  # One may be under way.
    wait_for("an age of several intervals", lambda: age(survivor) > 3, 60)
    assert max(backups(tmp_path / survivor.name)) <= last
    lost.start()
    wait_for_more(tmp_path / survivor.name, 2)


def test_a_restored_cluster_keeps_the_backups_of_the_lost_one(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = make_cluster(1, *often(tmp_path, keep=1)).nodes[0]
    wait_for_more(tmp_path, 1)
    node.kill()
    (tmp_path / "nightly.db").write_text("of another program")
    before = {path: path.read_bytes() for path in tmp_path.glob("*.db")}
    shutil.rmtree(node.data_dir)
    node.more_arguments = [f"--restore-from={tmp_path}"]
    new_id = node.start().wait_healthy().read("/").headers["X-Etcd-Cluster-Id"]
    wait_for_more(tmp_path, 3, new_id)
    assert {path: path.read_bytes() for path in before} == before


def test_a_useless_directory_is_reported_and_tried_again_also_with_users(
    make_cluster: MakeCluster, binary: str, tmp_path: Path
) -> None:
    folder = tmp_path / "backups"
    folder.write_text("a file")
    node = make_cluster(1, *often(folder), "--bcrypt-cost", "4").nodes[0]
    node.wait_logged("a scheduled backup has failed")
    assert age(node) > 1e9
    cli = Cli(binary, node.client_url)
    cli.ok("put", "large", stdin="x" * 1_000_000)
    for command in ("user add root:secret", "user grant-role root root", "auth enable"):
        cli.ok(*command.split())
    folder.unlink()
    wait_for_more(folder, 1)
    assert node.terminate() and not list(folder.glob("*.part"))
    said = restore(node.cluster, max(backups(folder).items())[1], alone(node.cluster, "restored"))
    assert "1 key, 0 leases, 1 user" in said.stdout and "authentication is on" in said.stdout


@pytest.mark.parametrize(
    "option",
    ["--backup-keep=0", "--backup-interval=60", "--backup-interval=0s", "--backup-dir=s3://b", "--restore-from=-"],
)
def test_wrong_options_are_named(make_cluster: MakeCluster, option: str) -> None:
    node = make_cluster(1, option, start=False).nodes[0]
    assert node.start().wait_ended_by_itself() == 2 and option.split("=")[0] + ":" in node.log_tail()


def test_nothing_is_saved_under_the_alarm_corrupt(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = make_cluster(1, *often(tmp_path)).nodes[0]
    wait_for_more(tmp_path, 1)
    V3(node).post("/maintenance/alarm", {"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": 1})
    wait_for("three intervals without a backup", lambda: age(node) > 3, 30)
    Cli(node.cluster.binary, node.client_url).ok("alarm", "disarm")
    wait_for_more(tmp_path, 1)


def test_a_rotated_backup_stays_whole_for_its_readers_and_hard_links(make_cluster: MakeCluster, tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    node = make_cluster(1, *often(folder, 3)).nodes[0]
    for number in range(4):
        V3(node).put(f"large/{number}", "x" * 500_000)
    wait_for_more(folder, 3)
    node.pause()
    linked, read = (path for _, path in sorted(backups(folder).items())[-2:])
    expected = (linked.read_bytes(), read.read_bytes())
    assert min(map(len, expected)) > 2_000_000
    (tmp_path / "link").hardlink_to(linked)
    with read.open("rb") as reader:
        node.resume()
        wait_for_more(folder, 5)
        assert not linked.exists() and not read.exists()
        assert ((tmp_path / "link").read_bytes(), reader.read()) == expected


def test_a_restore_explains_a_directory_of_backups(make_cluster: MakeCluster, tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    cluster = make_cluster(1, *often(folder))
    wait_for_more(folder, 1)
    cluster.nodes[0].kill()
    node = alone(cluster, "restored")
    done = restore(cluster, folder, node)
    assert done.returncode == 1 and "is a directory of scheduled backups" in done.stderr
    done = restore(cluster, max(backups(folder).items())[1], node)
    assert done.returncode == 0 and "or with --join" in done.stdout
