"""EtcdServer: how its join() ends, its metrics and its log."""

import concurrent.futures
import json
import pathlib
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest
from cluster import Cluster, free_ports, wait_for
from rallypoint import Client, DeadlineExceeded, EtcdClientCredentials, EtcdServer, Job, Server

_RENDEZVOUS = "/rallypoint.v1.Rendezvous/"


@pytest.fixture
def threads() -> Iterator[concurrent.futures.ThreadPoolExecutor]:
    pool = concurrent.futures.ThreadPoolExecutor()
    yield pool
    pool.shutdown(wait=False)


def join_run(client: Client, run: str, after_round: int = 0) -> None:
    node = {"name": "a", "incarnation": 1, "local_world_size": 1}
    config = {"heartbeat_ms": 600_000, "reconnect_ms": 600_000}
    client.call(_RENDEZVOUS + "Join", {"run": run, "node": node, "config": config, "after_round": after_round})


def restart(client: Client, run: str) -> None:
    client.call(_RENDEZVOUS + "Fail", {"run": run, "node": "a", "round": 1, "reason": "loss is nan"})
    join_run(client, run, after_round=1)


def page(port: int, path: str, **headers: str) -> Any:
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers=headers)
    with urllib.request.urlopen(request, timeout=60) as answer:
        text = answer.read().decode()
        return json.loads(text) if answer.headers["Content-Type"] == "application/json" else text


@pytest.mark.parametrize("kind", [EtcdServer, Server])
def test_join_returns_after_stop_even_if_the_cluster_is_away(
    kind: type[Server], threads: concurrent.futures.ThreadPoolExecutor
) -> None:
    with Server() as member:
        server = kind(member.get_client(), run_id="job").start()
    joined = threads.submit(server.join)
    with pytest.raises(DeadlineExceeded):
        server.join(timeout=0.1)
    server.stop()
    assert joined.result(60).state == "QUEUED"
    assert server.join().state == "QUEUED"


def test_join_returns_when_the_agents_of_this_launch_are_gone(shared: Client, tmp_path: pathlib.Path) -> None:
    leave = {"run": "stopped", "node": "a", "reason": "its agent was stopped"}
    join_run(shared, "stopped")
    shared.call(_RENDEZVOUS + "Leave", leave)
    with EtcdServer(shared, run_id="stopped", log_file=str(tmp_path / "log")) as server:
        with pytest.raises(DeadlineExceeded):
            server.join(timeout=4.5)
        join_run(shared, "stopped")
        shared.call(_RENDEZVOUS + "Leave", leave)
        info = server.join(60)
        assert (info.round, info.no_agents, info.ended) == (2, True, False)
    assert "job stopped was stopped" in (tmp_path / "log").read_text()


def test_the_log_has_the_restarts_while_nobody_joins(shared: Client, tmp_path: pathlib.Path) -> None:
    log = tmp_path / "log"
    with EtcdServer(shared, run_id="logged", log_file=str(log)) as server:
        join_run(shared, "logged")
        restart(shared, "logged")
        wait_for("round 2 in the log", lambda: "round 2: RUNNING" in log.read_text(), 60)
        Job(shared, "logged").cancel(cause="enough")
        assert server.join(60).state == "CANCELLED"
        assert log.read_text().count("round 1: RESTARTING: a worker on node a failed: loss is nan") == 1
        assert "CANCELLED: enough" in log.read_text()


def test_the_metrics_are_those_of_the_members(client: Client, cluster: Cluster) -> None:
    run, (port,) = 'a "b"\x1b\x7f\x9b\\x\n§', free_ports(1)
    with EtcdServer(client, run_id=run, metrics_port=port):
        join_run(client, run)
        restart(client, run)
        Job(client, run).report(step=7, rank=0)
        lines = page(port, "/metrics").splitlines()
        label = r'run="a \"b\"\\x1b\\x7f\\x9b\\x5cx\n§"'
        for line in [f'state{{{label},state="running"}} 1', f"restarts_total{{{label}}} 1"]:
            assert "rallypoint_job_" + line in lines

        def names(text_lines: list[str]) -> set[str]:
            return {line if line[0] == "#" else line.rpartition(" ")[0] for line in text_lines if line}

        ports = [node.client_port for node in cluster.nodes]
        members = lambda: [line for one in ports for line in page(one, "/metrics").splitlines()]
        wait_for("the same series at the members", lambda: names(lines) <= names(members()), 60)
        assert page(port, "/")["job"]["round"] == page(port, "/metrics", Accept="application/json")["job"]["round"] == 2


def test_a_server_keeps_json_for_clients_that_do_not_ask_for_text(shared: Client) -> None:
    (port,) = free_ports(1)
    with Server(shared, run_id="json", metrics_port=port):
        assert page(port, "/metrics")["job"]["state"] == "QUEUED"
        assert 'state="queued"} 1' in page(port, "/metrics", Accept="text/plain;version=0.0.4,*/*;q=0.1")
        with pytest.raises(OSError, match="metrics_port"):
            Server(shared, run_id="json", metrics_port=port).start()


def test_credentials_beside_a_client_are_used() -> None:
    with Server() as member:
        auth = "/etcdserverpb.Auth/"
        member.client.call(auth + "UserAdd", {"name": "root", "password": "secret"})
        member.client.call(auth + "RoleAdd", {"name": "root"})
        member.client.call(auth + "UserGrantRole", {"user": "root", "role": "root"})
        member.client.call(auth + "AuthEnable", {})
        credentials = EtcdClientCredentials(username="root", password="secret")
        with EtcdServer(member.get_client(), run_id="job", credentials=credentials) as server:
            server.job.cancel()
            assert server.join(60).state == "CANCELLED"
