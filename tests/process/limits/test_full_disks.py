"""Members whose disks fill. Each has a small tmpfs in a mount namespace of the test."""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import subprocess
import time
from collections.abc import Callable, Iterator

import pytest
from blob_files import compressed_files, document, noise
from cluster import Cluster, MakeCluster, Node, wait_for
from command_line import Cli
from own_agents import OwnAgent
from rally import RallyError, call, store
from v3 import V3, V3Error, encode

MIB = 1 << 20
SPARE_FILE_BYTES = 8 * MIB
LARGE = noise(500_000)


def is_written(node: Node, key: str) -> bool:
    """A log that has not been compacted yet can fill a disk for a moment."""
    with contextlib.suppress(V3Error):
        V3(node).put(key, LARGE)
        return True
    return False


class Disks:
    """The mounts last as long as `holder`, and only processes that enter its namespace see them."""

    def __init__(self, cluster: Cluster, holder: int) -> None:
        self.cluster, self.nodes = cluster, cluster.nodes
        self.enter = ["nsenter", f"--target={holder}", "--user", "--mount", "--preserve-credentials"]
        self.root = f"/proc/{holder}/root"
        self.cli = Cli(cluster.binary, ",".join(node.client_url for node in self.nodes))

    def mount(self, node: Node, options: str) -> None:
        node.data_dir.mkdir(exist_ok=True)
        subprocess.run([*self.enter, "mount", "-t", "tmpfs", "-o", options, "tmpfs", str(node.data_dir)], check=True)

    def start(self, *nodes: Node) -> None:
        for node in nodes:
            node.start([*self.enter, *node.arguments()])

    def path(self, node: Node, name: str = "") -> pathlib.Path:
        return pathlib.Path(self.root + str(node.data_dir), name)

    def free_bytes(self, node: Node) -> int:
        disk = os.statvfs(self.path(node))
        return disk.f_bavail * disk.f_frsize

    def capacity_bytes(self, node: Node) -> int:
        """What fill() has left to the member: the free space and all its own files, including the spare file."""
        disk = os.statvfs(self.path(node))
        return disk.f_blocks * disk.f_frsize - self.path(node, "other").stat().st_size

    def log_bytes(self, node: Node) -> int:
        with contextlib.suppress(FileNotFoundError):
            return sum(segment.stat().st_size for segment in self.path(node, "wal").iterdir())
        return self.log_bytes(node)

    def fill(self, node: Node, left: int = 0) -> None:
        """As another program does."""
        with open(self.path(node, "other"), "ab", buffering=0) as other, contextlib.suppress(OSError):
            while self.free_bytes(node) > left:
                other.write(bytes(MIB))

    def fill_to_spare_file(self, node: Node) -> bool:
        """Returns whether that file is gone. A member may free other space first, and then needs another call."""
        spare = self.path(node, "state/.spare")
        if self.free_bytes(node) > SPARE_FILE_BYTES and spare.exists():
            node.pause()  # Otherwise it would defragment while the disk is filled.
            self.fill(node, left=SPARE_FILE_BYTES)
            node.resume()
        return not spare.exists()

    def put_until_refused(self, put: Callable[[int], object]) -> int:
        with pytest.raises(V3Error, match=r"etcdserver: mvcc: database space exceeded \(code 8"):
            for count in range(1000):
                put(count)
        return count

    def follow_advice(self, *prefixes: str) -> None:
        for prefix in prefixes:
            self.cli.ok("del", "--prefix", prefix, "--command-timeout=30s")
        self.cli.ok("compact", str(V3(self.nodes[0]).revision()), "--command-timeout=30s")

    def wait_until_writable(self) -> None:
        for node in self.nodes:
            cli = Cli(self.cluster.binary, node.client_url)
            wait_for(f"{node} takes writes", lambda cli=cli: cli("put", "again", "v")[0] == 0, 60)
        wait_for("the end of the alarm", lambda: not V3(self.nodes[0]).alarms(), 30)


@pytest.fixture
def disks(make_cluster: MakeCluster, own: bool) -> Iterator[Disks]:
    unshare = ["unshare", "--map-root-user", "--mount"]
    if not own or subprocess.run([*unshare, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("it needs Rallypoint and a mount namespace")
    pipe = subprocess.PIPE
    with subprocess.Popen([*unshare, "sh", "-c", "echo; exec cat"], stdin=pipe, stdout=pipe) as holder:
        assert holder.stdout is not None and holder.stdout.readline()
        disks = Disks(make_cluster(3, start=False), holder.pid)
        for node in disks.nodes:
            disks.mount(node, "size=100m")
        disks.start(*disks.nodes)
        for node in disks.nodes:
            node.wait_healthy()
        yield disks


def test_growth_is_refused_and_deleting_frees_the_disks(disks: Disks) -> None:
    first = disks.nodes[0]
    assert first.put("/v2", "old").status == 201
    # Half of each file of the engine is deleted later, so the other half must be copied.
    count = disks.put_until_refused(lambda number: V3(first).put(f"{number % 2}/{number}", LARGE))
    assert count > 50

    def are_all_full() -> bool:
        """A member that compacts its log has room again, so that room is taken too."""
        for node in disks.nodes:
            disks.fill(node, left=24 * MIB)
        status = "".join(disks.cli("status")[1:])
        return all(f"the disk of {node.data_dir} is full" in status for node in disks.nodes)

    wait_for("full disks in the status", are_all_full, 30)
    wait_for("the alarm", lambda: "alarm:NOSPACE" in disks.cli("alarm", "list")[1], 30)
    for node in disks.nodes:
        node.wait_logged(f"the disk of {node.data_dir} is full")
        assert "disks of the members are full" in node.put("/v2", LARGE).body.decode()
    with pytest.raises(RallyError, match="rallypoint: database space exceeded: the disks of the members are full"):
        call(first, "/jobs/submit", {"job": "new"})
    with pytest.raises(RallyError, match="rallypoint: database space exceeded: the disks of the members are full"):
        store(first, "SET", ["k"], ["v"])
    assert "`rallypoint status`" in disks.cli("lease", "grant", "60")[2]
    assert first.put("/v2", "").status == 200

    disks.follow_advice("0/")
    disks.wait_until_writable()
    wait_for("room on all disks", lambda: all(disks.free_bytes(node) > 36 * MIB for node in disks.nodes), 60)
    assert [V3(node).get("1/1") for node in disks.nodes] == [LARGE] * 3


@pytest.mark.slow
def test_a_delete_that_would_fill_the_disks_is_made_in_parts(disks: Disks) -> None:
    first, prefix = disks.nodes[0], noise(1000)
    for batch in range(150):
        puts = [{"requestPut": {"key": encode(f"{prefix}/{batch % 5}/{batch}-{key}")}} for key in range(100)]
        V3(first).post("/kv/txn", {"success": puts}, timeout=60)
    for node in disks.nodes:
        V3(node).post("/maintenance/defragment", timeout=60)
        wait_for("a short log", lambda node=node: disks.log_bytes(node) < 10 * MIB, 60)
    for node in disks.nodes:
        wait_for(f"{node} deletes its spare file", lambda node=node: disks.fill_to_spare_file(node), 30)
        node.wait_logged("deleted the spare file")
    first.wait_logged("the alarm NOSPACE is raised")
    cli = Cli(disks.cluster.binary, first.client_url)
    assert "keys with a longer prefix" in cli("del", "--prefix", prefix)[2]
    disks.follow_advice(f"{prefix}/0/")


def test_one_full_disk_stops_writes_only_if_its_member_is_needed(disks: Disks) -> None:
    leader = disks.cluster.leader()
    full, other = disks.cluster.others(leader)
    disks.fill(full, left=16 * MIB)
    full.wait_logged("is full")
    for number in range(20):
        V3(disks.nodes[number % 3]).put("k", "v")
    other.kill()
    wait_for("the alarm", lambda: "alarm:NOSPACE" in disks.cli("alarm", "list")[1], 30)
    assert "database space exceeded" in disks.cli("put", "k", "v")[2]

    disks.mount(full, "remount,size=150m")
    full.wait_logged("the disk has room again")
    wait_for("a write", lambda: disks.cli("put", "k", "v")[0] == 0, 30)


@pytest.mark.parametrize("is_stopped", [True, False])
@pytest.mark.slow
def test_members_delete_although_another_program_took_all_space(disks: Disks, is_stopped: bool) -> None:
    for number in range(80):
        wait_for("a write", lambda key=f"unneeded/{number}": is_written(disks.nodes[0], key), 30)
    for node in disks.nodes:
        node.wait_healthy()
        wait_for("the spare file", lambda node=node: disks.path(node, "state/.spare").exists(), 30)
    stopped = disks.nodes if is_stopped else []
    for node in stopped:
        node.kill()
    for node in disks.nodes:
        disks.fill(node)
    disks.start(*stopped)

    def run(cli: Cli, *words: str) -> str:
        """The output of the first try that succeeds."""

        def attempt() -> list[str]:
            code, out, errors = cli(*words)
            # An earlier try may have lost only its answer.
            return [out] if code == 0 or "has been compacted" in errors else []

        return wait_for(" ".join(words), attempt, 90)[0]

    each = [Cli(disks.cluster.binary, node.client_url) for node in disks.nodes]
    for cli in each:
        wait_for("the alarm", lambda cli=cli: "alarm:NOSPACE" in run(cli, "alarm", "list"), 60)
    run(disks.cli, "del", "--prefix", "unneeded/")
    run(disks.cli, "compact", str(json.loads(run(disks.cli, "get", "a", "-w", "json"))["header"]["revision"]))
    for cli in each:
        run(cli, "put", "again", "v")
    wait_for("the end of the alarm", lambda: "NOSPACE" not in run(disks.cli, "alarm", "list"), 30)


def test_a_leader_without_room_hands_over_waits_and_goes_on(disks: Disks) -> None:
    full = disks.cluster.leader()
    others = disks.cluster.others(full)
    for node in others:
        disks.mount(node, "remount,size=200m")
    disks.fill(full, left=16 * MIB)
    full.wait_logged("this leader hands over")
    # A member that refuses entries can still catch up by snapshots, so the data must exceed all that it can store.
    keys = [f"k/{number}" for number in range(disks.capacity_bytes(full) // len(LARGE) + 1)]
    for key in keys:
        V3(others[0]).put(key, LARGE)
    full.wait_logged("to take further writes")
    wait_for("the refusal", lambda: "waits for room" in full.get("/health").body.decode(), 30)
    assert full.get("/livez").status == 200
    wait_for("its advice", lambda: f"the disk of {full.data_dir} is full" in "".join(disks.cli("status")[1:]), 30)
    disks.path(full, "other").unlink()
    full.wait_healthy()
    assert V3(full).get(keys[-1]) == LARGE


def test_a_job_trains_on_while_all_disks_are_full(disks: Disks) -> None:
    agents = [OwnAgent([node], node.name, "a", 1, 1, "--resumable", "--heartbeat-ms", "12000") for node in disks.nodes]
    try:
        for agent in agents:
            agent.wait("joined", seconds=60)
        for node in disks.nodes:
            disks.fill(node)
        time.sleep(15)
        # A member starts again if its disk fills up in the middle of a write, and each agent knows only one member.
        restarts = sum(node.log_path.read_text().count('"starting"') - 1 for node in disks.nodes)
        for agent in agents:
            assert len(agent.told("resumed")) == len(agent.told("suspended")) <= restarts
            assert not agent.told("lost")
    finally:
        for agent in agents:
            agent.kill()


def test_a_member_that_has_no_room_to_start_waits(disks: Disks) -> None:
    full, other, _ = disks.nodes
    V3(full).put("k", "v")
    full.kill()
    disks.path(full, "state/.spare").unlink()
    disks.fill(full)
    disks.start(full)
    wait_for("its advice", lambda: "MB to start" in "".join(disks.cli("status")[1:]), 30)
    assert full.get("/livez").status == 200
    with pytest.raises(V3Error, match=r"waits for room on its disk.*\(code 14"):
        V3(full).get("k", serializable=True)
    other.kill()
    status = "".join(disks.cli("status")[1:])
    assert "no room" in status and "These members have their data" in status
    disks.path(full, "other").unlink()
    full.wait_healthy()
    assert V3(full).get("k") == "v"


@pytest.mark.slow
def test_a_lease_without_room_ends_late_and_holds_up_no_other(disks: Disks) -> None:
    first = V3(disks.nodes[0])
    large, small, padding = 1, 2, noise(1000)
    for lease in (large, small):
        first.grant(15, lease)
    first.put("lock", "held", small)
    for batch in range(80):
        puts = [{"requestPut": {"key": encode(f"{batch}-{key}{padding}"), "lease": large}} for key in range(100)]
        first.post("/kv/txn", {"success": puts}, timeout=60)
        first.keep_alive(large)
        first.keep_alive(small)
    for node in disks.nodes:
        disks.fill(node, left=12 * MIB)
    disks.nodes[0].wait_logged("the alarm NOSPACE is raised")
    with pytest.raises(V3Error, match="keys of this lease"):
        first.revoke(large)
    wait_for("the end of the lock", lambda: first.get("lock") is None, 60)
    wait_for("the advice", lambda: "end late" in "".join(disks.cli("status")[1:]), 30)
    assert first.get(f"0-0{padding}") is not None
    for node in disks.nodes:
        disks.mount(node, "remount,size=200m")
    wait_for("the end of the lease", lambda: first.get(f"0-0{padding}") is None, 30)
    disks.wait_until_writable()


@pytest.mark.slow
def test_a_follower_without_room_for_a_snapshot_waits(disks: Disks) -> None:
    leader = disks.cluster.leader()
    follower = disks.cluster.others(leader)[0]
    V3(follower).put("old", "v")
    follower.terminate()
    disks.fill(follower, left=10 * MIB)
    for number in range(28):
        V3(leader).put(f"k/{number}", LARGE)
    # Only a leader keeps the log on its disk, and a restart deletes it.
    for node in disks.cluster.others(follower):
        wait_for("a short log", lambda node=node: disks.log_bytes(node) < 10 * MIB, 60)
    leader.terminate()
    disks.start(leader, follower)
    follower.wait_logged("for the leader's snapshot")
    disks.path(follower, "other").unlink()
    follower.wait_healthy()
    assert [V3(follower).get(key) for key in ("old", "k/27")] == ["v", LARGE]


@pytest.mark.slow
def test_a_downgrade_waits_for_room_to_decompress(disks: Disks) -> None:
    small = disks.nodes[0]
    values = {f"k/{number}": document(number, 500_000) for number in range(60)}
    for key, text in values.items():
        V3(small).put(key, text)
    for node in disks.nodes:
        disks.mount(node, "remount,size=200m")
        V3(node).post("/maintenance/defragment", timeout=60)
    small.pause()
    disks.fill(small, left=42 * MIB)
    small.resume()
    code, out, errors = disks.cli("downgrade", "enable", "0.4.0")
    assert code != 0 and "Every member" not in out and "MB more on its disk" in errors, errors
    small.wait_logged("without compression for the older release")
    small.kill()
    disks.start(small)
    disks.wait_until_writable()
    assert compressed_files(disks.path(small)) and not V3(small).status()["downgradeInfo"].get("enabled")

    disks.path(small, "other").unlink()
    wait_for("the downgrade", lambda: "Every member" in disks.cli("downgrade", "enable", "0.4.0")[1], 60)
    wait_for("plain files", lambda: not any(compressed_files(disks.path(node)) for node in disks.nodes), 30)
    assert {key: V3(small).get(key) for key in values} == values


def test_many_small_appends_to_a_large_value_are_taken(disks: Disks) -> None:
    node = disks.cluster.leader()
    store(node, "SET", ["k"], [LARGE])
    with concurrent.futures.ThreadPoolExecutor(50) as pool:
        list(pool.map(lambda _: store(node, "APPEND", ["k"], ["y"]), range(1000)))
    assert store(node, "GET", ["k"])["values"] == [encode(LARGE + "y" * 1000)]


def test_short_requests_that_rewrite_large_values_do_not_overfill_the_disks(disks: Disks) -> None:
    keys = [f"k/{number}" for number in range(30)]
    for key in keys:
        V3(disks.nodes[0]).put(key, LARGE)
    rewrite = {"success": [{"requestPut": {"key": encode(key), "ignoreValue": True}} for key in keys]}
    with concurrent.futures.ThreadPoolExecutor(9) as pool:
        calls = [pool.submit(V3(node).post, "/kv/txn", rewrite) for node in disks.nodes * 3]
    errors = [str(call.exception()) for call in calls if call.exception()]
    assert len(errors) < len(calls) and any("space exceeded" in error for error in errors), errors
    disks.follow_advice()
    disks.wait_until_writable()
    assert not any("to start;" in node.log_path.read_text() for node in disks.nodes)
