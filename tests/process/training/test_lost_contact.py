"""Agents of the C++ client outlast a proxy that is away, and a cluster that returns without their round."""

import contextlib
import socket
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from auth_clients import Http
from cluster import Cluster, MakeCluster, Node, wait_for, wait_for_newest_version
from disasters import cli_of, recover, restore, save, wipe
from own_agents import OwnAgent, in_one_round
from rally import call
from switching_proxy import Proxy
from tcpstore import TcpStoreClient

Start = Callable[..., list[OwnAgent]]


@pytest.fixture
def start() -> Iterator[Start]:
    agents: list[OwnAgent] = []

    def start_job(*endpoints: Node | Proxy) -> list[OwnAgent]:
        agents.extend(OwnAgent(endpoints, "job", name, 2, 2, "--resumable", "--heartbeat-ms", "12000") for name in "ab")
        wait_for("the first round", lambda: in_one_round(agents), 30)
        return agents

    yield start_job
    for agent in agents:
        agent.kill()


def describe(node: Node) -> Any:
    return call(node, "/rendezvous/describe", {"run": "job", "brief": True})


def join_request(name: str) -> dict[str, Any]:
    node = {"name": name, "incarnation": 1, "local_world_size": 1}
    return {"run": "job", "node": node, "config": {"heartbeat_ms": 600_000}}


def assert_undisturbed(member: Node, agents: list[OwnAgent]) -> None:
    for agent in agents:
        agent.wait("resumed", seconds=30)
        assert not agent.told("lost") and not agent.told("broken")
    run = describe(member)["run"]
    assert (run["state"], int(run["last_round"]), run.get("failures", 0)) == ("RUNNING", 1, 0)


def test_a_round_keeps_its_store_while_the_proxy_is_away(member: Node, start: Start) -> None:
    with contextlib.closing(Proxy(member)) as proxy:
        agents = start(proxy)
        store = TcpStoreClient(agents[0].port)
        assert store.add("count", 1) == 1
        proxy.switch_to(None)
        wait_for("both agents are lost", lambda: not describe(member).get("nodes_present"), 30)
        proxy.switch_to(member)
        assert_undisturbed(member, agents)
        assert store.add("count", 1) == 2


def test_agents_leave_an_empty_member_for_one_that_knows_their_round(
    member: Node, start: Start, make_cluster: MakeCluster
) -> None:
    empty = make_cluster(1).nodes[0]
    with contextlib.closing(Proxy(member)) as right, contextlib.closing(Proxy(None)) as wrong:
        agents = start(right, wrong)
        wrong.switch_to(empty)
        right.switch_to(None)
        for agent in agents:
            agent.wait("suspended")
        right.switch_to(member)
        assert_undisturbed(member, agents)
    assert not call(empty, "/jobs/list", {}).get("jobs")


@pytest.mark.slow
@pytest.mark.parametrize("has_backup", [False, True])
def test_agents_join_anew_if_the_cluster_has_lost_their_round(member: Node, start: Start, has_backup: bool) -> None:
    agents = start(member)
    TcpStoreClient(agents[0].port).add("count", 1)
    backup = save(member, "round-1")
    agents[0].order("fail a worker")
    for agent in agents:
        agent.wait("joined", 2)
    wipe(member)
    if has_backup:
        restore(member, backup)
    member.start()
    for agent in agents:
        assert agent.wait("joined", 3, seconds=60)["round"] == (2 if has_backup else 1)
    assert TcpStoreClient(agents[0].port).add("count", 1) == 1


def test_a_recovery_ends_a_round_whose_workers_have_a_token(cluster: Cluster) -> None:
    member = cluster.leader()
    wait_for_newest_version(member)
    for command in ("user add root:pw", "user grant-role root root", "auth enable"):
        cli_of(member).ok(*command.split())

    def as_root(method: str, request: dict[str, Any]) -> Any:
        return Http(member.client_port, Http(member.client_port).log_in("root", "pw")).call(method, request)

    for run in ("job", "other"):
        as_root("Rendezvous/Join", {**join_request("a"), "run": run})
    as_root("Rendezvous/Token", {"run": "job"})
    for node in cluster.nodes:
        node.kill()
    assert recover(member)[0] == 0
    member.start().wait_healthy()
    assert "new tokens" in as_root("Jobs/Show", {"job": "job"})["job"]["cause"]
    assert as_root("Jobs/Show", {"job": "other"})["job"]["state"] == "JOB_RUNNING"


def test_the_job_shows_a_hold_after_a_change_of_the_leader(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    wait_for_newest_version(leader)
    call(leader, "/rendezvous/join", join_request("a"))
    agent = {"run": "job", "node": "a", "round": 1}
    call(leader, "/rendezvous/fail", agent)
    call(leader, "/rendezvous/hold", {**agent, "incarnation": 1, "for_ms": 600_000, "reason": "rank 0 writes model.pt"})
    leader.kill()
    cluster.leader()
    assert "node a (rank 0 writes model.pt), which holds" in cli_of(follower).ok("job", "show", "job")


def test_a_drain_finds_agents_by_their_host(member: Node, start: Start) -> None:
    agents = start(member)
    nodes = {"nodes": [socket.gethostname()]}
    assert call(member, "/drains/preview", nodes)["uses"][0]["seated"] == 2
    call(member, "/drains/set", {**nodes, "drained": True})
    assert "drained" in agents[0].wait("broken")["text"]


def test_the_list_of_nodes_shows_that_a_drained_host_still_has_a_seat(member: Node) -> None:
    call(member, "/rendezvous/join", {**join_request("trainer"), "traits": {"host": "gpu-02"}})
    call(member, "/drains/set", {"nodes": ["gpu-02"], "drained": True})
    rows = [line.split()[:3] for line in cli_of(member).ok("node", "list").splitlines()[1:]]
    assert rows == [["gpu-02", "draining", "job"], ["trainer", "seated", "job"]]
