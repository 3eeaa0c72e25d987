#!/usr/bin/python3
"""Measures the store traffic of forming process groups: through agents' ports, and on PyTorch's own server.

    RALLYPOINT_TORCH_PYTHON=venv/bin/python tests/bench/groups_table.py      # the five rows
    ... groups_table.py --rows nccl:8192,nccl:100000 --details               # also CPU times and calls
    ... groups_table.py --all                                                # also the cells that take minutes
    ... groups_table.py --rows gloo:512,nccl:1024
    ... groups_table.py --rows gets:1      # 1,000 get() calls of one key, so seconds are milliseconds per call
    ... groups_table.py --rows fill:8192   # all ranks store gloo's full addresses (538 MB), one node reads them

The ranks are simulated (groups_bench.cc), 8 per node. Three members with fsync, all agents and all ranks share this
machine. First, three real ranks form a gloo group, and their requests must equal those of simulated ranks.
NCCL's requests are not recorded: one id for each of 32 groups. Gloo's batch of 128 keys is from its source.
Without a PyTorch, that comparison and the columns of its server are left out. One port for all ranks needs as many
file descriptors, so such a cell stays empty if 'ulimit -Hn' is too low.

"Switches" are two variables that the plug-in sets for gloo. They help PyTorch's server too, so compare columns with
equal switches. From 1,024 ranks on the plug-in also sets TORCH_GLOO_LAZY_INIT, with which a rank reads only the
addresses that it uses. The table measures the harder case, in which every rank reads all.
"""

import argparse
import os
import pathlib
import re
import resource
import socket
import struct
import subprocess
import sys
import urllib.request
from collections.abc import Callable

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import REPOSITORY, Cluster, find_release

WORKS = ("gloo", "nccl", "barrier", "gets", "fill")
RANKS_PER_PROCESS = 8192  # of groups_bench
SWITCHES = {"GLOO_ENABLE_STORE_V2_API": "1", "GLOO_ENABLE_RANK_AS_SEQUENCE_NUMBER": "1"}
# Title, mode of groups_bench, with switches, the most gloo ranks without and with --all.
COLUMNS = [
    ("PyTorch's server", "server", False, 1024, 1024),
    ("PyTorch's server, switches", "server", True, 1024, 8192),
    ("store=shared (default)", "shared", False, 256, 1024),
    ("store=shared, switches", "shared", True, 1024, 8192),
    ("store=local", "agents", False, 256, 1024),
    ("store=local, switches", "agents", True, 8192, 16384),
]
TORCH_SERVER = """
import sys, torch.distributed as dist
store = dist.TCPStore("127.0.0.1", 0, None, True, wait_for_workers=False)
print(store.port, flush=True)
sys.stdin.read()
"""
# Prints the bytes that rank 1 of 3 sends in init_process_group().
RECORDER = """
import os, select, signal, socket, sys, torch.distributed as dist
relay, listener = socket.create_server(("127.0.0.1", 0)), socket.create_server(("127.0.0.1", 0))
port = listener.getsockname()[1]
for rank in range(3):
    if os.fork() == 0:  # before the server starts its thread, whose locks a child would inherit
        signal.alarm(20)
        os.dup2(2, 1)
        store = dist.TCPStore("127.0.0.1", relay.getsockname()[1] if rank == 1 else port, 3, False)
        dist.init_process_group("gloo", store=dist.PrefixStore("default_pg", store), rank=rank, world_size=3)
        dist.barrier()
        os._exit(0)
server = dist.TCPStore("127.0.0.1", port, None, True, wait_for_workers=False, master_listen_fd=listener.detach())
near, far = relay.accept()[0], socket.create_connection(("127.0.0.1", server.port))
while data := (source := select.select([near, far], [], [])[0][0]).recv(65536):
    (far if source is near else near).sendall(data)
    sys.stdout.buffer.write(data if source is near else b"")
"""


def split_at_value(requests: bytes) -> tuple[bytes, int, bytes]:
    """Returns what comes before the rank's address, the size of the address, and what comes after it."""
    start = requests.index(b"//0/1") + 5
    (size,) = struct.unpack_from("<Q", requests, start)
    return requests[:start], size, requests[start + 8 + size :]


def compare_with_torch(options: argparse.Namespace) -> None:
    for work, switches in (("gloo", {}), ("gloo-switches", SWITCHES)):
        environment = dict(os.environ, GLOO_SOCKET_IFNAME="lo", **switches)
        recorded = subprocess.check_output([options.python, "-c", RECORDER], env=environment, timeout=120)
        before, size, after = split_at_value(recorded[10:])  # behind VALIDATE and PING
        real = before, size - len(socket.gethostname()) + 2, after
        simulated = split_at_value(subprocess.check_output([options.program, work, "3", "print", "1"]))
        if real != simulated:
            raise SystemExit(f"{work}: this PyTorch sends\n{real}\nand the simulation of 2.16 sends\n{simulated}")
    print("Three simulated gloo ranks send the same requests as real ones. NCCL's requests are modelled.\n")


def cpu_seconds(pid: int) -> float:
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def store_calls(cluster: Cluster) -> int:
    pages = [
        urllib.request.urlopen(f"http://127.0.0.1:{node.client_port}/metrics").read().decode() for node in cluster.nodes
    ]
    counts = re.findall(r'^grpc_server_started_total{.*"Call".*} (\S+)$', "\n".join(pages), re.MULTILINE)
    return round(sum(map(float, counts)))


def measure(options: argparse.Namespace, work: str, ranks: int, mode: str) -> str:
    def run(ports: list[int], server_use: Callable[[], tuple[float, int]]) -> str:
        """`server_use` returns the CPU seconds and the calls of the members, or of PyTorch's server."""
        command = [options.program, work, str(ranks), mode, *map(str, ports)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
            assert program.stdout is not None
            program.stdout.readline()
            cpu_before, calls_before = server_use()
            figures = program.communicate("\n")[0].split()
        if program.returncode != 0:
            raise SystemExit(f"{' '.join(command)} has failed")
        cpu, calls = server_use()
        seconds, ranks_cpu, agents_cpu = map(float, figures)
        details = f" (CPU: ranks {ranks_cpu:.2f}, agents {agents_cpu:.2f}, servers {cpu - cpu_before:.2f}"
        details += f"; {calls - calls_before:,} calls)" if mode != "server" else ")"
        return f"{seconds:.3g} s" + (details if options.details else "")

    if mode != "server":
        with Cluster(3, binary=options.binary) as cluster:
            return run(
                [node.client_port for node in cluster.nodes],
                lambda: (sum(node.cpu_seconds() for node in cluster.nodes), store_calls(cluster)),
            )
    command = [options.python, "-c", TORCH_SERVER]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout is not None
            return run([int(server.stdout.readline())], lambda: (cpu_seconds(server.pid), 0))
        finally:
            server.kill()


def parse_rows(text: str) -> list[tuple[str, int]]:
    rows = [row.strip().partition(":") for row in text.split(",")]
    if not all(work in WORKS and ranks.isdigit() and int(ranks) > 0 for work, _, ranks in rows):
        raise argparse.ArgumentTypeError("each row is WORK:RANKS, where WORK is one of " + ", ".join(WORKS))
    return [(work, int(ranks)) for work, _, ranks in rows]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=parse_rows, default="gloo:256,gloo:1024,gloo:8192,nccl:8192,nccl:100000")
    parser.add_argument("--all", action="store_true", help="also measure the slow cells")
    parser.add_argument("--details", action="store_true", help="also show CPU seconds and calls to the members")
    parser.add_argument("--python", default=os.environ.get("RALLYPOINT_TORCH_PYTHON"), help="one with PyTorch 2.16")
    parser.add_argument("--binary", help="of the members; default: the release build")
    parser.add_argument("--program", default=str(REPOSITORY / "build/release/tests/groups_bench"))
    options = parser.parse_args()
    options.binary = options.binary or find_release()
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    most = max(ranks for _, ranks in options.rows)
    # A process has two for a rank and two for an agent. A member may get all agents.
    needed = max(min(most, RANKS_PER_PROCESS) * 18 // 8, most // 8) + 100
    if limit < needed:
        parser.error(f"these rows need {needed} file descriptors, and 'ulimit -Hn' is {limit}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))

    if options.python:
        compare_with_torch(options)
    else:
        print("For PyTorch's server, name a Python with PyTorch 2.16 by --python or RALLYPOINT_TORCH_PYTHON.\n")
    print("| work | " + " | ".join(column[0] for column in COLUMNS) + " |\n" + "|---" * (len(COLUMNS) + 1) + "|")
    for work, ranks in options.rows:
        cells = []
        for _, mode, switches, ranks_max, ranks_max_of_all in COLUMNS:
            if work != "gloo":
                wanted = not switches  # the switches are gloo's alone
            else:
                wanted = ranks <= (ranks_max_of_all if options.all else ranks_max)
            wanted &= (mode != "server" or bool(options.python)) and (mode == "agents" or ranks + 100 <= limit)
            variant = "gloo-switches" if work == "gloo" and switches else work
            cells.append(measure(options, variant, ranks, mode) if wanted else "-")
        print(f"| {work}, {ranks:,} ranks | " + " | ".join(cells) + " |", flush=True)


if __name__ == "__main__":
    main()
