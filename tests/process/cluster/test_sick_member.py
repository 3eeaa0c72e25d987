"""One member of three is cut off from the others while its clients still reach it."""

import concurrent.futures
import re
from collections.abc import Iterator

import pytest
import real_etcd
from cluster import Cluster, Node, wait_for
from command_line import Cli
from peer_relays import PeerRelays
from v3 import V3


@pytest.fixture
def relayed(own: bool) -> Iterator[tuple[Cluster, PeerRelays]]:
    if not own:
        pytest.skip("etcd keeps the clients of such a member")
    cluster = Cluster(3)
    relays = PeerRelays(cluster)
    with cluster:
        yield cluster, relays
    relays.close()


def causes(node: Node) -> list[str]:
    return re.findall(r'^rallypoint_not_current\{cause="(\w+)"\} 1$', node.get("/metrics").body.decode(), re.MULTILINE)


def watchers(node: Node) -> int:
    found = re.search(r"^etcd_debugging_mvcc_watcher_total (\d+)$", node.get("/metrics").body.decode(), re.MULTILINE)
    return int(found[1]) if found else 0


def await_cause(node: Node, *expected: str) -> None:
    wait_for(f"{node.name} has the causes {expected}", lambda: tuple(causes(node)) == expected, 30)


def await_held_write(node: Node) -> None:
    idle = b"\netcd_server_proposals_pending 0\n"
    wait_for(f"{node.name} holds the write", lambda: idle not in node.get("/metrics").body, 30)


def test_operators_see_the_state_and_its_cause(relayed: tuple[Cluster, PeerRelays]) -> None:
    cluster, relays = relayed
    sick = cluster.followers()[0]
    await_cause(sick)
    relays.cut_outgoing(sick)
    await_cause(sick, "no_contact")
    text = "this member is not current: no leader answers it"
    probe = sick.get("/readyz")
    assert (probe.status, probe.body.decode().count(text)) == (503, 1)
    assert sick.get("/livez").status == 200
    assert text in " ".join(Cli(cluster.binary, sick.client_url)("doctor")[1].split())
    status = Cli(cluster.binary, sick.client_url).ok("status")
    assert "2 of 3 voting members answer" in status and status.endswith(f"; {sick.name} is not current\n")
    relays.heal()
    await_cause(sick)
    sick.wait_logged("this member is current again")


def test_etcds_client_writes_once_at_another_member(relayed: tuple[Cluster, PeerRelays]) -> None:
    real_etcd.require_server()
    cluster, relays = relayed
    leader, sick = cluster.leader(), cluster.followers()[0]
    relays.cut_off(sick)
    await_cause(sick, "no_contact")
    program = real_etcd.etcdctl(sick).program
    for _ in range(10):
        Cli(program, f"{sick.client_url},{leader.client_url}").ok("put", "k", "v")
    assert V3(leader).revision() == 11
    assert Cli(program, sick.client_url).ok("get", "k", "--consistency=s") == ""


def test_a_write_of_etcds_client_with_one_endpoint_waits(relayed: tuple[Cluster, PeerRelays]) -> None:
    real_etcd.require_server()
    cluster, relays = relayed
    sick = cluster.followers()[0]
    relays.cut_off(sick)
    await_cause(sick, "no_contact")
    etcdctl = Cli(real_etcd.etcdctl(sick).program, sick.client_url)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        put = pool.submit(etcdctl.ok, "--command-timeout=60s", "put", "k", "v", timeout=70)
        await_held_write(sick)
        relays.heal()
        assert put.result() == "OK\n"


def test_etcds_client_waits_at_the_last_member_of_its_three(relayed: tuple[Cluster, PeerRelays]) -> None:
    real_etcd.require_server()
    cluster, _ = relayed
    survivor = cluster.followers()[0]
    for node in cluster.others(survivor):
        node.kill()
    await_cause(survivor, "no_contact")
    etcdctl = Cli(real_etcd.etcdctl(survivor).program, ",".join(node.client_url for node in cluster.nodes))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        put = pool.submit(etcdctl.ok, "--command-timeout=60s", "put", "k", "v", timeout=70)
        await_held_write(survivor)
        cluster.others(survivor)[0].start()
        assert put.result() == "OK\n"


def test_a_stream_of_etcds_client_with_a_login_reaches_its_other_endpoint(relayed: tuple[Cluster, PeerRelays]) -> None:
    real_etcd.require_server()
    cluster, relays = relayed
    leader, sick = cluster.leader(), cluster.followers()[0]
    program = real_etcd.etcdctl(sick).program
    relays.cut_off(sick)
    await_cause(sick, "no_contact")
    lease = V3(leader).grant(600)
    for command in ("user add root:a-long-password", "auth enable"):
        Cli(program, leader.client_url).ok(*command.split())
    etcdctl = Cli(program, f"{sick.client_url},{leader.client_url}")
    with etcdctl.start("--user=root:a-long-password", "lease", "keep-alive", f"{lease:x}") as keeper:
        try:
            assert "keepalived with TTL(600)" in keeper.stdout.readline()
        finally:
            keeper.kill()


def test_our_waiter_keeps_its_place_in_the_queue(relayed: tuple[Cluster, PeerRelays]) -> None:
    cluster, relays = relayed
    endpoints = ",".join(node.client_url for node in cluster.nodes)
    holder = Cli(cluster.binary, cluster.leader().client_url).start("lock", "L")
    assert holder.stdout.readline().startswith("L/")
    with holder, Cli(cluster.binary, endpoints).start("lock", "L", "echo", "mine") as waiter:
        try:
            sick = wait_for("a waiter", lambda: next((node for node in cluster.nodes if has_waiter(node)), None), 30)
            healthy = cluster.others(sick)[0]
            places = queue(healthy)
            assert len(places) == 2
            relays.cut_off(sick)
            wait_for("the waiter has moved", lambda: any(map(has_waiter, cluster.others(sick))), 30)
            assert queue(healthy) == places
        finally:
            holder.kill()
            waiter.kill()


def has_waiter(node: Node) -> bool:
    return b'grpc_method="Lock"' in node.get("/metrics").body and watchers(node) > 0


def queue(node: Node) -> set[tuple[str, int]]:
    listing = Cli(node.cluster.binary, node.client_url).ok("get", "L/", "--prefix", "-w", "fields")
    return set(zip(re.findall(r'"Key" : "(.*)"', listing), re.findall(r'"CreateRevision" : (\d+)', listing)))
