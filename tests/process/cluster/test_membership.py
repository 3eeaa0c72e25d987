"""Members added and removed through /v2/members while clients write."""
import shutil
import threading

import pytest

from cluster import UNKNOWN_OUTCOME, wait_for
from load import KeyWriter, write_until_done
from v2_members import add, change, id_of, member_list, members_call, remove


def test_a_member_is_added_and_has_the_data_and_votes(cluster):
    writer = KeyWriter("before", cluster.nodes)
    writer.start()
    wait_for("writes", lambda: len(writer.acknowledged) > 300, 30)
    added = add(cluster)
    writer.finish()
    writer.check(added)
    wait_for("all four names", lambda: {member["name"] for member in member_list(added)} == {"n1", "n2", "n3", "n4"}, 10)
    cluster.nodes[0].kill()
    write_until_done(added, "/four")  # three of four go on


def test_a_member_is_removed_and_ends_or_stays_silent(cluster):
    leader = cluster.leader()
    gone = cluster.followers()[0]
    remove(gone, leader)
    wait_for("two members left", lambda: len(member_list(leader)) == 2, 10)
    assert leader.put("/two", "x").status == 201
    assert sorted(url.strip() for url in leader.get("/v2/machines").body.decode().split(",")) == \
        sorted(node.client_url for node in cluster.others(gone))


def test_removing_the_leader_elects_another(cluster):
    leader = cluster.leader()
    others = cluster.others(leader)
    remove(leader, others[0])

    def another():
        return next((node for node in others if node.is_leader()), None)
    wait_for("a leader among the others", another, 15)
    write_until_done(others[0], "/after")


def test_who_was_away_while_all_others_were_replaced_comes_back(cluster, only_own):
    """Nobody that it remembers lives, and the leader that calls it is one that it has never heard of."""
    away, *old = cluster.nodes[:3]
    away.kill()
    new = [add(cluster), add(cluster)]
    for node in old:
        remove(node, new[0])
        node.kill()
    write_until_done(new[1], "/meanwhile")
    away.start().wait_healthy(30)
    assert away.read("/meanwhile").status == 200
    new[0].kill()
    write_until_done(away, "/with-it")  # two of three: it is needed, and votes


def test_every_member_is_replaced_one_after_the_other_under_load(cluster):
    writer = KeyWriter("rolling", cluster.nodes[:])
    writer.start()
    for old in cluster.nodes[:3]:
        added = add(cluster)
        writer.session.nodes.append(added)
        remove(old, added)
        old.kill()
        old.removed = True
        wait_for("three members", lambda: len(member_list(added)) == 3, 10)
    before = len(writer.acknowledged)
    wait_for("writes on the new members", lambda: len(writer.acknowledged) > before + 100 or writer.error, 60)
    writer.finish()
    for node in cluster.nodes[3:]:
        writer.check(node)


def test_bad_member_calls_change_nothing(cluster):
    node = cluster.nodes[0]
    taken = change(node, "POST", body={"peerURLs": [cluster.nodes[1].peer_url]})
    assert (taken.status, taken.json) == (409, {"message": "membership: peerURL exists"})
    assert change(node, "PUT", "/" + id_of(node, node), {"peerURLs": [cluster.nodes[1].peer_url]}).status == 409
    assert change(node, "POST", body={"peerURLs": ["nonsense"]}).status == 400
    unknown = change(node, "DELETE", "/123456")
    assert (unknown.status, unknown.json) == (404, {"message": "No such member: 123456"})
    assert change(node, "PUT", "/123456", {"peerURLs": ["http://127.0.0.1:1"]}).status == 404
    assert change(node, "DELETE", "/nonsense").status == 404
    assert len(member_list(node)) == 3


def test_a_removed_member_stops_and_never_comes_back(cluster, only_own):
    """It ends by itself with a clear word, whether it runs or was away; not even an empty directory brings it back."""
    through = cluster.leader()
    running, away = cluster.followers()
    gone = id_of(running, through)
    assert change(through, "DELETE", "/" + gone).status == 204
    assert running.wait_ended_by_itself() == 0
    assert "removed from the cluster" in running.log_tail()
    again = change(through, "DELETE", "/" + gone)
    assert (again.status, again.json) == (410, {"message": "Member permanently removed: " + gone})
    running.start()
    assert running.wait_ended_by_itself() != 0 or "removed from the cluster" in running.log_tail()
    running.removed = True

    # One that is down when it is removed is told by the first member that it calls.
    added = add(cluster)
    away.kill()
    assert change(through, "DELETE", "/" + id_of(away, through)).status == 204
    away.start()
    away.wait_ended_by_itself()
    assert "removed from the cluster" in away.log_tail()
    shutil.rmtree(away.data_dir)
    away.start()
    assert away.wait_ended_by_itself() != 0
    assert "does not count this node in" in away.log_tail()
    away.removed = True
    wait_for("the two that are left", lambda: {member["name"] for member in member_list(added)} == {through.name, added.name}, 10)
    assert added.put("/still", "here").status == 201


@pytest.mark.parametrize("repetition", range(3))
def test_a_change_through_a_follower_happens_once_though_the_leader_dies(cluster, only_own, repetition):
    leader = cluster.leader()
    through = cluster.followers()[repetition % 2]
    url = cluster.prepare_node().peer_url
    answers = []

    def post():
        try:
            answers.append(members_call(through, "POST", body={"peerURLs": [url]}))
        except UNKNOWN_OUTCOME as error:
            answers.append(error)
    poster = threading.Thread(target=post)
    poster.start()
    if repetition != 0:
        poster.join(0.002 * repetition)
    leader.kill()
    poster.join(30)
    assert answers and answers[0].status == 201, f"{answers}"
    assert [member["id"] for member in member_list(through) if url in member["peerURLs"]] == [answers[0].json["id"]]


def test_changes_through_all_members_at_once_are_made_one_after_the_other(cluster, only_own):
    nodes = [cluster.prepare_node() for _ in range(2)]
    answers = {}

    def post(number):
        answers[number] = members_call(cluster.nodes[number], "POST", body={"peerURLs": [nodes[number].peer_url]})
    posters = [threading.Thread(target=post, args=(number,)) for number in range(2)]
    for poster in posters:
        poster.start()
    for poster in posters:
        poster.join(30)
    assert [answers[number].status for number in range(2)] == [201, 201]
    wait_for("a member that was not asked to list all five", lambda: len(member_list(cluster.nodes[2])) == 5, 10)  # v2 lists what a member has applied
    refused = change_once(cluster.nodes[0], "POST", body={"peerURLs": ["http://127.0.0.1:1"]})
    assert refused.status == 500 and "not enough started members" in refused.json["message"], "three of six would be no majority"


def change_once(node, method, path="", body=None):
    return members_call(node, method, path, body)


def test_a_member_that_never_starts_costs_no_majority(make_cluster, only_own):
    cluster = make_cluster(1)
    node = cluster.nodes[0]
    answer = change(node, "POST", body={"peerURLs": ["http://127.0.0.1:1"]})
    assert answer.status == 201
    assert node.put("/goes/on", "x").status == 201
    assert change_once(node, "DELETE", "/" + answer.json["id"]).status == 204
    last = change_once(node, "DELETE", "/" + id_of(node, node))
    assert last.status == 500 and "not enough started members" in last.json["message"]
    assert node.put("/goes/on", "y").status == 200


def test_a_member_moves_to_another_peer_url(cluster, only_own):
    moved = cluster.followers()[0]
    through = cluster.leader()
    moved.kill()
    spare = cluster.prepare_node()
    cluster.nodes.remove(spare)
    assert change(through, "PUT", "/" + id_of(moved, through), {"peerURLs": [spare.peer_url]}).status == 204
    moved.peer_url = spare.peer_url
    moved.start().wait_healthy()
    other = next(node for node in cluster.others(moved) if node is not through)
    other.kill()
    write_until_done(through, "/needs-the-moved")


def test_a_node_that_nobody_added_is_refused_and_its_list_is_only_a_hint(cluster, only_own):
    stranger = cluster.prepare_node()
    stranger.start()
    assert stranger.wait_ended_by_itself(20) != 0
    assert "error validating peerURLs" in stranger.log_tail() and "add it first" in stranger.log_tail()
    assert change(cluster.nodes[0], "POST", body={"peerURLs": [stranger.peer_url]}).status == 201
    cluster.prepare_node()  # its initial-cluster lists one that the cluster does not know
    stranger.start().wait_healthy(30)


def grow_from_one(cluster):
    cluster.nodes[0].put("/kept", "x")
    for _ in range(2):
        add(cluster)
    wait_for("three voters", lambda: sum("http" in str(member["clientURLs"]) for member in member_list(cluster.nodes[0])) == 3, 10)
    return cluster.nodes


def test_a_replacement_takes_no_id_from_a_lagging_member(make_cluster, only_own):
    cluster = make_cluster(5)
    through = cluster.leader()
    replaced, lagging = cluster.followers()[:2]
    informed = [node for node in cluster.nodes if node not in (replaced, lagging)]
    for key in ("/kept", "/last"):
        lagging.put(key, "x")
    lagging.kill()
    remove(replaced, through)
    assert change(through, "POST", body={"peerURLs": [replaced.peer_url]}).status == 201
    for node in [replaced, *informed]:
        node.kill()
    shutil.rmtree(replaced.data_dir)
    replaced.removed, replaced.cluster_state = False, "existing"
    lagging.start()
    replaced.start().wait_logged("when that has a leader")
    assert not (replaced.data_dir / "identity").exists()
    for node in informed:
        node.start()
    write_until_done(through, "/again")
    replaced.wait_healthy(30)
    assert replaced.read("/kept", timeout=15).value == "x"


def has_kept_key(node):
    try:
        return node.read("/kept").status == 200
    except UNKNOWN_OUTCOME:
        return False


def test_a_wiped_founder_does_not_found_a_grown_cluster_again(make_cluster, only_own):
    """n1 founded alone; with an empty directory its command line says that it is a cluster of one."""
    cluster = make_cluster(1)
    first, second, third = grow_from_one(cluster)
    first.kill()
    shutil.rmtree(first.data_dir)
    write_until_done(second, "/without-the-first")
    alone = [argument if not argument.startswith("n1=") else f"n1={first.peer_url}" for argument in first.arguments()]
    first.start([*alone, "--allow-join"]).wait_healthy(30)
    assert first.read("/without-the-first", timeout=15).status == 200
    first.kill()
    shutil.rmtree(first.data_dir)
    first.start(alone).wait_healthy(30)
    wait_for("the data of its cluster", lambda: has_kept_key(first), 30)
    first.wait_healthy(30)
    first.kill()
    write_until_done(third, "/still-one-cluster")
    first.cluster_state = "existing"
    for round in range(4):  # healthy means that it votes: the next member may die in that very moment
        shutil.rmtree(first.data_dir)
        first.start().wait_healthy(30)
        assert first.read("/kept", timeout=15).value == "x"
        third.kill()
        write_until_done(second, f"/needs-the-first/{round}")
        third.start().wait_healthy(30)
        first.kill()


def test_a_wiped_founder_comes_back_though_the_cluster_has_grown(cluster, only_own):
    """Its command line says `new` and lists all members, also those that came later."""
    victim = cluster.followers()[0]
    cluster.leader().put("/kept", "x")
    add(cluster)
    victim.kill()
    shutil.rmtree(victim.data_dir)
    victim.start().wait_healthy(30)
    assert victim.read("/kept", timeout=15).value == "x"
    assert len(member_list(victim)) == 4


def test_members_restart_with_the_options_of_a_grown_cluster(cluster, only_own):
    add(cluster)
    for node in cluster.nodes:
        node.terminate()
        node.start().wait_healthy(30)
    write_until_done(cluster.nodes[3], "/all-are-back")
