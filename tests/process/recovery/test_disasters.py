"""The rules of server/lifecycle/startup/lifecycle.h on real processes. Each advised command runs as its message gives it."""

import pathlib
import re
import shutil
import socket

import pytest
from cluster import Cluster, MakeCluster, Node, wait_for
from command_line import Cli
from disasters import (
    assert_one_cluster,
    cli_of,
    copy_of,
    follow,
    recover,
    restore,
    roll_back,
    save,
    set_aside,
    wait_for_status,
    wipe,
)
from load import write_until_done
from self_managed import SelfManaged, cluster_id_at, join_option, names_at, own_options, wait_for_reason

pytestmark = pytest.mark.usefixtures("only_own")


def managed_cluster(make_cluster: MakeCluster, size: int, *options: str) -> SelfManaged:
    group = SelfManaged(make_cluster(size, *options, start=False), size)
    group.start(*group.nodes)
    group.wait_for_members(*group.nodes)
    return group


def recover_beside(survivor: Node, others: list[Node]) -> None:
    """Recovers while the others are down. They have a later write, and stay down."""
    survivor.put("/k", "recovered")
    survivor.kill()
    write_until_done(others[0], "/k", value="later")
    for node in others:
        node.kill()
    code, out, _ = recover(survivor)
    assert code == 0 and "Two clusters then take writes" in out
    survivor.start().wait_healthy()


# ---- A cluster that has a quorum keeps serving


@pytest.mark.parametrize("kept", ["later", "recovered"])
@pytest.mark.slow
def test_an_old_cluster_and_its_successor_both_serve_and_say_so_until_one_is_retired(
    cluster: Cluster, kept: str
) -> None:
    survivor, *others = cluster.nodes
    old_id = cluster_id_at(survivor)
    recover_beside(survivor, others)
    new_id = cluster_id_at(survivor)
    survivor.kill()
    for node in others:
        node.start()
    others[0].wait_healthy()
    survivor.start()
    for node in cluster.nodes:
        node.wait_logged("two clusters take writes", 30)
        wait_for("the metric", lambda n=node: b"\nrallypoint_rival_cluster 1" in n.get("/metrics").body, 30)
    advice = wait_for_status(others[0], "two clusters take writes")
    assert "rallypoint retire" in cli_of(survivor)("doctor")[1]

    for node in others:  # The old cluster also outlasts a restart of all its members.
        node.kill()
    for node in others:
        node.start()
    assert [node.wait_healthy().read("/k").value for node in cluster.nodes] == ["recovered", "later", "later"]

    follow(advice, f"retire --cluster {new_id if kept == 'later' else old_id}", *cluster.nodes)
    assert_one_cluster(cluster.nodes, kept)
    retired = [survivor] if kept == "later" else others
    assert [set_aside(node) for node in cluster.nodes] == [
        ["retired-1"] if node in retired else [] for node in cluster.nodes
    ]
    wait_for("a good status", lambda: cli_of(*cluster.nodes)("status")[0] == 0, 30)


def test_one_command_revives_the_members_that_wait_for_a_recovered_cluster(cluster: Cluster) -> None:
    survivor, *others = cluster.nodes
    recover_beside(survivor, others)
    advice, _ = [wait_for_reason(node.start(), "may have writes") for node in others]
    assert "has left its cluster" in recover(others[0])[2]
    follow(advice, "revive", others[0])
    assert [node.wait_healthy(30).read("/k").value for node in cluster.nodes] == ["recovered", "later", "later"]


def test_retire_refuses_without_another_cluster_and_can_be_undone(cluster: Cluster) -> None:
    node = cluster.followers()[0]
    node.put("/k", "v")
    assert "with --cluster" in cli_of(node)("retire", "--data-dir", str(node.data_dir), "--yes")[2]
    retire = ("retire", "--data-dir", str(node.data_dir), f"--cluster={cluster_id_at(node)}")
    assert "sees no other one" in cli_of(node)(*retire, "--yes")[2]
    assert "--cluster needs the id" in cli_of(node)(*retire[:3], "--cluster")[2]
    assert "sees no recovered cluster" in cli_of(node)("revive", *retire[1:3], "--yes")[2]
    node.kill()
    assert "nothing was changed" in cli_of(node)(*retire)[2]
    cli_of(node).ok(*retire, "--yes")
    advice = wait_for_reason(node.start(), "was retired")
    assert ". It keeps its data, " in advice, "`status` of release 0.3.0 reads these words"
    assert "keeps data" in wait_for_status(node, "keep their data, but do not vote")
    follow(advice, "revive", node)
    assert_one_cluster(cluster.nodes, "v")
    assert set_aside(node) == []


def test_a_drill_calls_no_former_peer(cluster: Cluster) -> None:
    original, *others = cluster.nodes
    original.put("/k", "v")
    old_id, command = cluster_id_at(original), original.arguments()
    assert (
        "a drill needs a copy" in cli_of(original)("recover", "--drill", "--yes", f"--data-dir={original.data_dir}")[2]
    )
    for node in cluster.nodes:
        node.kill()
    drill = cluster.prepare_node()
    shutil.copytree(original.data_dir, drill.data_dir, symlinks=True)
    cli_of(drill).ok("recover", "--drill", "--yes", f"--data-dir={drill.data_dir}")
    with socket.create_server(("127.0.0.1", others[0].peer_port)) as former_peer:
        drill.start([*command, *own_options(drill)[3:]]).wait_healthy()
        drill.put("/timer", "x", ttl=2)
        wait_for("some surveys", lambda: drill.read("/timer").status == 404, 30)
        former_peer.setblocking(False)
        with pytest.raises(BlockingIOError):
            former_peer.accept()
    assert drill.read("/k").value == "v" and cluster_id_at(drill) != old_id and names_at(drill) == {original.name}


# ---- Data moves aside only for a leader


@pytest.mark.slow
def test_after_a_rollback_of_all_volumes_no_data_moves_before_the_advised_recover(cluster: Cluster) -> None:
    copies = []
    for node in cluster.nodes:
        node.put("/k", node.name)
        node.put("/timer", "x", ttl=2)  # Members store their receipts once a second.
        wait_for("heartbeats", lambda n=node: n.read("/timer").status == 404, 20)
        copies.append(copy_of(node))
    wipe(*cluster.nodes)
    for node, copy in zip(cluster.nodes, copies, strict=True):
        shutil.copytree(copy, node.data_dir, symlinks=True)
    *older, newest = cluster.nodes
    wait_for_reason(newest.start(), "no answer from")
    for node in older:
        wait_for_reason(node.start(), "older copy")
    advice = wait_for_reason(older[0], "The quorum is lost, run 'rallypoint recover' on n3")
    assert [set_aside(node) for node in cluster.nodes] == [[], [], []]
    assert "must not vote" in cli_of(newest)("revive", "--yes", f"--data-dir={older[0].data_dir}")[2]
    follow(advice, "recover", newest)
    assert_one_cluster(cluster.nodes, "n3")


def test_a_member_keeps_the_writes_that_a_rolled_back_majority_has_lost(cluster: Cluster) -> None:
    *older, intact = cluster.nodes
    intact.put("/k", "old")
    for node in older:
        node.pause()
    copies = [shutil.copytree(node.data_dir, node.data_dir.with_suffix(".copy"), symlinks=True) for node in older]
    for node in older:
        node.resume()
    for value in [*"abcdefghij", "acknowledged"]:
        intact.put("/k", value)
    intact.terminate()
    for node, copy in zip(older, copies, strict=True):
        roll_back(node, copy)
    for node in older:
        node.start()
    older[0].wait_healthy(30)

    intact.start().wait_logged("the cluster has lost writes", 30)
    assert_one_cluster(cluster.nodes, "old")
    assert set_aside(intact) == ["retired-1"]
    copy = cluster.prepare_node()
    restore(copy, str(intact.data_dir / "retired-1"))
    copy.start(own_options(copy)).wait_healthy()
    assert copy.read("/k").value == "acknowledged"


def test_an_older_copy_that_is_all_that_is_left_can_be_recovered(cluster: Cluster) -> None:
    node, witness, third = cluster.nodes
    node.put("/k", "old")
    copy = copy_of(node)
    node.put("/timer", "x", ttl=2)
    wait_for("heartbeats", lambda: witness.read("/timer").status == 404, 20)
    wipe(third)
    roll_back(node, copy)
    wait_for_reason(witness, "no answer from")
    wait_for_reason(node.start(), "older copy")
    for lost in (witness, third):
        lost.kill()
        shutil.rmtree(lost.data_dir, ignore_errors=True)
        lost.start()
    follow(wait_for_reason(third, "The quorum is lost, run 'rallypoint recover' on n1"), "recover", node)
    assert_one_cluster(cluster.nodes, "old")


# ---- Members that reach each other found one cluster


@pytest.mark.parametrize("are_running", [True, False])
def test_recover_on_two_survivors_at_once_makes_one_cluster(make_cluster: MakeCluster, are_running: bool) -> None:
    cluster = make_cluster(5)
    survivors = cluster.nodes[:2]
    for node in survivors:
        node.put("/k", "v")
    wipe(*cluster.nodes[2:])
    for node in survivors:
        wait_for_reason(node, "rallypoint recover")
    if not are_running:
        for node in survivors:
            node.kill()
    commands = [cli_of(node).start("recover", "--yes", f"--data-dir={node.data_dir}") for node in survivors]
    outputs = [command.communicate(timeout=60) for command in commands]
    assert 0 in [command.returncode for command in commands], outputs
    if not are_running:
        for node in survivors:
            node.start()
    assert_one_cluster(survivors, "v")


@pytest.mark.parametrize("is_named", [True, False], ids=["on the named member", "on one that is behind"])
def test_one_recover_repairs_new_addresses_of_all_members(make_cluster: MakeCluster, is_named: bool) -> None:
    cluster = make_cluster(6, start=False)
    old, new = cluster.nodes[:3], cluster.nodes[3:]
    group = SelfManaged(cluster, 3)
    group.start(*old)
    group.wait_for_members(*old)
    old[0].put("/k", "v")
    old[0].kill()
    wait_for("a write that the first member lacks", lambda: cli_of(old[1])("put", "later", "v")[0] == 0, 30)
    for before, after in zip(old, new, strict=True):
        before.kill()
        after.name, after.data_dir = before.name, before.data_dir
    group.options = [join_option(*new)]
    group.start(*new)
    for node in new:
        wait_for("all are found", lambda n=node: "no answer" not in wait_for_reason(n, "To register the new URLs"), 30)
    advice = wait_for_reason(new[0], "To register the new URLs")
    follow(advice, "recover", next(node for node in new if not is_named or f"recover' on {node.name}" in advice))
    assert_one_cluster(new, "v")
    assert cli_of(new[0]).ok("get", "later", "--print-value-only") == "v\n"
    group.wait_for_members(*new)


@pytest.mark.slow
def test_a_grown_cluster_is_restored_on_all_its_machines(make_cluster: MakeCluster) -> None:
    group = managed_cluster(make_cluster, 5)
    backup = save(group.nodes[0], "v")
    for restored in (group.nodes, group.nodes[3:]):  # The founders are the first three.
        wipe(*group.nodes)
        for node in restored:
            restore(node, backup)
        group.start(*reversed(group.nodes))
        assert_one_cluster(group.nodes, "v")


def test_restored_members_go_on_without_a_missing_one_which_joins_later(cluster: Cluster) -> None:
    *present, late = cluster.nodes
    backup = save(late, "v")
    wipe(*cluster.nodes)
    for node in cluster.nodes:
        restore(node, backup)
    assert "Start it first" in recover(late)[2]
    for node in present:
        node.start()
    follow(wait_for_reason(present[1], "To go on alone"), "recover", present[1])
    assert_one_cluster(present, "v")
    assert_one_cluster([*present, late.start()], "v")


def test_nothing_advises_to_recover_from_a_member_that_a_restore_left_out(cluster: Cluster) -> None:
    *restored, forgotten = cluster.nodes
    backup = save(forgotten, "v")
    forgotten.kill()
    wipe(*restored)
    forgotten.start()
    for node in restored:
        restore(node, backup)
        node.start()
    for node in restored:
        wait_for_reason(node, "restore the same file there")
    assert "recover" not in wait_for_reason(forgotten, "To finish that restore")
    assert "recover" not in wait_for_status(forgotten, "To finish that restore")
    cli = Cli(cluster.binary, forgotten.client_url)
    wait_for("news of both restored members", lambda: "no answer from" not in cli("doctor")[1], 30)
    findings = cli("doctor")[1]
    assert "To finish that restore" in findings and "recover" not in findings and "Start it" not in findings
    code, plan, _ = cli("recover", "--data-dir", str(forgotten.data_dir))
    assert code != 0 and "has restored a backup" in plan and "this undoes a restore" in plan
    wipe(forgotten)
    restore(forgotten, backup)
    assert_one_cluster([*restored, forgotten.start()], "v")


def test_restoring_the_same_file_again_is_not_overruled_by_the_cluster_that_began_with_it(cluster: Cluster) -> None:
    backup = save(cluster.nodes[0], "v")
    for _ in range(2):
        for node in cluster.nodes:
            wipe(node)
            restore(node, backup)
            node.start()
            if node is cluster.nodes[0]:
                wait_for_reason(node, "is a member of cluster")
        assert_one_cluster(cluster.nodes, "v")
        cluster.nodes[0].put("/k", "undone")


# ---- --restore-from takes the newest backup


def schedule(node: Node, value: str, folder: pathlib.Path, number: int = 1) -> str:
    """Saves a backup under the name that a scheduled one would have."""
    folder.mkdir(exist_ok=True)
    return str(shutil.move(save(node, value), folder / f"backup-20260101T000000Z-{cluster_id_at(node)}-{number}.db"))


def folder_of(node: Node) -> pathlib.Path:
    return node.cluster.base / f"backups-{node.name}"


def start_with_own_folders(group: SelfManaged, *nodes: Node) -> None:
    for node in nodes:
        node.start([*own_options(node), *group.options, f"--restore-from={folder_of(node)}"])


@pytest.mark.slow
def test_the_newest_backup_of_all_wanted_members_wins(make_cluster: MakeCluster) -> None:
    group = managed_cluster(make_cluster, 5)
    first, *_, last = group.nodes
    old = schedule(first, "old", folder_of(first), 9)
    schedule(last, "new", folder_of(last))
    wipe(*group.nodes)
    start_with_own_folders(group, *group.nodes[:4])
    assert f"`rallypoint recover --from {old}` on n1" in wait_for_reason(first, "only 4 of the 5 wanted members run")
    start_with_own_folders(group, last)
    assert_one_cluster(group.nodes, "new")

    wipe(*group.nodes)
    start_with_own_folders(group, *group.nodes[:3])
    follow(wait_for_reason(first, "only 3 of the 5"), "recover --from", first)
    assert_one_cluster(group.nodes[:3], "old")


def test_a_successors_backup_wins_unless_its_ancestor_has_later_writes(make_cluster: MakeCluster) -> None:
    group = managed_cluster(make_cluster, 1)
    node = group.nodes[0]
    folder = folder_of(node)
    schedule(make_cluster(1).nodes[0], "foreign", folder)
    schedule(node, "first", folder)
    later = save(node, "later")
    ancestor = cluster_id_at(node)
    for value in ("first", "second"):
        wipe(node)
        start_with_own_folders(group, node)
        assert node.wait_healthy(30).read("/k").value == value
        schedule(node, "second" if value == "first" else "third", folder)

    chosen = str(shutil.move(later, folder / f"backup-20260101T000000Z-{ancestor}-2.db"))
    wipe(node)
    start_with_own_folders(group, node)
    advice = wait_for_reason(node, "none of these backups has all the data of the others")
    assert len(re.findall(r"\.db at n1", advice)) == 2 and chosen in advice
    follow(advice, "recover --from", node, file=chosen)
    assert node.wait_healthy(30).read("/k").value == "later"


def test_a_foreign_backup_in_the_own_backup_directory_is_not_restored(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, start=False).nodes[0]
    foreign = schedule(make_cluster(1).nodes[0], "foreign", folder_of(node))
    node.more_arguments = [f"--restore-from={folder_of(node)}", f"--backup-dir={folder_of(node)}"]
    advice = wait_for_reason(node.start(), "of a cluster with other peer URLs")
    assert "does not exist" in cli_of(node)("recover", "--from=missing", "--yes", f"--data-dir={node.data_dir}")[2]
    follow(advice, "recover --from", node, file=foreign)
    assert node.wait_healthy(30).read("/k").value == "foreign"


@pytest.mark.slow
def test_survivors_that_start_after_the_empty_founders_keep_their_data(make_cluster: MakeCluster) -> None:
    group = managed_cluster(make_cluster, 5)
    founders, survivors = group.nodes[:3], group.nodes[3:]
    group.options.append(f"--restore-from={save(founders[0], 'old')}")
    for node in survivors:
        node.put("/k", "new")
    for node in survivors:
        node.kill()
    wipe(*founders)
    group.start(*founders)
    wait_for_reason(founders[0], "only 3 of the 5")
    group.start(*survivors)
    wait_for_reason(founders[0], "The quorum is lost")
    advice = wait_for_reason(survivors[0], "2 of 5 voting members answer")
    follow(advice, "recover", *[node for node in survivors if f"recover' on {node.name}" in advice])
    assert_one_cluster(group.nodes, "new")
