"""A cluster of real processes on loopback, for the tests and benchmarks that drive the binary from outside.

The binary is a parameter, so that everything here also runs against Debian's etcd 3.4 (a harness that only ever saw
its own server proves little):

    with Cluster(3, binary=find_binary()) as cluster:
        cluster.leader().kill()

Processes are ended by the handles kept here, never by name. Waiting is always waiting *for* something with a
deadline; what timed out says so by name.
"""
import base64
import functools
import http.client
import json
import mmap
import os
import pathlib
import random
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.parse
from collections.abc import Callable

from certificates import Certificates
from processes import Process, take_unexpected_ends

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
TESTDATA = REPOSITORY / "tests/support/testdata"
UNPACKED_ETCD = REPOSITORY / "build/etcd/usr/bin/etcd"
ETCD = str(UNPACKED_ETCD) if UNPACKED_ETCD.exists() else os.environ.get("RALLY_CONDA_TEST", "/usr") + "/bin/etcd"
START_SECONDS_MAX = 20.0
SANITIZED_SLOWNESS = 4
PORTS_IN_BLOCK = 100


def find_binary():
    """RALLYPOINT_BINARY, or the newest of the usual builds."""
    named = os.environ.get("RALLYPOINT_BINARY")
    if named:
        if not os.access(named, os.X_OK):
            raise SystemExit(f"RALLYPOINT_BINARY={named} is not an executable file")
        return os.path.abspath(named)
    built = [REPOSITORY / "build" / preset / "rallypoint" for preset in ("release", "conda", "dev", ".")]
    built = [path for path in built if path.exists()]
    if not built:
        raise SystemExit("no binary: run `cmake --preset release && cmake --build build/release`, or set RALLYPOINT_BINARY")
    return str(max(built, key=lambda path: path.stat().st_mtime))


def find_release():
    """What measurements are of: RALLYPOINT_BINARY, or the release build, however old."""
    release = REPOSITORY / "build" / "release" / "rallypoint"
    if release.exists():
        os.environ.setdefault("RALLYPOINT_BINARY", str(release))  # agents are looked for beside it
    return find_binary()


def is_etcd(binary):
    return os.path.basename(binary) == "etcd"


def is_static(binary):
    return subprocess.run(["ldd", binary], capture_output=True).returncode != 0


@functools.cache
def slowness():
    """What limits of time are multiplied by: more than 1 if the binary was built with sanitizers."""
    with open(find_binary(), "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
        return SANITIZED_SLOWNESS if content.find(b"Sanitizer: ") >= 0 else 1


def find_c_library():
    """RALLYPOINT_C_LIBRARY, or the one that was built with the binary. Python can't load one with sanitizers: then it is the release's."""
    build = REPOSITORY / "build" / "release" if slowness() > 1 else pathlib.Path(find_binary()).parent
    return os.environ.get("RALLYPOINT_C_LIBRARY") or str(build / "librallypoint_c.so")


def _unused_ports():
    """Ports below the ephemeral range, so that no outgoing connection takes one before its server binds it; none twice, for the
    same reason. Test processes that run at the same time take different blocks: a block is held by a socket in Linux's abstract
    namespace, which ends with its process."""
    blocks = list(range(20000, 32000, PORTS_IN_BLOCK))
    random.shuffle(blocks)
    for block in blocks:
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0rallypoint-test-ports-{block}")
        except OSError:
            claim.close()
            continue
        _claims.append(claim)
        for port in range(block, block + PORTS_IN_BLOCK):
            with socket.socket() as holder:
                try:
                    holder.bind(("127.0.0.1", port))
                except OSError:
                    continue
            yield port
    raise AssertionError("no free ports between 20000 and 32000")


_claims = []
_ports = _unused_ports()


def free_ports(count):
    return [next(_ports) for _ in range(count)]


class WaitTimeout(AssertionError):
    """Something did not happen in time. A busy machine can cause that, so the test gets a second run."""


def wait_for(what, condition, seconds):
    """The first true value of condition(), or WaitTimeout that names what did not come."""
    seconds *= slowness()
    deadline = time.monotonic() + seconds
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline:
            raise WaitTimeout(f"{what}: not within {seconds:g} s")
        time.sleep(0.01)


class Answer:
    """One HTTP answer. `json` is None when the body is not JSON."""

    def __init__(self, status, headers, body):
        self.status, self.headers, self.body = status, headers, body
        try:
            self.json = json.loads(body)
        except ValueError:
            self.json = None

    @property
    def index(self):
        return int(self.headers["X-Etcd-Index"])

    @property
    def value(self):
        return self.json["node"]["value"]

    def __repr__(self):
        return f"{self.status} {self.body[:200]!r}"


def http_connection(host, port, timeout, tls=None):
    """`tls` is an SSLContext, such as Node.tls."""
    if tls:
        return http.client.HTTPSConnection(host, port, timeout=timeout, context=tls)
    return http.client.HTTPConnection(host, port, timeout=timeout)


def request(port, method, path, form=None, query=None, timeout=10.0, host="127.0.0.1", tls=None):
    """One request on a connection of its own. OSError or HTTPException = the outcome is unknown."""
    connection = http_connection(host, port, timeout, tls)
    try:
        headers, body = {}, None
        if query:
            path += "?" + urllib.parse.urlencode(query)
        if form is not None:
            body = urllib.parse.urlencode(form)
            headers["Content-Type"] = "application/x-www-form-urlencoded"
        connection.request(method, path, body=body, headers=headers)
        answer = connection.getresponse()
        return Answer(answer.status, answer.headers, answer.read())
    finally:
        connection.close()


UNKNOWN_OUTCOME = (OSError, http.client.HTTPException)


class Node:
    """One member: its ports, its directory, its process. kill, stop and start may be called in any order."""

    def __init__(self, cluster, number, client_port, peer_port):
        self.cluster = cluster
        self.number = number
        self.name = f"n{number}"
        self.client_port, self.peer_port = client_port, peer_port
        self.tls, self.tls_arguments = None, []  # the SSLContext of requests, and the member's options
        if cluster.certificates:
            cluster.certificates.add_member(self.name)
            self.tls, self.tls_arguments = cluster.certificates.context(), cluster.certificates.member_arguments(self.name)
        scheme = "https" if self.tls else "http"
        self.client_url = f"{scheme}://127.0.0.1:{client_port}"
        self.peer_url = f"{scheme}://127.0.0.1:{peer_port}"
        self.data_dir = cluster.base / self.name
        self.log_path = cluster.base / f"{self.name}.log"
        self.process = None
        self.cluster_state = "new"
        self.more_arguments = []  # of this member alone
        self.removed = False  # from the cluster: no longer in a new member's initial-cluster

    def arguments(self):
        return [self.cluster.binary, "--name", self.name, "--data-dir", str(self.data_dir), "--enable-v2",
                "--listen-client-urls", self.client_url, "--advertise-client-urls", self.client_url,
                "--listen-peer-urls", self.peer_url, "--initial-advertise-peer-urls", self.peer_url,
                "--initial-cluster", self.cluster.initial_cluster(), "--initial-cluster-state", self.cluster_state,
                "--initial-cluster-token", self.cluster.token, *self.tls_arguments, *self.cluster.arguments, *self.more_arguments]

    def start(self, arguments=None, **popen):
        assert not self.alive(), f"{self.name} is running"
        environment = dict(os.environ, **self.cluster.environment)
        if not is_etcd(self.cluster.binary):
            environment.setdefault("RALLYPOINT_EXIT_WITH_PARENT", "1")
        if any(str(word).startswith("--threads") for word in arguments or self.arguments()):
            environment.pop("RALLYPOINT_THREADS", None)  # The runner sets it, and a member refuses two values.
        with open(self.log_path, "ab") as log:
            self.process = Process(arguments or self.arguments(), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment,
                                   is_member=True, **popen)
        return self

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        """kill -9; also of a stopped process."""
        if self.alive():
            self.process.kill()
        if self.process is not None:
            self.process.wait()

    def terminate(self, seconds=10.0):
        """SIGTERM; returns the seconds until the process was gone."""
        started = time.monotonic()
        self.process.terminate()
        self.wait_ended(seconds)
        return time.monotonic() - started

    def wait_ended(self, seconds=10.0):
        """To the millisecond, where Popen.wait() looks at growing intervals."""
        if not hasattr(os, "pidfd_open"):  # conda-forge's Python is built for older kernels.
            self.process.wait(seconds)
        elif self.process.poll() is None:
            process = os.pidfd_open(self.process.pid)
            select.select([process], [], [], seconds)
            os.close(process)
        self.process.wait(0.1)

    def wait_ended_by_itself(self, seconds=10.0):
        """For a member that is expected to stop: any other that does fails the test. Returns its exit status."""
        self.process.may_end = True
        try:
            wait_for(f"{self.name} has ended", lambda: not self.alive(), seconds)
        except WaitTimeout:
            raise AssertionError(f"{self.name} runs instead of stopping:\n{self.log_tail()}") from None
        return self.process.returncode

    def pause(self):
        """Waits for the stop, because the other threads go on while the one that takes the signal waits for the disk."""
        self.process.send_signal(signal.SIGSTOP)
        if self.alive():
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def get(self, path, timeout=5.0, **query):
        return request(self.client_port, "GET", path, query=query, timeout=timeout, tls=self.tls)

    def put(self, key, value, timeout=10.0, **form):
        return request(self.client_port, "PUT", "/v2/keys" + key, form={"value": value, **form}, timeout=timeout, tls=self.tls)

    def read(self, key, timeout=10.0, **query):
        return request(self.client_port, "GET", "/v2/keys" + key, query=query, timeout=timeout, tls=self.tls)

    def healthy(self):
        try:
            answer = self.get("/health", timeout=1.0)
            return answer.status == 200 and str(answer.json.get("health")).lower() == "true"
        except (*UNKNOWN_OUTCOME, AttributeError):
            return False

    def wait_healthy(self, seconds=START_SECONDS_MAX):
        def condition():
            if self.process is not None and self.process.poll() is not None:
                raise AssertionError(f"{self.name} exited with {self.process.returncode}:\n{self.log_tail()}")
            return self.healthy()
        wait_for(f"{self.name} healthy", condition, seconds)
        return self

    def wait_version_raised(self):
        """A new cluster is healthy a moment before it leaves version 1. It stays there if a member is stopped in that moment."""
        line = b"\nrallypoint_cluster_version 1\n"
        wait_for(f"{self.name} has left cluster version 1", lambda: line not in self.get("/metrics").body, START_SECONDS_MAX)

    def is_leader(self):
        try:
            answer = self.get("/v2/stats/self", timeout=0.5)
            return answer.status == 200 and answer.json.get("state") == "StateLeader"
        except (*UNKNOWN_OUTCOME, AttributeError):
            return False

    def cpu_seconds(self):
        """User and system time of the process so far, ended threads included, in nanosecond steps."""
        return time.clock_gettime((~self.process.pid << 3) | 2)  # Linux: CPUCLOCK_SCHED of a process

    def wait_logged(self, text, seconds=START_SECONDS_MAX):
        wait_for(f"{self.name} logs {text!r}", lambda: text in self.log_path.read_text(errors="replace"), seconds)

    def log_tail(self, lines=15):
        try:
            return "\n".join(self.log_path.read_text(errors="replace").splitlines()[-lines:])
        except FileNotFoundError:
            return "(no log)"

    def __repr__(self):
        return self.name


class Cluster:
    def __init__(self, size=3, binary=None, arguments=(), environment=None, directory=None, keep=False, tls=False):
        """With `tls`, clients and peers use mutual TLS, and the requests of a Node have the certificate of root."""
        self.binary = binary or find_binary()
        self.arguments, self.environment = list(arguments), dict(environment or {})
        self.base = pathlib.Path(directory or tempfile.mkdtemp(prefix="rallypoint-test-"))
        self.keep = keep or bool(os.environ.get("RALLYPOINT_KEEP_DATA"))
        self.token = base64.b16encode(os.urandom(6)).decode()
        self.certificates = Certificates(self.binary, self.base / "certs") if tls else None
        ports = free_ports(2 * size)
        self.nodes = [Node(self, number, ports[2 * number - 2], ports[2 * number - 1]) for number in range(1, size + 1)]

    def initial_cluster(self):
        return ",".join(f"{node.name}={node.peer_url}" for node in self.nodes if not node.removed)

    def prepare_node(self):
        """One node more, not started: for a member that is added later. Its start says `existing`."""
        client_port, peer_port = free_ports(2)
        node = Node(self, len(self.nodes) + 1, client_port, peer_port)
        node.cluster_state = "existing"
        self.nodes.append(node)
        return node

    def start(self):
        is_new = not any(node.data_dir.exists() for node in self.nodes)
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            node.wait_healthy()
        if is_new and not is_etcd(self.binary):
            for node in self.nodes:
                node.wait_version_raised()
        return self

    def stop(self):
        for node in self.nodes:
            if node.alive():
                node.resume()
                node.kill()
        if not self.keep:
            shutil.rmtree(self.base, ignore_errors=True)

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.stop()
            raise

    def __exit__(self, kind, error, trace):
        if kind is not None:
            for node in self.nodes:
                print(f"--- {node.name}, last lines of its log:\n{node.log_tail()}")
        self.stop()
        if kind is None and (ends := take_unexpected_ends()):
            raise AssertionError("\n\n".join(ends))

    def leader(self, seconds=15.0):
        return wait_for("a leader", lambda: next((n for n in self.nodes if n.alive() and n.is_leader()), None), seconds)

    def go_away(self, seconds):
        """kill -9 of all members; they are started again after so long."""
        for node in self.nodes:
            node.kill()
        time.sleep(seconds)
        for node in self.nodes:
            node.start()

    def followers(self):
        leader = self.leader()
        return [node for node in self.nodes if node is not leader]

    def others(self, node):
        return [other for other in self.nodes if other is not node]

    def node_with_port(self, port):
        return next(node for node in self.nodes if node.client_port == port)

    def node_in_use(self, seconds=20.0):
        """The live member with most established client connections (of any process on this machine)."""
        def busiest():
            counts = established_connections()
            used = [node for node in self.nodes if node.alive() and counts.get(node.client_port)]
            return max(used, key=lambda node: counts[node.client_port], default=None)
        return wait_for("a member with client connections", busiest, seconds)


MakeCluster = Callable[..., Cluster]  # The type of the fixture make_cluster.


def start_as(node: Node, binary: str) -> Node:
    """Starts the member with another binary than that of its cluster."""
    return node.start([binary, *node.arguments()[1:]])


def established_connections():
    """Remote port -> number of established TCP connections to it."""
    counts = {}
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with open(table) as rows:
            next(rows)
            for row in rows:
                fields = row.split()
                if fields[3] == "01":
                    port = int(fields[2].rsplit(":", 1)[1], 16)
                    counts[port] = counts.get(port, 0) + 1
    return counts


NEWEST_VERSION = 9


def wait_for_newest_version(node):
    """A new cluster raises its version just after its start."""
    line = f"\nrallypoint_cluster_version {NEWEST_VERSION}\n".encode()
    wait_for("the newest cluster version", lambda: line in node.get("/metrics").body, 60)
