"""Members behind a real HAProxy, and what our clients make of its error pages."""

import contextlib
import json
import os
import pathlib
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from auth_clients import Http
from cluster import find_c_library, free_ports, wait_for
from command_line import Cli
from http2_client import Http2Client

TOP = pathlib.Path(__file__).resolve().parents[2]
DEFAULTS = "defaults\n mode http\n timeout connect 20s\n timeout client 1h\n timeout server 1h\n"
StartProxy = Callable[..., list[int]]


def accepts(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 5):
        return True
    return False


@pytest.fixture
def haproxy(tmp_path: pathlib.Path) -> Iterator[StartProxy]:
    """Starts one proxy, and returns a port for each section. A section begins with the options of its `bind`."""
    root = TOP / "build" / "haproxy"
    assert root.exists(), "run: tests/support/unpack-packages unpack-proxies haproxy"
    libraries = ":".join(map(str, root.glob("usr/lib/*-linux-gnu")))
    started: list[subprocess.Popen[bytes]] = []

    def start(*sections: str) -> list[int]:
        ports: list[int] = free_ports(len(sections))
        text = "".join(f"listen p{port}\n bind 127.0.0.1:{port} {s}\n" for port, s in zip(ports, sections, strict=True))
        (tmp_path / "haproxy.cfg").write_text("global\n maxconn 100\n nbthread 1\n" + DEFAULTS + text)
        command = [root / "usr/sbin/haproxy", "-db", "-f", tmp_path / "haproxy.cfg"]
        started.append(subprocess.Popen(command, env={"LD_LIBRARY_PATH": libraries}))
        wait_for("HAProxy", lambda: started[-1].poll() is not None or all(map(accepts, ports)), 30)
        assert started[-1].poll() is None
        return ports

    yield start
    for process in started:
        process.kill()
        process.wait()


@pytest.mark.parametrize("backend", ["proto h2", "ssl alpn h2,http/1.1 check-alpn h2"])
def test_one_backend_serves_grpc_pages_and_streams(
    make_cluster: Any, haproxy: StartProxy, binary: str, tmp_path: pathlib.Path, backend: str
) -> None:
    cluster = make_cluster(1, tls=backend.startswith("ssl"))
    if certificates := cluster.certificates:
        both = tmp_path / "proxy.pem"
        both.write_text("".join(pathlib.Path(path).read_text() for path in certificates.pair()))
        backend += f" ca-file {certificates.ca} crt {both}"
    server = f"server a 127.0.0.1:{cluster.nodes[0].client_port} {backend} check inter 200ms fall 1000"
    port, stats = haproxy(f"\n option httpchk GET /health\n {server}", "\n stats enable\n stats uri /")
    wait_for("a health check", lambda: b"L7OK" in Http(stats).start("GET", "/;csv").read(), 30)

    watch = Http(port).start("POST", "/v3/watch", {"create_request": {"key": "aw=="}})
    assert json.loads(watch.readline())["result"]["created"]
    poll = Http(port).start("GET", "/v2/keys/w?wait=true")
    Cli(binary, f"127.0.0.1:{port}").ok("put", "k", "v", "--command-timeout=30s")
    assert json.loads(watch.readline())["result"]["events"][0]["kv"]["value"] == "dg=="
    assert Cli("etcdctl", f"127.0.0.1:{port}").ok("get", "k", "--command-timeout=30s", "--dial-timeout=30s") == "k\nv\n"
    client = Http2Client(port)
    assert client.ask("PUT", "/v2/keys/w?value=new").status == 201
    assert json.loads(poll.read())["node"]["value"] == "new"
    for path in ("/health", "/metrics", "/console/", "/v2/members"):
        assert client.ask("GET", path).status == Http(port).start("GET", path).status == 200


def page(status: int) -> str:
    return f'\n http-request return status {status} content-type text/html string "<html>No members here</html>"'


def test_clients_name_the_status_of_a_page(haproxy: StartProxy, binary: str) -> None:
    ports = haproxy("", page(404), page(200), "proto h1")
    environment = dict(os.environ, PYTHONPATH=str(TOP / "client/python"), RALLYPOINT_C_LIBRARY=find_c_library())
    for port, status in zip(ports, ("503", "404", "200", ""), strict=True):
        # Under load, the time may end before the first answer.
        cli = Cli(binary, f"127.0.0.1:{port}", ETCDCTL_COMMAND_TIMEOUT="1s")
        wait_for("the status", lambda: f"HTTP status {status}" in cli("put", "k", "v")[2], 20)  # noqa: B023
    program = f"import rallypoint; rallypoint.Client('127.0.0.1:{ports[0]}', timeout=1).get('k')"

    def python_errors() -> bytes:
        return subprocess.run([sys.executable, "-c", program], env=environment, capture_output=True, check=False).stderr

    wait_for("the status in Python", lambda: b"HTTP status 503" in python_errors(), 20)


def test_clients_go_on_to_an_endpoint_that_works(make_cluster: Any, haproxy: StartProxy, binary: str) -> None:
    ports = [*haproxy("", page(500), page(403), page(404), page(302), "proto h1"), make_cluster(1).nodes[0].client_port]
    cli = Cli(binary, ",".join(f"127.0.0.1:{port}" for port in ports), ETCDCTL_COMMAND_TIMEOUT="25s")
    for _ in range(5):  # Each client begins at a random endpoint.
        cli.ok("put", "k", "v")
    assert json.loads(cli.ok("get", "k", "-w", "json"))["kvs"][0]["version"] == 5


def test_a_refusal_of_all_endpoints_is_final(haproxy: StartProxy, binary: str) -> None:
    cli = Cli(binary, ",".join(f"127.0.0.1:{port}" for port in haproxy(page(404), page(404))))
    code, _, errors = cli("get", "k", "--command-timeout=1h")
    assert code != 0 and "HTTP status 404" in errors
