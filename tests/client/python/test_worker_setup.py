"""What the plug-in and the package give to workers: addresses, stores, switches, reports, and errors at the start."""

# ruff: noqa: F811 (The fixture `handler_of` is imported.)

import datetime
import gc
import os
import socket
import ssl
import struct
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import rallypoint
import torch.distributed as dist
from cluster import Cluster, free_ports, wait_for
from rallypoint import _torch_versions, conf, torchrun
from rallypoint.store import Store, agent_store
from rendezvous_handlers import handler_of  # noqa: F401 (fixture)
from torch.distributed.elastic.rendezvous import RendezvousConnectionError
from torch_job import package_environment

Log = pytest.LogCaptureFixture


@pytest.fixture
def cluster(make_cluster: Any) -> Cluster:
    return make_cluster(1)


def masters(*handlers: Any) -> list[tuple[str, int]]:
    """Joins a round, and returns MASTER_ADDR and MASTER_PORT of each node."""

    def join(handler: Any) -> tuple[str, int]:
        answer = handler.next_rendezvous()
        if isinstance(answer, tuple):
            return answer[0].get("MASTER_ADDR").decode(), int(answer[0].get("MASTER_PORT"))
        return answer.bootstrap_store_info.master_addr, answer.bootstrap_store_info.master_port

    with ThreadPoolExecutor() as pool:
        return list(pool.map(join, handlers))


def test_all_nodes_get_one_master_and_a_new_port_in_each_round(handler_of: Any) -> None:
    handlers = [handler_of(name, 2, 2, node_address="127.0.0.2") for name in "ab"]
    first, second = masters(*handlers)
    assert first == second and first[0] == "127.0.0.2"
    dist.TCPStore(*first, None, False).set("key", "value")
    assert agent_store().get("key") == b"value"
    socket.create_server(("127.0.0.1", first[1] + 1)).close()
    assert masters(*handlers)[0] != first


def test_a_fixed_master_port_is_used_in_each_round(handler_of: Any) -> None:
    port = free_ports(1)[0]
    handlers = [handler_of(name, 2, 2, master_port=str(port)) for name in "ab"]
    assert [master[1] for _ in range(2) for master in masters(*handlers)] == [port] * 4
    with pytest.raises(rallypoint.Unavailable, match=f"master_port={port}.*choose another"):
        masters(handler_of("a", 1, 1, run="other", master_port=port))


def test_the_local_store_gives_each_node_its_own_port(handler_of: Any) -> None:
    first, second = masters(*(handler_of(name, 2, 2, store="local") for name in "ab"))
    assert first != second and first[0] == second[0] == "127.0.0.1"


def test_a_node_that_cannot_reach_rank_0_uses_its_own_port(handler_of: Any, caplog: Log) -> None:
    found = masters(*(handler_of(name, 2, 2, node_address="no..name") for name in "ab"))  # fails without a lookup
    assert {address for address, _ in found} == {"127.0.0.1"}
    assert "rank 0's node is not reachable at no..name" in caplog.text


def test_the_master_address_is_the_one_that_reaches_the_cluster() -> None:
    if subprocess.run(["unshare", "-rn", "ip", "link"], capture_output=True, check=False).returncode != 0:
        pytest.skip("needs ip and network namespaces")
    code = "from rallypoint._agent.round_setup import *; print(reachable_address(['127.0.0.1:1', 'http://10.1.2.3:1']))"
    script = 'ip link set lo up && ip address add 10.1.2.3/32 dev lo && "$0" -c "$1"'
    command = ["unshare", "-rn", "sh", "-c", script, sys.executable, code]
    assert subprocess.check_output(command, env={**os.environ, **package_environment()}) == b"10.1.2.3\n"


def test_gloo_switches_are_set_for_large_jobs_whose_nodes_are_alike(handler_of: Any, monkeypatch: Any) -> None:
    name = "GLOO_ENABLE_RANK_AS_SEQUENCE_NUMBER"
    small = handler_of("a", 1, 1, run="small")
    large = [handler_of(node, 2, 2, local_world_size=128) for node in "ab"]
    monkeypatch.setenv(name, "0")
    masters(handler_of("a", 1, 1, run="chosen", local_world_size=256))
    assert os.environ[name] == "0"
    masters(small)
    assert name not in os.environ
    masters(*large)
    assert os.environ[name] == "1"
    monkeypatch.setattr(_torch_versions, "version", ["2.5", "2.16"].pop)
    masters(*large)
    assert name not in os.environ


def test_the_agent_logs_why_its_port_closed_a_connection(handler_of: Any, caplog: Log) -> None:
    with socket.create_connection(masters(handler_of("a", 1, 1, store="local"))[0]) as connection:
        connection.sendall(b"\x16\x03\x01\x00\x04\x01\x00\x00\x00")
        wait_for("the reason", lambda: "the store closed a connection" in caplog.text, 10)
    assert "TLS" in caplog.text


def test_a_worker_with_tls_gets_more_replies_than_its_socket_holds(
    handler_of: Any, make_cluster: Any, monkeypatch: Any
) -> None:
    certificates = make_cluster(1, tls=True).certificates
    cert, key = certificates.pair("n1")
    for name, path in {"CERT": cert, "KEY": key, "CA": certificates.ca}.items():
        monkeypatch.setenv(f"TORCH_TCPSTORE_TLS_{name}", path)
    monkeypatch.setattr(_torch_versions, "has_store_tls", lambda: True)
    context = ssl.create_default_context(cafile=certificates.ca)
    context.load_cert_chain(cert, key)
    address = masters(handler_of("a", 1, 1, store="local"))[0]
    k, value = (struct.pack("<Q", len(text)) + text for text in (b"/k", os.urandom(5_000_000)))
    with context.wrap_socket(socket.create_connection(address, 20), server_hostname=address[0]) as worker:
        worker.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        worker.sendall(b"\0" + k + value + (b"\2" + k) * 4 + b"\xff")  # SET, four GETs, and an unknown operation
        assert worker.makefile("rb").read() == value * 4


def test_conflicting_tls_settings_for_the_store_are_refused_at_the_start(handler_of: Any, monkeypatch: Any) -> None:
    monkeypatch.setenv("TORCH_TCPSTORE_TLS_CA", "ca.pem")
    monkeypatch.setenv("TORCH_TCPSTORE_TLS_PSK", "secret")
    if tuple(map(int, _torch_versions.version().split(".")[:2])) < (2, 16):
        with pytest.warns(UserWarning, match="the store has no TLS"):
            handler_of("a")
        monkeypatch.setattr(_torch_versions, "has_store_tls", lambda: True)
    with pytest.raises(rallypoint.InvalidArgument, match="has CA, PSK; set either"):
        handler_of("a")


def test_options_of_other_backends_are_accepted_or_explained(handler_of: Any, caplog: Log) -> None:
    handler_of("a", close_timeout="30", store_type="tcp", cas_backoff_max_seconds="1", keep_alive_interval="5")
    assert "store_type is ignored, because the store is in the cluster" in caplog.text
    assert conf.check({"keep_alive_interval": "20"})[0] == {"heartbeat_ms": 60_000}
    assert conf.check({"keep_alive_interval": "20", "heartbeat_timeout": "40"})[0] == {"heartbeat_ms": 40_000}
    for options, message in (
        ({"protocol": "ftp"}, "http, https"),
        ({"password": "secret"}, "use password_file"),
        ({"user": "alice:secret"}, "use password_file"),
        ({"user": "alice"}, "has no password"),
        ({"ca_cert": "missing.pem"}, "cannot read missing.pem"),
        ({"master_port": "70000"}, "from 0 to 65535"),
        ({"store": "tcp"}, "shared, local"),
        ({"run": "none"}, "--rdzv_id.*PET_RDZV_ID.*rdzvId"),
    ):
        with pytest.raises(rallypoint.InvalidArgument, match=message):
            handler_of("a", **options)


def test_a_wrong_endpoint_is_reported_before_any_call_times_out(caplog: Log, monkeypatch: Any) -> None:
    def first_call(*_: Any, **__: Any) -> None:
        raise RendezvousConnectionError

    endpoint = f"127.0.0.1:{free_ports(1)[0]}"
    monkeypatch.setattr(rallypoint._native.Native, "call", first_call)
    handler = torchrun.RallypointRendezvousHandler([endpoint], "run", 1, 1)
    with pytest.raises(RendezvousConnectionError):
        handler.next_rendezvous()
    handler.shutdown()
    assert f"does not answer at {endpoint} (--rdzv_endpoint)" in caplog.text and "refused" in caplog.text


def test_the_store_outlives_its_python_object_and_raises_the_errors_of_torch(client: rallypoint.Client) -> None:
    prefixed = dist.PrefixStore("p", Store(client, "run"))
    gc.collect()
    (prefixed.clone() if hasattr(prefixed, "clone") else prefixed).set("key", "value")
    store = Store(client, "run")
    assert isinstance(store, dist.TCPStore) and store.get("p/key") == b"value"
    store.set("large", bytes(4 << 20))
    assert len(store.get("large")) == 4 << 20
    store.set_timeout(datetime.timedelta(seconds=0.1))
    for waiter in (store, store.clone(), dist.PrefixStore("p", store)):
        with pytest.raises(getattr(dist, "DistStoreError", RuntimeError)):
            waiter.get("missing")
    with pytest.raises(getattr(dist, "QueueEmptyError", RuntimeError)):
        store.queue_pop("queue", block=False)


def test_reports_and_checkpoints_survive_an_outage(cluster: Cluster, client: rallypoint.Client, caplog: Log) -> None:
    observer = rallypoint.Job(client, "run")
    observer.submit()
    with rallypoint.Client(client.endpoints, timeout=0.5) as impatient:
        job = rallypoint.Job(impatient, "run", node="a", rank=0)
        cluster.nodes[0].kill()
        with job.checkpointing():
            for step in range(100):
                job.report(step=step)
        assert caplog.text.count("a report was not delivered") == 1
        cluster.nodes[0].start().wait_healthy()
        wait_for("the newest report", lambda: [worker["step"] for worker in observer.workers()] == [99], 30)
    with pytest.raises(rallypoint.FailedPrecondition):
        rallypoint.Job(client, "run", attempt=7, node="a", rank=0).report()


def test_the_end_of_a_checkpoint_is_delivered_after_an_outage(handler_of: Any, cluster: Cluster, client: Any) -> None:
    masters(handler_of("a", 1, 1))
    observer = rallypoint.Job(client, "run")
    with rallypoint.Client(client.endpoints, timeout=2) as impatient:
        with rallypoint.Job.current(impatient).checkpointing():
            assert observer.state == "CHECKPOINTING"
            cluster.nodes[0].kill()
        cluster.nodes[0].start().wait_healthy()
        wait_for("the end of the checkpoint", lambda: observer.state == "RUNNING", 30)


def test_a_parameter_can_be_read_without_its_version(client: rallypoint.Client) -> None:
    job = rallypoint.Job(client, "run")
    job.submit()
    job.params["lr"] = 0.5
    assert (job.params.value("lr", 0.1), job.params.value("decay", 0.1)) == (0.5, 0.1)
