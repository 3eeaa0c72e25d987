"""`rallypoint doctor` finds faults that these tests cause in real members. tests/server/doctor has the limits."""

import asyncio
import json
import pathlib
import re
import resource
import shutil
import socket
import subprocess
import threading
from typing import Any

import pytest
from auth_clients import Grpc, Http, error_of
from cluster import UNKNOWN_OUTCOME, Cluster, MakeCluster, Node, free_ports, wait_for
from command_line import Cli
from v3 import encode

# These depend on the machine that runs the test, and on its load.
OF_THIS_MACHINE = "--ignore=syncs,network,memory,disk,filesystem"


def client(*nodes: Node) -> Cli:
    return Cli(nodes[0].cluster.binary, ",".join(node.client_url for node in nodes))


def wait_for_line(cli: Cli, pattern: str, *arguments: str) -> tuple[int, str]:
    """Repeats the doctor until a line matches. Returns its exit code and its output with single spaces."""
    last = [(0, "")]

    def matches() -> bool:
        code, out, err = cli("doctor", *arguments)
        last[0] = code, re.sub(" +", " ", out + err)
        return bool(re.search(pattern, last[0][1], re.MULTILINE))

    try:
        wait_for(f"a line {pattern!r}", matches, 30)
    finally:
        print(last[0][1])
    return last[0]


def active_peers(node: Node) -> int:
    return int(re.findall(r"^etcd_network_active_peers (\d+)", node.get("/metrics").body.decode(), re.MULTILINE)[0])


def test_a_cluster_loses_one_member_and_then_its_quorum(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    last, frozen, killed = cluster.nodes
    code, out = wait_for_line(client(last), r"(?s)^ok leader.*^ok quorum 3 of 3.*^ok lag", OF_THIS_MACHINE)
    assert code == 0 and "note backup" in out
    answer = Http(last.client_port).call("Doctor/Examine")
    assert [len(member["report"]["peers"]) for member in answer["members"]] == [2, 2, 2]
    assert "bundle" not in answer["members"][0]["report"]
    assert client(last)("doctor", "--ignore=nothing")[0] == 128
    wait_for("two active peers", lambda: active_peers(last) == 2, 20)

    killed.kill()
    code, out = wait_for_line(
        client(killed, last),
        "(?s)^error members n3: it can't be reached, and has been down for .*^warning quorum 2 of 3",
    )
    assert code == 8
    wait_for("one active peer", lambda: active_peers(last) == 1, 20)

    frozen.pause()
    wait_for_line(client(last), "(?s)^error leader There is no leader.*^error quorum 1 of 3")
    wait_for("no active peer", lambda: active_peers(last) == 0, 20)
    assert client(killed)("doctor", "--command-timeout=100ms")[0] == 1


def test_root_can_log_in_and_examine_without_a_quorum(make_cluster: MakeCluster) -> None:
    last, other = make_cluster(2, "--bcrypt-cost=4").nodes
    Http(last.client_port).enable_auth()
    other.kill()
    wait_for_line(client(last), "(?s)^error quorum 1 of 2.*^ok users", "--user=root:root-password")


def test_a_wiped_member_examines_nothing_because_it_does_not_know_the_users(cluster: Cluster) -> None:
    wiped, survivor, _ = cluster.nodes
    for node in cluster.nodes:
        node.kill()
    shutil.rmtree(wiped.data_dir)
    code, out = wait_for_line(client(wiped.start()), "no answer from n2", "--bundle=-")
    assert code == 1 and "==" not in out
    assert wait_for_line(client(wiped, survivor.start()), "^error quorum")[0] == 8


def test_endpoints_of_two_clusters(make_cluster: MakeCluster) -> None:
    nodes = [make_cluster(1).nodes[0] for _ in range(2)]
    wait_for_line(client(*nodes), "^error cluster The endpoints belong to different clusters")


def test_a_downgrade_and_a_member_that_never_started(make_cluster: MakeCluster) -> None:
    cli = client(*make_cluster(1).nodes)
    wait_for("a downgrade", lambda: cli("downgrade", "enable", "4.0")[0] == 0, 20)
    assert wait_for_line(cli, "^warning versions A downgrade", OF_THIS_MACHINE)[0] == 7
    cli.ok("member", "add", "new", f"--peer-urls=http://127.0.0.1:{free_ports(1)[0]}")
    wait_for_line(
        cli, "(?s)^error members .*`rallypoint member remove [0-9a-f]+`.*^note quorum The cluster has one voter"
    )


def test_a_quota_that_fills_with_history(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, "--quota-backend-bytes=1000000").nodes[0]
    cli, http = client(node), Http(node.client_port)
    put = {"key": encode("k"), "value": encode("x" * 95_000)}
    for _ in range(9):
        http.call("KV/Put", put)
    wait_for_line(cli, "(?s)^warning quota.*^ok alarms.*^warning compaction")
    cli.ok("endpoint", "health")

    wait_for("a full quota", lambda: "space exceeded" in error_of(http, "KV/Put", put), 20)
    wait_for_line(cli, r"^error alarms The quota is full \(alarm NOSPACE\), so puts and lease grants fail")
    node.wait_logged("the quota is full")
    code, out, _ = cli("endpoint", "health")
    assert code == 1 and "is unhealthy: failed to commit proposal: Active Alarm(s): NOSPACE" in out

    cli.ok("compact", str(http.call("Maintenance/Status")["header"]["revision"]))
    node.wait_logged("an alarm was cleared")
    wait_for_line(cli, "(?s)^ok quota.*^ok alarms.*^note compaction Automatic compaction is off")
    cli.ok("endpoint", "health")
    assert node.log_path.read_text().count("the quota is full") == 1


def test_backups_that_stop(make_cluster: MakeCluster, tmp_path: pathlib.Path) -> None:
    directory, link = tmp_path / "backups", tmp_path / "link"
    (tmp_path / "real").mkdir()
    directory.symlink_to(tmp_path / "real")
    cli = client(*make_cluster(1, f"--backup-dir={directory}", "--backup-interval=1s").nodes)
    wait_for_line(cli, "^ok backup The newest backup is")
    (tmp_path / "file").write_text("")
    link.symlink_to(tmp_path / "file")
    link.replace(directory)
    wait_for_line(cli, "^warning backup .* One is due every 1.0 s. The last attempt has failed")


def test_few_descriptors_are_left(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, start=False).nodes[0]
    node.start(preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))).wait_healthy()
    used = len(list(pathlib.Path(f"/proc/{node.process.pid}/fd").iterdir()))
    connections = [socket.create_connection(("127.0.0.1", node.client_port)) for _ in range(112 - used)]
    wait_for_line(client(node), r"^warning descriptors n1: it has \d+ open descriptors, and refuses clients at 128")
    for connection in connections:
        connection.close()


def start_with_slow_syncs(node: Node, delay: str, first: int) -> None:
    """Each thread's syncs are delayed from its `first` one on."""
    if not shutil.which("strace") or subprocess.run(["strace", "-qo/dev/null", "true"], check=False).returncode != 0:
        pytest.skip("strace must be installed and allowed")
    injection = f"inject=fdatasync:delay_enter={delay}:when={first}+"
    tracer = ["strace", "-D", "-f", "--seccomp-bpf", "-qo/dev/null", "-e", "trace=fdatasync", "-e", injection]
    node.start([*tracer, *node.arguments(), "--threads=3"])


def test_only_root_learns_who_causes_an_overload(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, start=False).nodes[0]
    start_with_slow_syncs(node, "30ms", 1)
    node.wait_healthy()
    node.wait_version_raised()
    root = Http(node.client_port)
    root.add_user("speech", ("READWRITE", "a", "z"))
    writer = Grpc(node.client_port, root.enable_auth().log_in("speech"))
    keys = (encode(f"k{number}") for number in range(1000))

    def refused_key() -> str:
        """Large writes fill the window, and the next has only the time of a sync."""
        writer.timeout = ""
        for _ in range(10):
            writer.call("KV/Put", {"key": encode("small")})
        put = {"key": encode("large"), "value": encode("v" * 1_000_000)}
        large = [writer.start("KV/Put", put) for _ in range(4)]
        writer.timeout, key = "30m", next(keys)
        error = error_of(writer, "KV/Put", {"key": key, "value": encode("v" * 70_000)})
        for call in large:
            writer.receive("KV/Put", call)
        return key if error == "etcdserver: too many requests" else ""

    key = wait_for("a refusal", refused_key, 60)
    wait_for_line(client(node), "load n1: .* refused .* the user speech at 127.0.0.1", "--user=root:root-password")
    assert "kvs" not in root.call("KV/Range", {"key": key})
    metrics = root.request("GET", "/metrics").body.decode()
    assert re.search("^rallypoint_overload_refusals_total [1-9]", metrics, re.MULTILINE) and "speech" not in metrics
    writer.timeout = ""
    assert "permission denied" in error_of(writer, "Doctor/Examine")


def test_slow_syncs(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, start=False).nodes[0]
    start_with_slow_syncs(node, "60ms", 1)
    node.wait_healthy()
    for _ in range(10):
        node.put("/k", "v")
    wait_for_line(client(node), "^warning syncs n1: recent syncs")


def test_a_member_whose_disk_stalls_lags(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    leader = cluster.leader()
    slow = cluster.others(leader)[0]
    slow.terminate()
    start_with_slow_syncs(slow, "4s", 20)
    slow.wait_healthy()
    done = threading.Event()

    def write() -> None:
        while not done.wait(0.02):
            try:
                leader.put("/k", "v")
            except UNKNOWN_OUTCOME:
                continue

    writer = threading.Thread(target=write)
    writer.start()
    try:
        wait_for_line(client(leader), f"^warning lag {slow.name}: it is more than 1 s behind")
    finally:
        done.set()
        writer.join()


async def serve_slow_link(port: int, target: int, stopped: threading.Event) -> None:
    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(1 << 20):
            asyncio.get_running_loop().call_later(0.12, writer.write, data)
        await asyncio.sleep(0.13)  # The close is delayed like the data.
        writer.close()

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", target)
            await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))
        except OSError:
            writer.close()

    await asyncio.start_server(connect, "127.0.0.1", port)
    await asyncio.to_thread(stopped.wait)


def test_a_slow_link(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2, start=False)
    far, (hidden,), stopped = cluster.nodes[1], free_ports(1), threading.Event()
    far.more_arguments = [f"--listen-peer-urls=http://127.0.0.1:{hidden}"]
    link = threading.Thread(target=asyncio.run, args=[serve_slow_link(far.peer_port, hidden, stopped)])
    link.start()
    try:
        wait_for_line(client(cluster.start().nodes[0]), r"^warning network n\d: a round trip to n\d takes")
    finally:
        stopped.set()
        link.join()


def test_an_exposed_member_on_a_small_tmpfs_with_little_memory(binary: str, tmp_path: pathlib.Path) -> None:
    """The member gets its own mounts, and a network that has only loopback."""
    isolated = ["unshare", "--map-root-user", "--mount", "--net", "--pid", "--kill-child", "--mount-proc"]
    if subprocess.run([*isolated, "ip", "link"], capture_output=True, check=False).returncode != 0:
        pytest.skip("this needs namespaces and the program ip")
    (tmp_path / "data").mkdir()
    (tmp_path / "meminfo").write_text("MemTotal: 1000000 kB\nMemAvailable: 1000 kB\n")
    script = """set -e; ip link set lo up; mount -t tmpfs -o size=200m none data; mount --bind meminfo /proc/meminfo
        "$0" --data-dir=data/d --listen-client-urls=http://0.0.0.0:7001 --listen-peer-urls=http://127.0.0.1:7002 &
        "$0" get ready --endpoints=127.0.0.1:7001 --command-timeout=20s >&2
        "$0" doctor --endpoints=127.0.0.1:7001 --command-timeout=20s -w json"""
    done = subprocess.run(
        [*isolated, "sh", "-c", script, binary], cwd=tmp_path, capture_output=True, text=True, timeout=40, check=False
    )
    assert done.returncode in (7, 8), done.stderr
    findings = json.loads(done.stdout)["findings"]
    warnings = {finding["check"] for finding in findings if finding["severity"] == "WARNING"}
    assert warnings >= {"memory", "disk", "filesystem", "tls", "users"}


def test_a_certificate_that_expires_soon_until_it_is_renewed(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, tls=True)
    cli, login = client(*cluster.nodes), cluster.certificates.client_arguments()
    wait_for_line(cli, "^ok certificates The first certificate expires in", *login)
    cluster.certificates.run("renew", "n1", "--days=3")
    wait_for_line(cli, "^warning certificates n1: the certificate of its peer port expires in 3 days", *login)
    cluster.certificates.run("renew", "n1")
    wait_for_line(cli, "^ok certificates", *login)


def test_the_bundle_has_every_member_and_no_keys_values_or_secrets(make_cluster: Any, tmp_path: pathlib.Path) -> None:
    key, bundle = tmp_path / "canary.key", tmp_path / "bundle.txt"
    key.write_text("canary" * 8)
    options = [f"--auth-token=jwt,sign-method=HS256,priv-key={key}", "--bcrypt-cost=4", "--discovery-password=canary"]
    cluster = make_cluster(2, *options, environment={"ETCD_DISCOVERY_USER": "canary", "RALLYPOINT_PASSWORD": "canary"})
    node, cli = cluster.nodes[0], client(cluster.nodes[0])
    node.put("/canary", "canary")
    root = Http(node.client_port).enable_auth()
    root.add_user("canary")
    root.call("KV/Put", {"key": encode("canary"), "value": encode("canary")})
    for port in (node.client_port, node.peer_port):
        with socket.create_connection(("127.0.0.1", port)) as stranger:
            stranger.sendall(b"canary /canary canary\r\n\r\n" * 9)
            stranger.recv(1)

    code, _, err = cli("doctor", "--bundle", str(bundle), "--user=canary:canary-password")
    assert code == 1 and "permission denied" in err and not bundle.exists()
    assert cli("doctor", "--bundle", str(tmp_path), "--user=root:root-password")[0] == 6
    assert "is not a bundle" in cli("doctor", "--bundle", str(key), "--user=root:root-password")[2]
    wait_for_line(cli, "^ok members", "--bundle", str(bundle), "--user=root:root-password")
    text = bundle.read_text()
    assert [word for word in ("canary", encode("canary"), "root-password", cluster.token) if word in text] == []
    for expected in ("--auth-token=(hidden)", "--bcrypt-cost=4", "ready to serve", "\netcd_server_has_leader "):
        assert text.count(expected) == 2, expected
    assert cli("doctor", "--bundle=-", "--user=root:root-password")[1].startswith("== findings\nRESULT")


def test_wanted_sizes_that_differ_or_are_no_numbers(make_cluster: MakeCluster, tmp_path: pathlib.Path) -> None:
    nodes = make_cluster(3, start=False).nodes
    for node in nodes:
        (tmp_path / f"{node.name}.size").write_text("3")
        node.start([*node.arguments(), f"--wanted-size-file={tmp_path}/{node.name}.size"])
    cli = client(nodes[0].wait_healthy())
    wait_for_line(cli, "^ok size The wanted size is 3")
    (tmp_path / "n2.size").write_text("5")
    wait_for_line(cli, "^warning size The wanted sizes differ: .*n2 has 5")
    (tmp_path / "n2.size").write_text("five")
    wait_for_line(cli, "^warning size n2: --wanted-size-file")
