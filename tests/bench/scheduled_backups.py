#!/usr/bin/python3
"""The p99 of puts while scheduled backups are written, and without them. Three members share one disk.

    tests/bench/scheduled_backups.py                        # 100 MB, about 3 minutes
    tests/bench/scheduled_backups.py --directories own      # each member saves, which is the harder case

One client puts at a steady rate on the leader. A stall counts for every put that was due during it. Periods
without and with backups alternate, each after a restart of all members. With backups the interval is 6 s,
and only puts count that were due while a backup was being written. Each pair of periods gives a ratio of their
p99. The exit status is 1 if the median ratio exceeds 1.5.
"""

import argparse
import datetime
import os
import pathlib
import re
import statistics
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import Cluster, find_release
from grpc_client import GrpcConnection, field

RATIO_MAX = 1.5
VALUE_BYTES = 1000
SETTLE_S = 2
SAVED = re.compile(r"^(\S+) .*saved and verified a backup.* took_ms=(\d+)", re.MULTILINE)


def fill(cluster: Cluster, megabytes: int) -> None:
    client = GrpcConnection(cluster.leader().client_port, timeout=60)
    for first in range(0, megabytes * 1_000_000 // VALUE_BYTES, 100):
        puts = (field(1, f"data/{first + i}") + field(2, os.urandom(VALUE_BYTES)) for i in range(100))
        client.unary("/etcdserverpb.KV/Txn", b"".join(field(2, field(2, put)) for put in puts))
    client.close()


def restart(cluster: Cluster, directories: str | None) -> None:
    for node in cluster.nodes:
        node.terminate(60)
        node.log_path.write_text("")
        folder = cluster.base / f"backups-{node.name if directories == 'own' else 'shared'}"
        options = ["--backup-dir", str(folder), "--backup-interval", "6s", "--backup-keep", "1"]
        node.more_arguments = options if directories else []
    cluster.start()
    time.sleep(SETTLE_S)


def put_steadily(cluster: Cluster, rate: int, seconds: float) -> list[tuple[float, float]]:
    """Returns the wall time at which each put was due, and its latency from then."""
    client = GrpcConnection(cluster.leader().client_port, timeout=60)
    puts = []
    began = time.time()
    for number in range(int(rate * seconds)):
        due = began + number / rate
        time.sleep(max(0, due - time.time()))
        client.unary("/etcdserverpb.KV/Put", field(1, f"key/{number % 100}") + field(2, bytes(256)))
        puts.append((due, time.time() - due))
    client.close()
    return puts


def backup_times(cluster: Cluster) -> list[tuple[float, float]]:
    times = []
    for node in cluster.nodes:
        for logged, took_ms in SAVED.findall(node.log_path.read_text()):
            end = datetime.datetime.fromisoformat(logged).timestamp()
            times.append((end - int(took_ms) / 1000, end))
    return times


def p99_ms(latencies: list[float]) -> float:
    return sorted(latencies)[len(latencies) * 99 // 100] * 1000


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=100)
    parser.add_argument("--directories", choices=["shared", "own"], default="shared")
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=15, help="of each period; a backup must fit into it")
    parser.add_argument("--rate", type=int, default=300, help="puts a second")
    options = parser.parse_args()
    ratios = []
    with Cluster(3, binary=find_release()) as cluster:
        fill(cluster, options.megabytes)
        print("p99 without   p99 with   ratio   puts that count   backups   seconds for each")
        for _ in range(options.pairs):
            restart(cluster, None)
            without = p99_ms([latency for _, latency in put_steadily(cluster, options.rate, options.seconds)])
            restart(cluster, options.directories)
            puts = put_steadily(cluster, options.rate, options.seconds)
            times = backup_times(cluster)
            during = [latency for due, latency in puts if any(begin <= due <= end for begin, end in times)]
            if not during:
                sys.exit("no backup was finished during a period; raise --seconds")
            ratios.append(p99_ms(during) / without)
            took = statistics.median(end - begin for begin, end in times)
            print(
                f"{without:8.2f} ms {p99_ms(during):7.2f} ms {ratios[-1]:7.2f} {len(during):17} {len(times):9} {took:18.1f}",
                flush=True,
            )
    print(f"median ratio: {statistics.median(ratios):.2f} (at most {RATIO_MAX})")
    return int(statistics.median(ratios) > RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
