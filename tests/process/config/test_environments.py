"""The binary on other distributions, in containers, under systemd, with slow DNS and with blocked output.

RALLYPOINT_TEST_ROOTS may list directories with other distributions' libraries, separated by colons.
"""

import ctypes
import errno
import fcntl
import os
import platform
import re
import resource
import shutil
import socket
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from blob_files import has_switched_to_compression
from cluster import MakeCluster, Node, is_static, slowness, wait_for
from containers import NameServer, Root

NAME_SERVICES = {
    "ubuntu": "files mdns4_minimal [NOTFOUND=return] dns mymachines",
    "fedora": "myhostname files resolve [!UNAVAIL=return] dns",
    "arch": "mymachines resolve [!UNAVAIL=return] files myhostname dns",
}
OTHER_ROOTS = [path for path in os.environ.get("RALLYPOINT_TEST_ROOTS", "").split(":") if path]


def run(command: list[str], **options: Any) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, timeout=20, check=False, **options)


@pytest.fixture
def namespaces() -> None:
    if run(["unshare", "--mount", "--pid", "--fork", "true"]).returncode != 0:
        pytest.skip("namespaces need root")


@pytest.fixture
def dns(namespaces: None) -> Iterator[NameServer]:
    server = NameServer()
    yield server
    server.close()


@pytest.fixture
def root(request: pytest.FixtureRequest, tmp_path: Path, binary: str, dns: NameServer) -> Root:
    if not is_static(binary):
        pytest.skip("only a static binary runs in an empty root")
    if libraries := getattr(request, "param", None):
        shutil.copytree(libraries, tmp_path / "root", symlinks=True)
    made = Root(tmp_path / "root", binary)
    # An unanswered lookup lasts longer than any wait of these tests.
    made.write("etc/resolv.conf", f"nameserver {dns.address}\noptions timeout:30 attempts:5\n")
    return made


def start_in(root: Root, node: Node, *arguments: str) -> Node:
    return node.start(root.command(*node.arguments()[1:], f"--data-dir=/data/{node.name}", *arguments))


def add_crashing_name_services(root: Root) -> None:
    """These modules crash when they are loaded, like those of another C library."""
    (root.path / "lib").mkdir()
    source = "__attribute__((constructor)) void crash(void) { __builtin_trap(); }"
    run(["gcc", "-xc", "-", "-shared", "-nostdlib", "-o", f"{root.path}/lib/crash.so"], input=source).check_returncode()
    for module in ("mdns4_minimal", "myhostname", "mymachines", "resolve"):
        (root.path / f"lib/libnss_{module}.so.2").symlink_to("crash.so")


@pytest.mark.parametrize("root", [None, *OTHER_ROOTS], indirect=True)
@pytest.mark.parametrize("distribution", NAME_SERVICES)
def test_names_come_from_the_hosts_file_and_dns_only(
    make_cluster: MakeCluster, root: Root, dns: NameServer, distribution: str
) -> None:
    if not (root.path / "lib").exists():
        add_crashing_name_services(root)
    root.write("etc/nsswitch.conf", f"hosts: {NAME_SERVICES[distribution]}\n")
    root.write("etc/hosts", "127.0.0.1 in-file\n")
    dns.delays["in-dns"] = 0
    nodes = make_cluster(2, start=False).nodes
    for node, host in zip(nodes, ("in-file", "in-dns")):
        node.peer_url, node.client_url = f"http://{host}:{node.peer_port}", f"http://{host}:{node.client_port}"
    for node in nodes:
        start_in(root, node)
    for node in reversed(nodes):
        node.wait_healthy()
        assert run(root.command("--endpoints", node.client_url, "put", "k", "v")).stdout == "OK\n"


def test_a_user_without_an_account_works_on_an_empty_read_only_root(make_cluster: MakeCluster, root: Root) -> None:
    node = make_cluster(1, start=False).nodes[0]
    assert "Read-only file system" in run(root.command(*node.arguments()[1:], "--data-dir=/elsewhere")).stderr
    start_in(root, node).wait_healthy().put("/k", "kept")
    for command in ("snapshot save /data/saved", "snapshot restore /data/saved --data-dir /data/restored"):
        done = run(root.command(f"--endpoints=localhost:{node.client_port}", *command.split()))
        assert done.returncode == 0, done.stderr
    node.terminate()
    assert start_in(root, node, "--data-dir=/data/restored").wait_healthy().read("/k").value == "kept"


def test_an_unanswered_name_delays_no_start_no_other_name_and_no_exit(
    make_cluster: MakeCluster, root: Root, dns: NameServer
) -> None:
    dns.delays["quick"] = 0
    nodes = make_cluster(2, start=False).nodes
    urls = {node: [f"http://{host}:{node.peer_port}" for host in ("dead", "quick")] for node in nodes}
    members = ",".join(f"{node.name}={url}" for node in nodes for url in urls[node])
    for node in nodes:
        start_in(root, node, "--initial-cluster", members, "--initial-advertise-peer-urls", ",".join(urls[node]))
    port = nodes[0].wait_healthy().client_port
    assert "dead" in dns.asked
    assert run(root.command(f"--endpoints=dead:{port},quick:{port}", "put", "k", "v")).stdout == "OK\n"
    assert run(root.command(f"--endpoints=dead:{port}", "--command-timeout=200ms", "get", "k")).returncode == 1
    nodes[0].terminate()


def test_a_member_joins_although_dns_is_slower_than_its_timeouts(
    make_cluster: MakeCluster, root: Root, dns: NameServer
) -> None:
    dns.delays["slow"] = 1.1
    cluster = make_cluster(1, start=False)
    first = cluster.nodes[0]
    listen_url, first.peer_url = first.peer_url, f"http://slow:{first.peer_port}"
    start_in(root, first, "--listen-peer-urls", listen_url).wait_healthy()
    second = cluster.prepare_node()
    add = [cluster.binary, "--endpoints", first.client_url, "member", "add", "n2", "--peer-urls", second.peer_url]
    run(add).check_returncode()
    start_in(root, second).wait_healthy()


@pytest.mark.parametrize("prefix", ["", "@"])
def test_systemd_hears_of_start_and_stop(make_cluster: MakeCluster, prefix: str) -> None:
    cluster = make_cluster(3, start=False)
    address = cluster.environment["NOTIFY_SOCKET"] = f"{prefix}{cluster.base}/notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(re.sub("^@", "\0", address))
        systemd.settimeout(20)
        node = cluster.nodes[0].start()
        assert systemd.recv(100) == b"READY=1"
        assert node.get("/version").status == 200
        node.terminate()
        assert systemd.recv(100) == b"STOPPING=1"


def test_the_parent_may_be_pid_1(make_cluster: MakeCluster, namespaces: None) -> None:
    node = make_cluster(1, start=False).nodes[0]
    node.start(["unshare", "--pid", "--kill-child", "sh", "-c", '"$@"; exit', "sh", *node.arguments()]).wait_healthy()


def test_pid_1_is_not_taken_for_a_parent_that_has_ended(make_cluster: MakeCluster, namespaces: None) -> None:
    node = make_cluster(1, start=False).nodes[0]
    parent = '(while kill -0 $$; do sleep 0.01; done; RALLYPOINT_EXIT_WITH_PARENT=1 exec "$@") &'
    init = ["unshare", "--pid", "--kill-child", "sh", "-c", 'setsid "$@" | cat', "sh"]
    assert "has ended already" in run([*init, "sh", "-c", parent, "sh", *node.arguments()]).stderr


def test_the_cpu_affinity_limits_the_cores(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, start=False).nodes[0]
    node.start(["taskset", "-c", str(min(os.sched_getaffinity(0))), *node.arguments()]).wait_healthy()
    wait_for("one core in the log", lambda: " cores=1\n" in node.log_path.read_text(), 10)


def test_lines_for_a_full_pipe_are_dropped_and_counted(make_cluster: MakeCluster, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    with open(tmp_path / "pipe", "r+b", buffering=0) as pipe:
        size = pipe.write(bytes(fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ)))
        first, second = make_cluster(2, start=False).nodes
        first.start(["sh", "-c", 'exec "$@" >"$0"', pipe.name, *first.arguments(), "--log-outputs=stdout,stderr"])
        second.start([*second.arguments(), "--log-level=error"])
        assert first.wait_healthy().put("/k", "v").status == 201
        dropped = re.compile(rb"^rallypoint_log_lines_dropped_total [1-9]", re.MULTILINE)
        wait_for("dropped lines are counted", lambda: dropped.search(first.get("/metrics").body), 10)
        assert second.log_path.read_text() == ""
        pipe.read(size)
        second.kill()
        wait_for("the transport logs to stderr", lambda: "broke, dialling again" in first.log_path.read_text(), 10)
        assert re.match(rb'\S+Z warning "log lines were dropped.* node=n1 .*count=\d+\n', pipe.read(size))


def make_flock_fail() -> None:
    """Makes flock() fail in this process as on NFS without a lock service (seccomp(2))."""
    load, jump_if_equal, leave = 0x20, 0x15, 0x06
    fail, allow = 0x50000 | errno.ENOLCK, 0x7FFF0000
    set_no_new_privileges, set_seccomp, filter_mode = 38, 22, 2
    flock = {"x86_64": 73, "aarch64": 32}[platform.machine()]
    steps = [(load, 0, 0, 0), (jump_if_equal, 0, 1, flock), (leave, 0, 0, fail), (leave, 0, 0, allow)]
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    prctl = ctypes.CDLL(None).prctl
    assert prctl(set_no_new_privileges, 1, 0, 0, 0) == 0
    assert prctl(set_seccomp, filter_mode, struct.pack("HP", len(steps), ctypes.addressof(program))) == 0


def test_a_failed_lock_is_reported_with_its_reason(make_cluster: MakeCluster) -> None:
    done = run(make_cluster(1, start=False).nodes[0].arguments(), preexec_fn=make_flock_fail)
    assert done.returncode == 1
    assert "No locks available" in done.stderr and "in use" not in done.stderr


def test_two_peer_ports_pause_while_descriptors_are_exhausted(make_cluster: MakeCluster) -> None:
    if slowness() > 1:
        pytest.skip("the sanitizers need descriptors themselves")
    node = make_cluster(1, start=False).nodes[0]
    addresses = [(host, node.peer_port) for host in ("127.0.0.1", "127.0.0.2")]
    node.more_arguments = ["--listen-peer-urls", ",".join(f"http://{host}:{port}" for host, port in addresses)]
    node.start().wait_healthy()
    wait_for("the switch to compression", lambda: has_switched_to_compression(node.data_dir), 30)
    limits = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
    with socket.create_connection(addresses[0]), socket.create_connection(addresses[1]):
        # The member reports its attempts once a second. With pauses, each port makes ten.
        report = wait_for("a report", lambda: re.search(r"and (\d+) more like this", node.log_path.read_text()), 20)
        assert int(report[1]) < 100
