"""The marker that stops etcd, and restores that replace it. ETCD_BIN chooses etcd's version (real_etcd.py)."""

import itertools
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import real_etcd
from cluster import MakeCluster, Node, wait_for, wait_for_newest_version
from disasters import cli_of
from etcd_imports import OPTION, check_config, check_refused, remove_ours, start_etcd, with_etcds_data
from folder_contents import contents
from v3 import V3

pytestmark = pytest.mark.usefixtures("only_own", "needs_real_etcd")


def value_after_start(node: Node) -> str:
    return V3(node.start().wait_healthy(60)).get("k")


def is_marked(directory: Path) -> bool:
    """Tests for the form of cluster version 9, as start scripts for etcd would."""
    database = directory / "member/snap/db"
    is_file = database.is_symlink() and database.is_file() and database.stat().st_size > 0
    return is_file and any(directory.glob("member/wal/*.wal"))


def wait_until_marked(directory: Path) -> bool:
    return wait_for(f"the marker in {directory}", lambda: is_marked(directory), 30)


def has_older_form(directory: Path) -> bool:
    return (directory / "member/snap/db").is_dir() and not (directory / "member/wal").exists()


def check_etcd_stops(node: Node) -> None:
    before = contents(node.data_dir)
    assert start_etcd(node).wait_ended_by_itself(60) != 0
    assert re.search(
        "is a directory|permission denied|read-only file system|invalid database|file size too small",
        node.log_tail(200),
    )
    assert contents(node.data_dir) == before


def save_and_spoil(node: Node) -> Path:
    backup = node.cluster.base / "backup.db"
    wait_for_newest_version(node)
    V3(node).put("k", "saved")
    cli_of(node).ok("snapshot", "save", str(backup))
    V3(node).put("k", "mistake")
    return backup


def run_etcdutl(node: Node, tool: str, backup: Path, *more: str) -> Path:
    """Restores without --data-dir, as kubeasz does. Returns the folder member/."""
    program = [node.cluster.binary, "etcdutl"] if tool == "ours" else [real_etcd.etcdutl().program]
    options = [f"--name={node.name}", f"--initial-advertise-peer-urls={node.peer_url}"]
    options += [f"--initial-cluster={node.cluster.initial_cluster()}", *more]
    options += [] if tool == "ours" else [f"--data-dir={node.name}.etcd"]  # etcdutl 3.5 has no default.
    shutil.rmtree(node.cluster.base / f"{node.name}.etcd", ignore_errors=True)
    subprocess.run([*program, "snapshot", "restore", backup, *options], cwd=node.cluster.base, check=True)
    return node.cluster.base / f"{node.name}.etcd/member"


def replace_member(node: Node, tool: str, backup: Path, *more: str) -> None:
    node.kill()
    shutil.rmtree(node.data_dir / "member")
    os.rename(run_etcdutl(node, tool, backup, *more), node.data_dir / "member")


@pytest.mark.parametrize("wal_dir", [None, "n1/wal", "other-disk"])
def test_etcd_starts_again_only_after_the_import_is_undone(make_cluster: MakeCluster, wal_dir: str | None) -> None:
    node = make_cluster(1, OPTION, start=False).nodes[0]
    node.more_arguments = [f"--wal-dir={node.cluster.base / wal_dir}"] if wal_dir else []
    V3(start_etcd(node).wait_healthy(60)).put("k", "etcd")
    node.terminate(60)
    before = contents(node.data_dir)
    assert check_config(node)[0] == 0 and value_after_start(node) == "etcd"
    V3(node).put("k", "first")
    V3(node).put("k", "ours")
    undo = ("undo-import", "--data-dir", str(node.data_dir), "--yes")
    assert "stop all members first" in cli_of(node)(*undo)[2]
    node.terminate()
    check_etcd_stops(node)
    assert value_after_start(node) == "ours"
    node.terminate()
    assert "lack the revisions 3 to 4" in cli_of(node).ok(*undo)
    cli_of(node).ok(*undo)  # It can be repeated.
    assert before.items() <= contents(node.data_dir).items()
    assert V3(start_etcd(node).wait_healthy(60)).get("k") == "etcd"
    V3(node).put("k", "etcd again")
    node.terminate(60)
    assert value_after_start(node) == "etcd again"
    kept, copy = node.data_dir / "retired-1", node.cluster.base / "copy"
    assert "revision 4" in cli_of(node).ok("snapshot", "restore", str(kept), "--data-dir", str(copy))


def test_etcd_gets_its_log_back_though_member_has_an_old_copy(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, OPTION, start=False).nodes[0]
    start_etcd(node).wait_healthy(60).terminate(60)
    subprocess.run(["cp", "-a", node.data_dir / "member/wal", node.data_dir / "wal"], check=True)
    node.more_arguments = [f"--wal-dir={node.data_dir}/wal"]
    V3(start_etcd(node).wait_healthy(60)).put("k", "etcd")
    node.terminate(60)
    log = contents(node.data_dir / "wal")
    assert value_after_start(node) == "etcd"
    node.terminate()
    cli_of(node).ok("undo-import", "--data-dir", str(node.data_dir), "--yes")
    assert contents(node.data_dir / "wal") == log


def test_founders_mark_and_a_missing_marker_costs_nothing(make_cluster: MakeCluster) -> None:
    nodes = make_cluster(3).nodes
    assert all(wait_until_marked(node.data_dir) for node in nodes)
    node = nodes[0]
    V3(node).put("k", "v")
    node.kill()
    check_etcd_stops(node)
    shutil.rmtree(node.data_dir / "member")
    (node.data_dir / "member").touch()
    assert value_after_start(node) == "v" and "is not marked" in node.log_tail(99)
    node.kill()
    (node.data_dir / "member").unlink()
    assert value_after_start(node) == "v" and wait_until_marked(node.data_dir)


def test_a_copy_of_member_alone_founds_no_empty_cluster(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    remove_ours(node)
    check_refused(node, "is only the marker")


def test_the_default_directory_of_etcd_is_marked_and_restored(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, start=False).nodes[0]
    base = node.cluster.base
    words = [word for word in node.arguments() if word not in ("--data-dir", str(node.data_dir))]
    backup = save_and_spoil(node.start(words, cwd=base).wait_healthy(60))
    for tool in ("ours", "etcd's"):
        V3(node).put("k", "mistake")
        assert wait_until_marked(base / "n1.etcd") and wait_until_marked(base / "n1.rallypoint")
        node.kill()
        run_etcdutl(node, tool, backup)
        assert V3(node.start(words, cwd=base).wait_healthy(60)).get("k") == "saved"


def test_an_old_restore_in_the_default_directory_replaces_nothing(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, start=False).nodes[0]
    words = [word for word in node.arguments() if word not in ("--data-dir", str(node.data_dir))]
    run_etcdutl(node, "ours", save_and_spoil(make_cluster(1).nodes[0]))
    node.data_dir = node.cluster.base / "n1.rallypoint"
    assert value_after_start(node) == "saved"
    V3(node).put("k", "later")
    node.kill()
    assert V3(node.start(words, cwd=node.cluster.base).wait_healthy(60)).get("k") == "later"


def test_an_older_directory_is_marked_by_command_and_until_a_downgrade(make_cluster: MakeCluster) -> None:
    node = with_etcds_data(make_cluster)
    before, cli = contents(node.data_dir / "member"), cli_of(node)
    for node.more_arguments in (["--compat=0.2"], []):
        node.kill()
        wait_for_newest_version(node.start().wait_healthy(60))
        assert contents(node.data_dir / "member") == before
    assert "rallypoint mark-directory" in cli("doctor")[1]
    cli.ok("mark-directory", "--data-dir", str(node.data_dir))
    assert is_marked(node.data_dir) and "mark-directory" not in cli("doctor")[1]
    cli.ok("downgrade", "enable", "0.3.0")
    node.terminate()
    assert contents(node.data_dir / "member") == before
    assert value_after_start(node) == "etcd" and not is_marked(node.data_dir)
    cli.ok("downgrade", "cancel")
    wait_until_marked(node.data_dir)


def test_the_marker_is_a_directory_for_release_0_4(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    wait_until_marked(node.data_dir)
    record = (node.data_dir / "etcd-marker-form").read_bytes()
    wait_for_newest_version(node)
    cli_of(node).ok("downgrade", "enable", "0.4.0")
    node.terminate()
    assert has_older_form(node.data_dir) and not (node.data_dir / "etcd-marker-form").exists()
    check_etcd_stops(node)
    (node.data_dir / "etcd-marker-form").write_bytes(record)  # Release 0.4.0 leaves it after a restore.
    with open(node.data_dir / "member/snap/db/README") as text:
        node.start().wait_healthy(60).terminate()
        assert os.fstat(text.fileno()).st_nlink == 1
    shutil.rmtree(node.data_dir / "member")
    cli_of(node.start().wait_healthy(60)).ok("mark-directory", "--data-dir", str(node.data_dir))
    assert has_older_form(node.data_dir)
    cli_of(node).ok("downgrade", "cancel")
    wait_until_marked(node.data_dir)
    node.kill()
    node.more_arguments = ["--compat=0.4"]
    wait_for_newest_version(node.start().wait_healthy(60))
    node.terminate()
    assert has_older_form(node.data_dir)


@pytest.mark.parametrize("size", [1, 3])
def test_the_marker_is_a_file_before_the_first_write(make_cluster: MakeCluster, size: int) -> None:
    nodes = make_cluster(size, start=False).nodes
    for node in nodes:
        node.start()
    deadline = time.monotonic() + 60
    while not all(is_marked(node.data_dir) for node in nodes):
        assert not any((node.data_dir / "member/snap/db").is_dir() for node in nodes)
        assert time.monotonic() < deadline


def test_the_marker_cannot_be_read_except_for_release_0_5(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    wait_until_marked(node.data_dir)
    database, base = node.data_dir / "member/snap/db", node.cluster.base
    for line in ("cp $0 copy", "cat $0", "gzip <$0", "dd if=$0", "tar -chf copy $0"):
        assert subprocess.run(["sh", "-c", line, database], cwd=base, capture_output=True, check=False).returncode, line
    assert "It is the marker" in cli_of(node)("snapshot", "restore", str(database), f"--data-dir={base}/new")[2]
    cli_of(node).ok("downgrade", "enable", "0.5.0")
    node.terminate()
    assert database.read_bytes().startswith(b"This file is not a backup.")
    check_etcd_stops(node)
    cli_of(node.start().wait_healthy(60)).ok("downgrade", "cancel")
    wait_until_marked(node.data_dir)


def test_a_replayed_downgrade_leaves_the_file_alone(make_cluster: MakeCluster) -> None:
    nodes = make_cluster(3).nodes
    wait_for_newest_version(nodes[0])
    cli_of(nodes[0]).ok("downgrade", "enable", "0.4.0")
    for node in nodes:  # A clean stop writes the downgrade into the state.
        node.terminate()
        node.start().wait_healthy(60)
    cli_of(nodes[0]).ok("downgrade", "cancel")
    assert all(wait_until_marked(node.data_dir) for node in nodes)
    for node in nodes:
        node.kill()
    for node in nodes:
        link = os.open(node.data_dir / "member/snap/db", os.O_PATH | os.O_NOFOLLOW)
        node.start()
        wait_for("its advice", lambda node=node: "no leader:" in node.log_tail(5), 30)
        node.terminate()
        assert os.fstat(link).st_nlink == 1
        os.close(link)


def test_a_start_keeps_the_files_of_the_operator(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    node.terminate()
    files = [node.data_dir / name for name in ("member.new", "member/snap/db.new", "member/snap/db.old")]
    for file in files:
        file.write_text("mine")
    node.start().wait_healthy(60)
    cli_of(node).ok("downgrade", "enable", "0.3.0")
    node.terminate()
    assert all(file.exists() for file in files)


def test_each_command_says_that_a_copy_of_the_marker_is_no_backup(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    wait_until_marked(node.data_dir)
    base, cli = node.cluster.base, cli_of(node)
    cli.ok("downgrade", "enable", "0.5.0")
    wait_for("the text", lambda: not (node.data_dir / "member/snap/db").is_symlink(), 30)
    copy = shutil.copy(node.data_dir / "member/snap/db", base / "nightly.db")
    folder = shutil.copytree(node.data_dir / "member", base / "nightly/member", symlinks=True)
    subprocess.run(["gzip", "--keep", copy], check=True)
    new = ("--data-dir", str(base / "new"))
    lines = [("snapshot", "restore", str(source), *new) for source in (copy, f"{copy}.gz", folder, folder.parent)]
    lines += [("snapshot", "status", str(copy)), ("etcdutl", "hashkv", str(copy))]
    lines += [("revert", "k", "--from-backup", str(copy), "--yes")]
    for line in lines:
        code, _, said = cli(*line)
        assert code != 0 and "is not a backup. It is the marker" in said and "snapshot save" in said, line
    fresh = make_cluster(1, f"--restore-from={copy}", start=False).nodes[0]
    check_refused(fresh, "is not a backup. It is the marker")


@pytest.mark.parametrize("is_whole", [True, False])
def test_a_database_that_is_copied_over_the_marker_is_refused(make_cluster: MakeCluster, is_whole: bool) -> None:
    node = make_cluster(1).nodes[0]
    backup = save_and_spoil(node)
    node.terminate()
    (node.data_dir / "member/snap/db").unlink()
    (node.data_dir / "member/snap/db").write_bytes(backup.read_bytes() if is_whole else b"")
    check_refused(node, "has been overwritten")
    shutil.rmtree(node.data_dir / "member")
    assert value_after_start(node) == "mistake"


@pytest.mark.parametrize("tool", ["ours", "etcd's"])
def test_a_restored_folder_replaces_the_data_once_each_time(make_cluster: MakeCluster, tool: str) -> None:
    node = make_cluster(1).nodes[0]
    backup = save_and_spoil(node)
    earlier = shutil.copytree(node.data_dir / "member", node.cluster.base / "member.bak", symlinks=True)
    for number in (1, 2):
        replace_member(node, tool, backup)
        assert "sets this member's data aside" in check_config(node)[1]
        assert value_after_start(node) == "saved" and (node.data_dir / f"retired-{number}/identity").exists()
        V3(node).put("k", "later")
        node.kill()
        assert value_after_start(node) == "later" and wait_until_marked(node.data_dir)
    node.kill()
    shutil.rmtree(node.data_dir / "member")
    os.rename(earlier, node.data_dir / "member")
    check_refused(node, f"snapshot restore {node.data_dir}/retired-2")
    shutil.rmtree(node.data_dir / "member")
    assert value_after_start(node) == "later"


def test_a_member_stops_if_etcd_has_gone_on_from_its_backup(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    node.more_arguments = [OPTION]
    replace_member(node, "etcd's", save_and_spoil(node))
    V3(start_etcd(node).wait_healthy(60)).put("k", "etcd")
    node.terminate(60)
    check_refused(node, "etcd has run again")
    remove_ours(node)
    assert value_after_start(node) == "etcd"


def test_a_restore_can_be_repeated_with_corrected_options(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2)
    first, second = cluster.nodes
    backup, bump = save_and_spoil(first), ("--bump-revision=1000", "--mark-compacted")
    replace_member(first, "ours", backup, *bump)
    replace_member(second, "ours", backup)
    first.start()
    second.start().wait_logged("restore one file with equal options")
    replace_member(second, "ours", backup, *bump)
    assert value_after_start(second) == "saved" and V3(second).revision() > 1000


def test_a_member_is_replaced_by_deleting_only_member(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    leader, node = cluster.leader(), cluster.followers()[0]
    V3(node).put("k", "v")
    node.terminate()
    cli_of(leader).ok("member", "remove", node.name)
    shutil.rmtree(node.data_dir / "member")
    cli_of(leader).ok("member", "add", node.name, f"--peer-urls={node.peer_url}")
    node.cluster_state = "existing"
    assert value_after_start(node) == "v" and wait_until_marked(node.data_dir)


@pytest.mark.parametrize("is_alone", [False, True])
def test_the_folder_of_our_etcdutl_is_enough_by_itself(make_cluster: MakeCluster, is_alone: bool) -> None:
    backup = save_and_spoil(make_cluster(1).nodes[0])
    node = make_cluster(1, start=False).nodes[0]
    run_etcdutl(node, "ours", backup, f"--data-dir={node.data_dir}", "--bump-revision=1000", "--mark-compacted")
    if is_alone:
        remove_ours(node)
    assert value_after_start(node) == "saved" and V3(node).revision() == 1002
    assert ("imported the backup" in node.log_tail(99)) == is_alone and wait_until_marked(node.data_dir)
    assert not run_etcdutl(node, "ours", backup, "--compat", "0.3").exists()


@pytest.mark.parametrize("tool", ["ours", "etcd's"])
def test_a_restore_that_went_wrong_keeps_the_data_and_is_not_ignored(make_cluster: MakeCluster, tool: str) -> None:
    node = make_cluster(1).nodes[0]
    backup = save_and_spoil(node)
    node.kill()
    subprocess.run(["cp", "-rn", run_etcdutl(node, tool, backup), node.data_dir], check=False)
    check_refused(node, "a restore has copied files into")
    subprocess.run(["cp", "-rf", run_etcdutl(node, tool, backup), node.data_dir], check=True)
    check_refused(node, "has been overwritten")
    replace_member(node, tool, backup)
    node.more_arguments = ["--compat=0.3"]
    check_refused(node, "start without --compat")
    node.more_arguments = []
    database = node.data_dir / "member/snap/db"
    database.write_bytes(database.read_bytes().replace(b"saved", b"sAved"))
    check_refused(node, "member/snap/db")
    shutil.rmtree(node.data_dir / "member/wal")
    check_refused(node, "but no log")
    shutil.rmtree(node.data_dir / "member")
    assert value_after_start(node) == "mistake"


def test_a_restore_is_refused_while_the_former_peers_have_a_quorum(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    first, second, third = cluster.nodes
    backup = save_and_spoil(first)
    replace_member(first, "ours", backup)
    assert first.start().wait_ended_by_itself(30) == 1 and "still has a quorum" in first.log_tail(1)
    assert not (first.data_dir / "retired-1").exists()
    replace_member(second, "etcd's", backup)
    replace_member(third, "ours", backup)
    for count, node in enumerate(cluster.nodes, 1):  # the lists of a cluster that has grown
        listed = ",".join(cluster.initial_cluster().split(",")[:count])
        node.more_arguments = [f"--initial-cluster={listed}"]
    assert [V3(node).get("k") for node in cluster.start().nodes] == ["saved"] * 3


def crashes_of_start(node: Node) -> Iterator[None]:
    """Starts from the same files again and again, and kills the member one rename later each time."""
    if not shutil.which("strace") or subprocess.run(["strace", "-qo/dev/null", "true"], check=False).returncode != 0:
        pytest.skip("strace must be installed and allowed")
    original = node.data_dir.rename(node.cluster.base / "original")
    for count in itertools.count(1):
        subprocess.run(["cp", "-a", "--sparse=always", original, node.data_dir], check=True)
        tracer = ["strace", "-Dqo/dev/null", "-etrace=/^rename", f"-einject=/^rename:signal=KILL:when={count}"]
        node.start([*tracer, *node.arguments()]).process.signals_sent.add(signal.SIGKILL)
        wait_for(
            "the crash or the start", lambda: not node.alive() or (is_marked(node.data_dir) and node.healthy()), 60
        )
        if node.alive():
            assert count > 10
            return
        assert node.process.returncode == -signal.SIGKILL
        database = node.data_dir / "member/snap/db"
        assert database.is_dir() or database.stat().st_size > 0  # Otherwise etcd would begin anew.
        yield
        node.kill()
        shutil.rmtree(node.data_dir)


@pytest.mark.slow
def test_each_step_of_an_import_survives_a_crash(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, OPTION, start=False).nodes[0]
    node.more_arguments = [f"--wal-dir={node.data_dir}/wal"]
    V3(start_etcd(node).wait_healthy(60)).put("k", "etcd")
    node.terminate(60)
    folder, log = contents(node.data_dir / "member"), os.listdir(node.data_dir / "wal")
    for _ in crashes_of_start(node):
        assert value_after_start(node) == "etcd" and wait_until_marked(node.data_dir)
        assert contents(node.data_dir / "etcd-member") == folder and os.listdir(node.data_dir / "etcd-wal") == log


@pytest.mark.slow
def test_each_step_of_a_restore_survives_a_crash(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    replace_member(node, "ours", save_and_spoil(node))
    for _ in crashes_of_start(node):
        assert value_after_start(node) == "saved" and wait_until_marked(node.data_dir)
        (former,) = node.data_dir.glob("retired-*")
        assert {"identity", "state", "wal"} <= set(os.listdir(former))
