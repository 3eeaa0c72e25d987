"""What probes and metrics tell about a member in trouble, and what a signal of a log rotation does to it."""

import contextlib
import re
import shutil
import signal
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from chains import Plan
from cluster import MakeCluster, Node, wait_for
from command_line import Cli
from peer_relays import PeerRelays

DAY = 86400


def metric(node: Node, name: str) -> float | None:
    found = re.search(rf"^{re.escape(name)} (\S+)$", node.get("/metrics").body.decode(), re.MULTILINE)
    return float(found[1]) if found else None


def test_probes_fail_on_a_member_that_hears_its_leader_but_cannot_reach_it(make_cluster: MakeCluster) -> None:
    # With this timeout, the member keeps its leader for the whole test.
    cluster = make_cluster(3, "--election-timeout=3000", start=False)
    with contextlib.closing(PeerRelays(cluster)) as relays:
        node = cluster.start().followers()[0]
        relays.cut_outgoing(node)
        reading = ["/health", "/health?exclude=NOSPACE", "/readyz", "/readyz/linearizable_read"]
        others = ["/livez", "/health?serializable=true", "/readyz?exclude=linearizable_read", "/readyz/non_learner"]
        with ThreadPoolExecutor(8) as pool:
            answers = list(pool.map(lambda path: node.get(path, timeout=20), reading + others))
        assert [answer.status for answer in answers] == [503] * 4 + [200] * 4
        assert answers[0].json["reason"].startswith("a read has ")
        assert b"[+]serializable_read ok\n[-]linearizable_read failed: a read has " in answers[2].body
        assert cluster.leader().get("/readyz").status == 200
        relays.heal()
        node.wait_healthy(60)


def test_probes_need_no_login_and_write_nothing(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, tls=True)
    node, certificates = cluster.nodes[0], cluster.certificates
    cli = Cli(cluster.binary, node.client_url)
    cli.ok("user", "add", "root:secret", *certificates.client_arguments())
    cli.ok("auth", "enable", *certificates.client_arguments())
    certificates.add_client("stranger")
    root, stranger = node.tls, certificates.context("stranger")
    before = [metric(node, name) or 0 for name in ("rallypoint_raft_commit_index", "rallypoint_requests_total")]
    node.tls = stranger
    assert node.get("/debug/vars").status != 200
    assert {node.get(path).status for path in ("/health", "/readyz") * 25} == {200}
    node.tls = root
    after = [metric(node, name) or 0 for name in ("rallypoint_raft_commit_index", "rallypoint_requests_total")]
    assert all(now - then < 10 for now, then in zip(after, before))


def test_metrics_follow_the_certificates_the_disk_and_the_size(make_cluster: MakeCluster, tmp_path: Path) -> None:
    plan, files, size = Plan("member", intermediates=2), tmp_path / "files", tmp_path / "size"
    plan.root.days, plan.links[1].days, plan.links[2].days, plan.leaf.days = (-1, 90), (-1, 40), (-1, 50), (-1, 9)
    plan.write(files)
    size.write_text("1")
    options = [f"cert-file={files}/chain.crt", f"key-file={files}/key.pem", f"trusted-ca-file={files}/ca.crt"]
    options += [f"peer-{option}" for option in options] + [f"wanted-size-file={size}", "allow-join"]
    cluster = make_cluster(1, *(f"--{option}" for option in options), start=False)
    node = cluster.nodes[0]
    node.client_url, node.peer_url = (url.replace("http:", "https:") for url in (node.client_url, node.peer_url))
    node.tls = ssl.create_default_context(cafile=files / "ca.crt")
    node.tls.load_cert_chain(files / "chain.crt", files / "key.pem")
    cluster.start()

    def days_left(use: str) -> int:
        expiry = metric(node, f'rallypoint_certificate_expiry_timestamp_seconds{{use="{use}"}}')
        return round((expiry - time.time()) / DAY) if expiry else 0

    wait_for("the first look at the files", lambda: days_left("client port"), 20)
    uses = ["client port", "peer port", "peer port's intermediate CA", "client CA", "peer CA"]
    assert [days_left(use) for use in uses] == [9, 9, 40, 90, 90]
    assert metric(node, "rallypoint_disk_size_bytes") == shutil.disk_usage(node.data_dir).total
    assert 0 < (metric(node, "rallypoint_disk_free_bytes") or 0) < shutil.disk_usage(node.data_dir).total
    assert [metric(node, f"rallypoint_{name}") for name in ("voters", "wanted_voters", "rival_cluster")] == [1, 1, 0]

    # No peer connects, so only the member's own look can notice the new files of the peer port.
    plan.root.days, plan.leaf.days = (-1, 200), (-1, 30)
    plan.write(tmp_path / "renewed")
    for name in ("chain.crt", "ca.crt"):
        (tmp_path / "renewed" / name).rename(files / name)
    size.write_text("3")
    wait_for("the renewal", lambda: [days_left(use) for use in uses] == [30, 30, 40, 200, 200], 30)
    wait_for("the new size", lambda: metric(node, "rallypoint_wanted_voters") == 3, 20)
    login = [f"--cacert={files}/ca.crt", f"--cert={files}/chain.crt", f"--key={files}/key.pem"]
    findings = Cli(cluster.binary, node.client_url)("doctor", *login)[1]
    assert "The wanted size is 3, but the cluster has 1 voter." in findings


def test_a_member_survives_sighup_and_follows_a_rotated_log(make_cluster: MakeCluster, tmp_path: Path) -> None:
    log = tmp_path / "member.log"
    node = make_cluster(1, f"--log-outputs={log}").nodes[0]
    rotated = log.rename(tmp_path / "member.log.1")
    node.process.send_signal(signal.SIGHUP)
    assert node.put("/key", "value").status == 201
    node.terminate()
    assert node.process.returncode == 0
    assert '"stopping"' in log.read_text()
    assert '"stopping"' not in rotated.read_text()
