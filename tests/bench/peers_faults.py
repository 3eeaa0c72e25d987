#!/usr/bin/python3
"""Gives the servers of peers.py the same faults, with their default timing, and prints what clients see.

    tests/bench/run peer-faults
    tests/bench/peers_faults.py --peers etcd=/opt/etcd-3.7/etcd --trials 10

Each trial has a fresh cluster. These few faults serve the comparison; tests/faults checks Rallypoint far more strictly.
"""

import argparse
import base64
import concurrent.futures
import contextlib
import itertools
import json
import random
import signal
import socket
import statistics
import struct
import threading
import time

from peers_servers import START_SECONDS_MAX, Server, make_server

# isort: split
from cluster import UNKNOWN_OUTCOME, Node, http_connection, request, wait_for

CALL_SECONDS_MAX = 2
WRITERS = 8


def call_v3(port: int, key: bytes, value: bytes | None) -> bytes:
    fields = {"serializable": True} if value is None else {"value": base64.b64encode(value).decode()}
    body = json.dumps({"key": base64.b64encode(key).decode(), **fields})
    with contextlib.closing(http_connection("127.0.0.1", port, CALL_SECONDS_MAX)) as connection:
        connection.request("POST", "/v3/kv/range" if value is None else "/v3/kv/put", body)
        answer = connection.getresponse()
        if answer.status != 200:
            raise ConnectionError(answer.read())
        return b"".join(base64.b64decode(row["value"]) for row in json.load(answer).get("kvs", []))


def call_redis(port: int, key: bytes, value: bytes | None) -> bytes:
    with socket.create_connection(("127.0.0.1", port), CALL_SECONDS_MAX) as link, link.makefile("rb") as answers:
        link.sendall(b"GET %s\r\n" % key if value is None else b"SET %s %s\r\n" % (key, value))
        line = answers.readline()
        if not line.startswith((b"+", b"$")):
            raise ConnectionError(line)
        return answers.read(max(0, int(line[1:]))) if value is None else b""


def call_zookeeper(port: int, key: bytes, value: bytes | None) -> bytes:
    create, get_data, no_node, all_rights = 1, 4, -101, 31

    def sized(data: bytes) -> bytes:
        return struct.pack(">i", len(data)) + data

    def exchange(message: bytes) -> bytes:
        link.sendall(sized(message))
        answer = answers.read(int.from_bytes(answers.read(4)))
        if not answer:
            raise ConnectionError("the member has closed the connection")
        return answer

    with socket.create_connection(("127.0.0.1", port), CALL_SECONDS_MAX) as link, link.makefile("rb") as answers:
        exchange(struct.pack(">iqiq", 0, 0, 4000, 0) + sized(bytes(16)))  # A new session of 4 s.
        if value is None:
            answer = exchange(struct.pack(">ii", 1, get_data) + sized(b"/" + key) + b"\0")
        else:
            rights = struct.pack(">ii", 1, all_rights) + sized(b"world") + sized(b"anyone")
            answer = exchange(struct.pack(">ii", 1, create) + sized(b"/" + key) + sized(value) + rights + bytes(4))
    if (error := int.from_bytes(answer[12:16], signed=True)) not in (0, no_node):
        raise ConnectionError(error)
    return answer[20 : 20 + int.from_bytes(answer[16:20])]


def call(server: Server, node: Node, key: bytes, value: bytes | None = None) -> bytes | None:
    """Creates the key, or without `value` reads the member's own copy. A failed call gives None, a missing key b""."""
    calls = {"v3": call_v3, "redis": call_redis, "zookeeper": call_zookeeper}
    with contextlib.suppress(*UNKNOWN_OUTCOME):
        return calls[server.protocol](node.client_port, key, value)
    return None


def can_write(server: Server, node: Node) -> bool:
    return call(server, node, b"probe%d" % time.monotonic_ns(), b"x") is not None


def wait_writable(server: Server) -> None:
    wait_for("writes on all members", lambda: all(can_write(server, n) for n in server.nodes), START_SECONDS_MAX)


def time_failover(server: Server, fault: signal.Signals) -> float:
    """Returns the seconds from the leader's fault to the first write that a follower acknowledges."""
    successes: list[float] = []

    def attempt(node: Node) -> None:
        if can_write(server, node):
            successes.append(time.monotonic())

    with server, concurrent.futures.ThreadPoolExecutor(256) as pool:
        wait_writable(server)
        leader = server.leader()
        followers = itertools.cycle(server.cluster.others(leader))
        began = time.monotonic()
        leader.process.send_signal(fault)
        # A member without a leader may hold or drop a write, so the tries overlap.
        while not successes:
            if (waited := time.monotonic() - began) > START_SECONDS_MAX:
                raise RuntimeError(f"no write succeeded after {fault.name}")
            time.sleep(max(0.01, waited / 50))
            pool.submit(attempt, next(followers))
    return min(successes) - began


def count_lost_writes(server: Server) -> tuple[int, int]:
    """Kills all members while clients write. Returns the lost and the acknowledged writes."""
    acknowledged: list[bytes] = []
    numbers, killed = itertools.count(), threading.Event()

    def write(node: Node) -> None:
        while not killed.is_set():
            key = b"key%d" % next(numbers)
            if call(server, node, key, key) is not None:
                acknowledged.append(key)

    with server:
        wait_writable(server)
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            pool.map(write, [server.leader()] * WRITERS)
            try:
                wait_for("enough writes", lambda: len(acknowledged) >= 500, START_SECONDS_MAX)
                for node in server.nodes:
                    node.kill()
            finally:
                killed.set()
        server.start()
        wait_writable(server)
        return sum(call(server, server.nodes[0], key) != key for key in acknowledged), len(acknowledged)


def damage_file(server: Server, place: int) -> str | None:
    """Flips a bit of a value in one of a member's files that hold it. Gives None if there are not so many files."""
    value = base64.b64encode(random.Random(1).randbytes(48))
    with server:
        victim = server.nodes[0]
        wait_writable(server)
        if call(server, victim, b"key", value) is None:
            raise RuntimeError("the write has failed")
        # A restart and a defragmentation bring the value from the log into the other files.
        victim.terminate(30)
        victim.start(server.command(victim))
        wait_writable(server)  # Without later writes, the damage would look like a torn write.
        if server.protocol == "v3":
            request(victim.client_port, "POST", "/v3/maintenance/defragment")
        victim.terminate(30)
        folder = victim.data_dir if server.members > 1 else server.cluster.base
        files = [path for path in sorted(folder.rglob("*")) if path.is_file() and not path.is_symlink()]
        files = [path for path in files if value in path.read_bytes()]
        if place >= len(files):
            return None
        files[place].write_bytes(files[place].read_bytes().replace(value, bytes([value[0] ^ 1]) + value[1:]))
        victim.start(server.command(victim))
        wait_for("an answer or an exit", lambda: not victim.alive() or can_write(server, victim), START_SECONDS_MAX)
        answer = call(server, victim, b"key")
        outcome = {value: "right value", None: "error" if victim.alive() else "stops"}.get(answer, "WRONG VALUE")
        return f"{files[place].relative_to(folder)}: {outcome}"


def report(server: Server, trials: int) -> None:
    print(server.version())
    for fault in (signal.SIGKILL, signal.SIGSTOP) if server.members > 1 else ():
        times = sorted(time_failover(server, fault) for _ in range(trials))
        print(f"  {fault.name} of the leader: {statistics.median(times):.2f} s ({times[0]:.2f} to {times[-1]:.2f})")
    lost, acknowledged = zip(*(count_lost_writes(server) for _ in range(trials)), strict=True)
    print(f"  SIGKILL of all: {sum(lost)} of {sum(acknowledged):,} acknowledged writes are lost")
    for outcome in itertools.takewhile(bool, (damage_file(server, place) for place in itertools.count())):
        print(f"  flipped bit in {outcome}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--peers", default="etcd,zookeeper,redis", help="each NAME or NAME=BINARY [%(default)s]")
    parser.add_argument("--trials", type=int, default=3, help="of each signal [%(default)s]")
    options = parser.parse_args()
    if options.trials < 1:
        parser.error("--trials must be at least 1")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # The servers must end too.
    for server in [make_server(text, "") for text in ["rallypoint", *options.peers.split(",")] if text]:
        report(server, options.trials)


if __name__ == "__main__":
    main()
