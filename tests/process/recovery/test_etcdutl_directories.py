"""A member starts from the directory that etcdutl has made of our backup. ETCD_BIN chooses etcd's version (real_etcd.py)."""

import os
import re
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest
import real_etcd
from cluster import TESTDATA, MakeCluster, Node, wait_for
from command_line import Cli
from folder_contents import contents
from rally import store
from restores import alone, restore
from v3 import V3, V3Error

pytestmark = pytest.mark.usefixtures("only_own")

# etcdutl 3.7.1 restored a backup of revision 3 with --bump-revision 1000 --mark-compacted, which Debian's etcd lacks.
# Most zeros at the end of its log are cut off.
BUMPED = TESTDATA / "etcdutl-bumped.tar.gz"


@pytest.fixture
def backup(make_cluster: MakeCluster, tmp_path: Path) -> Path:
    node = make_cluster(1, "--bcrypt-cost=4").nodes[0]
    real_etcd.wait_for_etcds_format(node)
    V3(node).put("k", "old")
    V3(node).put("leased", "v", lease=V3(node).grant(3000, lease=7))
    V3(node).compact(3)
    V3(node).put("k", "saved")
    node.put("/old", "v2")
    store(node, "SET", ["worker"], ["v"])
    cli = Cli(node.cluster.binary, node.client_url)
    cli.ok("user", "add", "reader:secret")
    cli.ok("snapshot", "save", str(tmp_path / "backup.db"))
    node.kill()
    return tmp_path / "backup.db"


def run_etcdutl(node: Node, backup: Path) -> Node:
    options = [f"--name={node.name}", f"--data-dir={node.data_dir}", f"--initial-advertise-peer-urls={node.peer_url}"]
    options += [f"--initial-cluster={node.cluster.initial_cluster()}"]
    real_etcd.etcdutl().ok("snapshot", "restore", str(backup), *options, timeout=120)
    return node


def restored_by_etcdutl(make_cluster: MakeCluster, backup: Path) -> Node:
    return run_etcdutl(make_cluster(1, start=False).nodes[0], backup)


def check_whole(node: Node, value: str = "saved") -> None:
    node.wait_healthy(60)
    assert V3(node).get("k") == value and V3(node).time_to_live(7) > 0 and node.read("/old").value == "v2"


def check_config(node: Node) -> int:
    return subprocess.run([*node.arguments(), "--check-config"], check=False, capture_output=True).returncode


def test_the_start_imports_all_once(make_cluster: MakeCluster, backup: Path) -> None:
    node = restored_by_etcdutl(make_cluster, backup)
    before = contents(node.data_dir / "member")
    assert check_config(node) == 0
    check_whole(node.start())
    jumped = V3(node).revision()
    assert jumped > 10**9
    V3(node).put("k", "newer")
    node.kill()
    check_whole(node.start(), "newer")
    node.kill()
    assert contents(node.data_dir / "etcd-member") == before

    # The directory now stands for the member's data, and not for the backup.
    second = alone(node.cluster, "second")
    done = restore(node.cluster, node.data_dir, second)
    assert done.returncode == 0 and f"Found: revision {jumped + 1}," in done.stdout, done

    (node.data_dir / "identity").unlink()
    for name in ("wal", "state"):
        shutil.rmtree(node.data_dir / name)
    assert check_config(node) == 1 and node.start().wait_ended_by_itself(30) == 1
    advised = re.findall("`rallypoint (.*?)`", node.log_tail(1))[0]
    Cli(node.cluster.binary, node.client_url).ok(*advised.split(), "--yes")
    check_whole(node.start())


def test_three_members_know_each_other_from_etcdutl(make_cluster: MakeCluster, backup: Path) -> None:
    """etcd's guide gives neither the list of members nor a data directory to the start."""
    cluster = make_cluster(3, start=False)
    for node in cluster.nodes:
        node.data_dir = cluster.base / f"{node.name}.etcd"
        run_etcdutl(node, backup)

    def start(node: Node) -> None:
        urls = [f"--listen-client-urls={node.client_url}", f"--listen-peer-urls={node.peer_url}"]
        node.start([cluster.binary, f"--name={node.name}", "--enable-v2", *urls], cwd=cluster.base)

    for node in cluster.nodes:
        start(node)
    for node in cluster.nodes:
        check_whole(node)
    V3(cluster.nodes[0]).put("k", "shared")
    assert [V3(node).get("k") for node in cluster.nodes] == ["shared"] * 3


def test_a_member_whose_data_was_set_aside_does_not_import_again(make_cluster: MakeCluster, backup: Path) -> None:
    cluster = make_cluster(3, "--allow-join", start=False)
    *others, last = cluster.nodes
    for node in cluster.nodes:
        run_etcdutl(node, backup)
    cluster.start()
    V3(last).put("k", "newer")
    last.kill()
    (last.data_dir / "DIVERGED").write_text("a test\n")
    check_whole(others[0], "newer")
    last.start()
    wait_for("the data is set aside", lambda: (last.data_dir / "diverged-1/DIVERGED").exists(), 60)
    last.kill()
    check_whole(last.start(), "newer")
    assert last.log_tail(999).count("imported the backup") == 1


@pytest.mark.parametrize("source", [".", "member/snap/db"])
def test_snapshot_restore_takes_all_too(make_cluster: MakeCluster, backup: Path, source: str) -> None:
    folder = restored_by_etcdutl(make_cluster, backup).data_dir
    cluster = make_cluster(1, start=False)
    done = restore(cluster, folder / source, cluster.nodes[0])
    direct = restore(cluster, backup, alone(cluster, "direct"))
    assert done.returncode == 0 and done.stdout.splitlines()[1:3] == direct.stdout.splitlines()[1:3], done
    check_whole(cluster.nodes[0].start())


def test_a_bumped_revision_is_kept(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, start=False).nodes[0]
    with tarfile.open(BUMPED) as archive:
        archive.extractall(node.data_dir)
    node.start().wait_healthy(60)
    assert (V3(node).revision(), V3(node).get("k"), node.read("/old").value) == (1003, "saved", "v2")
    with pytest.raises(V3Error, match="compacted"):
        V3(node).range("k", revision=1002)


def test_a_directory_that_etcd_has_run_on_is_refused(make_cluster: MakeCluster, backup: Path) -> None:
    real_etcd.require_server()
    node = restored_by_etcdutl(make_cluster, backup)
    database = node.data_dir / "member/snap/db"
    unused = database.read_bytes()
    node.start([real_etcd.SERVER, *(word for word in node.arguments()[1:] if word != "--enable-v2")])
    V3(node.wait_healthy(60)).put("k", "in etcd")
    node.process.may_end = True
    node.terminate(60)
    assert node.start().wait_ended_by_itself() == 1 and "holds data of etcd" in node.log_tail()
    done = restore(node.cluster, database, alone(node.cluster, "advised"))
    assert done.returncode == 0 and "revision 5" in done.stdout and "outdated v2 keys" in done.stdout

    database.write_bytes(unused)  # etcd was killed before it had changed its database.
    assert node.start().wait_ended_by_itself() == 1 and "holds data of etcd" in node.log_tail(2)
    assert "lacks the last 1 writes" in restore(node.cluster, database, alone(node.cluster, "killed")).stderr


def test_a_damaged_database_is_not_imported(make_cluster: MakeCluster, backup: Path) -> None:
    node = restored_by_etcdutl(make_cluster, backup)
    database = node.data_dir / "member/snap/db"
    database.write_bytes(database.read_bytes().replace(b"saved", b"sAved"))
    assert node.start().wait_ended_by_itself() == 1 and not (node.data_dir / "identity").exists()


def test_an_interrupted_import_is_repeated(make_cluster: MakeCluster, backup: Path) -> None:
    node = restored_by_etcdutl(make_cluster, backup)
    (node.data_dir / "identity.part").mkdir()  # The last step fails.
    assert node.start().wait_ended_by_itself() == 1 and "can't import" in node.log_tail()
    (node.data_dir / "identity.part").rmdir()
    check_whole(node.start())


@pytest.mark.parametrize("choice", [0, 1], ids=["backup", "member"])
def test_a_restore_beside_a_members_data_is_not_ignored(make_cluster: MakeCluster, backup: Path, choice: int) -> None:
    """Some scripts restore elsewhere, and then replace only member/. Here it has replaced no marker."""
    node = make_cluster(1, "--compat=0.3").nodes[0]
    V3(node).put("k", "own")
    node.kill()
    used, node.data_dir = node.data_dir, node.cluster.base / "elsewhere"
    os.rename(run_etcdutl(node, backup).data_dir / "member", used / "member")
    node.data_dir = used
    assert check_config(node) == 1 and node.start().wait_ended_by_itself() == 1
    subprocess.run(re.findall("`(.*?)`", node.log_tail(1))[choice], shell=True, cwd=node.cluster.base, check=True)
    node.data_dir = [node.cluster.base / "NEW", used][choice]
    assert V3(node.start().wait_healthy()).get("k") == ["saved", "own"][choice]
