#!/usr/bin/python3
"""A rolling upgrade under load, and the way back, with real binaries of two releases.

    tests/released/upgrade.py OLD_BINARY [NEW_BINARY]

Three members of the old release serve writers. Each is stopped and started as the new release, while the others go on. Then
one comes back as the old release by mistake, which the cluster refuses. Then the cluster is downgraded and each member is
started as the old release again. In every stage, members of both releases compare their states at least once. At the end no
acknowledged write may be lost or applied twice, and no member may have stopped by itself. Large values are compressed
while the cluster has the new version, and at no other time.
"""

import argparse
import os
import pathlib
import subprocess
import sys
import threading
import time
from collections.abc import Callable

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
sys.path[:0] = [str(REPOSITORY / "tests" / "support"), str(REPOSITORY / "client" / "python")]
from blob_files import blob_bytes, compressed_files, document
from cluster import ETCD, UNKNOWN_OUTCOME, Cluster, Node, find_binary, find_c_library, wait_for
from load import AppendWriter, CounterWriter, KeyWriter, check_counter, check_queue
from rally import call, decode, store
from scripted_job import ScriptedJob
from v3 import V3, V3Error

COMPARE_SECONDS = 12.0  # members compare their states every 10 s
MARKER_VERSION = 7  # from this cluster version on, an import marks the directory by itself
MARKER_FILE_VERSION = 8  # from this one on, the marker is a file
COMPRESSION_VERSION = 8  # from this one on, blob files are compressed


class V3Writer(threading.Thread):
    """Puts v3 keys that nobody else writes, each with its own idempotency key, until the write is acknowledged."""

    prefix = "v3"

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(name=self.prefix, daemon=True)
        self.nodes = [V3(node) for node in cluster.nodes]
        self.stopping = threading.Event()
        self.acknowledged = 0
        self.error: Exception | None = None

    def run(self) -> None:
        try:
            while not self.stopping.is_set():
                self.put(self.acknowledged + 1)
                self.acknowledged += 1
        except Exception as error:  # noqa: BLE001 (shown by check())
            self.error = error

    def put(self, number: int) -> None:
        deadline = time.monotonic() + 60
        for attempt in range(1 << 30):
            try:
                self.nodes[(number + attempt) % len(self.nodes)].put(
                    f"v3/{number}", str(number), idempotency_key=f"v3-{number}", timeout=5
                )
                return
            except (*UNKNOWN_OUTCOME, V3Error):
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.05)

    def check(self) -> None:
        self.stopping.set()
        self.join(70)
        if self.error is not None:
            raise self.error
        for node in self.nodes:
            found = {
                pair["key"]: int(pair["version"])
                for pair in node.range(f"{self.prefix}/", f"{self.prefix}0", timeout=30)
            }
            assert len(found) >= self.acknowledged, (
                f"{node.node}: {len(found)} keys, but {self.acknowledged} writes were acknowledged"
            )
            twice = [key for key, version in found.items() if version != 1]
            assert not twice, f"{node.node}: written more than once: {twice[:5]}"


class ClientWriter(V3Writer):
    """The same through our client library, which sends a write again by itself, as a part of its session."""

    prefix = "session"

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        import rallypoint

        self.client = rallypoint.Client([node.client_url for node in cluster.nodes], timeout=60)

    def put(self, number: int) -> None:
        self.client.put(f"{self.prefix}/{number}", str(number))


def cluster_version(node: Node) -> int:
    """1 for a member of release 0.1.0, which has no such metric."""
    for line in node.get("/metrics").body.decode().splitlines():
        if line.startswith("rallypoint_cluster_version "):
            return int(float(line.split()[1]))
    return 1


def newest_version(binary: str) -> int:
    """The version to which a cluster of this build rises."""
    with Cluster(1, binary=binary) as cluster:
        node = cluster.leader()
        wait_for("the cluster version to rise", lambda: cluster_version(node) > 1, 20)
        return cluster_version(node)


class Upgrade:
    def __init__(self, cluster: Cluster, old: str, new: str) -> None:
        self.cluster, self.old, self.new = cluster, old, new
        self.job = ScriptedJob(cluster.leader(), "train", workers=2, min_nodes=2, straggler_steps=10)
        self.job.meet("a", "b")
        self.appended = b""
        self.documents: dict[str, str] = {}

    def use_documents(self) -> None:
        """Reads all large values from each member, and adds some."""
        for node in self.cluster.nodes:
            for key, text in self.documents.items():
                assert V3(node).get(key, timeout=30) == text, f"{node} has another {key}"
        for number in range(len(self.documents), len(self.documents) + 20):
            self.documents[f"document/{number}"] = document(number, 50_000)
            V3(self.cluster.leader()).put(f"document/{number}", self.documents[f"document/{number}"])

    def expect_compression(self) -> None:
        """A defragmentation also compresses what the old release has written."""
        for node in self.cluster.nodes:
            V3(node).post("/maintenance/defragment", timeout=60)
            assert compressed_files(node.data_dir), f"{node} has compressed nothing"
            assert blob_bytes(node) < sum(map(len, self.documents.values())) / 2, f"{node} has large files"

    def expect_no_compression(self) -> None:
        """Most builds of the old release would read such files, so only their headers show a mistake."""
        for node in self.cluster.nodes:
            wait_for(f"plain files on {node}", lambda node=node: not compressed_files(node.data_dir), 5)

    def use_stores(self) -> None:
        """A long appended value and many leftovers have other rows from cluster version 7 on."""
        node = self.cluster.nodes[1]  # The first has --compat=0.2, with which a job leaves no keys.
        if self.appended:
            for member in self.cluster.nodes:
                assert decode(store(member, "GET", ["all"], run="appends")["values"][0]) == self.appended
            call(node, "/rendezvous/reopen", {"run": "results"})
        part = os.urandom(5000)
        store(node, "APPEND", ["all"], [part], run="appends")
        self.appended += part
        agent = {"name": "a", "incarnation": len(self.appended), "local_world_size": 1}
        call(node, "/rendezvous/join", {"run": "results", "node": agent})
        store(node, "SET", [f"{len(self.appended)}/{i}" for i in range(500)], ["v"] * 500, run="results")
        call(node, "/rendezvous/leave", {"run": "results", "node": "a", "finished": True})
        store(node, "SET", ["input"], ["v"], run="results")

    def run_job(self) -> None:
        """One job runs through all stages. In each, a node falls behind and catches up, and then breaks the round."""
        self.job.node = self.cluster.leader()
        for step, agents in ((1, "ab"), (50, "a"), (50, "b")):
            self.job.report(step, *agents)
        self.job.node = self.cluster.nodes[0]
        self.job.fail("b", "planted")
        self.job.meet("a", "b")
        self.job.report(40)

    def start_as(self, node: Node, binary: str) -> None:
        # One member's setting must not make the states differ, and a downgrade must remove its marks.
        compat = ["--compat=0.2"] if binary == self.new and node is self.cluster.nodes[0] else []
        node.start([binary, *node.arguments()[1:], *compat])

    def replace(self, binary: str, between: Callable[[], None]) -> None:
        for node in self.cluster.nodes:
            node.terminate()
            self.start_as(node, binary)
            node.wait_healthy()
            between()

    def compare_states(self) -> None:
        """Waits until members have compared their states, and checks that all of them go on."""
        self.run_job()
        self.use_stores()
        self.use_documents()
        time.sleep(COMPARE_SECONDS)
        for node in self.cluster.nodes:
            assert node.alive(), f"{node} has stopped:\n{node.log_tail()}"
            alarms = V3(node).alarms()
            assert not alarms, f"{node}: {alarms}"
        if cluster_version(self.cluster.leader()) < COMPRESSION_VERSION:
            self.expect_no_compression()

    def wait_for_version(self, version: int) -> None:
        for node in self.cluster.nodes:
            wait_for(f"cluster version {version} on {node}", lambda node=node: cluster_version(node) == version, 20)

    def refuse_old_member(self) -> None:
        """A member that comes back as the old release stops, and has lost nothing when it is started properly."""
        node = self.cluster.followers()[0]
        node.terminate()
        self.start_as(node, self.old)
        node.wait_ended_by_itself(30)
        # Release 0.5.0 finds the marker of the later version first.
        refusals = ("use the release that wrote it", "was the marker that stops etcd")
        assert any(text in node.log_tail() for text in refusals), node.log_tail()
        self.start_as(node, self.new)
        node.wait_healthy()

    def downgrade(self, version: int) -> None:
        endpoints = ",".join(node.client_url for node in self.cluster.nodes)
        subprocess.run(
            [self.new, "downgrade", "enable", f"{version}.0", "--endpoints", endpoints], check=True, timeout=60
        )
        if version < COMPRESSION_VERSION:
            self.expect_no_compression()
        self.wait_for_version(version)


def fill_with_etcds_data(cluster: Cluster) -> None:
    for node in cluster.nodes:
        node.start([ETCD, *node.arguments()[1:]]).process.may_end = True
    V3(cluster.nodes[0].wait_healthy(60)).put("imported", "from etcd")
    for node in cluster.nodes:
        assert V3(node.wait_healthy(60)).get("imported") == "from etcd"
    for node in [*cluster.followers(), cluster.leader()]:
        node.terminate(60)
    cluster.arguments.append("--import-etcd-data")


def mark_two_directories(cluster: Cluster, binary: str) -> None:
    """The upgrade must have left etcd's folders alone. The old release starts only if the downgrade removes the markers."""
    assert all((node.data_dir / "member/snap/db").is_file() for node in cluster.nodes)
    for node in cluster.nodes[:2]:
        subprocess.run([binary, "mark-directory", "--data-dir", node.data_dir], check=True)


def wait_for_form_of_markers(cluster: Cluster, version: int) -> None:
    has_form = pathlib.Path.is_file if version >= MARKER_FILE_VERSION else pathlib.Path.is_dir
    wait_for("the markers", lambda: all(has_form(node.data_dir / "member/snap/db") for node in cluster.nodes), 30)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("old", help="binary of the old release")
    parser.add_argument("new", nargs="?", help="binary of the new one; default: as the other process tests")
    parser.add_argument("--one-way", action="store_true", help="without the way back")
    parser.add_argument("--imported", action="store_true", help="the old release first imports the data of etcd")
    options = parser.parse_args()
    new = options.new or find_binary()
    os.environ.setdefault("RALLYPOINT_C_LIBRARY", find_c_library())
    new_version = newest_version(new)

    cluster = Cluster(3, binary=options.old, arguments=["--snapshot-count", "2000"])
    if options.imported:
        fill_with_etcds_data(cluster)
    with cluster:
        upgrade = Upgrade(cluster, options.old, new)
        cluster.leader().put("/counter", "0")
        keys = [KeyWriter(f"keys{i}", cluster.nodes) for i in range(2)]
        counters = [CounterWriter(f"counter{i}", cluster.nodes) for i in range(2)]
        queues = [AppendWriter(f"queue{i}", cluster.nodes) for i in range(2)]
        v3 = [V3Writer(cluster), ClientWriter(cluster)]
        writers = [*keys, *counters, *queues]
        for writer in (*writers, *v3):
            writer.start()

        def stage(text: str) -> None:
            print(
                f"{time.strftime('%H:%M:%S')} {text}; {sum(len(w.acknowledged) for w in writers) + sum(w.acknowledged for w in v3)} writes so far",
                flush=True,
            )

        upgrade.compare_states()
        old_version = cluster_version(cluster.leader())
        stage(f"three members of the old release, cluster version {old_version}")
        upgrade.replace(new, upgrade.compare_states)
        upgrade.wait_for_version(new_version)
        stage(f"all members are of the new release, cluster version {new_version}")
        upgrade.compare_states()
        if new_version >= COMPRESSION_VERSION:
            upgrade.expect_compression()
            stage("all members have compressed their large values")
        if new_version > old_version:
            upgrade.refuse_old_member()
            stage("a member of the old release was refused")
            upgrade.compare_states()
        if options.imported and old_version < MARKER_VERSION:
            mark_two_directories(cluster, new)
        if old_version >= MARKER_VERSION:
            wait_for_form_of_markers(cluster, new_version)
        if not options.one_way:
            if new_version > old_version:
                upgrade.downgrade(old_version)
                stage(f"cluster version {old_version} again")
                upgrade.compare_states()
            upgrade.replace(options.old, upgrade.compare_states)
            stage("all members are of the old release again")
            if old_version >= MARKER_VERSION:
                wait_for_form_of_markers(cluster, old_version)

        for writer in writers:
            writer.finish()
        for v3_writer in v3:
            v3_writer.check()
        for node in cluster.nodes:
            for writer in keys:
                writer.check(node)
            check_counter(node, counters)
            check_queue(node, queues)
            assert not options.imported or V3(node).get("imported") == "from etcd"
        stage("no acknowledged write is lost or applied twice")


if __name__ == "__main__":
    main()
