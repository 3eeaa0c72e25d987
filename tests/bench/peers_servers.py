"""The servers that peers.py compares. Each runs on loopback, and syncs a write before it answers."""

import contextlib
import json
import os
import pathlib
import select
import socket
import subprocess
import sys
import time
from typing import Self

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import ETCD, REPOSITORY, UNKNOWN_OUTCOME, Cluster, find_release, free_ports, wait_for
from processes import Process
from torch_job import kill_with_workers, stock_backend_environment

UNPACKED = REPOSITORY / "build" / "peers" / "usr"
BUILT_IN = {
    "etcd": ETCD,
    "etcd-v2": ETCD,
    "redis": UNPACKED / "bin" / "redis-server",
    "zookeeper": UNPACKED / "share" / "java" / "zookeeper.jar",
}
START_SECONDS_MAX = 120
WORKER = """import pathlib, sys, time, torch.distributed as distributed
distributed.init_process_group("gloo")
pathlib.Path(sys.argv[1], f"rank{distributed.get_rank()}").write_text(str(time.monotonic()))
time.sleep(600)
"""


def ask(port: int, request: bytes) -> bytes:
    """Returns the start of the answer, or nothing if the server does not answer yet."""
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 2) as connection:
        connection.sendall(request)
        return connection.recv(4096)
    return b""


class Server:
    """Each `with` block has a fresh cluster."""

    kind, protocol, members = "rallypoint", "v3", 3

    def __init__(self, name: str, binary: str, program: str) -> None:
        self.name, self.binary, self.program = name, binary, program
        self.keys = 0

    def __enter__(self) -> Self:
        self.cluster = Cluster(self.members, self.binary)
        self.nodes, self.keys = self.cluster.nodes, 0
        try:
            self.start()
        except BaseException:
            self.cluster.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.cluster.stop()

    def version(self) -> str:
        return "Rallypoint " + subprocess.check_output([self.binary, "--version"], text=True).split()[-1]

    def command(self, node) -> list[str]:
        threads = [f"--threads={self.name.removeprefix('threads-')}"] if self.name.startswith("threads-") else []
        return [*node.arguments(), f"--quota-backend-bytes={16 << 30}", *threads]

    def start(self) -> None:
        for node in self.nodes:
            node.start(self.command(node))

    def is_leader(self, node) -> bool:
        return node.is_leader()

    def leader(self):
        def find():
            for node in self.nodes:
                if not node.alive():
                    raise RuntimeError(f"a member has ended:\n{node.log_tail()}")
            return next(filter(self.is_leader, self.nodes), None) or time.sleep(0.05)

        return wait_for("a leader", find, START_SECONDS_MAX)

    def run(self, *arguments: object) -> dict:
        """Runs the load against the leader, and returns its figures."""
        leader = self.leader()
        pids = ",".join(str(node.process.pid) for node in [leader, *self.cluster.others(leader)])
        work, *rest = map(str, arguments)
        target = ["--protocol", self.protocol, "--endpoints", f"127.0.0.1:{leader.client_port}", "--pids", pids]
        done = subprocess.run([self.program, work, *target, *rest], capture_output=True, text=True, check=False)
        figures = json.loads(done.stdout.removeprefix("FIGURES ")) if done.returncode == 0 else {}
        if figures.get("failures") or not figures.get("count"):
            raise RuntimeError(f"{work} failed: {done.stderr.strip() or 'no call has ended'}")
        return figures

    def cpu_seconds(self) -> float:
        return sum(node.cpu_seconds() for node in self.nodes)

    def counters(self, file: str, name: str) -> list[int]:
        return [counter(f"/proc/{node.process.pid}/{file}", name) for node in self.nodes]

    def settle(self, seconds: float = 3) -> None:
        """Waits until background work has ended, so that it does not slow the next server's run."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            before = self.cpu_seconds()
            time.sleep(0.11)  # etcd commits its backend every 0.1 s.
            if self.cpu_seconds() - before < 0.015:
                return

    def time_restart(self) -> float:
        """Returns the seconds from kill -9 of all members to the first acknowledged write."""
        body = b'{"key": "YQ==", "value": "YQ=="}'
        request = b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
        began = time.monotonic()
        for node in self.nodes:
            node.process.kill()
        for node in self.nodes:
            node.process.wait()
        self.start()
        # A member without a leader may hold or drop a write, so the tries overlap.
        tries: list[socket.socket] = []
        turn = 0
        try:
            while (waited := time.monotonic() - began) < START_SECONDS_MAX and all(n.alive() for n in self.nodes):
                turn += 1
                with contextlib.suppress(OSError):
                    port = self.nodes[turn % self.members].client_port
                    tries.append(socket.create_connection(("127.0.0.1", port), 0.05))
                    tries[-1].sendall(request)
                for connection in select.select(tries, [], [], max(0.01, waited / 50))[0]:
                    tries.remove(connection)
                    with connection, contextlib.suppress(OSError):
                        if connection.recv(4096).startswith(b"HTTP/1.1 200"):
                            return time.monotonic() - began
        finally:
            for connection in tries:
                connection.close()
        raise RuntimeError("no write succeeded after the restart")

    def time_torchrun(self) -> float:
        """Returns the seconds from the start of two unmodified agents until their workers have a process group."""
        folder = self.cluster.base / f"run{time.monotonic_ns()}"
        folder.mkdir()
        (folder / "worker.py").write_text(WORKER)
        # PyTorch 1.13 on Python 3.11 fails on the defaults of -r and -t.
        command = [
            sys.executable,
            *["-m", "torch.distributed.run", "--nnodes=2", "-r", "1", "-t", "1", "--rdzv_backend=etcd-v2"],
        ]
        command += [f"--rdzv_endpoint=127.0.0.1:{self.leader().client_port}", f"--rdzv_id={folder.name}"]
        command += [f"--log_dir={folder}", str(folder / "worker.py"), str(folder)]
        environment = dict(os.environ, OMP_NUM_THREADS="1", GLOO_SOCKET_IFNAME="lo", **stock_backend_environment())

        def end_time() -> float | None:
            if any(agent.poll() is not None for agent in agents):
                raise RuntimeError("torchrun has ended: " + (folder / "log").read_text()[-500:])
            times = [float(text) for path in folder.glob("rank*") if (text := path.read_text())]
            return max(times) if len(times) == len(agents) else None

        began = time.monotonic()
        with open(folder / "log", "wb") as log:
            agents = [Process(command, stdout=log, stderr=log, env=environment, start_new_session=True) for _ in "ab"]
        try:
            return wait_for("the process group", end_time, 60) - began
        finally:
            for agent in agents:
                kill_with_workers(agent)


class Etcd(Server):
    kind = "etcd"

    def version(self) -> str:
        return subprocess.check_output([self.binary, "--version"], text=True).splitlines()[0].replace(" Version:", "")

    def command(self, node) -> list[str]:
        # With the default count of 3.4, the log of the large data sets would not fit into memory.
        command = [*super().command(node), "--snapshot-count=10000"]
        return [part for part in command if part != "--enable-v2" or self.name == "etcd-v2"]

    def is_leader(self, node) -> bool:
        with contextlib.suppress(*UNKNOWN_OUTCOME):
            return b"\netcd_server_is_leader 1\n" in node.get("/metrics").body
        return False


class Redis(Server):
    kind, protocol, members = "redis", "redis", 1

    def launcher(self) -> list[str]:
        libraries = ":".join(map(str, UNPACKED.glob("lib/*-linux-*")))
        return ["env", f"LD_LIBRARY_PATH={libraries}", self.binary]

    def version(self) -> str:
        return (
            subprocess.check_output([*self.launcher(), "--version"], text=True)
            .partition(" sha=")[0]
            .replace("server v=", "")
        )

    def command(self, node) -> list[str]:
        # A rewrite of the log would run in a child process, whose CPU time is not measured.
        options = [
            "--bind",
            "127.0.0.1",
            "--appendonly",
            "yes",
            "--appendfsync",
            "always",
            "--auto-aof-rewrite-percentage",
            "0",
        ]
        return [*self.launcher(), *options, "--save", "", "--port", str(node.client_port), "--dir", self.cluster.base]

    def is_leader(self, node) -> bool:
        return ask(node.client_port, b"PING\r\n").startswith(b"+PONG")


class ZooKeeper(Server):
    kind = protocol = "zookeeper"

    def version(self) -> str:
        return max(
            (
                path.stem.replace("zookeeper-", "ZooKeeper ")
                for path in pathlib.Path(self.binary).parent.glob("zookeeper-[0-9]*.jar")
            ),
            default="",
        )

    def command(self, node) -> list[str]:
        names = "zookeeper zookeeper-jute slf4j-api slf4j-simple metrics-core snappy-java commons-io"
        names += " netty-handler netty-common netty-buffer netty-transport"
        jars = ":".join(str(pathlib.Path(self.binary).with_name(f"{name}.jar")) for name in names.split())
        java = ["java", "-Xmx1g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", jars]
        return [*java, "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(node.data_dir / "zoo.cfg")]

    def start(self) -> None:
        common = ["tickTime=2000", "initLimit=10", "syncLimit=5", "maxClientCnxns=0", "admin.enableServer=false"]
        common += [f"server.{node.number}=127.0.0.1:{node.peer_port}:{free_ports(1)[0]}" for node in self.nodes]
        for node in self.nodes:
            node.data_dir.mkdir(exist_ok=True)
            (node.data_dir / "myid").write_text(str(node.number))
            own = [f"dataDir={node.data_dir}", "clientPortAddress=127.0.0.1", f"clientPort={node.client_port}"]
            (node.data_dir / "zoo.cfg").write_text("\n".join(common + own))
        super().start()

    def is_leader(self, node) -> bool:
        return b"Mode: leader" in ask(node.client_port, b"srvr")


def counter(path: str, name: str) -> int:
    """Reads a line such as "name: 12" of a file in /proc."""
    return int(pathlib.Path(path).read_text().split(f"\n{name}:")[1].split()[0])


def make_server(text: str, program: str) -> Server:
    """`text` is NAME or NAME=BINARY. The binary's file name tells the kind of server."""
    name, _, binary = text.partition("=")
    if not binary:
        binary = find_release() if name == "rallypoint" or name.startswith("threads-") else BUILT_IN.get(name, "")
    if not os.path.isfile(binary):
        raise SystemExit(f"peer {text} has no binary; write NAME=BINARY, or let `tests/bench/run peers` fetch it")
    kinds = {"etcd": Etcd, "redis": Redis, "valkey": Redis, "zookeeper": ZooKeeper}
    kind = next((kind for start, kind in kinds.items() if os.path.basename(binary).startswith(start)), Server)
    return kind(name, os.path.abspath(binary), program)
