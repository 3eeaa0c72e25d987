"""What was acknowledged is there: through kill -9 of one member after the other, of all at once, restarts, snapshots."""
import itertools
import random
import threading
import time

import pytest
from cluster import wait_for
from load import AppendWriter, CounterWriter, KeyWriter, about_data, check_counter, check_queue


def start_writers(cluster):
    cluster.leader().put("/counter", "0")
    nodes = cluster.nodes
    writers = [KeyWriter(f"keys{i}", nodes[i % len(nodes):] + nodes[:i % len(nodes)]) for i in range(3)]
    counters = [CounterWriter(f"counter{i}", nodes[i % len(nodes):] + nodes[:i % len(nodes)]) for i in range(2)]
    appends = [AppendWriter("append", nodes)]
    for writer in writers + counters + appends:
        writer.start()
    return writers, counters, appends


WRITES_MIN = 20  # acknowledged before each kill: without them it has nothing to lose


def load(work, seconds):
    """Lets the writers work for so long, and until enough new writes are acknowledged."""
    everyone = [writer for group in work for writer in group]
    before = sum(len(writer.acknowledged) for writer in everyone)
    time.sleep(seconds)
    wait_for(f"{WRITES_MIN} acknowledged writes",
             lambda: sum(len(writer.acknowledged) for writer in everyone) >= before + WRITES_MIN or any(writer.error for writer in everyone), 60)


def finish_and_check(cluster, own, writers, counters, appends):
    everyone = writers + counters + appends
    for writer in everyone:
        writer.finish()
    for node in cluster.nodes:
        node.wait_healthy()
    for node in cluster.nodes:
        for writer in writers:
            writer.check(node)
        check_counter(node, counters)
        check_queue(node, appends)
    refused = {}
    for writer in everyone:
        for status, count in writer.refused.items():
            refused[status] = refused.get(status, 0) + count
    if own:
        assert not refused, f"requests were refused with {refused}; they must wait for a leader"
    done, unknown = sum(len(w.acknowledged) for w in everyone), sum(len(w.unknown) for w in everyone)
    return f"{done} writes acknowledged, {unknown} unknown, refused {refused or 'none'}"


def test_kill_nine_of_one_member_after_the_other_loses_nothing(cluster, own, figure):
    dice = random.Random(1)
    work = start_writers(cluster)
    for _ in range(8):
        load(work, 0.5)
        victim = cluster.leader() if dice.random() < 0.5 else dice.choice(cluster.nodes)
        victim.kill()
        time.sleep(dice.random() * 0.5)
        victim.start().wait_healthy()
    figure(finish_and_check(cluster, own, *work))


def test_kill_nine_of_all_members_at_once_loses_nothing(cluster, own, figure):
    work = start_writers(cluster)
    for _ in range(4):
        load(work, 0.7)
        for node in cluster.nodes:
            node.process.kill()
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.start()
        for node in cluster.nodes:
            node.wait_healthy()
    figure(finish_and_check(cluster, own, *work))


def test_kill_nine_of_a_single_node_loses_nothing(make_cluster, own, figure):
    cluster = make_cluster(1)
    work = start_writers(cluster)
    for _ in range(8):
        load(work, 0.4)
        cluster.nodes[0].kill()
        cluster.nodes[0].start().wait_healthy()
    figure(finish_and_check(cluster, own, *work))


@pytest.mark.slow
def test_kill_nine_loops_across_snapshots_lose_nothing(make_cluster, own, figure):
    cluster = make_cluster(3, "--snapshot-count", "100")
    dice = random.Random(2)
    work = start_writers(cluster)
    for _ in range(6):
        load(work, 0.6)
        victim = dice.choice(cluster.nodes)
        victim.kill()
        load(work, 0.6)  # the others take snapshots meanwhile
        victim.start().wait_healthy()
    figure(finish_and_check(cluster, own, *work))


def remembered(node):
    """All that must outlive a restart: the tree with its indexes, and history as a watch in the past shows it."""
    tree = node.read("/kept", recursive="true", sorted="true", quorum="true").json["node"]
    first = node.read("/kept/0", wait="true", waitIndex=str(tree["createdIndex"])).json
    return tree, first


def write_kept(node):
    for number in range(20):
        assert node.put(f"/kept/{number}", f"value {number}").status == 201
    assert node.put("/kept/3", "second").status == 200
    assert node.put("/kept/lasting", "x", ttl=1000).status == 201


def same_without_ttl(tree):
    return [{k: v for k, v in item.items() if k not in ("ttl", "expiration")} for item in tree["nodes"]]


def check_restart(cluster, stop):
    write_kept(cluster.nodes[0])
    tree, first = remembered(cluster.nodes[0])
    index = cluster.nodes[0].read("/kept").index
    stop()
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        node.wait_healthy()
    for node in cluster.nodes:
        again, first_again = remembered(node)
        with about_data():
            assert same_without_ttl(again) == same_without_ttl(tree)
            assert first_again == first
        lasting = node.read("/kept/lasting").json["node"]
        assert 900 < lasting["ttl"] <= 1000
    after = cluster.nodes[-1].read("/kept").index
    assert index <= after < index + 20, f"the index went from {index} to {after} over a restart"


def test_restart_of_all_members_keeps_data_index_and_history(cluster):
    check_restart(cluster, lambda: [node.terminate() for node in cluster.nodes])


def test_kill_nine_and_restart_of_all_keeps_data_index_and_history(cluster):
    check_restart(cluster, lambda: [node.kill() for node in cluster.nodes])


def test_restart_of_a_single_node_keeps_data_index_and_history(make_cluster):
    cluster = make_cluster(1)
    check_restart(cluster, lambda: cluster.nodes[0].terminate())


def test_a_member_that_missed_the_log_catches_up_by_a_snapshot_with_its_history(make_cluster, own):
    writes = 1200 if own else 6000  # etcd keeps 5000 entries for a follower.
    cluster = make_cluster(3, "--snapshot-count", "100")
    behind = cluster.followers()[0]
    attempts = itertools.count(1)

    def catches_up_by_snapshot():
        """Members cut their logs by a timer and do not show when, so each attempt stays away for longer."""
        attempt = next(attempts)
        behind.kill()
        writer = KeyWriter(f"missed{attempt}", cluster.others(behind))
        writer.start()
        wait_for(f"{writes} writes", lambda: len(writer.acknowledged) >= writes or writer.error, 300)
        writer.finish()
        time.sleep(2 * attempt)
        leader = cluster.leader()
        leader.kill()  # Only a leader keeps the log for a follower that is away.
        writer.check(behind.start().wait_healthy())
        leader.start().wait_healthy()
        return (not own or "installed a snapshot" in behind.log_path.read_text()) and writer

    writer = wait_for("a snapshot is installed", catches_up_by_snapshot, 120)
    folder = f"/load/{writer.name}"
    key = f"{folder}/{writer.acknowledged[-100]}"
    event = cluster.leader().read(key).json["node"]
    seen = behind.read(folder, wait="true", recursive="true", waitIndex=str(event["modifiedIndex"])).json
    assert seen["node"]["key"] == key, "the history came with the snapshot"


def test_a_ttl_outlives_the_leader_and_ends_on_time(cluster, figure):
    leader = cluster.leader()
    watcher = cluster.others(leader)[0]
    began = time.monotonic()  # The TTL already runs while the put is synced and answered.
    stored = leader.put("/lease", "x", ttl=4)
    assert stored.status == 201
    events = []
    thread = threading.Thread(target=lambda: events.append((watcher.read("/lease", wait="true", waitIndex=stored.index + 1, timeout=20), time.monotonic())))
    thread.start()
    time.sleep(0.5)
    leader.kill()
    thread.join(25)
    assert events, "no expiry came"
    answer, moment = events[0]
    assert answer.json["action"] == "expire"
    took = moment - began
    assert took > 3.9, f"expired early, after {took:.2f} s of 4"
    figure(f"a TTL of 4 s ended after {took:.2f} s, its leader killed at 0.5 s")
