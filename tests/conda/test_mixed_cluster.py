"""Members that were built with different libraries work in one cluster.

RALLYPOINT_BINARY is of the preset conda, and RALLYPOINT_STATIC_BINARY has Debian's libraries.
"""

import time
from collections.abc import Callable

import content
import pytest
from cluster import Cluster, Node, start_as, wait_for, wait_for_newest_version
from command_line import Cli
from long_logs import SMALL_MEMORY, STEADY_LEADER, cut_log, expect_values, write
from scripted_job import ScriptedJob
from v3 import V3

# The leader logs a mark every 10 s. A member whose digest differed stops at the mark after that.
TWO_MARKS_SECONDS = 22


def start_mixed(make_cluster: Callable[..., Cluster], majority: str, other: str, *options: str) -> list[Node]:
    """Returns the leader, a follower of the same build, and the follower of the other build."""
    cluster = make_cluster(3, STEADY_LEADER, *options, start=False)
    for node, binary in zip(cluster.nodes, (majority, majority, other), strict=True):
        start_as(node, binary)
    for node in cluster.nodes:
        wait_for_newest_version(node.wait_healthy())
    leader = cluster.nodes[0]
    if not leader.is_leader():
        member_id = int(V3(leader).status()["header"]["member_id"])
        Cli(majority, cluster.leader().client_url).ok("move-leader", f"{member_id:x}")
        wait_for("the first member to lead", leader.is_leader, 30)
    return list(cluster.nodes)


def write_all_kinds(node: Node) -> None:
    for part in (content.write_v2, content.write_v3, content.write_rally, content.write_version_5):
        part(node)


def expect_equal_digests(nodes: list[Node]) -> None:
    """A job runs meanwhile, because an idle cluster compares nothing. Its requests reach both builds."""
    job = ScriptedJob(nodes[0], "compared", workers=2, min_nodes=2)
    deadline, step = time.monotonic() + TWO_MARKS_SECONDS, 0
    while time.monotonic() < deadline:
        step += 1
        job.node = nodes[step % len(nodes)]
        if step in (1, 11):
            job.meet("a", "b")
        job.report(step, "a", "b")
        if step == 10:
            job.fail("b", "planted")
        time.sleep(0.2)
    for node in nodes:
        assert node.healthy() and not V3(node).alarms(), node.log_tail()
    revision = V3(nodes[0]).revision()
    assert len({V3(node).hash_kv(revision) for node in nodes}) == 1


@pytest.mark.parametrize("majority, other", [("debian", "conda"), ("conda", "debian")])
def test_both_builds_compute_the_same_state(
    make_cluster: Callable[..., Cluster], builds: dict[str, str], majority: str, other: str
) -> None:
    nodes = start_mixed(make_cluster, builds[majority], builds[other])
    write_all_kinds(nodes[2])
    expect_equal_digests(nodes)


# An older RocksDB may misread the files of a newer one, so it gets rows.
@pytest.mark.parametrize("sender, receiver, form", [("debian", "conda", "files"), ("conda", "debian", "rows")])
def test_a_follower_gets_a_snapshot_from_the_other_build(
    make_cluster: Callable[..., Cluster], builds: dict[str, str], sender: str, receiver: str, form: str
) -> None:
    nodes = start_mixed(make_cluster, builds[sender], builds[receiver], SMALL_MEMORY, "--catch-up-log-bytes=0")
    leader, _, follower = nodes
    follower.kill()
    write_all_kinds(leader)
    values = write(leader, "missed", 30)
    cut_log(leader)
    expect_values(start_as(follower, builds[receiver]), values)
    assert form in next(line for line in leader.log_path.read_text().splitlines() if "made a snapshot" in line)
    expect_equal_digests(nodes)
    follower.kill()
    expect_values(start_as(follower, builds[receiver]), values)
