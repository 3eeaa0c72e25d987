#!/usr/bin/python3
"""Large puts on slow disks: three members, each with a disk of its own that writes so many bytes a second; Rallypoint and etcd 3.4
in turn, in one run. Needs root.

    tests/bench/slow_disk.py                    # 25 MB/s per disk, 300 kB values, 12 writers, 40 s
    tests/bench/slow_disk.py --rate 10 --rounds 1 --binaries /usr/bin/etcd

A disk is a file system on a loop device of its own, and the members run in a cgroup that limits what they write to it. What counts
is how long a small read waits while the writers are busy, and whether the leader keeps its place. One reader asks each member for
a small key, fifty times a second.
"""

import argparse
import collections
import contextlib
import multiprocessing
import os
import pathlib
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import ETCD, Cluster, find_release, is_etcd
from grpc_client import GrpcConnection, GrpcError, field
from v3 import V3

DISK_BYTES = 6 << 30
PRIVATE = "RALLYPOINT_PRIVATE_MOUNTS"
Row = collections.namedtuple("Row", "puts longest_put reads p99_read longest_read failures leaders")


@contextlib.contextmanager
def slow_disks(count: int, rate: int) -> Iterator[tuple[list[pathlib.Path], Callable[[], None]]]:
    """Directories, each on a disk of its own, and what a process calls to be limited on them."""
    with tempfile.TemporaryDirectory(prefix="rallypoint-slow-") as base:
        disks = [pathlib.Path(base) / f"disk{number}" for number in range(count)]
        root = pathlib.Path("/sys/fs/cgroup/blkio")
        limit, line = "blkio.throttle.write_bps_device", "{device} {rate}"
        if not root.exists():
            root, limit, line = pathlib.Path("/sys/fs/cgroup"), "io.max", "{device} wbps={rate}"
        group = root / f"rallypoint-bench-{os.getpid()}"
        group.mkdir()
        try:
            for disk in disks:
                disk.mkdir()
                image = disk.with_suffix(".image")
                with open(image, "wb") as file:
                    file.truncate(DISK_BYTES)
                subprocess.run(
                    ["mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=0,lazy_journal_init=0", image], check=True
                )
                subprocess.run(["mount", "-o", "loop", image, disk], check=True)
                number = os.stat(disk).st_dev
                (group / limit).write_text(line.format(device=f"{os.major(number)}:{os.minor(number)}", rate=rate))
            yield disks, lambda: (group / "cgroup.procs").write_text("0") and None
        finally:
            for disk in disks:
                subprocess.run(["umount", disk], check=False, stderr=subprocess.DEVNULL)
            group.rmdir()


def write(
    port: int, number: int, size: int, end: float, results: "multiprocessing.Queue[tuple[str, list[float], int]]"
) -> None:
    value, times, failures = random.randbytes(size), [], 0
    connection = GrpcConnection(port, timeout=60)
    while time.monotonic() < end:
        began = time.monotonic()
        try:
            connection.unary("/etcdserverpb.KV/Put", field(1, f"large/{number}/{len(times) % 100}") + field(2, value))
        except (OSError, GrpcError):
            failures += 1
            connection.close()
            time.sleep(0.1)
            connection = GrpcConnection(port, timeout=60)
        times.append(time.monotonic() - began)
    results.put(("put", times, failures))


def read(port: int, end: float, results: "multiprocessing.Queue[tuple[str, list[float], int]]") -> None:
    times, failures = [], 0
    connection = GrpcConnection(port, timeout=60)
    while time.monotonic() < end:
        began = time.monotonic()
        try:
            connection.unary("/etcdserverpb.KV/Range", field(1, "small"))
        except (OSError, GrpcError):
            failures += 1
            connection.close()
            time.sleep(0.1)
            connection = GrpcConnection(port, timeout=60)
        times.append(time.monotonic() - began)
        time.sleep(0.02)
    results.put(("read", times, failures))


def measure(binary: str, options: argparse.Namespace) -> Row:
    with slow_disks(3, options.rate * 1_000_000) as (disks, be_limited):
        cluster = Cluster(3, binary=binary)
        try:
            for node, disk in zip(cluster.nodes, disks):
                node.data_dir = disk / "data"
                node.start(preexec_fn=be_limited)
            for node in cluster.nodes:
                node.wait_healthy()
            V3(cluster.leader()).put("small", "value")
            term = V3(cluster.nodes[0]).term()
            results: multiprocessing.Queue[tuple[str, list[float], int]] = multiprocessing.Queue()
            end = time.monotonic() + options.seconds
            clients = [
                multiprocessing.Process(
                    target=write, args=(cluster.nodes[number % 3].client_port, number, options.value, end, results)
                )
                for number in range(options.writers)
            ]
            clients += [
                multiprocessing.Process(target=read, args=(node.client_port, end, results)) for node in cluster.nodes
            ]
            for client in clients:
                client.start()
            rows = [results.get(timeout=options.seconds + 120) for _ in clients]
            for client in clients:
                client.join()
            puts = [value for what, times, _ in rows if what == "put" for value in times]
            reads = sorted(value for what, times, _ in rows if what == "read" for value in times)
            leaders = V3(cluster.leader()).term(timeout=60) - term
            if options.keep_logs:
                for node in cluster.nodes:
                    print(f"--- {node.name}\n{node.log_tail(40)}")
            return Row(
                len(puts) / options.seconds,
                max(puts),
                len(reads),
                reads[len(reads) * 99 // 100],
                reads[-1],
                sum(row[2] for row in rows),
                leaders,
            )
        finally:
            cluster.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binaries", nargs="+", help="default: ours and etcd")
    parser.add_argument("--rate", type=int, default=25, help="MB/s that each disk writes")
    parser.add_argument("--value", type=int, default=300_000, help="bytes")
    parser.add_argument("--writers", type=int, default=12)
    parser.add_argument("--seconds", type=int, default=40)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--keep-logs", action="store_true", help="print the ends of the members' logs")
    options = parser.parse_args()
    if PRIVATE not in os.environ:  # with mounts of its own, which are gone when it ends, however it ends
        os.environ[PRIVATE] = "1"
        os.execvp("unshare", ["unshare", "--mount", sys.executable, *sys.argv])
    binaries = options.binaries or [find_release(), ETCD]
    print(
        f"puts of {options.value:,} bytes by {options.writers} writers, {options.rate} MB/s per disk, {options.seconds} s",
        flush=True,
    )
    for number in range(options.rounds):
        for binary in binaries:
            row = measure(binary, options)
            print(
                f"   round {number + 1} {'etcd' if is_etcd(binary) else 'rallypoint':10} {row.puts:6.1f} puts/s, longest {row.longest_put:5.2f} s; "
                f"small reads: {row.reads}, p99 {row.p99_read:5.2f} s, longest {row.longest_read:5.2f} s; "
                f"{row.failures} failed, {row.leaders} new leaders",
                flush=True,
            )


if __name__ == "__main__":
    main()
