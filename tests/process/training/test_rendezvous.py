"""Rendezvous on a cluster of processes: agents meet, are lost, come back; members of the cluster die meanwhile."""
import time

import pytest
from agents import Agent, Refused, call
from cluster import UNKNOWN_OUTCOME, wait_for
from grpc_client import GrpcConnection, field

CONFIG = {"min_nodes": 2, "max_nodes": 6, "last_call_ms": "700", "restart_budget": 50}


@pytest.fixture
def start(cluster):
    agents = []

    def start(names, config=CONFIG, run="job"):
        for name in names:
            agents.append(Agent(run, name, cluster.nodes, config, first=len(agents)))
            agents[-1].start()
        return agents

    yield start
    for agent in agents:
        agent.die()


def met(agents, count=None):
    """All are in one round, each with a rank of its own."""
    alive = [agent for agent in agents if not agent.stopped]
    numbers = {agent.rounds[-1][:2] for agent in alive if agent.rounds}
    ranks = {agent.rounds[-1][2] for agent in alive if agent.rounds}
    worlds = {agent.rounds[-1][3] for agent in alive if agent.rounds}
    count = count or len(alive)
    return len(numbers) == 1 and len(ranks) == len(alive) == count and worlds == {count}


def describe(node, run="job"):
    return call(node.client_port, "describe", run=run)


def anywhere(cluster, method, **body):
    """Some member that is alive answers it."""
    def once():
        for node in cluster.nodes:
            if not node.alive():
                continue
            try:
                return call(node.client_port, method, timeout=5, **body)
            except UNKNOWN_OUTCOME:
                pass
        return None
    return wait_for(method, once, 15)


def lost(agents):
    return [news.get("cause") for agent in agents for _, news in agent.news if "lost" in news.get("cause", "")]


def test_a_killed_agent_is_known_to_all_and_its_name_keeps_its_rank(cluster, start, figure):
    agents = start(["n0", "n1", "n2", "n3", "n4"])
    wait_for("five meet", lambda: met(agents, 5), 15)
    for agent in agents:
        agent.news.clear()  # If one came late, the others have heard of the end of a smaller round.
    rank = agents[2].rounds[-1][2]
    # Between two calls it has no connection that could break, and only the longer silence limit applies.
    wait_for("it watches its round", lambda: agents[2].open_call == "watch", 15)
    began = time.monotonic()
    agents[2].die()
    others = [agent for agent in agents if agent is not agents[2]]
    wait_for("the others hear of it", lambda: all(agent.news for agent in others), 10)
    told = max(agent.news[0][0] for agent in others) - began
    figure(f"a killed agent was known to the last of the others after {told:.2f} s, of which the reconnect window is 3 s")
    assert {agent.news[0][1]["culprit"] for agent in others} == {"n2"}
    assert "its connection broke" in others[0].news[0][1]["cause"]
    wait_for("the others meet again", lambda: met(others, 4), 15)
    agents[2] = Agent("job", "n2", cluster.nodes, CONFIG)
    agents[2].start()
    wait_for("it is let in", lambda: met(agents, 5), 15)
    ranks = {agent.name_: agent.rounds[-1][2] for agent in agents}
    assert ranks["n2"] == rank or ranks["n2"] == 4, ranks  # the world shrank in between, so who had to move may have its place


@pytest.mark.slow
def test_no_servers_death_is_an_agents_death(cluster, start, figure):
    agents = start([f"n{i}" for i in range(6)])
    wait_for("six meet", lambda: met(agents, 6), 15)
    number = agents[0].number()
    for which in ("leader", "follower", "leader"):
        victim = cluster.leader() if which == "leader" else cluster.followers()[0]
        victim.kill()
        cluster.leader()
        time.sleep(23)  # longer than any window
        assert not lost(agents), which
        assert all(agent.number() == number for agent in agents), which
        victim.start().wait_healthy()
    newcomer = Agent("job", "n5", cluster.nodes, CONFIG, incarnation=77)
    newcomer.start()
    time.sleep(1)
    assert all(agent.number() == number for agent in agents), "another agent under a name that is in use"
    wait_for("it is refused", lambda: newcomer.refused, 40)
    assert "names must differ" in newcomer.refused.text


def test_a_held_join_outlives_the_leader(cluster, start):
    agents = start(["a", "b", "c"], {**CONFIG, "min_nodes": 4})
    wait_for("three wait", lambda: len(describe(cluster.nodes[0]).get("members", [])) == 3 if _is_there(cluster) else False, 10)
    cluster.leader().kill()
    cluster.leader()
    start(["d"])
    wait_for("four meet", lambda: met(agents, 4), 20)


def _is_there(cluster):
    try:
        return describe(cluster.nodes[0])
    except Refused:
        return False


def test_rounds_and_closing_outlive_every_process(cluster, start):
    agents = start(["a", "b"], {**CONFIG, "max_nodes": 2})
    wait_for("two meet", lambda: met(agents, 2), 10)
    first = agents[0].rounds[-1]
    anywhere(cluster, "close", run="job", by="operator", reason="maintenance")
    wait_for("both are told", lambda: all(agent.refused for agent in agents), 5)
    assert "maintenance" in agents[0].refused.text
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        node.wait_healthy()
    with pytest.raises(Refused, match="closed by operator: maintenance"):
        anywhere(cluster, "join", run="job", node={"name": "a", "incarnation": "5", "local_world_size": 1})
    for agent in agents:
        anywhere(cluster, "leave", run="job", node=agent.name_, incarnation=str(agent.incarnation))
    anywhere(cluster, "reopen", run="job")
    again = start(["a", "b"])[2:]
    wait_for("they meet again", lambda: met(again, 2), 15)
    assert again[0].rounds[-1][0] == first[0] + 1 and again[0].rounds[-1][1] > first[1]


def test_an_agent_that_hangs_is_found_by_its_silence(cluster, start, figure):
    agents = start(["a", "b"], {**CONFIG, "min_nodes": 3, "max_nodes": 3})
    wait_for("two wait", lambda: _is_there(cluster) and len(describe(cluster.nodes[0]).get("members", [])) == 2, 10)  # the first to join says what the run is like
    port = cluster.followers()[0].client_port
    node = field(1, "hung") + bytes([2 << 3 | 1]) + (99).to_bytes(8, "little") + field(4, 1)
    hung = GrpcConnection(port)
    join = hung.start("/rallypoint.v1.Rendezvous/Join", field(1, "job") + field(2, node))
    hung.finish(join, 10)
    hung.start("/rallypoint.v1.Rendezvous/Watch",
               field(1, "job") + field(2, 1) + field(3, 1) + field(4, "hung") + bytes([5 << 3 | 1]) + (99).to_bytes(8, "little"))
    began = time.monotonic()  # from now on it neither reads nor writes; its connection stays open
    wait_for("the others hear of it", lambda: all(agent.news for agent in agents), 20)
    figure(f"an agent that hung was known to the others after {agents[0].news[0][0] - began:.1f} s; heartbeat_ms is 12 s")
    assert agents[0].news[0][1]["culprit"] == "hung"
    hung.close()


def test_the_worker_store_is_fenced_by_the_attempt(cluster, start):
    agents = start(["a", "b"], {**CONFIG, "max_nodes": 2})
    wait_for("two meet", lambda: met(agents, 2), 10)
    attempt = str(agents[0].rounds[-1][1])

    def store(**body):
        import http.client
        import json
        connection = http.client.HTTPConnection("127.0.0.1", cluster.nodes[1].client_port, timeout=10)
        connection.request("POST", "/rallypoint/v1/store/call", body=json.dumps({"run": "job", **body}))
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read())

    assert store(attempt=attempt, operation="STORE_SET", keys=["aw=="], values=["dg=="])[0] == 200
    number = agents[0].number()
    anywhere(cluster, "fail", run="job", node="a", round=str(number), reason="exit code 9")
    wait_for("they meet again", lambda: met(agents, 2) and agents[0].number() > number, 15)
    assert agents[1].news[-1][1]["cause"] == "a worker on node a failed: exit code 9"
    status, body = store(attempt=attempt, operation="STORE_GET", keys=["aw=="])
    assert status != 200 and "attempt" in json_text(body), body
    status, body = store(attempt=str(agents[0].rounds[-1][1]), operation="STORE_CHECK", keys=["aw=="])
    assert status == 200 and not body.get("found"), "nothing old is read"


def json_text(body):
    return str(body)
