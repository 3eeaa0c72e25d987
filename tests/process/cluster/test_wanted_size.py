"""Size files that are stale or damaged, and members that are down during a shrink."""

import subprocess

from cluster import MakeCluster, Node, wait_for
from command_line import Cli
from self_managed import SelfManaged, names_at, own_options, wait_for_reason

QUICK = ("--heartbeat-interval=50", "--election-timeout=500")


def start_with_own_file(managed: SelfManaged, node: Node, text: str) -> None:
    path = node.data_dir.with_suffix(".size")
    path.write_text(text)
    node.start([*own_options(node), *managed.options[:2], f"--wanted-size-file={path}"])


def test_a_leader_with_a_stale_file_removes_nobody_and_still_replaces(make_cluster: MakeCluster) -> None:
    managed = SelfManaged(make_cluster(4, *QUICK, start=False), 3)
    first, second, third, fourth = managed.nodes
    start_with_own_file(managed, first, "3")
    managed.start(second, third)
    managed.wait_for_members(first, second, third)
    first.data_dir.with_suffix(".size").write_text("1")
    Cli(first.cluster.binary, first.client_url).ok("move-leader", "n1")
    for node in (first, second):
        node.wait_logged("the wanted sizes differ")
        assert "n1 has 1" in node.log_path.read_text()
    managed.wait_for_members(first, second, third)

    third.kill()
    managed.start(fourth)
    managed.wait_for_members(first, second, fourth)
    managed.want(1)
    managed.wait_for_members(first)


def test_members_with_data_start_with_a_damaged_file(make_cluster: MakeCluster) -> None:
    managed = SelfManaged(make_cluster(4, *QUICK, start=False), 3)
    *members, spare = managed.nodes
    managed.start(*members)
    managed.wait_for_members(*members)
    members[0].put("/k", "v")
    for node in members:
        node.kill()
    managed.size_file.unlink()
    managed.start(members[0])
    start_with_own_file(managed, members[1], "")
    start_with_own_file(managed, members[2], "three")
    managed.wait_for_members(*members)
    for node in members:
        node.wait_logged("no wanted size until its file is corrected")
        assert node.read("/k").value == "v"
    check = [*own_options(members[0]), *managed.options, "--check-config"]
    checked = subprocess.run(check, capture_output=True, text=True, timeout=60, check=False)
    assert checked.returncode == 0 and "--wanted-size-file" in checked.stdout + checked.stderr
    start_with_own_file(managed, spare, "3")
    wait_for_reason(spare, "wanted size of 3")

    managed.want(4)
    for node in members[1:]:
        node.data_dir.with_suffix(".size").write_text("4")
    managed.wait_for_members(*managed.nodes)


def test_a_member_that_a_shrink_missed_gets_its_place_back_and_a_replaced_one_does_not(
    make_cluster: MakeCluster,
) -> None:
    managed = SelfManaged(make_cluster(5, *QUICK, start=False), 3)
    first, second, third, fourth, fifth = managed.nodes
    managed.start(first, second, third)
    managed.wait_for_members(first, second, third)
    managed.want(5)
    managed.start(fourth, fifth)
    managed.wait_for_members(*managed.nodes)
    first.kill()
    managed.want(3)
    managed.wait_for_members(second, third, fourth)
    fifth.terminate()
    managed.start(first)
    managed.wait_for_members(first, second, third)

    fourth.terminate()
    first.terminate()
    managed.start(fourth)
    managed.wait_for_members(second, third, fourth)
    managed.start(first)
    wait_for_reason(first, "wanted size of 3")
    second.put("/timer", "x", ttl=1)
    wait_for("the key's end", lambda: second.read("/timer").status == 404, 30)
    assert names_at(second) == {"n2", "n3", "n4"}
