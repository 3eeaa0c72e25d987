"""Jobs with on_lost=peers and on_lost=continue while their only member is away. The workers obey the test."""

import concurrent.futures
import functools
import pathlib
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator

import pytest
import rallypoint
from cluster import Node, free_ports, wait_for
from disasters import wipe
from obedient_workers import WORKER, Nodes, is_frozen
from processes import Process
from rallypoint import conf
from rallypoint._agent.core.roll_call import LEASE_SECONDS
from switching_proxy import Proxy
from training import PYTHON, python_environment

PEERS = "on_lost=peers"
GOES_ON = "but they reach each other, so the workers go on"
HAS_SEAT = "this node still has its seat; its workers continue"
SHARD = "pathlib.Path(sys.argv[1], 'shard-of-b')"
# Without the agent's flag, each call would wait for the client's timeout, which is longer than the test's.
REPORTS = """
import rallypoint, threading
from rallypoint._worker.outage_flag import is_cluster_away
while not is_cluster_away():
    time.sleep(0.05)
for step in range(1, 21):
    job = rallypoint.Job.current(rallypoint.Client(timeout=600))
    with job.checkpointing():
        job.report(step)
assert threading.active_count() < 10
"""
GROUPS = """
def meet():
    import torch.distributed as dist
    dist.init_process_group("gloo")
    dist.barrier(dist.new_group())
    pathlib.Path(base + ".met").touch()
import threading
threading.Thread(target=meet).start()
"""
SLOW_HANDLER = f"""
def save(*_):
    time.sleep({LEASE_SECONDS + 2})
    pathlib.Path(base + ".saved").touch()
    sys.exit(0)
signal.signal(signal.SIGTERM, save)
"""
# The first two requests of both agents reach the store, and then their connections break.
BROKEN_CONNECTIONS = """
import sys, time
sys.path.append(sys.argv[1])
from rallypoint import _torch_versions
from rallypoint._agent.attendance import Attendance, Place
from rallypoint._agent.core.events import News, Withdraw
from seated_cores import seated_core

class Unlucky(Attendance):
    exchanges = 0
    def _exchange(self, arrival):
        result, self.exchanges = super()._exchange(arrival), self.exchanges + 1
        if self.exchanges <= 2:
            raise RuntimeError("Connection reset by peer")
        return result

store, cores = _torch_versions.serve(0), [seated_core(rank, 2) for rank in range(2)]
keys, place = store.num_keys(), Place("127.0.0.1", store.port, "calls")
agents = [Unlucky(core, place) for core in cores]
cores[0].post(News("suspended"))
while agents[0].exchanges < 4:
    time.sleep(0.05)
assert agents[0].roll_call.result.number == 0
cores[1].post(News("suspended"))
while any(core.state.are_workers_frozen for core in cores) or agents[1].roll_call.result.number < 4:
    time.sleep(0.05)
assert store.num_keys() == keys + 3
for core, agent in zip(cores, agents):
    core.post(Withdraw())
    agent.wait_closed()
"""
Start = Callable[..., Nodes]


@pytest.fixture
def start(member: Node, tmp_path: pathlib.Path) -> Iterator[Start]:
    (tmp_path / "worker.py").write_text(WORKER)
    launcher, script = ["--max_restarts=1", "--monitor_interval=0.1"], [str(tmp_path / "worker.py"), str(tmp_path)]
    nodes = Nodes(tmp_path, "", "", "train", launcher=launcher, script=script)

    def start_nodes(*confs: str, proxies: tuple[Proxy, ...] = ()) -> Nodes:
        nodes.nodes = str(len(confs))
        for name, text, endpoint in zip("ab", confs, proxies or (member, member)):
            nodes.conf, nodes.endpoints = text, f"127.0.0.1:{endpoint.client_port}"
            nodes.start_agent(name, GLOO_SOCKET_IFNAME="lo")
        nodes.by_rank()
        return nodes

    with rallypoint.Client(f"127.0.0.1:{member.client_port}") as client:
        nodes.job = rallypoint.Job(client, "train")
        yield start_nodes
    print(nodes.log_tail())
    nodes.stop()


def wait_for_lines(nodes: Nodes, text: str, count: int) -> None:
    wait_for(f"{count} times: {text}", lambda: nodes.output().count(text) >= count, 60)


def wait_until_frozen(nodes: Nodes, name: str) -> None:
    wait_for(f"the worker of {name} is frozen", lambda: is_frozen(nodes.worker(name)["pid"]), 60)


@pytest.mark.main
def test_a_job_forms_groups_and_finishes_without_its_cluster(member: Node, start: Start) -> None:
    port = free_ports(1)[0]
    nodes = start(*[f"{PEERS},master_port={port}"] * 2)
    assert nodes.worker("b")["MASTER_PORT"] == str(port)
    member.kill()
    wait_for_lines(nodes, GOES_ON, 2)
    for name in "ab":
        nodes.execute(name, GROUPS)
    wait_for("the groups", lambda: len(list(nodes.directory.glob("*.met"))) == 2, 120)
    for name in "ab":
        nodes.execute(name, "os._exit(0)")
    assert [agent.wait(60) for agent in nodes.agents.values()] == [0, 0]


def test_a_round_with_a_finished_node_outlasts_two_outages_and_a_stopped_agent(member: Node, start: Start) -> None:
    nodes = start(*[f"{PEERS},heartbeat_timeout=12"] * 2)
    first, second = nodes.by_rank()
    nodes.execute(second, "sys.exit(0)")
    wait_for("the cluster knows that", lambda: nodes.members(nodes.job._client)[second] == "DONE", 60)
    member.kill()
    wait_for_lines(nodes, GOES_ON, 1)
    nodes.agents[first].send_signal(signal.SIGSTOP)
    wait_until_frozen(nodes, first)
    nodes.agents[first].send_signal(signal.SIGCONT)
    nodes.execute(first, REPORTS)
    member.start().wait_healthy()
    wait_for_lines(nodes, HAS_SEAT, 1)
    wait_for("the newest report", lambda: [worker["step"] for worker in nodes.job.workers()] == [20], 60)
    lines = nodes.output().count(GOES_ON)
    member.pause()
    wait_for_lines(nodes, GOES_ON, lines + 1)
    nodes.execute(first, "pass")
    member.resume()
    wait_for_lines(nodes, HAS_SEAT, 2)
    nodes.execute(first, "sys.exit(0)")
    assert [agent.wait(60) for agent in nodes.agents.values()] == [0, 0]
    assert (nodes.job.state, nodes.job.show().round) == ("SUCCEEDED", 1)


def test_a_worker_that_fails_in_an_outage_restarts_with_an_empty_cluster(member: Node, start: Start) -> None:
    nodes = start(f"{PEERS},heartbeat_timeout=12,master_port={free_ports(1)[0]}")
    wipe(member)
    wait_for_lines(nodes, GOES_ON, 1)
    nodes.execute("a", "os.unlink(base + '.env'); sys.exit(1)")
    member.start().wait_healthy()
    nodes.execute("a", "sys.exit(0)")
    assert nodes.agents["a"].wait(60) == 0 and nodes.job.state == "SUCCEEDED"


def test_a_handler_saves_for_longer_than_a_lease_after_the_other_workers_have_ended(member: Node, start: Start) -> None:
    nodes = start(PEERS, PEERS)
    saver = nodes.by_rank()[1]
    nodes.execute(saver, SLOW_HANDLER)
    member.kill()
    wait_for_lines(nodes, GOES_ON, 2)
    for agent in nodes.agents.values():
        agent.terminate()
    assert all(agent.wait(60) != 0 for agent in nodes.agents.values())
    assert (nodes.directory / f"{saver}.1.saved").exists()


def test_workers_that_exit_after_a_signal_in_an_outage_have_not_finished(member: Node, start: Start) -> None:
    nodes = start(*[f"{PEERS},heartbeat_timeout=12"] * 2)
    member.kill()
    wait_for_lines(nodes, GOES_ON, 2)
    nodes.agents["a"].terminate()
    nodes.wait_for_output("gets the closing signal")
    nodes.execute("b", "sys.exit(0)")
    nodes.wait_for_output("after another node was told to stop, so they will start again")
    nodes.agents["a"].wait(60)
    member.start().wait_healthy()
    nodes.start_agent("a")
    assert nodes.worker("b", 2)["WORLD_SIZE"] == "2"


def begin_save(member: Node, nodes: Nodes, number: int = 1) -> None:
    for name in "ab":
        nodes.execute(name, "import rallypoint; job = rallypoint.Job.current(); assert not job.should_save()")
    with Process([member.cluster.binary, "job", "save", "train", f"--endpoints={member.client_url}"]) as operator:
        try:
            wait_for_lines(nodes, "all workers save at call", 2 * number)
        finally:
            operator.kill()
    for name in "ab":
        nodes.execute(name, "while not job.should_save(): time.sleep(0.05)")


def execute_together(nodes: Nodes, code_of_a: str, code_of_b: str) -> None:
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(nodes.execute, "ab", (code_of_a, code_of_b)))


def test_a_save_is_completed_in_an_outage_and_another_can_follow(member: Node, start: Start) -> None:
    nodes = start(PEERS, PEERS)
    begin_save(member, nodes)
    member.kill()
    execute_together(nodes, f"job.saved(); assert {SHARD}.exists()", f"time.sleep(10); {SHARD}.touch(); job.saved()")
    member.start().wait_healthy()
    describe = functools.partial(nodes.job._client.call, "/rallypoint.v1.Rendezvous/Describe", {"run": "train"})
    wait_for_lines(nodes, HAS_SEAT, 2)
    wait_for("the cluster knows that", lambda: describe()["run"]["save"]["phase"] != "SAVING", 60)
    begin_save(member, nodes, 2)
    execute_together(nodes, *["job.saved(); sys.exit(job.should_save())"] * 2)
    assert [agent.wait(60) for agent in nodes.agents.values()] == [0, 0]


def test_a_signal_in_an_outage_does_not_cut_a_planned_save_off(member: Node, start: Start) -> None:
    nodes = start(PEERS, PEERS)
    begin_save(member, nodes)
    member.kill()
    wait_for_lines(nodes, GOES_ON, 2)
    for agent in nodes.agents.values():
        agent.terminate()
    execute_together(nodes, "job.saved()", f"time.sleep(15); {SHARD}.touch(); job.saved()")
    assert (nodes.directory / "shard-of-b").exists()
    assert all(agent.wait(60) != 0 for agent in nodes.agents.values())


def test_a_save_that_fails_on_another_node_in_an_outage_is_not_complete(member: Node, start: Start) -> None:
    nodes = start(PEERS, f"{PEERS},save_timeout=10")
    begin_save(member, nodes)
    member.kill()
    nodes.execute("a", "job.saved()")
    nodes.wait_for_output("a save was called off: it has failed on a node")


def test_with_on_lost_continue_a_finished_first_node_keeps_its_port_for_the_others(member: Node, start: Start) -> None:
    nodes = start("on_lost=continue", "on_lost=continue")
    first, second = nodes.by_rank()
    nodes.execute(first, "sys.exit(0)")
    wait_for("the cluster knows that", lambda: nodes.members(nodes.job._client)[first] == "DONE", 60)
    member.kill()
    with pytest.raises(subprocess.TimeoutExpired):
        nodes.agents[first].wait(20)  # Another finished agent would exit after 15 s.
    socket.create_connection(("127.0.0.1", int(nodes.worker(second)["MASTER_PORT"]))).close()


def test_with_on_lost_continue_a_node_that_finishes_in_an_outage_restarts_nobody(member: Node, start: Start) -> None:
    nodes = start("on_lost=continue", "on_lost=continue")
    first, second = nodes.by_rank()
    member.kill()
    nodes.execute(second, "sys.exit(0)")
    nodes.wait_for_output("this agent tries for up to 300 s")
    with pytest.raises(subprocess.TimeoutExpired):
        nodes.agents[second].wait(20)
    member.start().wait_healthy()
    wait_for("the cluster knows that", lambda: nodes.members(nodes.job._client)[second] == "DONE", 60)
    nodes.execute(first, "sys.exit(0)")
    assert [agent.wait(60) for agent in nodes.agents.values()] == [0, 0]
    assert (nodes.job.state, nodes.job.show().round) == ("SUCCEEDED", 1)


def test_a_round_freezes_unless_all_agents_have_the_option(member: Node, start: Start) -> None:
    nodes = start(PEERS, "store=local")
    member.kill()
    wait_for_lines(nodes, "its workers are frozen until the cluster answers (with --rdzv_conf=on_lost=peers on all", 2)
    assert "on_lost=peers has no effect in round 1, because only 1 of its 2 agents" in nodes.output()
    for name in "ab":
        wait_until_frozen(nodes, name)


def test_with_on_lost_continue_a_finished_agent_ends_and_a_spare_waits(member: Node, start: Start) -> None:
    nodes = start("on_lost=continue,join_timeout=5")
    nodes.start_agent("spare")
    nodes.start_agent("old", RALLYPOINT_COMPAT="v0.3")
    wait_for("the spares", lambda: list(nodes.members(nodes.job._client).values()).count("SPARE") == 2, 90)
    member.kill()
    nodes.execute("a", "sys.exit(0)")  # The agent has not noticed the outage yet.
    assert nodes.agents["a"].wait(60) == 0
    assert nodes.agents["old"].wait(60) == 1
    nodes.wait_for_output("this spare keeps waiting")  # That is logged after a call of 10 s.
    assert nodes.agents["spare"].poll() is None


def test_broken_connections_neither_count_twice_nor_fill_the_store() -> None:
    environment = {**python_environment(), "PYTHONMALLOC": "debug"}  # It finds allocations without the GIL.
    support = str(pathlib.Path(__file__).parents[2] / "support")
    subprocess.run([PYTHON, "-c", BROKEN_CONNECTIONS, support], env=environment, check=True, timeout=120)


def test_a_local_store_is_refused() -> None:
    with pytest.raises(rallypoint.InvalidArgument, match="store=local keeps the workers' keys in the cluster"):
        conf.check({"on_lost": "peers", "store": "local"})
