"""TLS on the ports of one member: protocols, refused certificates, reloads and unfinished handshakes."""

import contextlib
import os
import pathlib
import re
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from certificates import Certificates
from cluster import Cluster, free_ports, request, wait_for
from grpc_client import GrpcConnection, field
from openssl_ca import NEW_KEY, openssl, sign
from tcpstore import PING, VALIDATE, TcpStoreClient
from tls_connections import connect
from v3 import V3

WITHOUT_CLIENT_CERTIFICATES = ["--trusted-ca-file=", "--client-crl-file=", "--client-cert-auth=false"]


def run(*command: str, text: str = "") -> str:
    done = subprocess.run(command, input=text.encode(), capture_output=True, timeout=30, check=False)
    return (done.stdout + done.stderr).decode(errors="replace")


def self_sign(directory: pathlib.Path, name: str) -> None:
    openssl(directory, f"req -x509 {NEW_KEY} -subj /CN={name} -keyout {name}.key -out {name}.crt")


def s_client(node: Any, *options: str) -> str:
    certificates = node.cluster.certificates
    cert, key = certificates.pair()
    command = ["openssl", "s_client", "-connect", f"127.0.0.1:{node.client_port}", "-ign_eof", *options]
    return run(*command, "-CAfile", certificates.ca, "-cert", cert, "-key", key, text="GET /version HTTP/1.0\r\n\r\n")


@pytest.fixture(scope="module")
def member(binary: str) -> Iterator[Any]:
    cluster = Cluster(1, binary=binary, tls=True)
    node = cluster.nodes[0]
    node.plain_port, node.metrics_port, node.store_port = free_ports(3)
    node.more_arguments = [
        f"--listen-client-urls={node.client_url},http://127.0.0.1:{node.plain_port},unixs://{cluster.base}/socket",
        f"--listen-metrics-urls=https://127.0.0.1:{node.metrics_port}",
        f"--listen-tcpstore-urls=run=tls://127.0.0.1:{node.store_port}",
    ]
    node.tls_ports = [node.client_port, node.metrics_port, node.store_port, node.peer_port]
    with cluster:
        yield node


def test_etcdctl_and_curl_work(member: Any) -> None:
    options = member.cluster.certificates.client_arguments()
    assert run("etcdctl", "--endpoints", member.client_url, *options, "put", "k", "v") == "OK\n"
    assert "rallypoint_tls_handshakes_total" in run(
        "curl", *options, f"https://127.0.0.1:{member.metrics_port}/metrics"
    )
    unix = ["--unix-socket", f"{member.cluster.base}/socket"]
    assert "etcdserver" in run("curl", *options, *unix, "https://localhost/version")


@pytest.mark.parametrize("size", [1, 16384, 65536, 1_000_000])
def test_values_pass_all_protocols_also_when_the_socket_is_full(member: Any, size: int) -> None:
    value = os.urandom(size).hex()[:size]
    grpc = GrpcConnection(member.client_port, tls=member.tls)
    grpc.unary("/etcdserverpb.KV/Put", field(1, "big") + field(2, value))
    calls = [grpc.start("/etcdserverpb.KV/Range", field(1, "big")) for _ in range(8)]
    assert member.put("/big", value).value == value
    pipeline = connect(member)
    pipeline.sendall(b"GET /v2/keys/big HTTP/1.1\r\nHost: localhost\r\n\r\n" * 7 + b"GET /v2/keys/big HTTP/1.0\r\n\r\n")
    store = TcpStoreClient(member.store_port, tls=member.tls)
    store.set("big", value)
    assert store.get("big") == value.encode()
    assert not store.socket.session.has_ticket
    assert V3(member).get("big") == value
    assert all(field(5, value) in grpc.finish(call).messages[0] for call in calls)
    assert pipeline.makefile().read().count(f'"value":"{value}"') == 8


@pytest.mark.parametrize("version", ["-tls1_2", "-tls1_3"])
def test_sessions_are_resumed(member: Any, version: str, tmp_path: pathlib.Path) -> None:
    first = s_client(member, version, "-alpn", "h2", "-sess_out", str(tmp_path / "session"))
    assert "New, TLS" in first and "Verification: OK" in first and "ALPN protocol: h2" in first
    second = s_client(member, version, "-sess_in", str(tmp_path / "session"))
    assert "Reused, TLS" in second and "etcdserver" in second and "unexpected eof" not in second


def test_bad_certificates_are_refused_on_every_port(member: Any) -> None:
    certificates = member.cluster.certificates
    directory = certificates.directory
    sign(directory, "old", "-startdate 20000101000000Z -enddate 20010101000000Z")
    sign(directory, "future", "-startdate 20900101000000Z -enddate 20910101000000Z")
    sign(directory, "server", extension="extendedKeyUsage=serverAuth")
    sign(directory, "weak", "-md sha1")
    self_sign(directory, "own")
    sign(directory, "foreign", ca="own")
    bystander = GrpcConnection(member.client_port, tls=member.tls)
    for name, alert, reason in [
        (None, "certificate required", "sent no certificate"),
        ("old", "certificate expired", "expired on 2001-01-01"),
        ("future", "bad certificate", "is not valid before 2090-01-01"),
        ("server", "unsupported certificate", "lacks the key usage clientAuth"),
        ("weak", "bad certificate", "too weak"),
        ("own", "unknown ca", "is self-signed"),
        ("foreign", "unknown ca", "signed by an unknown authority"),
    ]:
        context = certificates.context(None)
        context.set_ciphers("DEFAULT:@SECLEVEL=0")
        if name:
            context.load_cert_chain(*certificates.pair(name))
        for port in member.tls_ports:
            with pytest.raises(ssl.SSLError, match=alert):
                request(port, "GET", "/health", tls=context)
        member.wait_logged(reason)
    bystander.unary("/etcdserverpb.KV/Range", field(1, "k"))


def test_peer_port_refuses_clients_and_other_addresses(member: Any) -> None:
    certificates = member.cluster.certificates
    with pytest.raises(ssl.SSLError, match="bad certificate"):
        request(member.peer_port, "GET", "/", tls=member.tls)
    member.wait_logged("has none of the allowed names")
    for names, reason in [
        ("IP:127.0.0.9", "does not name the address 127.0.0.1"),
        ("DNS:localhost", "port for members"),
    ]:
        sign(certificates.directory, "rallypoint-member", extension=f"subjectAltName={names}")
        with pytest.raises(OSError):
            request(member.peer_port, "GET", "/", tls=certificates.context("rallypoint-member"))
        member.wait_logged(reason)


def test_wrong_scheme_is_explained(member: Any) -> None:
    answer = request(member.client_port, "GET", "/health")
    assert answer.status == 400 and b"requires TLS" in answer.body
    grpc = GrpcConnection(member.client_port)
    assert b"requires TLS" in grpc.http2.receive_data(grpc.socket.recv(4096))[-1].additional_data
    with pytest.raises(ssl.SSLError, match=r"wrong version number|record layer failure"):
        request(member.plain_port, "GET", "/health", tls=member.tls)
    assert request(member.plain_port, "GET", "/health").status == 200


def test_unfinished_handshakes_end_while_others_are_served(member: Any) -> None:
    output = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        member.tls.wrap_bio(ssl.MemoryBIO(), output, server_hostname="localhost").do_handshake()
    hello = output.read()
    stalled = []
    for port in member.tls_ports:
        for sent in [b"", hello[:1], hello[:100], hello] * 20:
            stalled.append(socket.create_connection(("127.0.0.1", port), 20))
            stalled[-1].sendall(sent)
    member.wait_logged("too many handshakes are unfinished")  # The peer port allows only 64.
    assert member.put("/meanwhile", "x").status == 201
    stalled[2].sendall(hello[100:])
    assert stalled[2].recv(1) == b"\x16", "a hello may come in parts"
    for connection in stalled:
        with connection, contextlib.suppress(ConnectionResetError):
            connection.makefile("rb").read()
    member.wait_logged("did not finish in time")
    wait_for("the count to drop", lambda: re.search(rb"http_connections \d\n", member.get("/metrics").body), 5)


def test_files_are_reloaded_and_bad_ones_leave_the_old_in_use(make_cluster: Any) -> None:
    cluster = make_cluster(1, tls=True)
    node, certificates = cluster.nodes[0], cluster.certificates
    first = connect(node).getpeercert(True)
    certificates.add_client("leaver")
    leaver = certificates.context("leaver")
    certificates.run("renew")
    before = connect(node, leaver)
    renewed = before.getpeercert(True)
    assert renewed != first
    assert connect(node, leaver, before.session).session_reused

    certificates.add_member("next")
    shutil.copy(certificates.pair("next")[0], certificates.pair("n1")[0])
    certificates.run("revoke", "leaver")
    assert connect(node).getpeercert(True) == renewed
    node.wait_logged("does not match the certificate")
    with pytest.raises(ssl.SSLError, match="revoked"):
        connect(node, leaver, before.session)

    shutil.copy(certificates.pair("next")[1], certificates.pair("n1")[1])
    os.remove(certificates.crl)
    assert connect(node).getpeercert(True) not in (first, renewed)
    with pytest.raises(ssl.SSLError, match="revoked"):
        connect(node, leaver)


def test_a_weak_new_key_does_not_delay_a_revocation(make_cluster: Any) -> None:
    cluster = make_cluster(1, tls=True)
    node, certificates = cluster.nodes[0], cluster.certificates
    first = connect(node).getpeercert(True)
    certificates.add_client("leaver")
    leaver = certificates.context("leaver")
    certificates.run("revoke", "leaver")
    openssl(certificates.directory, "req -x509 -nodes -newkey rsa:1024 -subj /CN=n1 -keyout n1.key -out n1.crt")
    with pytest.raises(ssl.SSLError, match="revoked"):
        connect(node, leaver)
    assert connect(node).getpeercert(True) == first
    node.wait_logged("key too small")


def test_ca_is_replaced_without_a_restart(make_cluster: Any) -> None:
    """These are the steps of docs/operations/tls.md."""
    cluster = make_cluster(1, tls=True)
    node, old, new = cluster.nodes[0], cluster.certificates, Certificates(cluster.binary, cluster.base / "new")
    new.add_member("n1")
    new.add_client("leaver")
    leaver = new.context("leaver")
    new.run("revoke", "leaver")
    for name in ["ca.crt", "crl.pem"]:
        (old.directory / name).write_text((old.directory / name).read_text() + (new.directory / name).read_text())
    early, late = new.context(), old.context()
    early.load_verify_locations(old.ca)
    connect(node, early)
    for path in new.pair("n1"):
        shutil.copy(path, old.directory)
    before = connect(node, late)
    with pytest.raises(ssl.SSLError, match="revoked"):
        connect(node, leaver)
    shutil.copy(new.ca, old.ca)
    connect(node, new.context())
    with pytest.raises(ssl.SSLError, match="unknown ca"):
        connect(node, late, before.session)


def test_members_dial_with_their_client_certificate_and_system_cas_verify_them(make_cluster: Any) -> None:
    cluster = make_cluster(2, tls=True, start=False)
    certificates = cluster.certificates
    sign(certificates.directory, "dialer", extension="extendedKeyUsage=clientAuth")
    cert, key = certificates.pair("dialer")
    for node in cluster.nodes:
        node.tls_arguments = [option.replace("cn=rallypoint-member", "cn=dialer") for option in node.tls_arguments]
        node.more_arguments = [f"--peer-client-cert-file={cert}", f"--peer-client-key-file={key}"]
        node.start()
    node.wait_healthy()
    put = [cluster.binary, "put", "k", "v", "--endpoints", node.client_url, "--cert", cert, "--key", key]
    assert "unknown authority" in run(*put)
    assert run("env", f"SSL_CERT_FILE={certificates.ca}", *put) == "OK\n"


def test_chains_are_read_however_they_were_saved(make_cluster: Any) -> None:
    cluster = make_cluster(1, *WITHOUT_CLIENT_CERTIFICATES, tls=True)
    directory = cluster.certificates.directory
    self_sign(directory, "company")
    sign(directory, "middle", "-notext", "basicConstraints=CA:TRUE", ca="company")
    middle = (directory / "middle.crt").read_text()
    context = ssl.create_default_context(cafile=directory / "company.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 sets it, and these certificates lack extensions.
    for encoding, newline in [("utf-8-sig", "\r\n"), ("utf-16", "\r\n"), ("ascii", " \n\n    ")]:
        sign(directory, "leaf", "-notext", ca="middle")
        leaf = (directory / "leaf.crt").read_text()
        (directory / "n1.crt").write_text((middle.strip() + leaf).replace("\n", newline), encoding)
        openssl(directory, "pkey -in leaf.key -outform DER -out n1.key")
        assert connect(cluster.nodes[0], context).getpeercert(True) == ssl.PEM_cert_to_DER_cert(leaf)


def test_bad_settings_stop_the_start(make_cluster: Any, monkeypatch: Any) -> None:
    cluster = make_cluster(1, tls=True, start=False)
    directory = cluster.certificates.directory
    monkeypatch.chdir(directory)
    (directory / "cut.crt").write_text(((directory / "n1.crt").read_text() * 2)[:-100])
    openssl(directory, "pkey -in n1.key -aes128 -passout pass:secret -out locked.key")
    for option, reason in [
        ("--cert-file=cut.crt", "truncated or damaged certificate"),
        ("--cert-file=n1.key", "contains no certificate"),
        ("--peer-key-file=root.key", "does not match"),
        ("--key-file=locked.key", "has a passphrase"),
        ("--trusted-ca-file=absent", "absent: No such file"),
        ("--trusted-ca-file=", "also needs --trusted-ca-file"),
        ("--client-crl-file=ca.crt", "contains no revocation list"),
        ("--cipher-suites=FAST", "is unknown"),
        ("--tls-min-version=TLS1.1", "is not one of TLS1.2, TLS1.3"),
    ]:
        assert reason in run(*cluster.nodes[0].arguments(), option)


def test_config_file_limits_versions_suites_and_names(make_cluster: Any) -> None:
    cluster = make_cluster(1, tls=True, start=False)
    node, certificates = cluster.nodes[0], cluster.certificates
    (certificates.directory / "etcd.yml").write_text(f"""
listen-client-urls: {node.client_url}
listen-peer-urls: {node.peer_url}
tls-max-version: TLS1.2
cipher-suites: [TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305]
client-transport-security: {{cert-file: n1.crt, key-file: n1.key, trusted-ca-file: ca.crt, allowed-hostname: [good]}}
peer-transport-security: {{auto-tls: true}}
""")
    sign(certificates.directory, "allowed", extension="subjectAltName=DNS:good")
    node.tls = certificates.context("allowed")
    node.start([cluster.binary, "--config-file=etcd.yml"], cwd=certificates.directory).wait_healthy()
    assert connect(node).cipher() == ("ECDHE-ECDSA-CHACHA20-POLY1305", "TLSv1.2", 256)
    with pytest.raises(ssl.SSLError, match="bad certificate"):
        connect(node, certificates.context("n1"))


def test_minimum_version_and_pre_shared_key(make_cluster: Any, tmp_path: pathlib.Path) -> None:
    key = os.urandom(32)
    (tmp_path / "key").write_bytes(key)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    environment = {"ETCD_TLS_MIN_VERSION": "TLS1.3", "RALLYPOINT_TCPSTORE_PSK_FILE": str(tmp_path / "key")}
    cluster = make_cluster(1, f"--listen-tcpstore-urls=run=tls://{address}", tls=True, environment=environment)
    assert "alert protocol version" in s_client(cluster.nodes[0], "-tls1_2")
    command = [
        "openssl",
        "s_client",
        "-quiet",
        "-connect",
        address,
        "-psk_identity",
        "torch.distributed.TCPStore.psk.v1",
    ]
    ping_and_end = VALIDATE + bytes([PING]) + b"pong\xff"
    for offered, answer in [(key, b"pong"), (bytes(32), b"")]:
        done = subprocess.run([*command, "-psk", offered.hex()], input=ping_and_end, capture_output=True, check=False)
        assert done.stdout == answer
