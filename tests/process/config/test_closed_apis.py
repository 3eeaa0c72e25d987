"""Options that close a part of the API, and the one that opens the metrics ports."""

from pathlib import Path

from auth_clients import Grpc, Http, basic
from cluster import MakeCluster, free_ports, wait_for
from command_line import Cli
from http2_client import Http2Client
from v3 import encode


def test_the_gateway_and_the_v2_api_can_be_closed(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, "--enable-grpc-gateway=false", "--max-learners=0", start=False)
    node = cluster.nodes[0]
    node.start([word.replace("--enable-v2", "--enable-v2=false") for word in node.arguments()]).wait_healthy()
    http2 = Http2Client(node.client_port)
    for option, method, paths in [
        (b"--enable-grpc-gateway", "POST", "/v3/kv/range /v3beta/kv/put /v3/watch /rallypoint/v1/jobs/list"),
        (b"--enable-grpc-gateway", "GET", "/console /console/"),
        (b"--enable-v2", "GET", "/v2/keys/ /v2/members /v2/machines /v2/stats/self /v2/auth/enable"),
        (b"--enable-v2", "PUT", "/v2/keys/a?value=1"),
    ]:
        for path in paths.split():
            for answer in (Http(node.client_port).request(method, path), http2.ask(method, path)):
                assert answer.status == 404 and option in answer.body, path
    assert {node.get(path).status for path in ("/", "/health", "/readyz", "/metrics", "/version")} == {200}

    cli = Cli(cluster.binary, node.client_url)
    for command in ("put k v", "status", "member list", "job list"):
        cli.ok(*command.split())
    assert "too many learner" in cli("member", "add", "b", "--learner", f"--peer-urls={node.peer_url[:-1]}")[2]


def test_series_that_name_no_job_or_key_need_no_login(make_cluster: MakeCluster, tmp_path: Path) -> None:
    (tmp_path / "root").write_text("root-password")
    (port,) = free_ports(1)
    options = [f"--listen-metrics-urls=http://127.0.0.1:{port}", f"--root-password-file={tmp_path}/root"]
    cluster = make_cluster(1, *options, "--bcrypt-cost=4")
    node, login = cluster.nodes[0], basic("root", "root-password")
    Cli(cluster.binary, node.client_url).ok("--user=root:root-password", "quota", "set", "/canary/", "--keys=10")
    Grpc(node.client_port, login).call("KV/Put", {"key": encode("/canary/k")})
    Grpc(node.client_port, login).call("Jobs/Submit", {"job": "canary"})
    for name in (b'prefix="/canary/"', b'rallypoint_jobs{state="queued"} 1'):
        wait_for("the series", lambda name=name: name in Http(port, login).request("GET", "/metrics").body, 10)
    pages = Http(port).request("GET", "/metrics"), Http2Client(port).ask("GET", "/metrics"), node.get("/metrics")
    for answer in pages:
        assert b"\netcd_server_has_leader 1\n" in answer.body and b'rallypoint_jobs{state="queued"} 1' in answer.body
        assert b"rallypoint_capacity_used{" in answer.body and b"canary" not in answer.body
    assert Http(port, basic("root", "wrong")).request("GET", "/metrics").status == 401
    assert node.get("/debug/vars").status == 401
    variables = Http(node.client_port, login).request("GET", "/debug/vars").json
    assert variables["raft.status"]["raftState"] == "StateLeader" and "cmdline" not in variables
