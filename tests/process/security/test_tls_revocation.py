"""A revocation ends open connections, and `rallypoint certs` neither forgets nor undoes one."""

import contextlib
import pathlib
import shutil
import socket
import ssl
import subprocess
from typing import Any

import pytest
from certificates import Certificates
from cluster import Cluster, free_ports, wait_for
from cryptography import x509
from grpc_client import GrpcConnection, field
from openssl_ca import openssl, sign
from tls_connections import connect


def wait_closed(link: socket.socket) -> None:
    """Sends nothing, so the member has to act by itself."""
    link.settimeout(30)
    with contextlib.suppress(ssl.SSLError, ConnectionError):
        while link.recv(4096):
            pass


def is_served(link: socket.socket) -> bool:
    link.sendall(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
    return b"HTTP/1.1 200" in link.recv(4096)


def certs(binary: str, directory: pathlib.Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [binary, "certs", *arguments, "--dir", directory], capture_output=True, text=True, check=False
    )


def serial_of(path: pathlib.Path) -> int:
    return x509.load_pem_x509_certificate(path.read_bytes()).serial_number


def revoked_serials(directory: pathlib.Path) -> list[int]:
    return sorted(entry.serial_number for entry in x509.load_pem_x509_crl((directory / "crl.pem").read_bytes()))


def test_a_revocation_closes_the_connections_of_every_port(binary: str) -> None:
    cluster = Cluster(1, binary=binary, tls=True)
    node, (store_port,) = cluster.nodes[0], free_ports(1)
    node.more_arguments = [f"--listen-tcpstore-urls=run=tls://127.0.0.1:{store_port}"]
    with cluster:
        cluster.certificates.add_client("alice")
        alice = cluster.certificates.context("alice")
        first = connect(node, alice)
        resumed = connect(node, alice, first.session)
        assert resumed.session_reused
        calls = GrpcConnection(node.client_port, tls=cluster.certificates.context("alice"))
        calls.unary("/etcdserverpb.KV/Range", field(1, "k"))
        store = alice.wrap_socket(socket.create_connection(("127.0.0.1", store_port), 20), server_hostname="127.0.0.1")
        bystander = connect(node)
        cluster.certificates.run("revoke", "alice")
        for link in (first, resumed, calls.socket, store):
            wait_closed(link)
        assert is_served(bystander)


def test_a_revoked_intermediate_closes_resumed_connections(make_cluster: Any, binary: str) -> None:
    cluster = make_cluster(1, tls=True, start=False)
    node, directory = cluster.nodes[0], cluster.certificates.directory
    openssl(directory, "req -x509 -nodes -newkey ed25519 -subj /CN=company -keyout company.key -out company.crt")
    sign(directory, "team", extension="basicConstraints=CA:TRUE", ca="company")
    sign(directory, "alice", ca="team")
    for name, added in [("alice.crt", "team.crt"), ("ca.crt", "company.crt")]:
        with open(directory / name, "a") as file:
            file.write((directory / added).read_text())
    cluster.start()
    alice = cluster.certificates.context("alice")
    resumed = connect(node, alice, connect(node, alice).session)
    assert resumed.session_reused
    company = "ca -config config -cert company.crt -keyfile company.key"
    openssl(directory, f"{company} -revoke team.crt")
    openssl(directory, f"{company} -gencrl -crldays 1 -out crl.pem")
    wait_closed(resumed)


def test_a_revoked_member_is_cut_off(make_cluster: Any) -> None:
    cluster = make_cluster(3, tls=True)
    revoked = cluster.followers()[0]
    cluster.certificates.run("revoke", revoked.name)
    revoked.wait_logged("refused our certificate")
    wait_for("it has no leader", lambda: not revoked.healthy(), 60)


@pytest.mark.parametrize("lost", ["", "revoked.pem", "crl.pem", "issued/alice.pem"])
def test_a_revoked_key_is_not_certified_again(binary: str, tmp_path: pathlib.Path, lost: str) -> None:
    directory = tmp_path / "certs"
    authority = Certificates(binary, directory)
    authority.add_client("alice")
    authority.add_client("bob")
    serials = sorted(serial_of(directory / f"{name}.crt") for name in ("alice", "bob"))
    shutil.copytree(directory, tmp_path / "copy")
    if lost.startswith("issued"):
        (directory / lost).unlink()
    authority.run("revoke", "alice")
    for name in ("alice", "carol"):
        for ending in ("crt", "key"):
            shutil.copy(tmp_path / f"copy/alice.{ending}", directory / f"{name}.{ending}")
    if lost == "crl.pem":
        shutil.copy(tmp_path / "copy" / lost, directory)
    elif lost == "revoked.pem":
        (directory / lost).unlink()
    for arguments in (["create", "--client", "alice"], ["renew", "alice"], ["create", "--client", "carol"]):
        done = certs(binary, directory, *arguments)
        assert done.returncode == 1 and "is revoked" in done.stderr
    authority.run("revoke", "bob")
    assert revoked_serials(directory) == serials


def test_a_revocation_covers_the_key_under_other_names(binary: str, tmp_path: pathlib.Path) -> None:
    authority = Certificates(binary, tmp_path)
    authority.add_client("alice")
    for ending in ("crt", "key"):
        shutil.copy(tmp_path / f"alice.{ending}", tmp_path / f"bob.{ending}")
    authority.add_client("bob")
    serials = sorted(serial_of(tmp_path / f"{name}.crt") for name in ("alice", "bob"))
    authority.run("revoke", "alice")
    assert revoked_serials(tmp_path) == serials


@pytest.mark.parametrize(
    ("options", "warning"),
    [
        ([], None),
        (["--peer-cert-allowed-cn="], "the certificates of clients also open the peer port"),
        (["--peer-cert-allowed-cn=", "--peer-trusted-ca-file=other/ca.crt"], None),
    ],
)
def test_a_peer_port_that_admits_clients_gets_a_warning(
    binary: str, tmp_path: pathlib.Path, options: list[str], warning: str | None
) -> None:
    Certificates(binary, tmp_path / "other")
    arguments = [
        word for word in Certificates(binary, tmp_path).member_arguments("default") if "allowed-cn" not in word
    ]
    arguments += options[1:] if options else ["--peer-cert-allowed-cn=rallypoint-member"]
    arguments += ["--listen-client-urls=https://127.0.0.1:2379", "--listen-peer-urls=https://127.0.0.1:2380"]
    command = [binary, "--check-config", "--data-dir=data", *arguments]
    said = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
    assert warning in said if warning else "peer port" not in said
