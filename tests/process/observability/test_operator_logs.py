"""The log has what operators know from etcd: JSON, slow requests, and a line when the member is ready."""

import json
import subprocess
from pathlib import Path
from typing import Any

from auth_clients import Grpc, Http, basic, error_of
from cluster import MakeCluster, Node, wait_for
from v3 import V3, encode

READY = "ready to serve client requests"
APPLY, STATS = "apply request took too long", "request stats"


def lines_of(node: Node, message: str | None = None) -> list[dict[str, Any]]:
    lines = [json.loads(line) for line in node.log_path.read_text().split("\n")[:-1]]
    assert all(list(line)[:4] == ["level", "ts", "caller", "msg"] for line in lines)
    return [line for line in lines if message in (None, line["msg"])]


def line_about(node: Node, message: str, key: str) -> dict[str, Any]:
    found = wait_for(
        f"{message}: {key}", lambda: [line for line in lines_of(node, message) if line["key"].startswith(key)], 10
    )
    return dict(found[0])


def test_warnings_and_failures_of_a_start_are_json(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1, "--log-format=json", "--logger=zap", "--log-level=debug")
    node = cluster.nodes[0]
    node.terminate()
    assert {line["level"] for line in lines_of(node)} - {"debug"} == {"info", "warn"}

    (tmp_path / "etcd.yml").write_text("log-format: json\nelection-timeout: never\n")
    for code, named, options in [
        (2, "--nonsense", ["--log-format", "json", "--nonsense"]),
        (2, "never", ["--config-file=etcd.yml"]),
        (1, "missing/log", ["--log-format=json", "--log-outputs=missing/log"]),
    ]:
        done = subprocess.run([cluster.binary, *options], cwd=tmp_path, capture_output=True, timeout=30, check=False)
        line = json.loads(done.stderr)
        assert (done.returncode, line["level"], line["msg"]) == (code, "error", "can't start")
        assert named in line["error"]


def test_a_member_says_that_it_is_ready_when_it_answers(make_cluster: MakeCluster, tmp_path: Path) -> None:
    (tmp_path / "root").write_text("root-password")
    first, second = make_cluster(2, f"--root-password-file={tmp_path}/root", start=False).nodes
    first.start().wait_logged("the first start waits")
    assert "the ports are open" in first.log_path.read_text() and READY not in first.log_path.read_text()
    second.start()
    for node in (first, second):
        node.wait_logged(READY)
        Http(node.client_port, basic("root", "root-password")).call("KV/Put", {"key": encode("k")})
    second.kill()
    first.kill()
    first.start()
    wait_for("an answer", lambda: first.log_path.read_text().count("the ports are open") == 2, 30)
    assert first.get("/readyz").status == 503
    assert first.log_path.read_text().count(READY) == 1
    second.start()
    wait_for("the second line", lambda: first.log_path.read_text().count(READY) == 2, 30)


def test_slow_requests_are_logged_with_key_and_caller(make_cluster: MakeCluster, tmp_path: Path) -> None:
    (tmp_path / "root").write_text("root-password")
    options = ["--experimental-warning-apply-duration=1us", "--warning-unary-request-duration=1h"]
    node = make_cluster(1, "--log-format=json", f"--root-password-file={tmp_path}/root", *options).nodes[0]
    root = Http(node.client_port, basic("root", "root-password"), source="127.0.0.7")
    grpc = Grpc(node.client_port, root.log_in("root"))
    value = encode("secret" * 50_000)

    root.call("KV/Put", {"key": encode('put"\n\u202e' + "x" * 1000), "value": value})
    applied, answered = (line_about(node, message, 'put"\\n\\u202e') for message in (APPLY, STATS))
    assert (applied["request"], applied["user"], applied["expected-duration"]) == ("Put", "root", "0.001ms")
    assert (answered["response type"], answered["remote"]) == ("/etcdserverpb.KV/Put", "127.0.0.7")
    assert answered["user"] == "root" and answered["key"].endswith("x...") and len(answered["key"]) < 150

    grpc.call("KV/Txn", {"success": [{"request_put": {"key": encode("txn"), "value": value}}]})
    assert line_about(node, STATS, "txn")["request size"] > 300_000
    grpc.call("KV/Range", {"key": encode("from"), "range_end": encode("to")})
    read = line_about(node, APPLY, "from")
    assert (read["prefix"], read["range_end"], read["remote"]) == ("read-only range ", "to", "127.0.0.1")
    assert not [line for line in lines_of(node, STATS) if line["key"] == "from"], "it took less than an hour"
    assert "secret" not in node.log_path.read_text() and "root-password" not in str(lines_of(node, STATS))


def test_only_calls_that_do_not_wait_by_design_are_slow(make_cluster: MakeCluster) -> None:
    options = ["--warning-apply-duration=1h", "--warning-unary-request-duration=1us"]
    node = make_cluster(1, "--log-format=json", *options).nodes[0]
    client = Http(node.client_port)
    client.call("Lock/Lock", {"name": encode("lock"), "lease": V3(node).grant(60, lease=0xABC)})
    assert error_of(client, "Auth/Authenticate", {"name": "secret", "password": "secret"})
    client.call("Auth/UserAdd", {"name": "ann", "password": "secret"})
    client.call("Jobs/Submit", {"job": "train"})
    node.put("/v2-key?value=secret", "secret")
    assert node.read("/v2-key", wait="true", waitIndex=1).status == 200
    node.read("/last")
    assert line_about(node, STATS, "/last")["code"] == "404"
    assert [(line["response type"].split("/")[-1], line["key"]) for line in lines_of(node, STATS)] == [
        ("LeaseGrant", "0000000000000abc"),
        ("Authenticate", ""),
        ("UserAdd", "ann"),
        ("Submit", "train"),
        ("keys", "/v2-key"),
        ("keys", "/last"),
    ]
    assert "secret" not in node.log_path.read_text()

    for _ in range(200):
        client.call("KV/Range", {"key": encode("k")})
    wait_for(
        "each request is logged or counted",
        lambda: len(lines_of(node, STATS)) + sum(line.get("left_out", 0) for line in lines_of(node)) == 206,
        15,
    )
    assert len(lines_of(node, STATS)) < 100
