"""Jobs on a cluster, with agents that meet: what those see who did not take part, and what workers do besides training."""
import threading
import time

import pytest

from agents import Agent
from cluster import free_ports, wait_for
from rally import CODES, RallyError, call, decode, encode, store
from tcpstore import WAIT, Closed, TcpStoreClient, keys

CONFIG = {"min_nodes": 2, "max_nodes": 2, "last_call_ms": "300", "restart_budget": 50}


@pytest.fixture
def stores(make_cluster):
    """A cluster of three; the first member has a TCPStore port of the run `job` (cluster.port)."""
    cluster = make_cluster(3, start=False)
    cluster.port = free_ports(1)[0]
    cluster.nodes[0].more_arguments = ["--listen-tcpstore-urls", f"job=tcp://127.0.0.1:{cluster.port}"]
    return cluster.start()


@pytest.fixture
def run():
    """run(cluster): two agents that have met in the run `job`."""
    agents = []

    def run(cluster):
        for name in ("a", "b"):
            agents.append(Agent("job", name, cluster.nodes, CONFIG, first=len(agents)))
            agents[-1].start()
        wait_for("two meet", lambda: all(agent.rounds for agent in agents), 15)
        return agents

    yield run
    for agent in agents:
        agent.die()


def show(node, job="job"):
    return call(node, "/jobs/show", {"job": job})["job"]


def history(node, job="job"):
    events = call(node, "/jobs/history", {"job": job})["events"]
    return [event["to"].removeprefix("JOB_") + (f"({event['cause']})" if "cause" in event else "") for event in events]


def attempt(agent):
    return str(agent.rounds[-1][1])


def in_background(function, *arguments, **how):
    """Its answers, and the thread; an error is an answer too."""
    answers = []

    def work():
        try:
            answers.append(function(*arguments, **how))
        except RallyError as error:
            answers.append(error)

    thread = threading.Thread(target=work)
    thread.start()
    return answers, thread


def test_a_job_follows_its_run_and_everybody_is_told_the_one_cause(stores, run):
    call(stores.nodes[0], "/jobs/submit", {"job": "job", "data": "{\"owner\": \"me\"}"})
    ended, waiting = in_background(call, stores.followers()[0], "/jobs/wait", {"job": "job", "ended": True}, timeout=60)
    agents = run(stores)
    assert show(stores.nodes[1])["state"] == "JOB_RUNNING"
    call(stores.nodes[1], "/jobs/move", {"job": "job", "to": "JOB_CHECKPOINTING", "cause": "step 10"})
    call(stores.nodes[2], "/jobs/move", {"job": "job", "to": "JOB_RUNNING"})
    before = agents[0].rounds[-1]
    call(stores.nodes[2], "/rendezvous/fail", {"run": "job", "node": "a", "round": str(agents[0].number()), "reason": "exit code 9"})
    wait_for("they meet again", lambda: all(agent.rounds[-1] != before and agent.number() > before[0] for agent in agents), 20)
    wait_for("the job runs again", lambda: show(stores.nodes[0])["state"] == "JOB_RUNNING", 10)
    assert not ended
    call(stores.nodes[0], "/rendezvous/close", {"run": "job", "by": "a", "reason": "trained", "succeeded": True})
    waiting.join(20)
    assert ended[0]["job"]["state"] == "JOB_SUCCEEDED" and ended[0]["job"]["data"] == "{\"owner\": \"me\"}"
    for node in stores.nodes:
        node.kill()
    for node in stores.nodes:
        node.start()
    stores.nodes[2].wait_healthy()
    story = history(stores.nodes[2])
    assert story[:2] == ["QUEUED", "FORMING"] and story[2:5] == ["RUNNING", "CHECKPOINTING(step 10)", "RUNNING"], story
    assert story[5] == "RESTARTING(a worker on node a failed: exit code 9)" and story[-1].startswith("SUCCEEDED"), story


def test_a_cancelled_job_closes_its_run(stores, run):
    agents = run(stores)
    answers, waiting = in_background(call, stores.nodes[1], "/jobs/wait", {"job": "job", "ended": True}, timeout=60)
    call(stores.nodes[2], "/jobs/move", {"job": "job", "to": "JOB_CANCELLED", "cause": "no more money"})
    waiting.join(20)
    assert (answers[0]["job"]["state"], answers[0]["job"]["cause"]) == ("JOB_CANCELLED", "no more money")
    wait_for("the agents know", lambda: all(any(news.get("closed") for _, news in agent.news) for agent in agents), 10)
    assert call(stores.nodes[0], "/rendezvous/describe", {"run": "job"})["run"]["state"] == "CLOSED"
    assert history(stores.nodes[0])[-1] == "CANCELLED(no more money)"


def test_parameters_reach_who_watches_them(stores):
    call(stores.nodes[0], "/jobs/submit", {"job": "job"})
    watched, watching = in_background(call, stores.followers()[0], "/jobs/param/get", {"job": "job", "name": "lr", "after_version": "0"})
    time.sleep(0.2)
    assert call(stores.leader(), "/jobs/param/set", {"job": "job", "name": "lr", "value": encode("0.1"), "expected_version": "0"})["param"]["version"] == "1"
    watching.join(10)
    assert decode(watched[0]["param"]["value"]) == b"0.1"
    with pytest.raises(RallyError) as error:
        call(stores.nodes[1], "/jobs/param/set", {"job": "job", "name": "lr", "value": encode("0.2"), "expected_version": "0"})
    assert error.value.code == CODES["ABORTED"] and "has version 1, not missing" in error.value.message
    # A counter that many count up by compare and set is exact.
    call(stores.nodes[0], "/jobs/param/set", {"job": "job", "name": "n", "value": encode("0")})

    def count(node):
        for _ in range(20):
            while True:
                param = call(node, "/jobs/param/get", {"job": "job", "name": "n"})["param"]
                try:
                    call(node, "/jobs/param/set", {"job": "job", "name": "n", "value": encode(str(int(decode(param["value"])) + 1)),
                                                   "expected_version": param["version"]})
                    break
                except RallyError as error:
                    assert error.code == CODES["ABORTED"]

    threads = [threading.Thread(target=count, args=(node,)) for node in stores.nodes]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert decode(call(stores.nodes[0], "/jobs/param/get", {"job": "job", "name": "n"})["param"]["value"]) == b"60"


def test_barriers_and_reports_of_an_attempt(stores, run):
    agents = run(stores)
    number = attempt(agents[0])

    def barrier(party, name="b", timeout_ms=0, deadline=None):
        return call(stores.nodes[len(party) % 3], "/jobs/barrier", {"job": "job", "attempt": number, "name": name, "party": party, "size": 3,
                                                                    "timeout_ms": str(timeout_ms)}, deadline=deadline)

    first = [in_background(barrier, party) for party in ("p", "pp")]
    time.sleep(0.3)
    assert not any(answers for answers, _ in first)
    assert barrier("ppp")["arrived"] == 3
    for answers, thread in first:
        thread.join(10)
        assert answers[0]["arrived"] == 3
    began = time.monotonic()
    with pytest.raises(RallyError) as error:
        barrier("p", name="late", timeout_ms=1000)
    assert error.value.code == CODES["DEADLINE_EXCEEDED"] and "1 of 3 had come in time" in error.value.message
    assert 0.9 < time.monotonic() - began < 5
    for rank in range(4):
        call(stores.nodes[rank % 3], "/jobs/report", {"job": "job", "attempt": number, "worker": {"rank": rank, "step": str(rank * 10), "data": "{}"}})
    workers = call(stores.nodes[0], "/jobs/workers", {"job": "job"})
    assert len(workers["workers"]) == 4 and workers["median_step"] == "20"
    with pytest.raises(RallyError) as error:
        call(stores.nodes[0], "/jobs/report", {"job": "job", "attempt": "1000", "worker": {"rank": 0}})
    assert error.value.code == CODES["FAILED_PRECONDITION"]


def test_a_tcpstore_port_serves_the_attempt_and_ends_with_it(stores, run):
    agents = run(stores)
    client = TcpStoreClient(stores.port)
    client.set("k", "v")
    assert client.get("k") == b"v"
    assert decode(store(stores.nodes[2], "GET", ["k"], attempt=attempt(agents[0]))["values"][0]) == b"v"
    with pytest.raises(RallyError):
        store(stores.nodes[2], "GET", ["k"], deadline=0.5)  # attempt 0 is another table
    client.send(WAIT, keys(["never"]))
    before = agents[0].number()
    call(stores.nodes[2], "/rendezvous/fail", {"run": "job", "node": "a", "round": str(before), "reason": "exit code 9"})
    with pytest.raises(Closed):
        client.read(1)
    wait_for("they meet again", lambda: all(agent.number() > before for agent in agents), 20)
    client = TcpStoreClient(stores.port)
    assert client.num_keys() == 0, "a new attempt begins with nothing"
