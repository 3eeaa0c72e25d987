"""The TCPStore protocol on a cluster: torch's own client, every message that newer ones send, and what must hold when the
leader is killed under them: nobody's wait is lost, nothing counts twice."""
import base64
import os
import pathlib
import socket
import subprocess
import sys
import threading
import time

import pytest

from cluster import free_ports, wait_for
from load import about_data
from own_agents import OwnAgent, in_one_round
from rally import call
from tcpstore import ADD, BARRIER, CHECK, GET, PING, SET, WAIT, Closed, TcpStoreClient, keys, number, text
from torch_scripts import run_torch, torch_command

POLLING_WORKERS = pathlib.Path(__file__).resolve().parents[2] / "support" / "polling_workers.py"


@pytest.fixture
def stores(make_cluster):
    """A cluster of three, each with a TCPStore port of the run `job` (node.tcpstore_port)."""
    cluster = make_cluster(3, start=False)
    for node, port in zip(cluster.nodes, free_ports(3)):
        node.tcpstore_port = port
        node.more_arguments = ["--listen-tcpstore-urls", f"job=tcp://127.0.0.1:{port}"]
    return cluster.start()


def test_every_message_of_new_clients(stores):
    one, other = (TcpStoreClient(node.tcpstore_port) for node in stores.nodes[:2])
    assert one.ping() and one.num_keys() == 0
    one.set("k", "v")
    assert one.get("k") == b"v" and other.get("k") == b"v" and other.get("missing") == b""
    assert [one.add("n", 5), other.add("n", -7), one.add("n", 0)] == [5, -2, -2]
    assert one.compare_set("c", "x", "y") == b"x" and not one.check("c")
    assert one.compare_set("c", "", "a") == b"a" and one.compare_set("c", "b", "z") == b"a" and one.compare_set("c", "a", "") == b""
    one.append("k", "w")
    one.multi_set({"m1": "1", "m2": "2"})
    assert one.multi_get(["m2", "k", "m1"]) == [b"2", b"vw", b"1"]
    assert other.check("k", "m1") and not other.check("k", "nope") and other.check()
    assert one.delete("m1") == 1 and other.delete("m1") == 0
    assert sorted(other.list_keys()) == [b"c", b"k", b"m2", b"n"] and one.num_keys() == 4
    one.push("q", "i1")
    one.push("q", "i2")
    assert one.queue_length("q") == 2 and other.wait("q") and other.pop("q") == b"i1" and one.pop("q") == b"i2" and one.pop("q") is None
    assert one.wait() and one.wait("k", "n")


def test_a_wait_is_held_and_cancelled(stores):
    one, other = (TcpStoreClient(node.tcpstore_port) for node in stores.nodes[:2])
    one.send(WAIT, keys(["a", "b"]))
    assert one.silent(0.3)
    other.multi_set({"a": "", "b": ""})
    assert one.read(1) == b"\0"
    one.send(WAIT, keys(["never"]))
    assert one.silent(0.2)
    assert one.cancel_wait() == b"\1" and one.cancel_wait() == b"\1"
    other.set("never", "1")
    assert other.get("never") == b"1"
    assert one.get("never") == b"1", "no stale byte comes before an answer"
    # An old client gives up without a word, and asks something else: its wait is gone with that.
    one.send(WAIT, keys(["later"]))
    assert one.num_keys() == 3
    other.set("later", "1")
    other.get("later")
    assert one.silent(0.2) and one.num_keys() == 4


def test_barrier_lets_all_go_with_the_last(stores):
    clients = [TcpStoreClient(node.tcpstore_port) for node in stores.nodes]
    for client in clients[:2]:
        client.send(BARRIER, text("b"), number(3))
        assert client.silent(0.1)
    assert clients[2].barrier("b", 3) and [client.read(1) for client in clients[:2]] == [b"\0", b"\0"]


def test_bytes_in_any_pieces_and_pipelined(stores):
    port = stores.nodes[0].tcpstore_port
    client = TcpStoreClient(port)
    message = bytes([ADD]) + text("n") + number(1)
    for byte in message * 2:
        client.socket.sendall(bytes([byte]))
        time.sleep(0.002)
    assert [client.read_number(), client.read_number()] == [1, 2]
    client.socket.sendall(b"".join(bytes([SET]) + text("k") + text(str(i)) + bytes([GET]) + text("k") for i in range(50)))
    assert [client.read_text() for _ in range(50)] == [str(i).encode() for i in range(50)]


def test_what_is_wrong_ends_that_connection_only(stores):
    port = stores.nodes[0].tcpstore_port
    good = TcpStoreClient(port)
    good.set("k", "abc")
    wrong = {
        "an HTTP request": b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "an unknown operation": b"\x00\xce\xf7\x85\x3c\x63",
        "a key of a gigabyte": bytes.fromhex("00cef7853c") + bytes([GET]) + number(1 << 30),
        "a list of 2^40 keys": bytes.fromhex("00cef7853c") + bytes([CHECK]) + number(1 << 40),
        "a number added to text": bytes.fromhex("00cef7853c") + bytes([ADD]) + text("k") + number(1),
    }
    for what, data in wrong.items():
        client = TcpStoreClient(port, start=data)
        with pytest.raises(Closed):
            client.read(1)
        client.close()
        assert good.get("k") == b"abc", what
    silent = socket.create_connection(("127.0.0.1", port))
    time.sleep(0.5)
    silent.settimeout(0.2)
    with pytest.raises(TimeoutError):
        silent.recv(1)
    silent.close()


def test_a_client_that_does_not_wait_for_its_error_ends_nothing_else(stores):
    """The only answer to a wrong request is the end of the connection, and this client has ended it already."""
    good = TcpStoreClient(stores.nodes[0].tcpstore_port)
    good.set("k", "abc")
    for i in range(60):
        client = TcpStoreClient(stores.nodes[i % 3].tcpstore_port)
        client.send(ADD, text("k"), number(1))
        client.close()
    assert good.get("k") == b"abc" and good.check("k") and all(node.alive() for node in stores.nodes)


def test_workers_are_killed_when_their_attempt_ends(stores, figure):
    """300 workers of six machines ask all the time. When their attempt ends, the answer to what each has asked is an error, and
    their agents kill them."""
    ports = [str(node.tcpstore_port) for node in stores.nodes]
    attempts, seconds = 0, time.monotonic()
    for i in range(1, 6):
        node = {"name": "a", "incarnation": str(i), "local_world_size": 1}
        config = {"min_nodes": 1, "max_nodes": 1, "restart_budget": 100}
        call(stores.nodes[i % 3], "/rendezvous/join", {"run": "job", "node": node, "config": config})
        machines = [subprocess.Popen([sys.executable, POLLING_WORKERS, "50", *ports], stdout=subprocess.PIPE, text=True) for _ in range(6)]
        try:
            for machine in machines:
                assert machine.stdout is not None and machine.stdout.readline() == "ready\n"
            call(stores.nodes[i % 3], "/rendezvous/leave", {"run": "job", "node": "a", "reason": "its workers failed"})
        finally:
            for machine in machines:
                machine.kill()
                machine.communicate()
        assert all(node.alive() for node in stores.nodes), f"attempt {i}"
        attempts += 1
    for node in stores.nodes:
        client = TcpStoreClient(node.tcpstore_port)
        client.set("k", "v")
        assert client.get("k") == b"v"
    figure(f"{attempts} attempts of 300 workers in {time.monotonic() - seconds:.1f} s")


def test_answers_that_are_asked_for_together_may_be_large(stores):
    client = TcpStoreClient(stores.nodes[0].tcpstore_port)
    value = os.urandom(1_200_000)
    client.set("large", value)
    client.socket.sendall((bytes([GET]) + text("large")) * 8)
    assert all(client.read_text() == value for _ in range(8))


def test_large_values(stores):
    client = TcpStoreClient(stores.followers()[0].tcpstore_port, timeout=60)
    value = os.urandom(8 << 20)
    client.set("large", value)
    assert client.get("large") == value
    client.set("larger", value + b"x")
    with pytest.raises(Closed):
        client.num_keys()


def test_torchs_own_client(stores):
    """1.13 opens a second connection that stays silent, and pauses inside of messages."""
    script = """
        import datetime, sys, torch
        import torch.distributed as dist
        stores = [dist.TCPStore("127.0.0.1", int(port), None, False, datetime.timedelta(seconds=20)) for port in sys.argv[1:]]
        one, other = stores[0], stores[-1]
        one.set("k", "v")
        assert other.get("k") == b"v"
        assert (one.add("n", 5), other.add("n", -7)) == (5, -2)
        assert one.compare_set("c", "x", "y") == b"x" and one.compare_set("c", "", "a") == b"a"
        assert other.compare_set("c", "b", "z") == b"a" and other.get("c") == b"a"
        one.wait(["k", "n"])
        try:
            one.wait(["never"], datetime.timedelta(seconds=1))  # and asks on: its wait must be forgotten
            raise AssertionError("nobody has set it")
        except RuntimeError as error:
            assert "imeout" in str(error), error
        assert one.num_keys() == 3, one.num_keys()
        other.set("never", "1")
        assert other.num_keys() == 4, other.num_keys()
        assert one.delete_key("n") and not other.delete_key("n")
        prefixed = dist.PrefixStore("p", dist.PrefixStore("q", one))
        prefixed.set("x", "y")
        assert other.get("q/p/x") == b"y"
        one.set("empty", "")
        assert other.get("empty") == b""
        print("ok", other.num_keys())
    """
    assert run_torch(script, *(node.tcpstore_port for node in stores.nodes)).split() == ["ok", "5"]


GLOO = """
    import os, sys, time, torch
    import torch.distributed as dist
    rank, rounds, stop = int(os.environ["RANK"]), int(sys.argv[1]), sys.argv[2]
    dist.init_process_group("gloo", init_method="env://")
    done = 0
    while done < rounds or not os.path.exists(stop):
        value = torch.ones(4) * (rank + 1)
        dist.all_reduce(value)
        assert value[0].item() == 10, value
        go = torch.tensor([1.0 if done < rounds or not os.path.exists(stop) else 0.0])
        dist.all_reduce(go, op=dist.ReduceOp.MAX)
        group = dist.new_group(list(range(4)))  # through the store
        dist.barrier(group)
        done += 1
        if go.item() == 0:
            break
        time.sleep(0.05)
    dist.destroy_process_group()
    print("done", done)
"""


@pytest.mark.slow
def test_gloo_trains_on_while_the_leader_is_killed(stores, tmp_path, figure):
    """Four ranks, each at another member but none at the leader; groups are made through the store all the while."""
    leader = stores.leader()
    others = [node for node in stores.nodes if node is not leader]
    stop = tmp_path / "stop"
    ranks = []
    for rank in range(4):
        environment = dict(os.environ, OMP_NUM_THREADS="1", RANK=str(rank), WORLD_SIZE="4", MASTER_ADDR="127.0.0.1",
                           MASTER_PORT=str(others[rank % 2].tcpstore_port), TORCHELASTIC_USE_AGENT_STORE="True",
                           TORCHELASTIC_RESTART_COUNT="0")
        ranks.append(subprocess.Popen([*torch_command(GLOO), "10", str(stop)], env=environment, stdout=subprocess.PIPE,
                                      stderr=subprocess.PIPE, text=True))
    try:
        watcher = TcpStoreClient(others[0].tcpstore_port)
        wait_for("groups are being made", lambda: watcher.num_keys() > 60, 60)
        leader.kill()
        before = watcher.num_keys()
        wait_for("groups are made by the new leader", lambda: watcher.num_keys() > before + 60, 60)
        stop.write_text("")
        for rank in ranks:
            out, err = rank.communicate(timeout=60)
            assert rank.returncode == 0, err
            assert out.splitlines()[-1].startswith("done"), out  # A newer Gloo prints lines before it.
        figure(f"keys before and after: {before}, {watcher.num_keys()}; {out.splitlines()[-1]} rounds")
    finally:
        for rank in ranks:
            if rank.poll() is None:
                rank.kill()


def test_counts_are_exact_and_waits_are_kept_when_the_leader_is_killed(stores, figure):
    leader = stores.leader()
    others = [node for node in stores.nodes if node is not leader]
    waiting = TcpStoreClient(others[0].tcpstore_port)
    waiting.send(WAIT, keys(["after"]))
    answers, stop = [], threading.Event()

    def add(node):
        client = TcpStoreClient(node.tcpstore_port)
        while not stop.is_set():
            answers.append(client.add("n", 1))

    threads = [threading.Thread(target=add, args=(others[i % 2],)) for i in range(8)]
    for thread in threads:
        thread.start()
    wait_for("counting", lambda: len(answers) > 500, 20)
    leader.kill()
    before = len(answers)
    wait_for("counting under a new leader", lambda: len(answers) > before + 500, 20)
    stop.set()
    for thread in threads:
        thread.join()
    client = TcpStoreClient(others[1].tcpstore_port)
    with about_data():
        assert client.add("n", 0) == len(answers) and sorted(answers) == list(range(1, len(answers) + 1))
    assert waiting.silent(0.1)
    client.set("after", "")
    assert waiting.read(1) == b"\0"
    figure(f"{len(answers)} additions, each counted once")


def test_the_store_survives_restarts_of_all(stores):
    client = TcpStoreClient(stores.nodes[0].tcpstore_port)
    client.multi_set({"a": "1", "b": "2"})
    client.push("q", "item")
    assert client.num_keys() == 2
    for node in stores.nodes:
        node.kill()
    for node in stores.nodes:
        node.start()
    for node in stores.nodes:
        node.wait_healthy()
    # The client is gone, so a new one could end these keys.
    read = call(stores.nodes[1], "/store/call", {"run": "job", "operation": "STORE_GET", "keys": ["YQ==", "Yg=="]})
    popped = call(stores.nodes[1], "/store/call", {"run": "job", "operation": "STORE_QUEUE_POP", "keys": ["cQ=="]})
    assert [base64.b64decode(value) for value in read["values"] + popped["values"]] == [b"1", b"2", b"item"]


def test_keys_end_with_the_last_client_of_any_member_or_by_command(stores):
    def count() -> int:
        return int(call(stores.nodes[2], "/store/call", {"run": "job", "operation": "STORE_COUNT"}).get("number", 0))

    one, task = TcpStoreClient(stores.nodes[0].tcpstore_port), TcpStoreClient(stores.nodes[0].tcpstore_port)
    assert task.compare_set("address", "", "old") == b"old"
    task.close()  # `one` has sent no message, but it keeps the keys
    assert count() == 1 and one.get("address") == b"old"
    other = TcpStoreClient(stores.nodes[1].tcpstore_port)
    assert other.wait("address")
    one.close()
    assert other.add("n", 1) == 1 and other.get("address") == b"old"
    other.close()
    wait_for("the keys to be removed", lambda: count() == 0, 10)
    relaunched = TcpStoreClient(stores.nodes[0].tcpstore_port)
    assert relaunched.add("n", 1) == 1
    command = [stores.binary, "store", "clear", "job", f"--endpoints=127.0.0.1:{stores.nodes[1].client_port}"]
    assert subprocess.check_output(command, text=True) == "run job: 1 key removed\n"
    assert relaunched.num_keys() == 0


def test_an_agents_port_takes_what_c10d_takes_and_the_member_logs_a_refusal(make_cluster):
    cluster = make_cluster(1)
    agent = OwnAgent(cluster.nodes, "job", "a", 1, 1)
    try:
        wait_for("the agent's round", lambda: in_one_round([agent]), 20)
        clients = [TcpStoreClient(agent.port, timeout=60) for _ in range(9)]
        value = os.urandom(8 << 20)
        for rank, client in enumerate(clients):
            client.set(f"large{rank}", value)
        assert all(client.get(f"large{rank}") == value for rank, client in enumerate(clients))
        clients[0].append("large0", "x")
        with pytest.raises(Closed):
            clients[0].num_keys()
        wait_for("the reason in the log", lambda: "a value may have 8388608" in cluster.nodes[0].log_tail(), 10)
    finally:
        agent.kill()


def test_a_read_at_an_agents_port_sees_all_sets_that_came_before_it(make_cluster):
    agent = OwnAgent(make_cluster(1).nodes, "job", "a", 1, 1)
    try:
        wait_for("the agent's round", lambda: in_one_round([agent]), 20)
        writer, reader = TcpStoreClient(agent.port), TcpStoreClient(agent.port)
        names = [f"k{i}" for i in range(20)]
        writer.multi_set(dict.fromkeys(names, "old"))
        assert writer.multi_get(names) == [b"old"] * 20
        assert reader.wait(*names) and reader.multi_get(names[:2] + ["k99"]) == [b"old", b"old", b""]
        reader.send(WAIT, keys(["k0", "k99"]))
        assert reader.cancel_wait() == b"\1" and reader.multi_get(names[:2]) == [b"old"] * 2
        # The reply to the PING shows that the port has received the packet.
        writer.send(PING, b"ping", *(bytes([SET]) + text(name) + text("new") for name in names))
        assert writer.read(4) == b"ping" and reader.multi_get(names[-2:]) == [b"new"] * 2
    finally:
        agent.kill()


def test_merged_adds_and_barriers_count_once_when_the_agents_member_is_killed(make_cluster):
    cluster = make_cluster(3)
    agent = OwnAgent(cluster.nodes, "job", "a", 1, 1)
    try:
        wait_for("the agent's round", lambda: in_one_round([agent]), 20)
        clients = [TcpStoreClient(agent.port, timeout=60) for _ in range(65)]
        counting, waiting, last = clients[:32], clients[32:64], clients[64]
        for client in waiting:
            client.send(BARRIER, text("b"), number(33))
        wait_for("the arrivals", lambda: last.add("b", 0) == 32, 20)
        member, sums = cluster.node_in_use(), []
        for step in range(10):
            for client in counting:
                client.send(ADD, text("n"), number(1))
            sums.append(counting[0].read(8))
            if step == 5:
                member.kill()
            sums += [client.read(8) for client in counting[1:]]
        assert sorted(int.from_bytes(each, "little") for each in sums) == list(range(1, 321))
        assert waiting[0].silent(0.1)
        last.barrier("b", 33)
        assert [client.read(1) for client in waiting] == [b"\0"] * 32
        assert (last.add("n", 0), last.add("b", 0)) == (320, 33)
    finally:
        agent.kill()
