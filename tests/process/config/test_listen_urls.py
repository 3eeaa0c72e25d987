"""Which addresses the listen URLs open. Members that listen on all addresses run in a network of their own."""

import contextlib
import pathlib
import platform
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from cluster import free_ports, request, wait_for

# A seccomp filter makes socket(AF_INET6) fail with EAFNOSUPPORT, as a kernel without IPv6 does.
WITHOUT_IPV6 = """
import ctypes, os, struct, sys
steps = [(0x20, 0, 0, 0), (0x15, 0, 3, 41), (0x20, 0, 0, 16), (0x15, 0, 1, 10), (6, 0, 0, 0x50061), (6, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
assert ctypes.CDLL(None).prctl(22, 2, struct.pack("HP", len(steps), ctypes.addressof(code))) == 0
os.execv(sys.argv[1], sys.argv[1:])
"""
CONNECT = "exec 3<>/dev/tcp/$0/$1"


@contextlib.contextmanager
def member_in_own_network(command: list[str], folder: pathlib.Path) -> Iterator[Callable[[str, int], bool]]:
    """Yields a function that tells whether an address accepts connections."""
    if subprocess.run(["unshare", "-rn", "ip", "link", "set", "lo", "up"], check=False).returncode:
        pytest.skip("this user can't make a network namespace")
    log = folder / "log"
    script = 'ip link set lo up && exec "$@"'
    with log.open("w") as file:
        member = subprocess.Popen(["unshare", "-rn", "sh", "-c", script, "sh", *command], cwd=folder, stderr=file)
    try:
        wait_for("the start", lambda: "the ports are open" in log.read_text() or member.poll() is not None, 60)
        assert member.poll() is None, log.read_text()
        inside = ["nsenter", "-U", "-n", "--preserve-credentials", "-t", str(member.pid), "bash", "-c", CONNECT]
        yield lambda host, port: subprocess.run([*inside, host, str(port)], check=False).returncode == 0
    finally:
        member.kill()
        member.wait()


PORTS = {"client": 7001, "peer": 7002, "metrics": 7003, "client-http": 7004}
ALL_ADDRESSES = [f"--listen-{kind}-urls=http://0.0.0.0:{port}" for kind, port in PORTS.items()]
PEER = "--initial-advertise-peer-urls=http://127.0.0.1:7002"


def test_all_addresses_include_ipv6_on_every_port(binary: str, tmp_path: pathlib.Path) -> None:
    store = "--listen-tcpstore-urls=job=tcp://0.0.0.0:7005"
    with member_in_own_network([binary, *ALL_ADDRESSES, PEER, store], tmp_path) as accepts:
        assert all(accepts(host, port) for host in ("127.0.0.1", "::1") for port in (*PORTS.values(), 7005))
        assert not accepts("::1", 7006)


def test_an_ipv6_address_may_follow_all_addresses_on_the_same_port(binary: str, tmp_path: pathlib.Path) -> None:
    options = [f"{option},http://[::1]:{port}" for option, port in zip(ALL_ADDRESSES, PORTS.values(), strict=True)]
    with member_in_own_network([binary, *options, PEER], tmp_path) as accepts:
        assert all(accepts(host, port) for host in ("127.0.0.1", "::1") for port in PORTS.values())


@pytest.mark.skipif(platform.machine() != "x86_64", reason="the filter has the number of a system call")
def test_all_addresses_work_without_ipv6(binary: str, tmp_path: pathlib.Path) -> None:
    command = [sys.executable, "-c", WITHOUT_IPV6, binary, *ALL_ADDRESSES, PEER]
    with member_in_own_network(command, tmp_path) as accepts:
        assert all(accepts("127.0.0.1", port) and not accepts("::1", port) for port in PORTS.values())


def test_http_urls_are_served_and_not_advertised(make_cluster: Any) -> None:
    (port,) = free_ports(1)
    cluster = make_cluster(1, start=False)
    node = cluster.nodes[0]
    # Earlier releases told users to repeat these URLs among the client URLs.
    node.more_arguments = [f"--listen-client-http-urls=http://127.0.0.1:{port},{node.client_url}"]
    cluster.start()
    assert request(port, "PUT", "/v2/keys/k", {"value": "v"}).status == 201
    assert node.read("/k").value == "v"
    assert request(port, "GET", "/v2/members").json["members"][0]["clientURLs"] == [node.client_url]
