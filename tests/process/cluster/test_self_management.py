"""Members join by themselves, and the leader follows a wanted size."""

import pathlib
import shutil

import pytest
from cluster import MakeCluster, Node, wait_for
from command_line import Cli
from load import KeyWriter, write_until_done
from self_managed import SelfManaged, cluster_id_at, join_option, names_at, own_options, wait_for_reason
from shared_name import SharedName

pytestmark = pytest.mark.usefixtures("only_own")

# A member counts as gone after five election timeouts.
QUICK = ("--heartbeat-interval=50", "--election-timeout=500")


def test_several_members_join_at_once_and_restart_with_the_same_command(make_cluster: MakeCluster) -> None:
    first, *others = make_cluster(3, start=False).nodes
    first.start([*own_options(first), "--allow-join"]).wait_healthy().put("/k", "v")
    for node in others:
        node.start([*own_options(node), join_option(first)])
    for node in others:
        node.wait_healthy()
    first.kill()
    for node in others:
        node.terminate()
        node.start([*own_options(node), join_option(first)])
    write_until_done(others[0], "/without-the-first")
    assert others[1].read("/k").value == "v"
    assert names_at(others[1]) == {"n1", "n2", "n3"}


@pytest.mark.parametrize("fault", ["frozen", "silent"])
def test_joining_passes_over_the_bad_addresses_of_a_name(make_cluster: MakeCluster, fault: str) -> None:
    name = SharedName(make_cluster(1, start=False))
    first, second = make_cluster(2, start=False).nodes
    good = name.address(second)  # Nothing listens there yet.
    first.start([*own_options(first), f"--listen-peer-urls=http://{good}:{name.port}", "--allow-join"]).wait_healthy()
    with name.bad_addresses(fault) as bad:
        name.resolve_to(*bad, good)
        second.start(name.command(*own_options(second), f"--join={name.endpoint}")).wait_healthy(30)
    assert names_at(first) == {"n1", "n2"}


def test_a_refusal_to_join_names_the_option(make_cluster: MakeCluster, tmp_path: pathlib.Path) -> None:
    first, second = make_cluster(2, start=False).nodes
    first.start(own_options(first)).wait_healthy()
    second.start([*own_options(second), join_option(first)])
    wait_for_reason(second, "--allow-join")
    assert second.put("/k", "v").status == 500

    (tmp_path / "secret").write_text("right\n")
    first.terminate()
    first.start([*own_options(first), "--allow-join", f"--join-secret-file={tmp_path / 'secret'}"])
    wait_for_reason(second, "--join-secret-file")
    for text in ("wrong", "\ufeffright\r\n"):
        assert names_at(first) == {"n1"}
        (tmp_path / "copy").write_text(text)
        second.terminate()
        second.start([*own_options(second), join_option(first), f"--join-secret-file={tmp_path / 'copy'}"])
        if text == "wrong":
            wait_for_reason(second, "--join-secret-file")
    second.wait_healthy()


def test_joining_needs_the_peer_certificate_also_at_a_port_that_takes_plain_connections(
    make_cluster: MakeCluster,
) -> None:
    first, second = make_cluster(2, start=False, tls=True).nodes
    both = f"{first.peer_url},{first.peer_url.replace('https', 'http')}"
    urls = [f"--listen-peer-urls={both}", f"--initial-advertise-peer-urls={first.peer_url}"]
    first.start([*own_options(first), *urls, "--allow-join"]).wait_healthy()
    second.start([*own_options(second), f"--join=http://127.0.0.1:{first.peer_port}"]).wait_healthy()
    assert names_at(first) == {"n1", "n2"}  # It has learned the leader's https URL.

    plain = make_cluster(1, start=False).nodes[0]
    plain.name = "plain"
    plain.start([*own_options(plain), join_option(first)])
    wait_for_reason(plain, "--peer-cert-file")


def test_a_new_member_replaces_a_stopped_one_of_its_name(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, "--allow-join", *QUICK)
    old, new = cluster.followers()[0], cluster.prepare_node()
    new.name = old.name
    new.start([*own_options(new), join_option(cluster.leader())])
    wait_for_reason(new, "give this one another --name")
    old.kill()
    new.wait_healthy(30)
    assert len(new.get("/v2/members").json["members"]) == 3


@pytest.mark.slow
def test_a_cluster_grows_replaces_every_member_and_shrinks_under_load(make_cluster: MakeCluster) -> None:
    managed = SelfManaged(make_cluster(10, *QUICK, start=False), 1)
    first, last = managed.nodes[0], managed.nodes[5:8]
    managed.start(first)
    managed.wait_for_members(first)
    cluster_id = cluster_id_at(first)
    writer = KeyWriter("all", managed.nodes)
    writer.start()
    managed.grow_replace_and_shrink()
    writer.finish()
    assert len(writer.acknowledged) > 100
    for node in last:
        writer.check(node)
        assert cluster_id_at(node) == cluster_id


def test_surplus_members_wait_and_return_when_they_are_wanted_again(make_cluster: MakeCluster) -> None:
    managed = SelfManaged(make_cluster(3, start=False), 3)
    first, second, third = managed.nodes
    managed.start(*managed.nodes)
    managed.wait_for_members(*managed.nodes)
    cli = Cli(first.cluster.binary, first.client_url)
    assert "wanted size of 3" in cli("member", "add", "x", "--peer-urls=http://127.0.0.1:1")[2]
    cli.ok("move-leader", "n3")
    managed.want(1)
    managed.wait_for_members(first)
    for node in (second, third):
        wait_for_reason(node, "wanted size of 1")
    third.terminate()
    first.put("/meanwhile", "x")

    managed.size_file.write_text("three")
    first.wait_logged("must hold one number")
    managed.size_file.write_bytes(b'\xef\xbb\xbf# replicas\r\n"3"\r\n')
    managed.start(third)
    managed.wait_for_members(*managed.nodes)
    assert third.read("/meanwhile", quorum="false").value == "x"
    cli.ok("snapshot", "restore", str(third.data_dir / "diverged-1"), f"--data-dir={third.data_dir}.saved")


def test_a_removed_member_returns_although_all_its_peers_were_replaced(make_cluster: MakeCluster) -> None:
    old = make_cluster(3, "--allow-join")
    away, *peers = old.nodes
    away.put("/k", "v")
    away.terminate()

    def remove(name: str, at: Node) -> None:
        cli = Cli(old.binary, at.client_url)
        wait_for(f"{name} is removed", lambda: "not found" in cli("member", "remove", ids[name])[2], 60)

    ids = {member["name"]: member["id"] for member in peers[0].get("/v2/members").json["members"]}
    remove(away.name, peers[0])
    new = old.prepare_node()
    new.start([*own_options(new), join_option(*peers)]).wait_healthy(30)
    for node in peers:
        remove(node.name, new)
        node.wait_ended_by_itself(30)
    # Without a wanted size, a member stops when it learns of its removal, and joins at its next start.
    assert away.start([*own_options(away), join_option(new)]).wait_ended_by_itself(30) == 0
    away.start([*own_options(away), join_option(new)]).wait_healthy(30)
    assert names_at(away) == {away.name, new.name} and away.read("/k").value == "v"


def test_stopping_a_member_changes_nothing_although_a_spare_waits(make_cluster: MakeCluster) -> None:
    managed = SelfManaged(make_cluster(4, *QUICK, start=False), 3)
    *members, spare = managed.nodes
    managed.start(*managed.nodes)
    managed.wait_for_members(*members)
    wait_for_reason(spare, "wanted size of 3")
    members[1].kill()
    # This key lives longer than a silent member is waited for, by the cluster's own clock.
    write_until_done(members[0], "/probe")
    members[0].put("/timer", "x", ttl=4)
    wait_for("the key's end", lambda: members[0].read("/timer").status == 404, 30)
    assert names_at(members[0]) == {"n1", "n2", "n3"}
    managed.start(members[1])
    managed.wait_for_members(*members)


def test_with_a_wanted_size_above_one_nobody_founds_alone(make_cluster: MakeCluster) -> None:
    managed = SelfManaged(make_cluster(3, start=False), 3)
    first = managed.nodes[0]
    managed.start(*managed.nodes)
    managed.wait_for_members(*managed.nodes)
    first.put("/k", "v")
    for node in managed.nodes:
        node.kill()
    shutil.rmtree(first.data_dir)
    managed.start(first)
    assert str(managed.nodes[2].peer_port) in wait_for_reason(first, "no answer from")
    managed.start(*managed.nodes[1:])
    assert first.wait_healthy().read("/k").value == "v"


def test_a_waiting_founder_names_the_option_that_it_was_given(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, start=False)
    SelfManaged(cluster, 3).start(cluster.nodes[0])
    assert "until all founders of --join run" in wait_for_reason(cluster.nodes[0], "the first start waits until")
