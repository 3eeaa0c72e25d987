#!/usr/bin/python3
"""How soon a killed leader is replaced while one of its two followers loads a snapshot of a million keys."""

import pathlib
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import Cluster, find_release, wait_for
from grpc_client import GrpcConnection, field
from v3 import V3

KEYS, KEYS_PER_TXN = 1_000_000, 125


def main() -> None:
    with Cluster(3, binary=find_release(), arguments=["--snapshot-count", "1000"]) as cluster:
        leader, (behind, other) = cluster.leader(), cluster.followers()
        behind.kill()
        client, value = GrpcConnection(leader.client_port), field(2, bytes(256))
        for first in range(0, KEYS, KEYS_PER_TXN):
            puts = (field(2, field(2, field(1, f"{first + i:016}") + value)) for i in range(KEYS_PER_TXN))
            client.unary("/etcdserverpb.KV/Txn", b"".join(puts))
        behind.start()
        wait_for("the transfer", lambda: "received a snapshot" in behind.log_tail(100), 120)
        killed = time.monotonic()
        leader.kill()
        V3(other).put("after", "the kill")
        written = time.monotonic()
        wait_for("the loaded snapshot", lambda: "installed a snapshot" in behind.log_tail(100), 120)
        print(f"next write after {written - killed:.3f} s; snapshot loaded after {time.monotonic() - killed:.1f} s")


if __name__ == "__main__":
    main()
