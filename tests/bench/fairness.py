#!/usr/bin/python3
"""Ordinary clients beside one abusive client of each kind, all on the leader of three members.

    tests/bench/fairness.py                          # all kinds, about 4 minutes
    tests/bench/fairness.py --scale 0.1 large-ranges # a tenth of the data and of the abusive calls

The ordinary clients put, watch, get, list 50 keys and renew a lease, 200 times a second; four agents rest in a round.
A stall counts for every call that was due during it. Their p99 beside an abusive client is compared with their p99
in all pauses between the abusive clients. The abusive client has the lowest priority, as if it had its own machine.
The store holds 200,000 small keys, 120 MB of history of 3,000 large keys, and a v2 directory of 100,000 keys.
For the kinds "no-quorum-*" the followers are stopped, so the ordinary clients only make serializable reads.
The exit status is 1 if a row has a remark in capitals or an agent was stopped. "work" counts what the abusive client
has finished.
"""

import argparse
import collections
import ctypes
import gc
import multiprocessing
import os
import pathlib
import re
import socket
import sys
import time
from collections.abc import Callable

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from abusive_clients import DATA, KINDS, PUT, RANGE, WATCH, WITHOUT_QUORUM, Frames, Target, prefix
from cluster import Cluster, Node, find_release
from grpc_client import GrpcConnection, field
from own_agents import OwnAgent
from v3 import V3

INTERVAL_S = 0.005
GROWTH_MIB_MAX = 256
Times = dict[str, list[float]]


def fill(leader: Node, scale: float) -> Target:
    client = GrpcConnection(leader.client_port)
    for first in range(0, int(200_000 * scale), 125):
        puts = (field(2, field(2, field(1, f"small/{first + i}") + field(2, "v"))) for i in range(125))
        client.unary("/etcdserverpb.KV/Txn", b"".join(puts))
    client.unary(PUT, field(1, "megabyte") + field(2, bytes(1_000_000)))
    for i in range(50):
        client.unary(PUT, field(1, f"listed/{i}") + field(2, bytes(500)))
    leader.put("/megabyte", "x" * 1_000_000)
    begin, keys = V3(leader).revision() + 1, int(3000 * scale)
    for first in range(0, 4 * keys, 20):
        values = (field(1, f"large/{(first + i) % keys}") + field(2, os.urandom(10_000)) for i in range(20))
        assert all(client.finish(call).status == 0 for call in [client.start(PUT, value) for value in values])
    writers = [socket.create_connection(("127.0.0.1", leader.client_port)) for _ in range(100)]
    for first in range(0, int(100_000 * scale), len(writers)):
        for i, writer in enumerate(writers):
            writer.sendall(b"PUT /v2/keys/directory/%d?value=v HTTP/1.1\r\nHost: a\r\n\r\n" % (first + i))
        assert all(writer.recv(4096).startswith(b"HTTP/1.1 201") for writer in writers)
    return Target(leader.client_port, scale, range(begin, V3(leader).revision() + 1))


class OrdinaryClients:
    def __init__(self, leader: Node) -> None:
        self.has_quorum = True
        self.caller, self.watcher = (Frames(leader.client_port, timeout_s=60) for _ in range(2))
        V3(leader).grant(60, lease=7)
        self.watcher.send(self.watcher.call(WATCH, field(1, field(1, "ordinary"))))
        self.wait_for_event()

    def wait_for_event(self) -> None:
        while self.watcher.next()[0] != DATA:
            pass

    def call(self, path: str, message: bytes) -> None:
        before = self.caller.received
        self.caller.send(self.caller.call(path, message))
        self.caller.wait_for_end()
        assert self.caller.received != before, f"{path} failed"

    def measure(self, seconds: float) -> Times:
        times: Times = collections.defaultdict(list)

        def record(name: str, began: float, step: Callable[[], None]) -> None:
            step()
            took = time.monotonic() - began
            times[name] += [took - missed * INTERVAL_S for missed in range(max(1, int(took / INTERVAL_S)))]

        consistency = b"" if self.has_quorum else field(7, 1)
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end:
            if self.has_quorum:
                record("put", began, lambda: self.call(PUT, field(1, "ordinary") + field(2, bytes(256))))
                record("watch", began, self.wait_for_event)
                record("lease", time.monotonic(), lambda: self.call("/etcdserverpb.Lease/LeaseKeepAlive", field(1, 7)))
            record("get", time.monotonic(), lambda: self.call(RANGE, field(1, "ordinary") + consistency))
            record("list", time.monotonic(), lambda: self.call(RANGE, prefix("listed") + consistency))
            time.sleep(max(0, began + INTERVAL_S - time.monotonic()))
        return times


def abuse(kind: str, target: Target, done: ctypes.c_long) -> None:
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    for _ in KINDS[kind](target):
        done.value += 1


def take_peak_mib(node: Node) -> int:
    """Returns the most resident memory since the last call."""
    folder = pathlib.Path(f"/proc/{node.process.pid}")
    peak = int(re.findall(r"VmHWM:\s*(\d+)", (folder / "status").read_text())[0]) >> 10
    (folder / "clear_refs").write_text("5")
    return peak


def p99_ms(times: Times) -> dict[str, float]:
    pooled = {"all": [took for each in times.values() for took in each], **times}
    return {name: 1000 * sorted(each)[len(each) * 99 // 100] for name, each in pooled.items()}


def run(clients: OrdinaryClients, leader: Node, target: Target, kinds: list[str], seconds: float) -> bool:
    if not kinds:
        return True
    rows = []
    alone: Times = collections.defaultdict(list)
    for kind in kinds:
        clients.measure(seconds / 4)  # The member finishes what the last client has left.
        for name, times in clients.measure(seconds / 2).items():
            alone[name] += times
        done = multiprocessing.RawValue(ctypes.c_long)
        abuser = multiprocessing.Process(target=abuse, args=(kind, target, done), daemon=True)
        take_peak_mib(leader)
        memory, cpu, term = take_peak_mib(leader), leader.cpu_seconds(), V3(leader).term()
        abuser.start()
        beside = p99_ms(clients.measure(seconds))
        peak = take_peak_mib(leader)
        notes = f"{peak:9}{peak - memory:+7}{(leader.cpu_seconds() - cpu) / seconds:6.0%}{done.value:8}"
        notes += "" if abuser.is_alive() else "  CUT OFF"
        notes += "" if peak - memory <= GROWTH_MIB_MAX else "  TOO MUCH MEMORY"
        abuser.kill()
        abuser.join()
        rows.append((kind, beside, notes + ("" if V3(leader).term() == term else "  NEW LEADER")))
    usual = p99_ms(alone)
    print(f"{'p99':22}" + "".join(f"{name:>8}" for name in usual) + " peak MiB growth   CPU    work")
    print(f"{'alone, in ms':22}" + "".join(f"{ms:8.2f}" for ms in usual.values()))
    passed = True
    for kind, beside, notes in rows:
        notes += "" if beside["all"] <= 2 * usual["all"] else "  TOO SLOW"
        passed &= not notes.isupper()
        print(f"{kind:22}" + "".join(f"{beside[name] / ms:7.1f}x" for name, ms in usual.items()) + notes)
    return passed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kinds", nargs="*", default=list(KINDS), help=", ".join(KINDS))
    parser.add_argument("--scale", type=float, default=1, help="of the data and the abusive calls; at most 1")
    parser.add_argument("--seconds", type=float, default=8, help="for each kind")
    options = parser.parse_args()
    if unknown := set(options.kinds) - set(KINDS):
        parser.error(f"unknown kinds: {', '.join(unknown)}")
    gc.disable()
    with Cluster(3, binary=find_release()) as cluster:
        leader = cluster.leader()
        target = fill(leader, options.scale)
        agents = [OwnAgent([leader], "rest", f"node-{i}", 4, 4) for i in range(4)]
        try:
            for agent in agents:
                agent.wait("joined")
            clients = OrdinaryClients(leader)
            kinds = [kind for kind in options.kinds if kind not in WITHOUT_QUORUM]
            passed = run(clients, leader, target, kinds, options.seconds)
            stopped = sum(bool(agent.told("lost") or agent.told("broken")) for agent in agents)
            print("agents that were stopped:", stopped)
        finally:
            for agent in agents:
                agent.kill()
        for follower in cluster.others(leader):
            follower.pause()
        clients.has_quorum = False
        kinds = [kind for kind in options.kinds if kind in WITHOUT_QUORUM]
        passed &= run(clients, leader, target, kinds, options.seconds)
    sys.exit(0 if passed and not stopped else 1)


if __name__ == "__main__":
    main()
