#!/usr/bin/python3
"""Rendezvous of up to ten thousand simulated nodes, three members on this machine, fsync on, as one table.

    tests/bench/rendezvous_table.py                        # everything, about 5 minutes
    tests/bench/rendezvous_table.py --nodes 128,10000 --parts rounds,memory

Each simulated node has a connection of its own (tests/bench/rendezvous_bench.cc), to the members in turn. `rounds`: all
join at once, until the last has its rank; then one reports a failed worker, all are told and join again: the restart
storm. With the largest number of nodes follow: nothing at all for some seconds (what the servers need while everybody is
just there), an exchange of ranks over the worker store, a planned save, and the death of one node. `monitor`: as many ranks check one key
every second, as NCCL's monitors do: over the TCPStore ports of their machines' agents, eight ranks each, as the torchrun
plug-in has it; and, for comparison, each by a call of its own to a member. `memory`: what the three members grow by for each
agent that waits. `tcpstore`: what gloo asks of a store for a group of 256 ranks, from torch's own server, from ours, and
from the proxies that agents open beside their ranks, in one run. CPU time is the servers' processes' own, all three
together; wall times include the load's own work on the same cores.
"""
import argparse
import json
import pathlib
import resource
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import REPOSITORY, Cluster, find_release, free_ports, wait_for  # noqa: E402

from own_agents import OwnAgent, in_one_round  # noqa: E402

RANKS_A_MACHINE = 8
PROXIES = 32
PYTHON_WITH_TORCH = "/usr/bin/python3"
TORCH_SERVER = """
import sys, torch.distributed as dist, datetime
store = dist.TCPStore("127.0.0.1", int(sys.argv[1]), 1, True, datetime.timedelta(seconds=20), wait_for_workers=False)
print("ready", flush=True)
sys.stdin.read()
"""


def load(options, works, ports, pids, *more):
    command = [options.program, *works, "--ports", ",".join(map(str, ports)), "--pids", ",".join(map(str, pids)), *map(str, more)]
    said = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=600)
    rows = [json.loads(line.removeprefix("FIGURES ")) for line in said.stdout.splitlines() if line.startswith("FIGURES ")]
    if said.returncode or len(rows) < len(works):
        raise SystemExit(f"{' '.join(command)} ended with {said.returncode}:\n{said.stdout}")
    for row in rows:
        print("   " + json.dumps(row), flush=True)
    return rows


def load_cluster(options, cluster, works, *more):
    leader = cluster.leader()
    nodes = [leader, *cluster.others(leader)]
    return load(options, works, [node.client_port for node in nodes], [node.process.pid for node in nodes], *more)


def rounds(options):
    rows = []
    for nodes in options.nodes:
        works = ["rounds"]
        if nodes == max(options.nodes):
            works += [work for work in ("steady", "exchange", "monitor", "save", "death") if work in options.parts]
        for _ in range(options.repeat):
            with Cluster(3, binary=options.binary) as cluster:
                rows += load_cluster(options, cluster, works, "--nodes", nodes, "--seconds", options.seconds)
    return rows


def monitor(options):
    """As many ranks as nodes, on machines with an agent each."""
    ranks = max(options.nodes)
    with Cluster(3, binary=options.binary) as cluster:
        command = [options.program, "agents", "--nodes", str(max(ranks // RANKS_A_MACHINE, 1)), "--ports", ",".join(str(node.client_port) for node in cluster.nodes)]
        agents = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        try:
            ports = json.loads(agents.stdout.readline().removeprefix("FIGURES "))["ports"]
            return load(options, ["tcpmonitor"], ports, [node.process.pid for node in cluster.nodes], "--nodes", ranks, "--seconds", options.seconds)
        finally:
            agents.kill()
            agents.wait()


def memory(options):
    with Cluster(3, binary=options.binary) as cluster:
        return load_cluster(options, cluster, ["memory"], "--nodes", max(options.nodes))


def tcpstore(options):
    """Torch's own server and ours in turn, the same bytes."""
    results = {"torch": [], "ours": [], "proxies": []}
    for _ in range(options.repeat):
        port, = free_ports(1)
        server = subprocess.Popen([PYTHON_WITH_TORCH, "-c", TORCH_SERVER, str(port)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        try:
            assert server.stdout.readline() == "ready\n"
            results["torch"] += load(options, ["tcpstore"], [port], [server.pid], "--nodes", options.ranks, "--dialect", "classic")
        finally:
            server.kill()
            server.wait()
        cluster = Cluster(3, binary=options.binary)
        ports = free_ports(3)
        for node, port in zip(cluster.nodes, ports):
            node.more_arguments = ["--listen-tcpstore-urls", f"bench=tcp://127.0.0.1:{port}"]
        with cluster:
            leader = cluster.leader()
            wait_for("the members to be healthy", lambda: all(node.healthy() for node in cluster.nodes), 10)
            results["ours"] += load(options, ["tcpstore"], [ports[cluster.nodes.index(leader)]], [node.process.pid for node in cluster.nodes],
                                    "--nodes", options.ranks, "--dialect", "classic")
            agents = [OwnAgent(cluster.nodes, "bench", f"host{i}", PROXIES, PROXIES) for i in range(PROXIES)]
            try:
                wait_for("the agents to meet", lambda: in_one_round(agents), 20)
                results["proxies"] += load(options, ["tcpstore"], [agent.port for agent in agents], [node.process.pid for node in cluster.nodes],
                                           "--nodes", options.ranks, "--dialect", "classic")
            finally:
                for agent in agents:
                    agent.kill()
    return results


def print_table(rows):
    print(f"\n{'nodes':>7} {'connect, s':>11} {'first round, s':>15} {'restart storm, s':>17} {'requests a node':>16} {'server CPU, s':>14} {'client CPU, s':>14}")
    pairs = [(first, storm) for first, storm in zip(rows, rows[1:]) if (first["work"], storm["work"]) == ("first", "storm")]
    for first, storm in pairs:
        print(f"{first['nodes']:7,} {first['connect']:11.2f} {first['seconds']:15.3f} {storm['seconds']:17.3f} "
              f"{first['requests_per_node']:8.1f} {storm['requests_per_node']:7.1f} {first['cpu']:7.2f} {storm['cpu']:6.2f} {first['client_cpu']:7.2f} {storm['client_cpu']:6.2f}")
    for row in rows:
        if row["work"] == "steady":
            print(f"\nsteady state of {row['nodes']:,}: {row['cpu_percent']:.1f} % of one core, {row['entries']} log entries in {row['seconds']:.0f} s")
        elif row["work"] == "exchange":
            print(f"exchange of {row['nodes']:,} ranks: {row['seconds']:.2f} s, {row['requests_per_node']:.1f} requests a rank, servers {row['cpu']:.2f} s of CPU, load {row['client_cpu']:.2f} s")
        elif row["work"] == "tcpmonitor":
            print(f"{row['nodes']:,} ranks on {row['machines']:,} machines check one key a second: {row['cpu_percent']:.1f} % of one core ({row['per_second']:,.0f}/s)")
        elif row["work"] == "monitor":
            print(f"the same by calls to the members: {row['cpu_percent']:.1f} % of one core ({row['per_second']:,.0f}/s, {row['entries']} log entries)")
        elif row["work"] in ("agree", "confirm"):
            print(f"{row['nodes']:,} nodes {row['work']} a save: {row['seconds']:.2f} s, servers {row['cpu']:.2f} s of CPU, load {row['client_cpu']:.2f} s")
        elif row["work"] == "death":
            print(f"notice of a death to {row['nodes'] - 1:,} agents: {row['last'] - row['reconnect']:.3f} s after its detection, "
                  f"which is {row['reconnect']} s (reconnect_ms) after its connection broke; the first after {row['first'] - row['reconnect']:.3f} s")
        elif row["work"] == "memory":
            print(f"memory of the three members per waiting agent: {row['bytes'] / 1024:.1f} KiB, of which its connection {row['bytes_connected'] / 1024:.1f} KiB")


def print_stores(results):
    for server, rows in results.items():
        rows = sorted(rows, key=lambda row: row["seconds"])
        row = rows[len(rows) // 2]
        server = {"torch": "torch's server", "ours": "ours", "proxies": f"ours, behind {PROXIES} proxies"}[server]
        print(f"TCPStore, gloo group of {row['nodes']} ranks on {server:24}: {row['seconds']:.2f} s for {row['requests']:,} requests, server CPU {row['cpu']:.2f} s")


def main():
    parts = ("rounds", "steady", "exchange", "monitor", "save", "death", "memory", "tcpstore")
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", default="128,1000,2000,5000,10000")
    parser.add_argument("--parts", default=",".join(parts), help=f"comma-separated: {', '.join(parts)}")
    parser.add_argument("--ranks", type=int, default=256, help="of tcpstore")
    parser.add_argument("--seconds", type=float, default=15, help="of steady and monitor")
    parser.add_argument("--repeat", type=int, default=1)
    parser.add_argument("--binary", default=None)
    parser.add_argument("--program", default=str(REPOSITORY / "build" / "release" / "tests" / "rendezvous_bench"))
    parser.add_argument("--json", help="also write all rows to this file")
    options = parser.parse_args()
    options.binary = options.binary or find_release()
    options.nodes = sorted(map(int, options.nodes.split(",")))
    options.parts = options.parts.split(",")
    unknown = set(options.parts) - set(parts)
    if unknown:
        parser.error(f"no part {', '.join(unknown)}")
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    if hard < max(options.nodes) + 200:
        raise SystemExit(f"RLIMIT_NOFILE is {hard}; {max(options.nodes) + 200} are needed for {max(options.nodes)} nodes")
    rows = []
    if "rounds" in options.parts:
        rows += rounds(options)
    if "monitor" in options.parts:
        rows += monitor(options)
    if "memory" in options.parts:
        rows += memory(options)
    stores = tcpstore(options) if "tcpstore" in options.parts else {}
    print_table(rows)
    print_stores(stores)
    if options.json:
        pathlib.Path(options.json).write_text(json.dumps({"rows": rows, "tcpstore": stores}, indent=1))


if __name__ == "__main__":
    main()
