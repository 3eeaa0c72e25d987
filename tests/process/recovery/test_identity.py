"""Operators wipe, roll back, clone and restore data directories, and no mistake of theirs splits a cluster."""

import pathlib
import shutil
import socket
import subprocess

import pytest
from auth_clients import Http
from cluster import Cluster, MakeCluster, Node, wait_for
from disasters import (
    assert_one_cluster,
    cli_of,
    copy_of,
    follow,
    recover,
    restore,
    roll_back,
    save,
    wait_for_status,
    wipe,
)
from load import write_until_done
from self_managed import cluster_id_at, names_at, own_options, wait_for_reason
from v2_members import add, change, remove

pytestmark = pytest.mark.usefixtures("only_own")


# ---- Founding


def test_a_founder_says_whom_it_waits_for_and_a_new_cluster_has_a_new_id(cluster: Cluster) -> None:
    first, second, third = cluster.nodes
    old_id = cluster_id_at(first)
    wipe(*cluster.nodes)
    first.start()
    second.start()
    reason = wait_for_reason(first, "no answer from n3")
    assert "the first start waits until all members of --initial-cluster run" in reason
    assert first.get("/livez").status == 200 and cluster_id_at(first) == "0"
    assert not (first.data_dir / "identity").exists()
    first.kill()
    first.start()
    third.start()
    assert cluster_id_at(first.wait_healthy()) not in ("0", old_id)


@pytest.mark.parametrize(
    ("option", "reason"),
    [("--initial-cluster-token=other", "--initial-cluster-token"), ("--initial-cluster-state=existing", "only joins")],
)
def test_founders_that_disagree_say_why(make_cluster: MakeCluster, option: str, reason: str) -> None:
    first, second = make_cluster(2, start=False).nodes
    first.start()
    second.start([*second.arguments(), option])
    wait_for_reason(first, reason)
    second.terminate()
    second.start().wait_healthy()


def test_peer_urls_are_compared_by_what_they_mean(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2, start=False)
    first, second = cluster.nodes
    by_name = cluster.initial_cluster().replace("127.0.0.1", "LocalHost")
    first.start()
    second.start([*second.arguments(), f"--initial-cluster={by_name}"]).wait_healthy()
    third = cluster.prepare_node()
    mapped = f"http://[::FFFF:7f00:0001]:{third.peer_port}"
    assert change(first, "POST", body={"peerURLs": [mapped]}).status == 201
    assert change(first, "POST", body={"peerURLs": [third.peer_url]}).status == 409
    third.start().wait_healthy()


def test_two_members_are_added_before_either_starts(cluster: Cluster) -> None:
    added = [cluster.prepare_node(), cluster.prepare_node()]
    printed = [cli_of(cluster.nodes[0]).ok("member", "add", one.name, "--peer-urls", one.peer_url) for one in added]
    for node, text in zip(added, printed, strict=True):
        members = text.split('ETCD_INITIAL_CLUSTER="')[1].split('"')[0]
        node.start([*node.arguments(), f"--initial-cluster={members}"])
    for node in added:
        node.wait_healthy(30)


# ---- Lost directories


def test_an_empty_member_of_a_grown_cluster_waits_for_its_peers(cluster: Cluster) -> None:
    first = cluster.nodes[0]
    first.put("/k", "v")
    command = first.arguments()
    add(cluster)
    for node in cluster.nodes:
        node.kill()
    wipe(first)
    first.start(command)
    wait_for_reason(first, "no answer from n2")
    for node in cluster.others(first):
        node.start()
    assert_one_cluster(cluster.nodes, "v")


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_lone_founder_that_lost_its_disk_and_took_a_write_serves_until_it_is_retired(
    make_cluster: MakeCluster, is_restored: bool
) -> None:
    cluster = make_cluster(1)
    first = cluster.nodes[0]
    command = first.arguments()
    backup = save(first, "v")
    if is_restored:
        wipe(first)
        restore(first, backup, f"--initial-cluster-token={cluster.token}")
        first.start().wait_healthy()
    others = [add(cluster), add(cluster)]
    old_id = cluster_id_at(first)
    for node in others:
        node.pause()
    wipe(first)
    second_id = cluster_id_at(first.start(command).wait_healthy())
    assert second_id != old_id
    first.put("/own", "v")
    for node in others:
        node.resume()
    advice = wait_for_status(first, "two clusters take writes")
    assert first.healthy()
    follow(advice, f"retire --cluster {second_id}", first)
    assert_one_cluster(cluster.nodes, "v")


def test_a_removed_member_that_is_added_again_sets_its_data_aside(cluster: Cluster) -> None:
    through, node = cluster.leader(), cluster.followers()[0]
    remove(node, through)
    assert node.wait_ended_by_itself() == 0
    through.put("/k", "v")
    assert node.start().wait_ended_by_itself() == 1
    assert (node.data_dir / "wal").exists() and "member add" in node.log_tail()
    assert change(through, "POST", body={"peerURLs": [node.peer_url]}).status == 201
    node.start()
    assert_one_cluster(cluster.nodes, "v")
    assert (node.data_dir / "diverged-1" / "wal").exists()


# ---- Copies


def test_a_rolled_back_follower_returns_as_a_learner(cluster: Cluster) -> None:
    node = cluster.followers()[0]
    copy = copy_of(node)
    for value in ("new", "newer"):
        node.put("/k", value)
    roll_back(node, copy)
    node.start().wait_logged("older copy")
    assert_one_cluster(cluster.nodes, "newer")

    aside = node.data_dir / "diverged-1"
    cli_of(node).ok("snapshot", "restore", str(aside), f"--data-dir={copy}.outdated")
    (aside / "DIVERGED").write_text("this member's state is not the cluster's\n")
    assert "found to differ" in cli_of(node)("snapshot", "restore", str(aside), f"--data-dir={copy}.different")[2]


def test_a_rolled_back_member_does_not_help_a_lagging_one_to_lose_writes(cluster: Cluster) -> None:
    """The proof survives the leader and a restart of the only member that has it."""
    leader, (rolled_back, lagging) = cluster.leader(), cluster.followers()
    copy = copy_of(rolled_back)
    rolled_back.put("/k", "old")
    lagging.put("/timer", "x", ttl=1)
    wait_for("heartbeats", lambda: lagging.read("/timer").status == 404, 20)
    lagging.terminate()
    rolled_back.put("/k", "acknowledged")
    leader.kill()
    roll_back(rolled_back, copy)
    lagging.start()
    rolled_back.start()
    wait_for_reason(lagging, f"only an older copy at {rolled_back.name}")
    leader.start()
    assert_one_cluster(cluster.nodes, "acknowledged")


def test_a_copy_from_the_time_as_a_cluster_of_one_is_noticed(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    first = cluster.nodes[0]
    copy = copy_of(first)
    second, _ = add(cluster), add(cluster)
    second.put("/k", "v")
    roll_back(first, copy)
    first.start().wait_logged("older copy")
    assert_one_cluster(cluster.nodes, "v")


@pytest.mark.parametrize("is_clone_first", [False, True])
def test_of_two_clones_the_one_at_another_url_stops(cluster: Cluster, is_clone_first: bool) -> None:
    original = cluster.followers()[0]
    original.put("/k", "v")
    clone = cluster.prepare_node()
    cluster.nodes.remove(clone)
    original.terminate()
    shutil.copytree(original.data_dir, clone.data_dir, symlinks=True)
    command = [*original.arguments(), *own_options(clone)[3:]]
    try:
        if is_clone_first:
            clone.start(command).wait_logged("the ports are open")
        original.start().wait_healthy()
        if not is_clone_first:
            clone.start(command)
        assert clone.wait_ended_by_itself(20) == 1
    finally:
        clone.kill()
    assert f"another process runs at {original.peer_url}" in clone.log_tail()
    assert_one_cluster(cluster.nodes, "v")


# ---- Restores


@pytest.mark.parametrize("list_given_to", ["restore", "start", "both"])
def test_one_file_restored_on_each_member_gives_one_cluster(cluster: Cluster, list_given_to: str) -> None:
    backup, old_id = save(cluster.nodes[0], "v"), cluster_id_at(cluster.nodes[0])
    wipe(*cluster.nodes)
    for node in cluster.nodes:
        restore(node, backup, *([] if list_given_to == "start" else ["--initial-cluster", cluster.initial_cluster()]))
        node.start(own_options(node) if list_given_to == "restore" else None)
    assert_one_cluster(cluster.nodes, "v")
    assert cluster_id_at(cluster.nodes[0]) != old_id


def test_restored_members_share_a_new_secret_for_tokens(cluster: Cluster) -> None:
    """The keys of users that were imported from etcd can be computed from its backup."""
    first = cluster.nodes[0]
    for command in ("user add root:pw", "user grant-role root root", "auth enable"):
        cli_of(first).ok(*command.split())
    before, after = (cluster.base / name for name in ("before.db", "after.db"))
    cli_of(first).ok("snapshot", "save", str(before), "--user=root:pw")
    wipe(*cluster.nodes)
    for node in cluster.nodes:
        restore(node, str(before))
        node.start()
    token = Http(first.wait_healthy(30).client_port).log_in("root", "pw")
    for node in cluster.nodes:
        assert Http(node.wait_healthy().client_port, token).call("Auth/UserList")["users"] == ["root"]
    cli_of(first).ok("snapshot", "save", str(after), "--user=root:pw")
    secret = (first.data_dir / "identity").read_bytes()[-32:]
    assert secret in after.read_bytes() and secret not in before.read_bytes()


def test_members_that_restored_different_files_refuse_each_other_and_an_empty_one_joins(cluster: Cluster) -> None:
    first, second, third = cluster.nodes
    old, new = save(first, "old"), save(first, "new")
    wipe(second)
    restore(second, new)
    wait_for_reason(second.start(), "n1 is a member of cluster")
    wipe(first, third)
    restore(third, old)
    first.start()
    third.start()
    wait_for_reason(second, "n3 has restored another backup")
    wait_for_reason(third, "n2 has restored another backup")
    wipe(third)
    restore(third, new)
    third.start()
    assert_one_cluster(cluster.nodes, "new")


# ---- Loss of the quorum


@pytest.mark.parametrize("is_running", [True, False])
def test_recover_leads_out_of_a_lost_quorum(cluster: Cluster, is_running: bool) -> None:
    survivor, *lost = cluster.nodes
    survivor.put("/k", "v")
    old_id = cluster_id_at(survivor)
    assert "has a quorum" in recover(survivor)[2]
    wipe(*lost)
    wait_for_reason(survivor, "no answer from")
    for node in lost:
        node.start()
    for node in cluster.nodes:
        reason = wait_for_reason(node, "The quorum is lost, run 'rallypoint recover' on n1")
        assert "n2" in reason and "n3" in reason
    code, out, err = cli_of(*cluster.nodes)("status")
    assert code == 1 and "rallypoint recover" in out + err and "3 of 3" not in out
    assert "not the data directory of a member" in recover(lost[0])[2]
    if not is_running:
        survivor.kill()
    code, out, _ = recover(survivor, "no\n")
    assert code == 1 and "runs without data" in out and "are lost" in out
    assert recover(survivor)[0] == 0
    if not is_running:
        survivor.start()
    assert_one_cluster(cluster.nodes, "v")
    assert cluster_id_at(survivor) != old_id


def test_recover_names_the_best_survivor_which_another_then_joins(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(5)
    lagging, best, *away = cluster.nodes
    lagging.kill()
    write_until_done(best, "/k", value="v")
    for node in cluster.nodes:
        node.kill()
    lagging.start()
    best.start()
    wait_for_reason(lagging, "on n2")
    assert "the best survivor is n2" in recover(lagging)[2]
    assert recover(best)[0] == 0
    lagging.wait_logged("'rallypoint recover' has replaced it")
    for node in away:
        cli_of(best).ok("member", "remove", node.name)
    assert_one_cluster([best, lagging], "v")
    assert names_at(best) == {"n1", "n2"}


def test_old_members_with_further_writes_neither_revive_the_old_cluster_nor_lose_them(cluster: Cluster) -> None:
    survivor, *others = cluster.nodes
    survivor.put("/k", "v")
    survivor.kill()
    write_until_done(others[0], "/k", value="later")
    for node in others:
        node.kill()
    assert recover(survivor)[0] == 0
    survivor.start().wait_healthy()
    for _ in range(2):
        for node in others:
            node.kill()
            node.start()
        advice, _ = [wait_for_reason(node, "may have writes that the new cluster lacks") for node in others]
    follow(advice, "retire", *others)
    assert_one_cluster(cluster.nodes, "v")
    saved = others[0].data_dir / "retired-1"
    wipe(survivor)
    restore(survivor, str(saved))
    assert survivor.start(own_options(survivor)).wait_healthy().read("/k").value == "later"


def test_a_request_to_recover_is_dropped_if_the_quorum_has_returned(cluster: Cluster) -> None:
    first, second, third = cluster.nodes
    first.put("/k", "v")
    old_id = cluster_id_at(first)
    for node in cluster.nodes:
        node.kill()
    assert recover(first)[0] == 0
    second.start()
    third.start().wait_healthy()
    first.start().wait_logged("is not carried out")
    assert_one_cluster(cluster.nodes, "v")
    assert cluster_id_at(first) == old_id


# ---- Addresses


@pytest.mark.parametrize("case", ["old address refuses", "old address is silent", "clone"])
def test_a_member_at_a_new_address_is_reached_although_its_name_leads_to_the_old_one(
    make_cluster: MakeCluster, case: str
) -> None:
    if subprocess.run(["unshare", "--mount", "true"], check=False).returncode != 0:
        pytest.skip("namespaces need root")
    cluster = make_cluster(3, start=False)
    moved, other, _ = cluster.nodes
    members = cluster.initial_cluster().replace(moved.peer_url, f"http://moved:{moved.peer_port}")

    def start(node: Node, address: str) -> None:
        hosts = cluster.base / f"hosts-{node.name}"
        hosts.write_text(f"{address} moved\n")
        in_namespace = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts)]
        node.start([*in_namespace, *own_options(node), f"--initial-cluster={members}"])

    for node in cluster.nodes:
        start(node, "127.0.0.1")
    moved.wait_healthy().put("/k", "v")
    for node in cluster.nodes:
        node.terminate()
    with socket.socket() as old_address, socket.socket() as filler:
        old_address.bind(("127.0.0.2", moved.peer_port))
        if case != "old address refuses":
            old_address.listen(0)
            filler.connect(old_address.getsockname())  # Linux drops further SYNs while the backlog is full.
        for node in cluster.nodes:
            start(node, "127.0.0.1" if node is moved and case == "old address is silent" else "127.0.0.2")
        if case == "clone":  # The original may run beyond a partition, so this process must get no vote.
            other.wait_healthy().put("/timer", "x", ttl=3)
            wait_for("some dials", lambda: other.read("/timer").status == 404, 30)
            assert not moved.healthy()
        else:
            assert_one_cluster(cluster.nodes, "v")


def test_status_sees_two_copies_of_a_cluster_of_one(make_cluster: MakeCluster) -> None:
    original, clone = make_cluster(2, start=False).nodes
    original.start(own_options(original)).wait_healthy().terminate()
    shutil.copytree(original.data_dir, clone.data_dir, symlinks=True)
    clone.name = "clone\x1b[2J"
    for node in (original, clone):
        node.start(own_options(node)).wait_healthy()
    code, out, err = cli_of(original, clone)("status")
    assert code == 1 and "has two leaders" in err and "\x1b" not in out + err


def test_a_failed_restore_does_not_start_as_an_empty_cluster(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    backup = pathlib.Path(save(node, "saved"))
    wipe(node)
    cut = backup.with_suffix(".cut")
    cut.write_bytes(backup.read_bytes()[:5000])
    assert cli_of(node)("snapshot", "restore", str(cut), "--data-dir", str(node.data_dir))[0] == 1
    assert node.start().wait_ended_by_itself() == 1
    node.wait_logged("has failed or was interrupted; run it again")
    restore(node, str(backup))
    assert_one_cluster([node.start()], "saved")


@pytest.mark.slow
def test_members_that_were_restored_and_started_alone_report_each_other(cluster: Cluster) -> None:
    first, second, _ = cluster.nodes
    backup = save(first, "saved")
    wipe(*cluster.nodes)
    for node in (first, second):
        restore(node, backup)
        node.start(own_options(node)).wait_healthy()
    first.terminate()
    first.start().wait_logged("two clusters take writes", 20)
    second.wait_logged("two clusters take writes", 20)


def test_status_does_not_count_the_lost_members_of_a_recovered_cluster_as_voters(cluster: Cluster) -> None:
    survivor, *lost = cluster.nodes
    wipe(*lost)
    wait_for("no majority", lambda: "no majority" in cli_of(survivor)("status")[2], 10)
    wait_for("the recovery", lambda: recover(survivor)[0] == 0, 20)
    assert "has a majority all the same" in cli_of(survivor.wait_healthy(30)).ok("status")


def test_status_does_not_count_a_refilled_member_that_has_no_vote(make_cluster: MakeCluster) -> None:
    # The leader must outlast the restart of the others, so that it sends the data to one of them.
    cluster = make_cluster(3, "--election-timeout=3000")
    survivor = cluster.leader()
    survivor.put("/k", "v")
    lost = [node for node in cluster.nodes if node is not survivor]
    wipe(*lost)
    for node in lost:
        node.start()
    for node in cluster.nodes:
        wait_for_reason(node, f"The quorum is lost, run 'rallypoint recover' on {survivor.name}")
    code, out, err = cli_of(*cluster.nodes)("status")
    print(out, err)
    assert code == 1 and "1 of 3 voting members answer;" in out
    assert "no majority" in err and f"recover' on {survivor.name}." in out + err
