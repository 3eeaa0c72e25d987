#!/usr/bin/python3
"""Time and memory of `snapshot save` in etcd's format, beside the dump of cluster version 4.

One idle member saves the same data in both formats. The time is the median of the runs. The memory is the largest
growth of the member's resident set during a save, sampled every 5 ms.
"""

import argparse
import os
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "support"))
import real_etcd
from cluster import Cluster, Node, find_release
from grpc_client import GrpcConnection, field

PUTS_PER_TXN = 100
SAMPLE_SECONDS = 0.005
MB = 1_000_000


@dataclass
class Save:
    seconds: float
    cpu_seconds: float
    growth_bytes: int
    file_bytes: int


def fill(node: Node, megabytes: int, value_bytes: int) -> None:
    client = GrpcConnection(node.client_port, timeout=120)
    for first in range(0, megabytes * MB // value_bytes, PUTS_PER_TXN):
        puts = (field(1, f"{first + i:016}") + field(2, os.urandom(value_bytes)) for i in range(PUTS_PER_TXN))
        client.unary("/etcdserverpb.KV/Txn", b"".join(field(2, field(2, put)) for put in puts))
    client.unary("/etcdserverpb.Maintenance/Defragment", b"")  # No compaction of the engine runs during the saves.


def resident_bytes(node: Node) -> int:
    return int(Path(f"/proc/{node.process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def save(node: Node) -> Save:
    file = node.cluster.base / "backup"
    command = [node.cluster.binary, "snapshot", "save", str(file), "--endpoints", node.client_url]
    before = peak = resident_bytes(node)
    began, cpu_before = time.monotonic(), node.cpu_seconds()
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as client:
        while client.poll() is None:
            peak = max(peak, resident_bytes(node))
            time.sleep(SAMPLE_SECONDS)
    result = Save(time.monotonic() - began, node.cpu_seconds() - cpu_before, peak - before, file.stat().st_size)
    assert client.returncode == 0
    file.unlink()
    return result


def measure(node: Node, label: str, runs: int) -> float:
    saves = [save(node) for _ in range(runs)]
    times = sorted(one.seconds for one in saves)
    cpu = statistics.median(one.cpu_seconds for one in saves)
    print(
        f"| {label} | {saves[0].file_bytes / MB:.0f} MB | {statistics.median(times):.2f} s "
        f"({times[0]:.2f} to {times[-1]:.2f}) | {cpu:.2f} s | {max(one.growth_bytes for one in saves) / MB:.1f} MB |",
        flush=True,
    )
    return statistics.median(times)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[100, 1000], help="of all values together")
    parser.add_argument("--value-bytes", type=int, default=2500, help="the default is typical of Kubernetes")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    print("| values | format | file | time | CPU of the member | growth of its memory |\n|---|---|---|---|---|---|")
    ratios = []
    for megabytes in options.megabytes:
        with Cluster(1, binary=find_release(), arguments=[f"--quota-backend-bytes={8 << 30}"]) as cluster:
            node = cluster.nodes[0]
            real_etcd.wait_for_etcds_format(node)
            fill(node, megabytes, options.value_bytes)
            new = measure(node, f"{megabytes} MB | etcd's", options.runs)
            real_etcd.switch_to_dumps(node)
            ratios.append(f"{new / measure(node, f'{megabytes} MB | dump', options.runs):.2f} at {megabytes} MB")
    print("\nTime of etcd's format over that of the dump:", ", ".join(ratios))


if __name__ == "__main__":
    main()
