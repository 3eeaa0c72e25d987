"""Open files: a parent that closes stdout, and more clients than the process may have descriptors. Neither may touch the data."""

import itertools
import os
import resource
import socket
import subprocess

import pytest
from cluster import established_connections, wait_for
from v3 import V3

pytestmark = pytest.mark.usefixtures("only_own")

CLOSED = [numbers for count in (1, 2, 3) for numbers in itertools.combinations(range(3), count)]


def closing(numbers, command):
    """The command, started as `ssh host "command >&-"` and old init scripts do."""
    return ["bash", "-c", 'exec "$@" ' + " ".join(f"{number}>&-" for number in numbers), "start", *command]


@pytest.mark.parametrize("numbers", CLOSED, ids=str)
def test_output_is_never_written_into_the_data(make_cluster, tmp_path, numbers):
    cluster = make_cluster(1, "--log-level", "debug", "--log-outputs", f"stderr,stdout,{tmp_path / 'log'}", start=False)
    node = cluster.nodes[0]
    node.start(closing(numbers, node.arguments())).wait_healthy()
    files = {number: os.readlink(f"/proc/{node.process.pid}/fd/{number}") for number in numbers}
    assert set(files.values()) == {"/dev/null"}, files
    for number in range(20):
        V3(node).put(f"k{number}", "kept")
    wait_for("the log in the file that was asked for", lambda: "ready to serve" in (tmp_path / "log").read_text(), 20)
    node.terminate()
    node.start().wait_healthy()
    assert [V3(node).get(f"k{number}") for number in range(20)] == ["kept"] * 20


def test_a_port_that_is_bound_early_survives_closed_descriptors(make_cluster):
    """PyTorch's spelling of the URL is listened on by the first instructions, which get the lowest descriptors."""
    cluster = make_cluster(1, start=False)
    node = cluster.nodes[0]
    arguments = [argument.replace("http://127.0.0.1", "http://localhost") for argument in node.arguments()]
    node.start(closing((0, 1, 2), arguments)).wait_healthy()
    assert node.put("/served", "yes").status == 201


def test_client_commands_write_no_output_into_their_files(make_cluster, binary):
    """Progress of `snapshot save`, for example, into the snapshot."""
    node = make_cluster(1).nodes[0]
    client = subprocess.Popen(closing((0, 1, 2), [binary, "watch", "key", "--endpoints", node.client_url]))
    try:
        wait_for("the client's connection", lambda: established_connections().get(node.client_port), 10)
        assert {os.readlink(f"/proc/{client.pid}/fd/{number}") for number in range(3)} == {"/dev/null"}
    finally:
        client.kill()
        client.wait()


FILES = 300


def limit_files():
    resource.setrlimit(resource.RLIMIT_NOFILE, (FILES // 2, FILES))


def test_idle_clients_do_not_take_the_descriptors_that_the_data_needs(make_cluster, figure):
    cluster = make_cluster(1, start=False)
    node = cluster.nodes[0]
    node.start(preexec_fn=limit_files).wait_healthy()
    first = socket.create_connection(("127.0.0.1", node.client_port), timeout=10)
    idle = [socket.create_connection(("127.0.0.1", node.client_port), timeout=10) for _ in range(FILES - 10)]
    body = b"value=" + b"x" * 60000
    for number in range(1000):  # 60 MB: the engine writes several files, and merges them
        first.sendall(
            b"PUT /v2/keys/k%d HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: %d\r\n\r\n%s"
            % (number, len(body), body)
        )
        answer = b""
        while not answer.endswith(b"}\n"):
            received = first.recv(1 << 20)
            assert received, f"write {number}: the connection was closed\n{node.log_tail()}"
            answer += received
        assert answer.startswith(b"HTTP/1.1 201"), answer[:200]
    refused = 0
    for connection in idle:
        connection.setblocking(False)
        try:
            refused += connection.recv(1000).startswith(b"HTTP/1.1 503")
        except BlockingIOError:
            pass
    figure(
        f"{FILES} descriptors: {len(idle) - refused} clients were taken, {refused} refused, {len(os.listdir(f'/proc/{node.process.pid}/fd'))} open"
    )
    assert FILES // 4 < len(idle) - refused < FILES - 50  # With --threads 8, the loops take about 25 more.
    log = node.log_path.read_text()
    assert log.count("too many client connections") == 1 and "ulimit -n" in log, node.log_tail()
    for connection in idle:
        connection.close()
    wait_for("a new client is served", node.healthy, 10)


@pytest.mark.slow
def test_a_member_starts_with_few_descriptors(make_cluster):
    # Each loop with a thread of its own needs descriptors too. 128 are too few for 8 threads and these idle peers.
    cluster = make_cluster(3, start=False, environment={"RALLYPOINT_THREADS": "4"})
    for node in cluster.nodes:
        node.start(preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (128, 128)))
    for node in cluster.nodes:
        node.wait_healthy()
    held = [
        socket.create_connection(("127.0.0.1", node.peer_port), timeout=10)
        for node in cluster.nodes
        for _ in range(100)
    ]
    for number in range(300):
        assert cluster.nodes[number % 3].put(f"/k{number}", "x" * 60000, timeout=20).status == 201
    for connection in held:
        connection.close()


def test_the_soft_limit_is_raised(make_cluster):
    cluster = make_cluster(1, start=False)
    node = cluster.nodes[0]
    node.start(preexec_fn=limit_files).wait_healthy()
    assert resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE) == (FILES, FILES)
