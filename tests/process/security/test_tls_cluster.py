"""TLS between members, the change from plain to TLS, and `rallypoint certs`."""

import os
import pathlib
import re
import shlex
import ssl
import subprocess
from typing import Any

import pytest
from certificates import Certificates
from cluster import request, wait_for
from load import KeyWriter, write_until_done
from v3 import V3


def test_printed_commands_start_a_cluster_that_grows_and_fails_over(make_cluster: Any, binary: str) -> None:
    cluster = make_cluster(3, "--snapshot-count=2", start=False)
    directory = cluster.base / "the team's certs"
    members = "n1=127.0.0.1, n2=https://127.0.0.1:2380,n3=127.0.0.1,other"
    printed = subprocess.check_output([binary, "certs", "create", "--dir", directory, "--member", members], text=True)
    cluster.certificates = Certificates(binary, directory)
    for number, node in enumerate(cluster.nodes):
        printed = re.sub(rf":{2379 + 10 * number}\b", f":{node.client_port}", printed)
        printed = re.sub(rf":{2380 + 10 * number}\b", f":{node.peer_port}", printed)
        node.tls, node.peer_url = cluster.certificates.context(), node.peer_url.replace("http", "https")
    *starts, health = (shlex.split(line) for line in re.findall("(?m)^rallypoint (.*)", printed.replace("\\\n", "")))
    for node, options in zip(cluster.nodes, starts, strict=True):
        node.start([binary, *options, *cluster.arguments], cwd=cluster.base)
    for node in cluster.nodes:
        node.wait_healthy()
    subprocess.run(["etcdctl", *health], check=True)

    value = os.urandom(500_000).hex()
    for number in range(6):
        V3(cluster.nodes[number % 3]).put(f"key{number}", value)
    leader, added = cluster.leader(), cluster.prepare_node()
    V3(leader).post("/cluster/member/add", {"peerURLs": [added.peer_url]})
    added.start().wait_healthy()
    assert V3(added).get("key0") == value
    leader.kill()
    V3(added).put("after", "the failover")
    added.wait_logged("is gone")


def test_plain_cluster_changes_to_tls_under_writes(cluster: Any, binary: str) -> None:
    """Each port accepts both schemes for a while."""
    certificates = Certificates(binary, cluster.base / "certs")
    writer = KeyWriter("writer", cluster.nodes)
    writer.start()

    def restart(node: Any) -> None:
        node.terminate()
        count = len(writer.acknowledged)
        wait_for(f"writes without {node}", lambda: len(writer.acknowledged) > count + 2, 10)
        node.start().wait_healthy()

    def secure(url: str) -> str:
        return url.replace("http:", "https:")

    for node in cluster.nodes:
        certificates.add_member(node.name)
        node.tls_arguments = certificates.member_arguments(node.name)
        node.more_arguments = [
            f"--listen-client-urls={node.client_url},{secure(node.client_url)}",
            f"--listen-peer-urls={node.peer_url},{secure(node.peer_url)}",
        ]
        restart(node)
    api = V3(cluster.nodes[0])
    for member in api.post("/cluster/member/list")["members"]:
        api.post("/cluster/member/update", {"ID": member["ID"], "peerURLs": [secure(member["peerURLs"][0])]})
    for node in cluster.nodes:
        node.tls, node.more_arguments = certificates.context(), []
        node.client_url, node.peer_url = secure(node.client_url), secure(node.peer_url)
    for node in cluster.nodes:
        restart(node)
    writer.finish()
    for node in cluster.nodes:
        writer.check(node)
        assert b"requires TLS" in request(node.peer_port, "GET", "/").body


@pytest.mark.parametrize("is_update_first", [True, False])
def test_plain_peers_change_to_tls_one_after_the_other(cluster: Any, binary: str, is_update_first: bool) -> None:
    """No port accepts both schemes, so a member with TLS and one without can connect only in one direction."""
    certificates = Certificates(binary, cluster.base / "certs")
    api = V3(cluster.nodes[0])
    ids = {member["name"]: member["ID"] for member in api.post("/cluster/member/list")["members"]}
    for node in cluster.nodes:
        certificates.add_member(node.name)
        node.tls_arguments = [word for word in certificates.member_arguments(node.name) if word.startswith("--peer-")]
        node.peer_url = node.peer_url.replace("http:", "https:")
        update = {"ID": ids[node.name], "peerURLs": [node.peer_url]}
        if is_update_first:
            api.post("/cluster/member/update", update)
        node.terminate()
        for other in cluster.others(node):
            write_until_done(other, f"/without-{node.name}")
        write_until_done(node.start().wait_healthy(), f"/with-{node.name}")
        if not is_update_first:
            api.post("/cluster/member/update", update)
    for node in cluster.nodes:
        assert b"requires TLS" in request(node.peer_port, "GET", "/").body


def test_auto_tls_keeps_its_certificates(make_cluster: Any) -> None:
    cluster = make_cluster(2, "--auto-tls", "--peer-auto-tls", tls=True, start=False)
    for node in cluster.nodes:
        node.tls_arguments = []
        node.start().wait_logged("the ports are open")
        node.tls = ssl.create_default_context(cafile=node.data_dir / "fixtures/client/cert.pem")
    node.kill()
    node.start().wait_healthy()
    assert node.put("/key", "value").status == 201


def test_members_explain_why_they_do_not_connect(make_cluster: Any, binary: str) -> None:
    cluster = make_cluster(4, tls=True, start=False)
    good, foreign, misnamed, plain = cluster.nodes
    foreign.tls_arguments = Certificates(binary, cluster.base / "other").member_arguments("default")
    misnamed.peer_url = misnamed.peer_url.replace("127.0.0.1", "127.0.0.2")
    plain.tls_arguments = [
        f"--listen-peer-urls=http://127.0.0.1:{plain.peer_port}",
        f"--listen-client-urls=http://127.0.0.1:{plain.client_port}",
    ]
    for node in cluster.nodes:
        node.start()
    good.wait_logged("signed by an unknown authority")
    good.wait_logged("not for 127.0.0.2")
    plain.wait_logged("it uses TLS, so set --peer-cert-file")
    plain.wait_logged("a TLS handshake, but this port has no https URL")


def test_certs_never_replaces_a_key_and_explains_mistakes(binary: str, tmp_path: pathlib.Path) -> None:
    certificates = Certificates(binary, tmp_path)
    kept = {path: path.read_bytes() for path in [tmp_path / "ca.crt", *tmp_path.glob("*.key")]}
    certificates.run("create", "--member=default=[::1],*.pods", "--client=root,alice")
    certificates.run("renew", "--days=3")

    def error_of(arguments: str) -> str:
        command = [binary, "certs", "--dir", str(tmp_path), *arguments.split()]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode in (1, 2)
        return done.stderr

    for arguments, reason in [
        ("create", "has a CA already"),
        ("create --client ca", "reserved"),
        ("create --client rallypoint-member", "reserved"),
        ("create --client a/b", "no slash"),
        ("create --client " + "x" * 40_000, "1 to 64 bytes"),
        ("create --member root=host", "can't both"),
        ("create --member n1=0.0.0.0", "is not the DNS name or IP address"),
        ("create --member", "needs a value"),
        ("renew --days 0", "from 1 to 36500"),
        ("revoke nobody", "no member or client"),
    ]:
        assert reason in error_of(arguments)
    assert kept == {path: path.read_bytes() for path in kept}
    assert {path.stat().st_mode & 0o777 for path in tmp_path.glob("*.key")} == {0o600}
    (tmp_path / "ca.key").unlink()
    assert "a CA is never replaced" in error_of("create --client bob")
    assert "where the CA's key is" in error_of("renew")
