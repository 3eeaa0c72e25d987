#!/usr/bin/python3
"""Measures what TLS, authentication and quotas cost, with three members on this machine. It takes under 3 minutes.

calls       The members' CPU time per call, with our client on 64 connections. The clusters take turns, and the
            median counts. TLS is mutual, for clients and peers. The user has a role for a range of keys.
            Of 100 quotas, one covers the keys.
agents      Simulated agents with mutual TLS (rendezvous_bench.cc): the members' memory, and their idle CPU time.
failover    All agents are at one follower, which is killed. They make full handshakes with the leader, while
            another client writes. The agents' own TLS runs on the same cores.
handshakes  Full TLS 1.3 handshakes with ECDSA and ECDHE on P-256 and one request, per second of server CPU time.
"""

import argparse
import concurrent.futures
import contextlib
import json
import pathlib
import signal
import socket
import ssl
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import REPOSITORY, Cluster, find_release, free_ports, wait_for, wait_for_newest_version
from load import Session
from rally import call
from v3 import V3, encode

Rows = Iterator[tuple[str, str, str]]  # measurement, result, goal
SERVER_ONLY = ["--trusted-ca-file=", "--client-crl-file=", "--client-cert-auth=false"]


def measure(program: pathlib.Path, nodes: list[Any], *arguments: object) -> Any:
    """Runs a load program and returns its last figures."""
    command = [str(program), *map(str, arguments), "--pids", ",".join(str(node.process.pid) for node in nodes)]
    figures = json.loads(subprocess.check_output(command, text=True, timeout=300).rsplit("FIGURES ", 1)[1])
    assert figures["failures"] == 0, figures
    return figures


def enable_authentication(node: Any) -> list[str]:
    api = V3(node)
    for name in ("root", "bench"):
        api.post("/auth/user/add", {"name": name, "password": "secret"})
        api.post("/auth/role/add", {"name": name})
        api.post("/auth/user/grant", {"user": name, "role": name})
    permission = {"permType": "READWRITE", "key": encode("bench/"), "range_end": encode("bench0")}
    api.post("/auth/role/grant", {"name": "bench", "perm": permission})
    api.post("/auth/enable")
    return ["--user", "bench", "--password", "secret"]


def set_quotas(node: Any) -> list[str]:
    wait_for_newest_version(node)
    for prefix in ["bench/", *(f"/team-{number}/" for number in range(99))]:
        call(node, "/quotas/set", {"prefix": prefix, "bytes": 1 << 40, "keys": 1 << 40})
    return []


def calls(options: argparse.Namespace) -> Rows:
    with contextlib.ExitStack() as stack:
        clusters = {
            kind: stack.enter_context(Cluster(3, options.binary, ["--bcrypt-cost=4"], tls=kind == "TLS"))
            for kind in ("plain", "authentication", "TLS", "quotas")
        }
        leaders = {kind: cluster.leader() for kind, cluster in clusters.items()}
        credentials = {
            "plain": [],
            "authentication": enable_authentication(leaders["authentication"]),
            "TLS": clusters["TLS"].certificates.client_arguments(),
            "quotas": set_quotas(leaders["quotas"]),
        }

        def cost(kind: str, work: str) -> float:
            client = ["--client", "own", "--connections", 64, "--endpoints", leaders[kind].client_url]
            times = ["--warm-up", 0.7, "--seconds", options.seconds]
            row = measure(
                options.programs / "v3_bench", clusters[kind].nodes, work, *client, *times, *credentials[kind]
            )
            return float(row["cpu"] / row["count"] * 1e6)

        for kind in clusters:
            cost(kind, "fill")
        for work, goals in [("range", {"authentication": 5}), ("put", {"authentication": 5, "TLS": 25, "quotas": 3})]:
            runs = [{kind: cost(kind, work) for kind in ("plain", *goals)} for _ in range(options.repeat)]
            plain = statistics.median(run["plain"] for run in runs)
            for kind, goal in goals.items():
                more = sorted(100 * (run[kind] / run["plain"] - 1) for run in runs)
                result = f"{statistics.median(more):+.0f} % on {plain:.1f} µs (runs: {more[0]:+.0f} to {more[-1]:+.0f})"
                yield f"CPU per {work} with {kind}", result, f"at most +{goal} %"


def run_agents(options: argparse.Namespace, nodes: list[Any], *arguments: object) -> Any:
    cert, key = nodes[0].cluster.certificates.pair()
    common = ["--nodes", options.agents, "--tls", "--cert", cert, "--key", key]
    return measure(options.programs / "rendezvous_bench", nodes, *arguments, *common)


def agents(options: argparse.Namespace) -> Rows:
    def on_new_cluster(*arguments: object) -> Any:
        with Cluster(3, options.binary, tls=True) as cluster:
            ports = ",".join(str(node.client_port) for node in cluster.nodes)
            return run_agents(options, cluster.nodes, *arguments, "--ports", ports)

    memory = on_new_cluster("memory")["bytes"] / 1024
    yield f"memory for each of {options.agents:,} agents", f"{memory:.1f} KiB", "at most 45 KiB"
    cpu = on_new_cluster("rounds", "steady", "--seconds", 7)["cpu_percent"]
    yield f"CPU for {options.agents:,} idle agents", f"{cpu:.1f} % of a core", "under 8 %"


def failover(options: argparse.Namespace) -> Rows:
    with Cluster(3, options.binary, tls=True) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        leader, victim = cluster.leader(), cluster.followers()[0]
        victim.process.signals_sent.add(signal.SIGKILL)  # The load program sends it.
        term = int(V3(leader).status()["raftTerm"])
        ports = ["--ports", victim.client_port, "--failover-port", leader.client_port, "--reconnect-ms", 15000]
        load = pool.submit(run_agents, options, [victim, *cluster.others(victim)], "rounds", "failover", *ports)
        writer, slowest = Session([leader]), 0.0
        while not load.done():
            began = time.monotonic()
            assert writer.call("PUT", "/v2/keys/meanwhile", {"value": "x"}).status in (200, 201)
            slowest = 0.0 if victim.alive() else max(slowest, time.monotonic() - began)
            time.sleep(0.02)
        row = load.result()
        elections = int(V3(leader).status()["raftTerm"]) - term
    result = f"{row['connect']:.1f} s (CPU: members {row['cpu']:.1f} s, agents {row['client_cpu']:.1f} s)"
    yield f"{options.agents:,} agents reconnect to one member", result, "within 10 s"
    result = f"slowest write {slowest * 1000:.0f} ms, {elections} elections, {row['told']} agents disturbed"
    yield "meanwhile", result, "writes continue"


def handshake_rate(pid: int, port: int, context: ssl.SSLContext, seconds: float) -> float:
    def connect() -> bool:
        with contextlib.suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)) as plain:
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with context.wrap_socket(plain, server_hostname="localhost") as connection:
                connection.sendall(b"GET /version HTTP/1.0\r\n\r\n")
                return connection.recv(4096).startswith(b"HTTP/1")
        return False

    wait_for("the server", connect, 10)
    clock = (~pid << 3) | 2  # This is Linux's CPU clock of a process.
    count, cpu, end = 0, time.clock_gettime(clock), time.monotonic() + seconds
    while time.monotonic() < end:
        count += connect()
    return count / (time.clock_gettime(clock) - cpu)


def handshakes(options: argparse.Namespace) -> Rows:
    for kind, ours, theirs in [
        ("TLS", SERVER_ONLY, []),
        ("mutual TLS", [], ["-Verify", "1", "-verifyCAfile", "ca.crt"]),
    ]:
        with Cluster(1, options.binary, ours, tls=True) as cluster:
            node, directory, port = cluster.nodes[0], cluster.certificates.directory, free_ports(1)[0]
            (directory / "version").write_text("1")
            node.tls.set_ecdh_curve("prime256v1")  # A slow curve would hide all other costs.
            command = f"openssl s_server -quiet -WWW -accept 127.0.0.1:{port} -cert n1.crt -key n1.key -num_tickets 1"
            with subprocess.Popen([*command.split(), *theirs], cwd=directory, stderr=subprocess.DEVNULL) as server:
                try:
                    reference = handshake_rate(server.pid, port, node.tls, options.seconds)
                finally:
                    server.kill()
            rate = handshake_rate(node.process.pid, node.client_port, node.tls, options.seconds)
        result = f"{rate:,.0f}, s_server {reference:,.0f} ({100 * (rate / reference - 1):+.0f} %)"
        yield f"handshakes per second and core, {kind}", result, "within 20 %"


def main() -> None:
    parts = {part.__name__: part for part in (calls, agents, failover, handshakes)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=parts, default=list(parts))
    parser.add_argument("--agents", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=2, help="of one run of calls and handshakes")
    parser.add_argument("--repeat", type=int, default=5, help="the runs of calls")
    parser.add_argument("--programs", type=pathlib.Path, default=REPOSITORY / "build" / "release" / "tests")
    options = parser.parse_args()
    options.binary = find_release()
    print("| measurement | result | goal |\n|---|---|---|")
    for name in options.parts:
        for row in parts[name](options):
            print("|", " | ".join(row), "|", flush=True)


if __name__ == "__main__":
    main()
