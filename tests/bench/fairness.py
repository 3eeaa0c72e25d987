#!/usr/bin/python3
"""Ordinary clients beside one abusive client of each kind, all on the leader of three members.

    tests/bench/fairness.py                          # all kinds, about 4 minutes
    tests/bench/fairness.py --scale 0.1 large-ranges # a tenth of the data and of the abusive calls
    tests/bench/fairness.py --together 512           # all kinds at once, against a leader with 512 MiB (needs root)

The ordinary clients put, watch, get, list 50 keys and renew a lease, 200 times a second; four agents rest in a round.
A stall counts for every call that was due during it. Periods without and with the abusive client alternate. Each pair
gives a ratio of their p99, and the median counts. The pairs of a kind are spread over the run, so that a slow phase of
the machine meets only one. The abusive client has the lowest priority, as if it had its own machine.
The store holds 200,000 small keys, 120 MB of history of 3,000 large keys, and a v2 directory of 100,000 keys.
For the kinds "no-quorum-*" the followers are stopped, so the ordinary clients only make serializable reads.
The exit status is 1 if a row has a remark in capitals or an agent was stopped.

Columns: "alone" is the p99 in ms, "late" the share of calls that took more than twice as long, and "max" the slowest
call. "probe" is the longest delay of a separate process that syncs and sleeps: if it is near "max", the machine was
the cause. To measure without the disk, set TMPDIR=/dev/shm. "work" counts what the abusive client has finished.
"""

import argparse
import collections
import contextlib
import ctypes
import gc
import multiprocessing
import os
import pathlib
import re
import socket
import statistics
import struct
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
import grpc_client
from abusive_clients import DATA, KINDS, PUT, RANGE, RENEW, STORE, TXN, WATCH, WITHOUT_QUORUM, Frames, Target, prefix
from cluster import Cluster, Node, find_release
from grpc_client import GrpcConnection, field
from own_agents import OwnAgent
from v3 import V3

INTERVAL_S = 0.005
SETTLE_S = 0.25
PROBE_SLEEP_S = 0.02
GROWTH_MIB_MAX = 256


def put_small_keys(client: GrpcConnection, directory: str, count: int) -> None:
    for first in range(0, count, 125):
        puts = (field(2, field(2, field(1, f"{directory}/{first + i}") + field(2, "v"))) for i in range(125))
        client.unary(TXN, b"".join(puts))


def fill_job(client: GrpcConnection, scale: float) -> None:
    job = field(1, "job")
    client.unary("/rallypoint.v1.Jobs/Submit", job)
    for i in range(int(300 * scale)):
        client.unary("/rallypoint.v1.Jobs/SetParam", job + field(2, str(i)) + field(3, bytes(100_000)))
    for key in "01":
        client.unary(STORE, job + field(3, 1) + field(4, key) + field(5, os.urandom(1_000_000)))


def fill(leader: Node, scale: float) -> Target:
    client = GrpcConnection(leader.client_port)
    put_small_keys(client, "small", int(200_000 * scale))
    client.unary(PUT, field(1, "megabyte") + field(2, bytes(1_000_000)))
    for i in range(50):
        client.unary(PUT, field(1, f"listed/{i}") + field(2, bytes(500)))
    leader.put("/megabyte", "x" * 1_000_000)
    begin, keys = V3(leader).revision() + 1, int(3000 * scale)
    for first in range(0, 4 * keys, 20):
        values = (field(1, f"large/{(first + i) % keys}") + field(2, os.urandom(10_000)) for i in range(20))
        assert all(client.finish(call).status == 0 for call in [client.start(PUT, value) for value in values])
    revisions = range(begin, V3(leader).revision() + 1)
    fill_job(client, scale)
    writers = [socket.create_connection(("127.0.0.1", leader.client_port)) for _ in range(100)]
    for first in range(0, int(100_000 * scale), len(writers)):
        for i, writer in enumerate(writers):
            writer.sendall(b"PUT /v2/keys/directory/%d?value=v HTTP/1.1\r\nHost: localhost\r\n\r\n" % (first + i))
        assert all(writer.recv(4096).startswith(b"HTTP/1.1 201") for writer in writers)
    return Target(leader.client_port, scale, revisions)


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

    def measure(self, seconds: float) -> list[float]:
        """Returns the times of all calls in ms, in ascending order."""
        times: list[float] = []

        def record(began: float, step: Callable[[], None]) -> None:
            step()
            took = time.monotonic() - began
            times.extend(1000 * (took - missed * INTERVAL_S) for missed in range(max(1, int(took / INTERVAL_S))))

        consistency = b"" if self.has_quorum else field(7, 1)
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end:
            if self.has_quorum:
                record(began, lambda: self.call(PUT, field(1, "ordinary") + field(2, bytes(256))))
                record(began, self.wait_for_event)
                record(time.monotonic(), lambda: self.call(RENEW, field(1, 7)))
            record(time.monotonic(), lambda: self.call(RANGE, field(1, "ordinary") + consistency))
            record(time.monotonic(), lambda: self.call(RANGE, prefix("listed") + consistency))
            time.sleep(max(0, began + INTERVAL_S - time.monotonic()))
        return sorted(times)


def abuse(kind: str, target: Target, done: ctypes.c_long, is_idle: bool = True) -> None:
    if is_idle:
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    for _ in KINDS[kind](target):
        done.value += 1


def keep_abusing(kind: str, target: Target, done: ctypes.c_long) -> None:
    while True:
        with contextlib.suppress(OSError, AssertionError, struct.error):  # The member may refuse or end it.
            abuse(kind, target, done, is_idle=False)
        time.sleep(0.5)


@contextlib.contextmanager
def memory_cgroup(mebibytes: int) -> Iterator[pathlib.Path]:
    """A child of this process's cgroup. With cgroup v2, that one must pass the memory controller on."""
    own = dict(line.split(":", 2)[1:] for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
    is_v1 = "memory" in own
    group = pathlib.Path("/sys/fs/cgroup" + ("/memory" + own["memory"] if is_v1 else own[""]), f"bench-{os.getpid()}")
    group.mkdir()
    try:
        (group / ("memory.limit_in_bytes" if is_v1 else "memory.max")).write_text(str(mebibytes << 20))
        with contextlib.suppress(OSError):  # The kernel may have no swap.
            (group / ("memory.swappiness" if is_v1 else "memory.swap.max")).write_text("0")
        yield group
    finally:
        group.rmdir()


def restart_leader_in(cluster: Cluster, group: pathlib.Path) -> None:
    node = cluster.others(cluster.leader())[0]
    node.terminate()
    node.start(["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs"), *node.arguments()])
    node.wait_healthy()
    status = GrpcConnection(node.client_port).unary("/etcdserverpb.Maintenance/Status", b"")
    member = field(1, grpc_client.first(grpc_client.first(status, 1), 2))
    GrpcConnection(cluster.leader().client_port).unary("/etcdserverpb.Maintenance/MoveLeader", member)
    assert cluster.leader() is node


def take_peak_mib(node: Node) -> int:
    """Returns the most resident memory since the last call."""
    folder = pathlib.Path(f"/proc/{node.process.pid}")
    peak = int(re.findall(r"VmHWM:\s*(\d+)", (folder / "status").read_text())[0]) >> 10
    (folder / "clear_refs").write_text("5")
    return peak


def p99(ascending: list[float]) -> float:
    return ascending[len(ascending) * 99 // 100]


class StallProbe:
    """A process that syncs a file of its own 50 times a second. Late wake-ups count: the whole machine may stall."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.slowest_s = multiprocessing.RawValue(ctypes.c_double)
        multiprocessing.Process(target=self.run, args=(folder / "probe",), daemon=True).start()

    def run(self, path: pathlib.Path) -> None:
        file = os.open(path, os.O_CREAT | os.O_WRONLY)
        while True:
            began = time.monotonic()
            os.pwrite(file, bytes(4096), 0)
            os.fdatasync(file)
            time.sleep(PROBE_SLEEP_S)
            self.slowest_s.value = max(self.slowest_s.value, time.monotonic() - began - PROBE_SLEEP_S)


@dataclass(frozen=True)
class Pair:
    """A period without the abusive client, and one with it."""

    alone_p99_ms: float
    beside_ms: list[float]
    probe_ms: float
    growth_mib: int
    cpu: float
    work: int
    remarks: set[str]


def report(kind: str, pairs: list[Pair]) -> bool:
    ratios = [p99(pair.beside_ms) / pair.alone_p99_ms for pair in pairs]
    ratio = statistics.median(ratios)
    late = statistics.fmean(ms > 2 * pair.alone_p99_ms for pair in pairs for ms in pair.beside_ms)
    slowest = max(pairs, key=lambda pair: pair.beside_ms[-1])
    remarks = {remark for pair in pairs for remark in pair.remarks} | ({"TOO SLOW"} if ratio > 2 else set())
    print(
        f"{kind:22}{ratio:6.1f}x{statistics.median(pair.alone_p99_ms for pair in pairs):7.2f}{late:7.1%}"
        f"{slowest.beside_ms[-1]:7.0f}{slowest.probe_ms:7.0f}{max(pair.growth_mib for pair in pairs):+7}"
        f"{statistics.fmean(pair.cpu for pair in pairs):7.0%}{sum(pair.work for pair in pairs):7} ",
        *(f"{each:.1f}" for each in ratios),
        *sorted(remarks),
        flush=True,
    )
    return not remarks


@dataclass(frozen=True)
class Bench:
    clients: OrdinaryClients
    leader: Node
    target: Target
    probe: StallProbe
    seconds: float

    def measure_pair(self, kind: str) -> Pair:
        leader = self.leader
        if kind == "large-deletes":
            put_small_keys(GrpcConnection(leader.client_port), "deleted", int(20_000 * self.target.scale))
        self.clients.measure(SETTLE_S)  # The member finishes what the last client has left.
        alone = p99(self.clients.measure(self.seconds / 2))
        done = multiprocessing.RawValue(ctypes.c_long)
        abuser = multiprocessing.Process(target=abuse, args=(kind, self.target, done), daemon=True)
        take_peak_mib(leader)
        memory, cpu, term = take_peak_mib(leader), leader.cpu_seconds(), V3(leader).term()
        self.probe.slowest_s.value = 0
        abuser.start()
        beside = self.clients.measure(self.seconds)
        growth, cpu = take_peak_mib(leader) - memory, (leader.cpu_seconds() - cpu) / self.seconds
        faults = {"CUT OFF": not abuser.is_alive(), "TOO MUCH MEMORY": growth > GROWTH_MIB_MAX}
        abuser.kill()
        abuser.join()
        faults["NEW LEADER"] = V3(leader).term() != term
        remarks = {remark for remark, happened in faults.items() if happened}
        return Pair(alone, beside, 1000 * self.probe.slowest_s.value, growth, cpu, done.value, remarks)

    def run_together(self, kinds: list[str]) -> bool:
        """The leader must survive, and every ordinary call must succeed."""
        work = {kind: multiprocessing.RawValue(ctypes.c_long) for kind in kinds}
        abusers = [multiprocessing.Process(target=keep_abusing, args=(kind, self.target, work[kind])) for kind in kinds]
        take_peak_mib(self.leader)
        before = take_peak_mib(self.leader)
        for abuser in abusers:
            abuser.start()
        try:
            times = self.clients.measure(self.seconds)
        finally:
            for abuser in abusers:
                abuser.kill()
                abuser.join()
        print(f"{len(kinds)} kinds: {before} MiB before, at most {take_peak_mib(self.leader)}; p99 {p99(times):.0f} ms")
        print("work:", *(f"{kind} {done.value}," for kind, done in work.items()), flush=True)
        return self.leader.alive()

    def run(self, kinds: list[str], pairs: int) -> bool:
        results = collections.defaultdict(list)
        for kind in kinds * pairs:
            results[kind].append(self.measure_pair(kind))
        if kinds:
            columns = ("p99", "alone", "late", "max", "probe", "MiB", "CPU", "work")
            print(" " * 22 + "".join(f"{name:>7}" for name in columns) + "  p99 of each pair")
        passed = [report(kind, measured) for kind, measured in results.items()]
        return all(passed)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kinds", nargs="*", default=list(KINDS), help=", ".join(KINDS))
    parser.add_argument("--scale", type=float, default=1, help="of the data and the abusive calls; at most 1")
    parser.add_argument("--seconds", type=float, help="of a period with abusive clients: 1.5, or 30 together")
    parser.add_argument("--together", type=int, metavar="MIB", help="run all kinds at once, with this memory limit")
    parser.add_argument("--pairs", type=int, default=3, help="of periods, for each kind")
    options = parser.parse_args()
    if unknown := set(options.kinds) - set(KINDS):
        parser.error(f"unknown kinds: {', '.join(unknown)}")
    gc.disable()
    options.seconds = options.seconds or (30 if options.together else 1.5)
    limited = memory_cgroup(options.together) if options.together else contextlib.nullcontext()
    with limited as group, Cluster(3, binary=find_release()) as cluster:
        if group:
            restart_leader_in(cluster, group)
        leader = cluster.leader()
        target = fill(leader, options.scale)
        os.sync()  # Otherwise the kernel writes the data back during the measurement.
        agents = [OwnAgent([leader], "rest", f"node-{i}", 4, 4) for i in range(4)]
        try:
            for agent in agents:
                agent.wait("joined")
            clients = OrdinaryClients(leader)
            kinds = [kind for kind in options.kinds if kind not in WITHOUT_QUORUM]
            bench = Bench(clients, leader, target, StallProbe(cluster.base), options.seconds)
            passed = bench.run_together(kinds) if group else bench.run(kinds, options.pairs)
            stopped = sum(bool(agent.told("lost") or agent.told("broken")) for agent in agents)
            print("agents that were stopped:", stopped)
        finally:
            for agent in agents:
                agent.kill()
        for follower in cluster.others(leader):
            follower.pause()
        clients.has_quorum = False
        kinds = [kind for kind in options.kinds if kind in WITHOUT_QUORUM]
        passed &= bench.run_together(options.kinds) if group else bench.run(kinds, options.pairs)
    sys.exit(0 if passed and not stopped else 1)


if __name__ == "__main__":
    main()
