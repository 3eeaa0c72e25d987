"""No member leaves out a committed step by itself, and `rallypoint leave-out` refuses to lose an applied write.

No request is known to crash a member, so the tests write the note of a crash themselves. tests/server/lifecycle/directory/crash_guard_test.cc
has real crashes.
"""

import contextlib
import http.client
import pathlib
import re
import resource
import shutil
import struct
import subprocess

import pytest
from cluster import Node, slowness, wait_for
from load import about_data
from refused_starts import run_to_end
from v3 import V3, V3Error, encode

pytestmark = pytest.mark.usefixtures("only_own")
# Without this, the allocator holds address space in reserve, which a limit would not reach.
NO_RESERVE = "retain:false"


def find_step(node: Node, text: bytes) -> tuple[int, int]:
    """The entry and the number of the command that contains the text (storage/wal/record.h, server/state/entry.h)."""
    log = b"".join(segment.read_bytes() for segment in sorted((node.data_dir / "wal").iterdir()))
    found = log.index(text)
    record = log.rindex(b"\x02\x01\x00\x00", 0, found)
    while record % 8:
        record = log.rindex(b"\x02\x01\x00\x00", 0, record)
    (entry,) = struct.unpack_from("<Q", log, record + 16)
    step, position = 0, record + 24 + 17
    while position < found:
        step, position = step + 1, position + 4 + struct.unpack_from("<I", log, position)[0]
    return entry, step


def note_crash(node: Node, step: tuple[int, int], file: str = "last-crash", times: int = 1) -> None:
    (node.data_dir / file).write_bytes(struct.pack("<QII", *step, 0) * times)


def leave_out(node: Node, step: tuple[int, int]) -> tuple[int, str]:
    binary, *options = node.arguments()
    return run_to_end([binary, "leave-out", *options[:4], f"{step[0]}.{step[1]}", *options[4:]], seconds=60)


def put_everywhere(cluster, key: str, value: str) -> tuple[int, int]:
    V3(cluster.leader()).put(key, value)
    for node in cluster.nodes:
        assert V3(node).get(key) == value
    return find_step(cluster.nodes[0], value.encode())


def test_a_step_is_not_left_out_if_a_reachable_member_has_applied_it(cluster):
    step = put_everywhere(cluster, "k", "acknowledged")
    node, frozen, other = cluster.nodes
    assert "stop that member first" in leave_out(node, step)[1]
    node.kill()
    assert "has not crashed" in leave_out(node, step)[1]
    note_crash(node, step)
    assert f"has crashed in step {step[0]}.{step[1]}" in leave_out(node, (step[0] + 1, 1))[1]
    wait_for("its view shows the write", lambda: int(V3(frozen).status()["raftAppliedIndex"]) >= step[0], 10)
    status, said = leave_out(node, step)
    assert status == 1 and any(f"{peer.peer_url} has applied the step" in said for peer in (frozen, other))

    other.kill()
    frozen.pause()
    status, said = leave_out(node, step)
    assert status == 1 and "may be running" in said
    frozen.resume()

    node.start().wait_healthy()
    with about_data():
        assert V3(node).get("k") == "acknowledged"
    node.kill()
    frozen.kill()
    assert "has applied it since" in leave_out(node, step)[1]


def test_a_step_is_not_left_out_if_a_restarted_member_may_have_applied_it(cluster):
    leader, followers = cluster.leader(), cluster.followers()
    V3(leader).put("k", "acknowledged")
    for node in (leader, *followers):
        node.kill()
    step = find_step(leader, b"acknowledged")
    leader.log_path.write_text("")
    leader.start().wait_logged("the ports are open")
    note_crash(followers[0], step)
    status, said = leave_out(followers[0], step)
    assert status == 1 and re.search(f"{leader.peer_url} (may have|has) applied the step", said)


def test_a_step_that_crashes_all_members_is_left_out_by_the_operator(cluster):
    put_everywhere(cluster, "k", "before")
    step = put_everywhere(cluster, "k", "deadly")
    put_everywhere(cluster, "other", "behind")
    for node in cluster.nodes:
        node.kill()
        note_crash(node, step)
    for node in cluster.nodes:  # The earlier ones run and have left it out when the later ones ask.
        status, said = leave_out(node, step)
        assert status == 0, said
        node.start().wait_logged("left out a step of the log")
    for node in cluster.nodes:
        node.wait_healthy()
        assert (V3(node).get("k"), V3(node).get("other")) == ("before", "behind")


def test_notes_of_an_earlier_release_hold_only_for_their_own_log(make_cluster):
    cluster = make_cluster(1)
    node = cluster.nodes[0]
    step = put_everywhere(cluster, "k", "deadly")
    node.kill()
    note_crash(node, step, "crashes", times=2)
    node.start().wait_healthy()
    assert V3(node).get("k") is None
    node.kill()
    (node.data_dir / "identity").unlink()
    for part in ("wal", "state"):
        shutil.rmtree(node.data_dir / part)
    node.start().wait_healthy()
    assert (node.data_dir / "crashes").read_bytes() == b""


def limit_address_space(node: Node, further_bytes: int) -> None:
    if slowness() > 1:
        pytest.skip("sanitizers do not work with a limit on the address space")
    node.process.may_end = True
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    limit = int(re.search(r"VmSize:\s+(\d+)", status)[1]) * 1024 + further_bytes
    resource.prlimit(node.process.pid, resource.RLIMIT_AS, (limit, limit))


def test_a_thread_whose_first_allocation_fails_names_the_cause(make_cluster):
    """Some threads first allocate a second or two after the start. Each gets a new arena, which needs memory."""
    node = make_cluster(1, environment={"MALLOC_CONF": f"{NO_RESERVE},narenas:64"}).nodes[0]
    limit_address_space(node, -(64 << 20))
    try:
        node.process.wait(5)
    except subprocess.TimeoutExpired:  # On a busy machine, the limit can come too late for them.
        with contextlib.suppress(OSError, http.client.HTTPException, V3Error):
            for number in range(100):
                V3(node).put(str(number), "x" * 1_000_000)
        node.process.wait(60)
    assert (node.wait_ended_by_itself(), "out of memory" in node.log_tail()) == (1, True)


@pytest.mark.slow
def test_followers_that_run_out_of_memory_keep_the_write(make_cluster):
    cluster = make_cluster(3, environment={"MALLOC_CONF": NO_RESERVE})
    leader, followers = cluster.leader(), cluster.followers()
    client = V3(leader)
    client.put("k", "old")
    for batch in range(20):
        keys = [f"big/{batch}/{number}/" + "x" * 20_000 for number in range(50)]
        client.post("/kv/txn", {"success": [{"request_put": {"key": encode(key)}} for key in keys]})
    for node in followers:
        assert V3(node).get("k") == "old"
        limit_address_space(node, 8 << 20)
    put = {"request_put": {"key": encode("k"), "value": encode("acknowledged")}}
    delete = {"request_delete_range": {"key": encode("big/"), "range_end": encode("big0")}}
    client.post("/kv/txn", {"success": [put, delete]})

    for node in followers:
        ended = node.wait_ended_by_itself()
        assert (ended, "out of memory" in node.log_tail()) == (1, True)
        assert "A lack of memory" in leave_out(node, find_step(leader, b"acknowledged"))[1]
    for node in followers:
        node.start()
    with about_data():
        for node in cluster.nodes:
            assert V3(node.wait_healthy()).get("k") == "acknowledged"
