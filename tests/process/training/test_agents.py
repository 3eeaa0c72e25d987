"""The C++ client's agents on a cluster of processes: members of the cluster are killed under their joins and watches, agents
are killed, frozen and cut off, and torch's own store client works through the proxy beside them all the while."""
import threading
import time

import pytest

from cluster import wait_for
from load import about_data
from own_agents import OwnAgent, in_one_round
from rally import call
from tcpstore import TcpStoreClient
from torch_scripts import run_torch

SHORT_HEARTBEAT = ("--heartbeat-ms", "12000", "--last-call-ms", "10000")


@pytest.fixture
def start(cluster):
    made = []

    def start(name, min_nodes=1, max_nodes=8, *arguments, run="job", nodes=None):
        made.append(OwnAgent(nodes or cluster.nodes, run, name, min_nodes, max_nodes, *arguments))
        return made[-1]

    yield start
    for agent in made:
        agent.resume()
        agent.kill()


def meet(agents):
    wait_for(f"{len(agents)} agents in one round", lambda: in_one_round(agents), 20)


def test_joins_outlive_every_member_that_holds_them(cluster, start):
    agents = [start(f"n{i}", 4, 4) for i in range(3)]
    for victim in list(cluster.nodes):
        wait_for("three wait", lambda: len(describe(cluster).get("members", [])) == 3, 10)
        victim.kill()
        cluster.leader()
        victim.start().wait_healthy()
    agents.append(start("n3", 4, 4))
    meet(agents)
    assert not any(agent.told("refused") or agent.told("lost") for agent in agents)


def describe(cluster):
    def once():
        for node in cluster.nodes:
            try:
                return call(node, "/rendezvous/describe", {"run": "job"}, timeout=5)
            except Exception:
                continue
        return None
    return wait_for("describe", once, 10)


def test_watches_outlive_every_member_that_holds_them(cluster, start, figure):
    agents = [start(f"n{i}", 3, 3) for i in range(3)]
    meet(agents)
    for victim in [cluster.leader(), *cluster.followers()]:
        victim.kill()
        cluster.leader()
        time.sleep(4)  # longer than any of them would wait
        victim.start().wait_healthy()
    assert all(len(agent.told("joined")) == 1 and not agent.told("lost") and not agent.told("broken") for agent in agents)
    began = time.monotonic()
    agents[0].order("fail a worker")
    for agent in agents:
        agent.wait("broken")
    figure(f"a worker's failure was told to all after {(max(agent.when('broken') for agent in agents) - began) * 1000:.0f} ms")
    wait_for("the next round", lambda: all(len(agent.told("joined")) == 2 for agent in agents), 15)
    assert in_one_round(agents)


def test_a_killed_agent_is_known_to_the_others(cluster, start, figure):
    agents = [start(f"n{i}", 2, 3) for i in range(3)]
    meet(agents)
    began = time.monotonic()
    agents[1].kill()
    for agent in (agents[0], agents[2]):
        assert agent.wait("broken")["culprit"] == "n1"
    figure(f"a killed agent was known after {max(agents[i].when('broken') for i in (0, 2)) - began:.2f} s, of which the reconnect window is 3 s")
    meet([agents[0], agents[2]])


def test_an_agent_frozen_for_longer_than_the_cluster_waits_is_told_so_when_it_wakes(cluster, start):
    frozen, other = start("frozen", 1, 2, "--once", *SHORT_HEARTBEAT), start("other", 1, 2, *SHORT_HEARTBEAT)
    meet([frozen, other])
    frozen.pause()
    assert other.wait("broken", seconds=20)["culprit"] == "frozen"
    time.sleep(1)
    frozen.resume()
    lost = frozen.wait("lost", seconds=2)
    assert lost["text"]
    assert not frozen.told("broken")


def test_an_agent_whom_no_member_answers_stops_before_the_cluster_gives_it_up(cluster, start, figure):
    agent, other = start("cut", 1, 2, "--once", *SHORT_HEARTBEAT), start("other", 1, 2, *SHORT_HEARTBEAT)
    meet([agent, other])
    for node in cluster.nodes:
        node.pause()  # nobody answers; the connections stay
    began = time.monotonic()
    agent.wait("lost", seconds=14)
    figure(f"with all members frozen the agent was told that it is lost after {agent.when('lost') - began:.1f} s of the server's 12")
    assert not agent.told("lost")[0]["by_server"]
    assert agent.when("lost") - began < 12, "the server may give it up 9 s (a silent connection) and 3 s (reconnect_ms) after it last heard of it"
    for node in cluster.nodes:
        node.resume()


def assert_round_goes_on(cluster, agents):
    time.sleep(4)  # longer than the reconnect window
    wait_for("no agent is suspended", lambda: all(len(agent.told("suspended")) == len(agent.told("resumed")) for agent in agents), 20)
    assert not any(agent.told("lost") or agent.told("broken") for agent in agents)
    run = describe(cluster)["run"]
    assert run["state"] == "RUNNING" and int(run["last_round"]) == 1


@pytest.mark.parametrize("paused", ["agents", "members"])
@pytest.mark.slow
def test_a_pause_of_ten_seconds_stops_no_agent(cluster, start, figure, paused):
    agents = [start(f"n{i}", 4, 4, *(["--resumable"] if paused == "members" else [])) for i in range(4)]
    meet(agents)
    time.sleep(5)  # a pause shortly before the next PING makes the longest silence
    processes = agents if paused == "agents" else cluster.nodes
    for process in processes:
        process.pause()
    time.sleep(10)
    for process in processes:
        process.resume()
    assert_round_goes_on(cluster, agents)
    figure(f"all {paused} stood still for 10 s; freezes: {[news['text'] for agent in agents for news in agent.told('resumed')]}")


def test_agents_resume_when_all_members_are_back(cluster, start):
    agents = [start(f"n{i}", 2, 2, "--resumable") for i in range(2)]
    meet(agents)
    for node in cluster.nodes:
        node.kill()
    for agent in agents:
        agent.wait("suspended")
    for node in cluster.nodes:
        node.start()
    assert_round_goes_on(cluster, agents)


def test_with_on_lost_continue_only_the_clusters_word_counts(cluster, start):
    agent = start("n0", 1, 1, "--on-lost-continue")
    agent.wait("joined")
    for node in cluster.nodes:
        node.kill()
    time.sleep(5)
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        node.wait_healthy()
    time.sleep(3)
    assert not agent.told("lost") and len(agent.told("joined")) == 1
    agent.order("fail now")
    agent.wait("joined", 2)


def test_finished_agents_close_the_run_and_reopening_lets_the_next_attempt_in(start):
    agents = [start(f"n{i}", 2, 2, "--once") for i in range(2)]
    meet(agents)
    for agent in agents:
        agent.order("finish all done")
        assert agent.wait("done")["text"] == "OK"
    agents[0].order("join")
    assert "closed" in agents[0].wait("refused")["text"]
    agents[0].order("reopen")
    agents[0].wait("done", 2)
    for agent in agents:
        agent.order("join")
    wait_for("the next attempt", lambda: all(len(agent.told("joined")) == 2 for agent in agents), 15)
    assert agents[0].round["attempt"] > agents[0].told("joined")[0]["attempt"]


# ---- the TCPStore proxy beside each agent ----


@pytest.mark.slow
def test_torchs_own_client_works_through_the_proxies(start):
    agents = [start(f"n{i}", 2, 2) for i in range(2)]
    meet(agents)
    out = run_torch("""
        import sys, datetime, torch.distributed as dist
        stores = [dist.TCPStore("localhost" if port == sys.argv[1] else "127.0.0.1", int(port), None, False, datetime.timedelta(seconds=20)) for port in sys.argv[1:]]
        one, other = stores
        one.set("k", "v")
        assert other.get("k") == b"v"
        assert [one.add("n", 5), other.add("n", -7), one.add("n", 0)] == [5, -2, -2]
        assert one.compare_set("c", "", "a") == b"a" and other.compare_set("c", "b", "z") == b"a"
        other.wait(["k", "n"], datetime.timedelta(seconds=5))
        assert one.num_keys() == 3 and one.delete_key("c") and not other.delete_key("c")
        try:
            one.wait(["missing"], datetime.timedelta(seconds=1))
        except RuntimeError:
            print("timed out as it should")
        """, agents[0].port, agents[1].port)
    assert "timed out as it should" in out


def test_no_members_death_is_seen_by_workers(cluster, start, figure):
    """Adds and waits go on while every member is killed in turn; nothing counts twice, nobody's connection breaks."""
    agents = [start(f"n{i}", 2, 2) for i in range(2)]
    meet(agents)
    workers = [TcpStoreClient(agent.port) for agent in agents for _ in range(3)]
    stop, counts, failures, longest = threading.Event(), [0] * len(workers), [], [0.0]

    def count(i):
        try:
            while not stop.is_set():
                began = time.monotonic()
                workers[i].socket.settimeout(30)
                workers[i].add("total", 1)
                longest[0] = max(longest[0], time.monotonic() - began)
                counts[i] += 1
        except Exception as error:
            failures.append(repr(error))

    waiter = TcpStoreClient(agents[0].port, timeout=60)
    woken = threading.Thread(target=lambda: waiter.wait("the end"))
    woken.start()
    threads = [threading.Thread(target=count, args=(i,)) for i in range(len(workers))]
    for thread in threads:
        thread.start()
    for victim in [cluster.leader(), *cluster.nodes]:
        time.sleep(0.5)
        if victim.alive():
            victim.kill()
        cluster.leader()
        time.sleep(0.5)
        victim.start().wait_healthy()
    stop.set()
    for thread in threads:
        thread.join(30)
    assert not failures
    with about_data():
        assert workers[0].add("total", 0) == sum(counts)
    figure(f"{sum(counts)} adds of 6 workers through 2 proxies while 4 members were killed, each counted once; the longest took {longest[0]:.2f} s")
    workers[0].set("the end", "x")
    woken.join(10)
    assert not woken.is_alive()
    assert not any(agent.told("lost") or agent.told("refused_connection") for agent in agents)


def test_workers_of_an_attempt_that_is_over_are_cut_off(start):
    agents = [start(f"n{i}", 2, 2) for i in range(2)]
    meet(agents)
    old = TcpStoreClient(agents[0].port)
    old.set("id", "first")
    assert old.get("id") == b"first"
    agents[1].order("fail once")
    wait_for("the next round", lambda: all(len(agent.told("joined")) == 2 for agent in agents), 15)
    with pytest.raises(Exception):
        old.get("id")
    fresh = TcpStoreClient(agents[0].port)
    assert not fresh.check("id"), "nothing of the attempt before is seen"


@pytest.mark.slow
def test_a_process_group_of_gloo_meets_through_the_proxies(start):
    agents = [start(f"n{i}", 2, 2) for i in range(2)]
    meet(agents)
    script = """
        import os, sys, torch, torch.distributed as dist
        dist.init_process_group("gloo", init_method="env://")
        value = torch.ones(1) * (dist.get_rank() + 1)
        dist.all_reduce(value)
        print("sum", int(value))
        dist.barrier()  # Without these two calls, a process of PyTorch 2.6 may hang at its exit.
        dist.destroy_process_group()
        """
    outputs = []

    def worker(rank):
        outputs.append(run_torch(script, RANK=str(rank), WORLD_SIZE="4", MASTER_ADDR="127.0.0.1", MASTER_PORT=str(agents[rank % 2].port),
                                 TORCHELASTIC_USE_AGENT_STORE="True", TORCHELASTIC_RESTART_COUNT="0"))
    threads = [threading.Thread(target=worker, args=(rank,)) for rank in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert [output.splitlines()[-1] for output in outputs] == ["sum 10"] * 4  # A newer Gloo prints a line before it.
