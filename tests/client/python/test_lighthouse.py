"""torchft's protocol at the ports of the command line and of agents. test_torchft.py has torchft itself."""

import base64
import contextlib
import os
import pathlib
import shutil
import socket
from collections.abc import Iterator
from typing import Any

import pytest
import rallypoint
import real_etcd
from auth_clients import Grpc, Http
from cluster import Cluster, MakeCluster, find_binary, wait_for
from grpc_client import GrpcError, field, first
from lighthouse_clients import QUORUM, Replicas, cli_for, member, serve, show, wait_until_waiting
from peer_relays import PeerRelays
from rallypoint import torchrun
from v3 import V3

# With these, no replica dies and no quorum gives up waiting, however slow the machine is.
PATIENT = ("--heartbeat-timeout-ms=3600000", "--join-timeout-ms=3600000")
INVALID_ARGUMENT, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, UNIMPLEMENTED = 3, 4, 8, 12


@pytest.fixture
def stack() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as made:
        yield made


@pytest.fixture(scope="module")
def single() -> Iterator[Cluster]:
    with Cluster(1, binary=find_binary()) as cluster:
        real_etcd.wait_for_etcds_format(cluster.nodes[0])
        yield cluster


def start(make_cluster: MakeCluster, size: int) -> Cluster:
    cluster = make_cluster(size)
    for node in cluster.nodes:
        real_etcd.wait_for_etcds_format(node)
    return cluster


def test_ids_follow_changes_and_members_return_unchanged(single: Cluster, stack: contextlib.ExitStack) -> None:
    cli = cli_for(single.nodes)
    port = serve(stack, cli, "ids", "--min-replicas=2", *PATIENT)
    unusual = field(99, "of a later torchft") + member("b") + field(6, 0)
    quorum = port.quorum(unusual, member("a"))
    assert (quorum.id, quorum.members) == (1, (member("a"), unusual))
    assert port.quorum(member("a", 2), member("b", 2)).id == 1
    assert port.quorum(member("a", 2, commit_failures=1), member("b", 2)).id == 2

    other_job = serve(stack, cli, "other", "--min_replicas", "1").quorum(member("a"))
    assert (other_job.id, other_job.replica_ids) == (1, ["a"])

    newcomer = port.ask(member("c"))
    wait_until_waiting(cli, "ids", "c")
    assert port.quorum(member("a", 3, shrink_only=True), member("b", 3)).replica_ids == ["a", "b"]
    quorum = port.quorum(member("a", 4), member("b", 4))
    assert (quorum.id, quorum.replica_ids) == (3, ["a", "b", "c"]) and port.answer(newcomer) == quorum


def test_a_quorum_forms_without_a_silent_replica(single: Cluster, stack: contextlib.ExitStack) -> None:
    cli = cli_for(single.nodes)
    survivor = serve(stack, cli, "death", "--min-replicas=1", *PATIENT)
    assert survivor.quorum(member("a"), member("b")).id == 1
    call = survivor.ask(member("a", 2))
    wait_until_waiting(cli, "death", "a")
    serve(stack, cli, "death", "--min-replicas=1", "--heartbeat-timeout-ms=50").heartbeat("b")  # its last one
    quorum = survivor.answer(call)
    assert (quorum.id, quorum.replica_ids) == (2, ["a"])


def test_show_and_timeouts_say_who_is_awaited(single: Cluster, stack: contextlib.ExitStack) -> None:
    cli = cli_for(single.nodes)
    code, _, error = cli("lighthouse", "show", "awaited")
    assert code == 1 and "no replica group has used the Lighthouse awaited" in error
    port = serve(stack, cli, "awaited", "--min-replicas=1", *PATIENT)
    port.quorum(member("fast"), member("slow"))

    def is_explained() -> bool:  # On a slow machine the port's own deadline can come first.
        call = port.connection.finish(port.ask(member("fast", 7), deadline=0.5))
        return bool(call.status == DEADLINE_EXCEEDED and "waits for slow, because more than half" in call.text)

    wait_for("the cause of a timeout", is_explained, 60)
    lines = [line.split() for line in cli.ok("lighthouse", "show", "awaited").splitlines()]
    assert lines[0][:5] == ["Quorum:", "1,", "with", "2", "participants,"] and lines[1][:3] == [
        "Waits",
        "for:",
        "slow,",
    ]
    assert [line[:4] for line in lines[-2:]] == [["fast", "yes", "waiting", "7"], ["slow", "yes", "awaited", "1"]]


def test_bad_requests_and_options_are_refused(single: Cluster, stack: contextlib.ExitStack) -> None:
    cli = cli_for(single.nodes)
    port = serve(stack, cli, "bad", "--min-replicas=1", *PATIENT)
    for path, request, code, text in (
        (QUORUM, b"", INVALID_ARGUMENT, "no requester"),
        (QUORUM, b"\x0a\x7f", INVALID_ARGUMENT, "malformed"),
        (QUORUM, field(1, b"\x0a\x7f"), INVALID_ARGUMENT, "not an encoded QuorumMember"),
        (QUORUM, field(1, member("r" * 257)), INVALID_ARGUMENT, "allowed are 0 to 256"),
        (QUORUM, field(1, member("a") + field(7, "x" * 70_000)), INVALID_ARGUMENT, "allowed are 0 to 65536"),
        (QUORUM, field(1, member("a") + field(7, "x" * 140_000)), RESOURCE_EXHAUSTED, "a request may have"),
        ("/torchft.ManagerService/Kill", b"", UNIMPLEMENTED, "only Quorum and Heartbeat"),
    ):
        with pytest.raises(GrpcError, match=text) as refusal:
            port.connection.unary(path, request)
        assert refusal.value.code == code
    with socket.create_connection(("127.0.0.1", port.port), 60) as browser, contextlib.suppress(ConnectionResetError):
        browser.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
        while browser.recv(4096):
            pass
    assert port.quorum(member("a") + field(7, "x" * 60_000)).id == 1

    for options, text in (
        (["--port=0"], "--min-replicas is missing"),
        (["--port=0", "--min-replicas=2000"], "allowed are 1 to 1024"),
        ([f"--port={port.port}", "--min-replicas=1"], "cannot be listened on"),
    ):
        code, _, error = cli("lighthouse", "serve", "bad", *options)
        assert code != 0 and text in error


@pytest.mark.parametrize("fault", ["killed", "stopped", "cut off"])
def test_a_call_outlasts_the_leader(make_cluster: MakeCluster, stack: contextlib.ExitStack, fault: str) -> None:
    cluster = make_cluster(3, start=False)
    relays = stack.enter_context(contextlib.closing(PeerRelays(cluster)))
    for node in cluster.start().nodes:
        real_etcd.wait_for_etcds_format(node)
    cli = cli_for(cluster.nodes)
    port = serve(stack, cli, "job", "--min-replicas=1", *PATIENT)
    assert port.quorum(member("a"), member("b")).id == 1
    early = port.ask(member("a", 2))
    wait_until_waiting(cli, "job", "a")

    # The port's member is the hardest one to lose, so it is made the leader. An election may undo that.
    victim = cluster.node_in_use()
    if not victim.is_leader():
        cli("move-leader", f"{int(V3(victim).status()['header']['member_id']):x}")
    {"killed": victim.kill, "stopped": victim.pause, "cut off": lambda: relays.cut_off(victim)}[fault]()
    quorum = port.quorum(member("b", 2))
    assert (quorum.id, quorum.members) == (1, (member("a", 2), member("b", 2))) and port.answer(early) == quorum
    assert port.quorum(member("a", 3, commit_failures=1), member("b", 3)).id > 1


def test_a_new_leader_gets_a_lost_answer_from_another_port(
    make_cluster: MakeCluster, stack: contextlib.ExitStack
) -> None:
    node = start(make_cluster, 1).nodes[0]
    port = serve(stack, cli_for([node]), "job", "--min-replicas=2", *PATIENT)
    settings = {"min_replicas": 2, "heartbeat_timeout_ms": 3_600_000}
    request = {"job": "job", "settings": settings, "member": base64.b64encode(member("b")).decode(), "call": 7}
    call = port.ask(member("a"))
    lost = Grpc(node.client_port).call("Lighthouse/Quorum", request)
    assert port.answer(call).replica_ids == ["a", "b"]

    node.kill()
    node.start().wait_healthy()
    client = Grpc(node.client_port)
    again = client.start("Lighthouse/Quorum", request)
    wait_until_waiting(cli_for([node]), "job", "b")
    port.heartbeat("a")  # a does not ask again, because it waits for b in a collective.
    assert client.receive("Lighthouse/Quorum", again) == lost


def test_ids_never_go_back(make_cluster: MakeCluster, stack: contextlib.ExitStack, tmp_path: pathlib.Path) -> None:
    node = start(make_cluster, 1).nodes[0]
    cli, backup = cli_for([node]), tmp_path / "backup.db"

    def new_port() -> Replicas:  # It has seen no id, so it cannot remind the cluster.
        return serve(stack, cli, "job", "--min-replicas=1", *PATIENT)

    assert new_port().quorum(member("a")).id == 1
    cli.ok("snapshot", "save", str(backup))
    assert new_port().quorum(member("a", commit_failures=1)).id == 2
    node.kill()
    node.start().wait_healthy()
    assert new_port().quorum(member("a")).id == 2

    node.kill()
    shutil.rmtree(node.data_dir)
    real_etcd.start_from(node, backup)
    port = new_port()
    restored = port.quorum(member("a")).id
    assert restored > 2 and port.quorum(member("a", 2)).id == restored

    node.kill()
    shutil.rmtree(node.data_dir)
    real_etcd.wait_for_etcds_format(real_etcd.start(node))
    assert port.quorum(member("a", 3)).id == restored + 1

    real_etcd.switch_to_dumps(node)
    with pytest.raises(GrpcError, match="needs cluster version 5.0"):
        port.answer(port.ask(member("a", 4)))
    cli.ok("downgrade", "cancel")
    real_etcd.wait_for_etcds_format(node)
    assert show(cli, "job") is None
    assert port.quorum(member("a", 4)).id == restored + 2


def handler_with(stack: contextlib.ExitStack, cluster: Cluster, run: str, **conf: Any) -> Any:
    handler = torchrun.RallypointRendezvousHandler([cluster.nodes[0].client_url], run, 1, 1, "127.0.0.1", conf)
    stack.callback(handler.shutdown)
    return handler


def test_agents_of_different_runs_share_a_lighthouse_and_log_in(
    make_cluster: MakeCluster, stack: contextlib.ExitStack, tmp_path: pathlib.Path
) -> None:
    cluster = start(make_cluster, 1)
    root = Http(cluster.nodes[0].client_port)
    root.add_user("team", ("READWRITE", "/rallypoint/jobs/llama", "/rallypoint/jobs/llamb"))
    root.enable_auth()
    (tmp_path / "password").write_text("team-password")
    conf = {"user": "team", "password_file": tmp_path / "password", "min_replicas": "2"}
    conf.update(lighthouse_heartbeat_timeout="3600", lighthouse_join_timeout="3600")
    with pytest.raises(rallypoint.RallypointError, match="lighthouse=foreign: etcdserver: permission denied"):
        handler_with(stack, cluster, "llama-9", lighthouse="foreign", **conf).next_rendezvous()

    os.environ["TORCHFT_LIGHTHOUSE"] = "the user's"
    with contextlib.ExitStack() as agents:
        ports = []
        for handler in [handler_with(agents, cluster, f"llama-{i}", lighthouse="llama", **conf) for i in range(2)]:
            handler.next_rendezvous()
            ports.append(Replicas(int(os.environ["TORCHFT_LIGHTHOUSE"].removeprefix("http://127.0.0.1:"))))
            agents.callback(ports[-1].connection.close)
        calls = [port.ask(member(name)) for port, name in zip(ports, "ab")]
        assert [port.answer(call).replica_ids for port, call in zip(ports, calls)] == [["a", "b"]] * 2
    assert os.environ["TORCHFT_LIGHTHOUSE"] == "the user's"


def test_a_run_token_covers_only_its_own_lighthouse(make_cluster: MakeCluster, stack: contextlib.ExitStack) -> None:
    cluster = start(make_cluster, 1)
    root = Http(cluster.nodes[0].client_port).enable_auth()
    cli, token = cli_for(cluster.nodes), "--token=" + root.call("Rendezvous/Token", {"run": "mine"})["token"]
    port = serve(stack, cli, "mine", "--min-replicas=1", token)
    assert first(port.quorum(member("a")).members[0], 1) == b"a"
    for command in (["serve", "yours", "--port=0", "--min-replicas=1"], ["show", "yours"]):
        code, _, error = cli("lighthouse", *command, token)
        assert code == 1 and "permission denied" in error


@pytest.mark.parametrize(
    ("conf", "text"),
    [
        ({"lighthouse": "job"}, "also needs a value for lighthouse_min_replicas"),
        ({"min_replicas": "2"}, "also needs a value for lighthouse:"),
        ({"lighthouse": "http://host:29510", "min_replicas": "2"}, "is a URL"),
        ({"lighthouse": "job", "min_replicas": "0"}, "not a number from 1 to 1024"),
        ({"lighthouse": "job", "min_replicas": "1.5"}, "not a whole number"),
        ({"lighthouse": "job", "min_replicas": "1", "lighthouse_join_timeout": "nan"}, "not a number from 0"),
    ],
)
def test_wrong_conf_is_refused(single: Cluster, stack: contextlib.ExitStack, conf: dict[str, str], text: str) -> None:
    with pytest.raises(rallypoint.InvalidArgument, match=text):
        handler_with(stack, single, "run", **conf)
