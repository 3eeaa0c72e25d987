"""Command lines, files and requests that work with etcd and etcdctl also work with this binary."""

import base64
import json
import subprocess
import urllib.request
from pathlib import Path

import pytest
from cluster import Cluster, MakeCluster, wait_for
from v3 import V3

REQUEST_BYTES_MAX = 1_572_864


def run(cluster: Cluster, line: str, status: int = 0) -> str:
    done = subprocess.run(
        [cluster.binary, *line.split()], cwd=cluster.base, capture_output=True, text=True, timeout=30, check=False
    )
    assert done.returncode == status, f"{line}: {done.stderr}"
    return done.stdout + done.stderr


def test_a_member_starts_from_a_configuration_file(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1, start=False)
    node = cluster.nodes[0]
    settings = {
        "name": "from-file",
        "data-dir": str(node.data_dir),
        "listen-client-urls": node.client_url.upper(),
        "listen-peer-urls": node.peer_url,
    }
    (tmp_path / "etcd.json").write_text(json.dumps(settings, indent="\t"), encoding="utf-16", newline="\r\n")
    node.start([cluster.binary, f"--config-file={tmp_path}/etcd.json"]).wait_healthy()
    assert "from-file" in run(cluster, f"--endpoints={node.client_url.upper()} member list")
    version = node.get("/version").json["etcdserver"]
    assert tuple(map(int, version.split("."))) >= (3, 5, 24), "kubeadm refuses older versions"


def test_clients_and_peers_use_unix_sockets(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2, start=False)
    first, second = cluster.nodes
    first.peer_url, second.peer_url = "unix://peer:1", f"unix://{cluster.base}/peer"
    endpoint = f"unix://{cluster.base}/client"
    first.client_url += f", {endpoint}"
    for node in cluster.nodes:
        node.start(cwd=cluster.base)
    first.wait_healthy()
    run(cluster, f"--endpoints={endpoint} put k kept")

    (cluster.base / "file").write_text("data")
    other = "--data-dir=other --listen-peer-urls=unix://other-peer --listen-client-urls="
    assert "in use" in run(cluster, other + endpoint, 1)
    assert "not a socket" in run(cluster, other + "unix://file", 1)
    assert "too long" in run(cluster, other + "unix://" + "x" * 200, 1)

    first.kill()  # Its socket files stay.
    first.start(cwd=cluster.base).wait_healthy()
    assert subprocess.check_output(["etcdctl", "--endpoints", endpoint, "get", "k"], timeout=30) == b"k\nkept\n"


def test_a_watch_may_start_before_the_first_election(make_cluster: MakeCluster) -> None:
    # The watch ends after three election timeouts without a leader, and the second member may be slow to start.
    first, second = make_cluster(2, "--election-timeout=5000", start=False).nodes
    first.start().wait_logged("the ports are open")
    body, headers = b'{"create_request":{"key":"aw=="}}', {"Grpc-Metadata-Hasleader": "true"}
    request = urllib.request.Request(first.client_url + "/v3/watch", body, headers)
    with urllib.request.urlopen(request, timeout=20) as stream:
        assert json.loads(stream.readline())["result"]["created"]
        second.start().wait_healthy()
        V3(second).put("k", "v")
        assert json.loads(stream.readline())["result"]["events"]


def test_a_member_may_change_its_name(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2)
    node, other = cluster.nodes
    node.put("/k", "kept")

    def restart_as(name: str) -> None:
        node.terminate()
        node.start([*node.arguments(), "--name", name]).wait_healthy()
        wait_for("the new name", lambda: f" {name}," in run(cluster, f"--endpoints={other.client_url} member list"), 20)
        assert node.read("/k").value == "kept"

    restart_as("not-in-initial-cluster")
    node.name = "in-initial-cluster"
    restart_as(node.name)

    # A cloned machine has the same directory and port, but another name and address.
    node.terminate()
    clone = f"--name clone --data-dir {node.data_dir} --listen-client-urls {node.client_url}"
    refusal = run(cluster, f"{clone} --listen-peer-urls http://127.0.0.2:{node.peer_port}", 1)
    assert f"--initial-advertise-peer-urls={node.peer_url}" in refusal


def test_the_gateway_accepts_wrapped_base64_and_trailing_data(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    for number, trailer in enumerate(["", "}", "'", "\0", ' {"key":"eA=="}', "\r\nmore", "/x", ","]):
        value = str(number) * 100
        body = json.dumps({"key": "aw=\r\n=\r\n", "value": base64.encodebytes(value.encode()).decode()}) + trailer
        urllib.request.urlopen(node.client_url + "/v3/kv/put", body.encode(), timeout=20).close()
        assert V3(node).range("k")[0]["value"] == base64.b64encode(value.encode()).decode()
        with urllib.request.urlopen(
            node.client_url + "/v3/lease/keepalive", b'{"ID":7}' + trailer.encode(), 20
        ) as stream:
            assert json.loads(stream.readline())["result"]["ID"] == "7"
    assert V3(node).get("x") is None


def test_request_limits_apply_to_the_decoded_size(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    text = "中" * (REQUEST_BYTES_MAX // 3 - 10)
    assert node.put("/text", text).status == 201
    assert node.put("/text", text + "x" * 31).status == 413
    assert node.read("/text").value == text
    # PHP escapes every slash, and the base64 of these bytes has nothing else.
    value = base64.encodebytes(b"\xff" * (REQUEST_BYTES_MAX - 100)).decode()
    body = json.dumps({"key": "aw==", "value": value}).replace("/", "\\/")
    urllib.request.urlopen(node.client_url + "/v3/kv/put", body.encode(), timeout=20).close()


def test_options_of_commands_may_stand_anywhere(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    here = f"--endpoints {cluster.nodes[0].client_url}"
    for options in (
        "--user root:pw",
        "--user=root --password pw",
        "--user= --cacert=",
        "--insecure-skip-tls-verify --debug=false",
        "--max-request-bytes 100000 --max-recv-bytes=0 --auth-jwt-token t",
        "-w=simple --command-timeout +0.5m",
    ):
        for line in (f"{options} {here} put k v", f"put {here} k {options} v", f"put k v {here} {options}"):
            assert run(cluster, line) == "OK\n"
    for options in ("--prefix --keys-only", "--keys-only=true --limit 1"):
        assert run(cluster, f"{here} {options} get k") == "k\n\n"
    assert run(cluster, f"{here.replace('http://', '')} --insecure-skip-tls-verify put k v") == "OK\n"
    assert "is healthy" in run(cluster, f"--cluster {here} endpoint health")
    assert "needs an argument: --user" in run(cluster, f"{here} get k --user", 1)
    assert "etcd Version" in run(cluster, "--name get --version")
    assert "not be encrypted" in run(cluster, f"--cacert ca --cert c --key k {here} put k v", 128)
    assert "--discovery-srv" in run(cluster, f"-d domain {here} get k", 1)
    assert "added" in run(cluster, f"{here} member --peer-urls unix://nobody add n2 --learner")
    assert "etcd Version" in run(cluster, "-wal-dir wal --version")


def test_options_of_a_restore_may_stand_anywhere(make_cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = make_cluster(1)
    here = f"--endpoints {cluster.nodes[0].client_url}"
    run(cluster, f"{here} snapshot save saved")
    (cluster.base / "etcd.yml").write_text("data-dir: from-file")
    assert "different values" in run(cluster, "snapshot restore saved --config-file etcd.yml --data-dir other", 2)
    run(cluster, "snapshot restore saved --config-file etcd.yml")
    monkeypatch.setenv("ETCD_CONFIG_FILE", "etcd.yml")
    for directory, line in {
        "a": "snapshot restore --data-dir a saved",
        "b": "--data-dir b snapshot restore saved",
        "c": f"{here} --cacert ca snapshot --data-dir=c restore --skip-hash-check saved --name restore",
    }.items():
        run(cluster, line)
        assert (cluster.base / directory / "identity").exists()
    assert "--bump-revision" in run(cluster, "snapshot restore saved --bump-revision 1000", 2)
    assert "usage" in run(cluster, "snapshot restore --data-dir d", 2)
