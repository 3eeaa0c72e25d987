"""Every route answers over HTTP/2 as it does over HTTP/1.1, with the same logins, guards and audit."""

import base64
import json
import pathlib
import re
import subprocess
from typing import Any

import pytest
from auth_clients import Http, basic
from cluster import free_ports, http_connection, wait_for
from grpc_client import field
from http2_client import Http2Client

FORM = {"Content-Type": "application/x-www-form-urlencoded"}
GRPC = {"Content-Type": "application/grpc"}
PUT = b'{"key":"aw==","value":"dg=="}'
GRPC_PUT = b"\0\0\0\0\6" + field(1, b"k") + field(2, b"v")
HOSTILE = {"Origin": "http://hostile.example"}
REQUESTS: list[tuple[str, str, bytes, dict[str, str]]] = [
    *(("GET", path, b"", {}) for path in ("/health", "/version", "/livez", "/readyz?verbose", "/nowhere", "//v2//x")),
    *(("GET", path, b"", {}) for path in ("/v2/keys/a", "/v2/keys/none", "/v2/members", "/v2/auth/enable", "/console")),
    ("HEAD", "/v2/keys/a", b"", {}),
    ("HEAD", "/v2/keys/a?wait=true", b"", {}),
    ("GET", "/v2/keys/a?wait=true&waitIndex=1", b"", {}),
    ("PUT", "/v2/keys/a", b"value=1&prevValue=other", FORM),
    ("PATCH", "/v2/keys/a", b"", {}),
    ("POST", "/version", b"", {}),
    ("GET", "/", b"", {"Accept": "text/html,application/xhtml+xml"}),
    ("GET", "/console/", b"", {}),
    ("GET", "/console/", b"", {"Accept-Encoding": "gzip"}),
    ("POST", "/v3/kv/range", b'{"key":"aw=="}', {}),
    ("POST", "/v3/kv/range", b'{"key":"aw=="}', {"Grpc-Timeout": "soon"}),
    ("POST", "/v3/kv/range", b"{", {}),
    ("POST", "/v3/maintenance/alarm", b"", {}),
    ("GET", "/v3/kv/range", b"", {}),
    ("OPTIONS", "/v3/kv/put", b"", {"Origin": "https://ops.example"}),
    ("GET", "/version", b"", {"Origin": "https://ops.example"}),
    ("POST", "/v3/kv/put", PUT, HOSTILE),
    ("GET", "/version", b"", {"Host": "hostile.example"}),
    ("PUT", "/v2/keys/a", b"value=" + b"v" * 200_000, FORM),
]


def comparable(status: int, headers: dict[str, str], body: bytes) -> Any:
    ignored = ("date", "connection", "transfer-encoding", "x-raft-index", "x-raft-term")
    return status, {name.lower(): value for name, value in headers.items() if name.lower() not in ignored}, body


@pytest.mark.parametrize("tls", [False, True])
def test_both_protocols_give_the_same_answers(make_cluster: Any, tls: bool) -> None:
    options = ("--cors=https://ops.example", "--host-whitelist=store.example", "--max-request-bytes=100000")
    cluster = make_cluster(1, *options, tls=tls)
    node = cluster.nodes[0]
    client = Http2Client(node.client_port, cluster.certificates.context() if tls else None)
    assert client.ask("PUT", "/v2/keys/a", b"value=" + b"%76" * 90_000, FORM).status == 201
    assert client.ask("POST", "/v3/kv/put", PUT).status == 200
    for method, path, body, headers in REQUESTS:
        connection = http_connection("127.0.0.1", node.client_port, 30, node.tls)
        connection.request(method, path, body, headers)
        expected = connection.getresponse()
        found = client.ask(method, path, body, headers)
        assert comparable(found.status, found.headers, found.body) == comparable(
            expected.status, dict(expected.headers), expected.read()
        ), (method, path)
    assert b"etcd_server_has_leader 1" in client.ask("GET", "/metrics").body
    tag = client.ask("GET", "/console/").headers["etag"]
    assert client.ask("GET", "/console/", headers={"If-None-Match": tag}).status == 304


def test_streams_long_polls_and_grpc_share_one_connection(make_cluster: Any) -> None:
    client = Http2Client(make_cluster(1).nodes[0].client_port)
    polls = [client.start("GET", "/v2/keys/w?wait=true") for _ in range(200)]
    stream = client.start("GET", "/v2/keys/w?wait=true&stream=true")
    watch = client.start("POST", "/v3/watch", b'{"create_request":{"key":"aw=="}}')
    for answer in (*polls, stream):
        client.read_until(answer)
    client.read_until(watch, b'"created":true')
    for value in (b"first", b"second"):
        assert client.ask("PUT", "/v2/keys/w", b"value=" + value, FORM).status in (200, 201)
        client.read_until(stream, value)
    assert all(json.loads(client.finish(poll).body)["node"]["value"] == "first" for poll in polls)
    assert client.ask("POST", "/etcdserverpb.KV/Put", GRPC_PUT, GRPC).body
    client.read_until(watch, b'"value":"dg=="')

    # These are larger than the windows and than the pause of a stream.
    value = base64.b64encode(b"x" * 700_000).decode()
    for key in ("YQ==", "Yg==", "Yw=="):
        assert client.ask("POST", "/v3/kv/put", json.dumps({"key": key, "value": value}).encode()).status == 200
    found = json.loads(client.ask("POST", "/v3/kv/range", b'{"key":"YQ==","range_end":"ZA=="}').body)
    assert [pair["value"] for pair in found["kvs"]] == [value] * 3
    replay = client.start(
        "POST", "/v3/watch", b'{"create_request":{"key":"YQ==","range_end":"ZA==","start_revision":1}}'
    )
    client.read_until(replay, b'"key":"Yw=="')
    parts = [
        json.loads(line)["result"] for line in client.ask("POST", "/v3/maintenance/snapshot", b"{}").body.splitlines()
    ]
    assert len(base64.b64decode(parts[-1]["blob"])) == 32


def test_logins_and_the_audit_log_hold(make_cluster: Any, tmp_path: pathlib.Path) -> None:
    audit = tmp_path / "audit"
    port = make_cluster(1, "--bcrypt-cost=4", f"--audit-log={audit}").nodes[0].client_port
    root = Http(port, basic("root", "secret"))
    assert root.request("PUT", "/v2/auth/users/root", {"user": "root", "password": "secret"}).status == 201
    assert root.request("PUT", "/v2/auth/enable").status == 200
    client, login = Http2Client(port), {"Authorization": basic("root", "secret")}
    # A login belongs to its request, because a proxy sends those of many users on one connection.
    for headers in (login, {}, {"Authorization": basic("root", "wrong")}, login, {**login, **HOSTILE}):
        for method, path, body in (
            ("GET", "/debug/vars", b""),
            ("GET", "/v2/auth/users", b""),
            ("POST", "/v3/kv/put", PUT),
        ):
            assert (client.ask(method, path, body, headers).status == 200) == (headers == login), (path, headers)
    assert client.ask("PUT", "/v2/keys/over-http2", b"value=1", {**FORM, **login}).status == 201
    line = wait_for("the line", lambda: re.search(r".*over-http2.*\n", audit.read_text()), 20)[0]
    assert '"root"' in line and "201" in line and "127.0.0.1" in line


def test_a_foreign_page_cannot_send_grpc(make_cluster: Any) -> None:
    port = make_cluster(1, "--cors=none", "--host-whitelist=store.example").nodes[0].client_port
    client = Http2Client(port)
    for page in (HOSTILE, {**HOSTILE, "Host": "hostile.example"}):
        assert client.ask("POST", "/etcdserverpb.KV/Put", GRPC_PUT, {**GRPC, **page}).headers["grpc-status"] == "7"
    assert "kvs" not in Http(port).call("KV/Range", {"key": "aw=="})
    assert client.ask("POST", "/etcdserverpb.KV/Put", GRPC_PUT, {**GRPC, "Host": "any.example"}).body


def test_a_foreign_page_cannot_use_a_certificate_for_grpc(make_cluster: Any) -> None:
    cluster = make_cluster(1, "--bcrypt-cost=4", tls=True)
    node = cluster.nodes[0]
    root = Http(node.client_port, tls=node.tls)
    assert root.request("PUT", "/v2/auth/users/root", {"user": "root", "password": "secret"}).status == 201
    assert root.request("PUT", "/v2/auth/enable").status == 200
    client = Http2Client(node.client_port, cluster.certificates.context())
    assert client.ask("GET", "/v2/auth/users").status == 200
    assert client.ask("POST", "/etcdserverpb.KV/Put", GRPC_PUT, GRPC).body
    assert client.ask("POST", "/etcdserverpb.KV/Put", GRPC_PUT, {**GRPC, **HOSTILE}).headers["grpc-status"] != "0"


def test_a_metrics_port_serves_only_its_pages(make_cluster: Any) -> None:
    (port,) = free_ports(1)
    make_cluster(1, f"--listen-metrics-urls=http://127.0.0.1:{port}")
    client = Http2Client(port)
    assert [client.ask("GET", path).status for path in ("/health", "/metrics", "/v2/keys")] == [200, 200, 404]
    assert client.ask("POST", "/v3/kv/put", PUT).status == 404
    assert client.ask("POST", "/etcdserverpb.KV/Put", GRPC_PUT, GRPC).status == 404


def test_curl_shows_why_a_large_upload_is_refused(make_cluster: Any) -> None:
    cluster = make_cluster(1, tls=True)
    url = cluster.nodes[0].client_url + "/v2/keys/a"
    command = ["curl", "-sS", "--noproxy", "*", "-w", "%{http_version}", *cluster.certificates.client_arguments()]
    done = subprocess.run(
        [*command, "-XPUT", "--data-binary", "@-", url], input=b"v" * 9_000_000, capture_output=True, check=False
    )
    assert done.stdout.endswith(b"(option max-request-bytes)\n2"), done.stderr
