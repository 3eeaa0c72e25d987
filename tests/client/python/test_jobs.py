"""Job, Params and Server of the Python package, its c10d Store, and its examples, on a cluster of three."""
import datetime
import json
import multiprocessing
import os
import pathlib
import subprocess
import sys
import threading
import time
import urllib.request

import pytest

import rallypoint
from cluster import REPOSITORY, free_ports, wait_for

EXAMPLES = REPOSITORY / "client" / "python" / "examples"
PACKAGE = REPOSITORY / "client" / "python"


@pytest.fixture
def job(client):
    made = rallypoint.Job(client, "my-job")
    made.submit(data={"owner": "tests"})
    return made


def in_background(function):
    """A thread, and the list that gets what it returns or raises."""
    told = []

    def run():
        try:
            told.append(function())
        except Exception as error:
            told.append(error)
    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread, told


def example(name, *arguments):
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE), "PYTHONUNBUFFERED": "1"}
    return subprocess.Popen([sys.executable, str(EXAMPLES / name), *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=environment)


@pytest.mark.sample
def test_params_have_versions_and_are_watched(job):
    params = job.params
    assert params.get("lr", 0.3) == (0.3, 0)
    assert params.set("lr", 0.1) == 1 and params["lr"] == 0.1
    seen = []
    thread, _ = in_background(lambda: [seen.append(next_) for _, next_ in zip(range(3), params.watch("lr"))])
    wait_for("the first value", lambda: seen == [(0.1, 1)], 5)
    assert params.compare_and_set("lr", 0.05, 1) == 2
    with pytest.raises(rallypoint.Aborted):
        params.compare_and_set("lr", 0.9, 1)
    wait_for("the second value", lambda: seen[1:] == [(0.05, 2)], 5)
    params["other"] = {"nested": [1, "two", None]}
    assert params.items() == {"lr": 0.05, "other": {"nested": [1, "two", None]}}
    del params["lr"]
    thread.join(5)
    assert seen[2] == (None, 3)
    with pytest.raises(KeyError):
        params["lr"]
    with pytest.raises(rallypoint.DeadlineExceeded):
        params.wait_newer("lr", 3, timeout=0.3)


def test_what_is_not_json_is_text(job, endpoints):
    for name, value in (("optimizer", "adam"), ("lr", "0.1")):
        subprocess.run([os.environ["RALLYPOINT_BINARY"], "job", "params", "my-job", name, value, "--endpoints", endpoints], check=True, capture_output=True)
    assert job.params["optimizer"] == "adam" and job.params.items() == {"lr": 0.1, "optimizer": "adam"}
    assert next(job.params.watch("optimizer")) == ("adam", 1)


def test_only_one_of_many_wins_each_version(job):
    params, wins = job.params, []
    params["n"] = 0

    def add():
        for _ in range(10):
            while True:
                value, version = params.get("n")
                try:
                    params.compare_and_set("n", value + 1, version)
                    break
                except rallypoint.Aborted:
                    pass
        wins.append(1)

    threads = [threading.Thread(target=add) for _ in range(5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(30)
    assert len(wins) == 5 and params["n"] == 50


def test_whoever_waits_for_a_job_is_told_its_end_and_the_cause(job, client, cluster):
    thread, told = in_background(job.wait)
    _, states = in_background(lambda: [info.state for info in job.watch()])
    time.sleep(0.3)
    cluster.leader().kill()
    assert not told
    job.cancel(cause="the budget is spent", by="operator")
    thread.join(10)
    assert (told[0].state, told[0].cause, told[0].culprit) == ("CANCELLED", "the budget is spent", "operator")
    wait_for("the watcher, too", lambda: states and states[0][-1:] == ["CANCELLED"], 5)
    events = job.history()
    assert events[-1]["to"] == "CANCELLED" and [event["number"] for event in events] == list(range(1, len(events) + 1))
    with pytest.raises(rallypoint.NotFound):
        rallypoint.Job(client, "unknown").show()
    assert job.cancel(cause="again").cause == "the budget is spent"


def test_workers_report_and_meet(client, job):
    job.attempt = 0
    for rank in range(3):
        job.report(step=10 * rank, rank=rank, data={"loss": rank / 2})
    assert [(worker["rank"], worker["step"], worker["data"]) for worker in job.workers()] == [(0, 0, {"loss": 0.0}), (1, 10, {"loss": 0.5}), (2, 20, {"loss": 1.0})]
    threads = [in_background(lambda party=party: job.barrier("b", 3, party=str(party), timeout=10)) for party in range(3)]
    for thread, told in threads:
        thread.join(10)
        assert told == [3]
    with pytest.raises(rallypoint.DeadlineExceeded):
        job.barrier("alone", 2, party="0", timeout=0.3)
    with pytest.raises(rallypoint.InvalidArgument, match="party"):  # all such would be one
        job.barrier("nameless", 2)


def test_an_attached_server_joins_the_job(client, cluster, endpoints, tmp_path):
    metrics, log = free_ports(1)[0], tmp_path / "server.log"
    one = rallypoint.Server(rallypoint.Client(host="localhost", port=cluster.nodes[0].client_port), run_id="my-job", metrics_port=metrics, log_file=str(log))
    one.start()
    two = rallypoint.Server(run_id="my-job", endpoints=endpoints.split(","), credentials=rallypoint.EtcdClientCredentials("me", "secret"))
    two.start()
    assert json.load(urllib.request.urlopen(f"http://127.0.0.1:{metrics}/", timeout=5))["job"]["state"] == "QUEUED"
    joins = [in_background(server.join) for server in (one, two)]
    with pytest.raises(rallypoint.DeadlineExceeded):
        one.join(timeout=0.3)
    rallypoint.Job(client, "my-job").cancel(cause="enough")
    for thread, told in joins:
        thread.join(10)
        assert told[0].state == "CANCELLED"
    one.stop()
    two.stop()
    assert "my-job" in log.read_text() and client.get("still there") is None


def test_a_server_waits_for_an_end_after_its_start(client, cluster):
    """Under the id of a job of yesterday, which is known for a week."""
    run = {"run": "again", "node": {"name": "a", "incarnation": "1", "local_world_size": 1}, "config": {"min_nodes": 1, "max_nodes": 1}}
    client._call("/rallypoint.v1.Rendezvous/Join", run)
    client._call("/rallypoint.v1.Rendezvous/Close", {"run": "again", "reason": "yesterday"})
    wait_for("its end", lambda: rallypoint.Job(client, "again").show().ended, 5)
    server = rallypoint.Server(client, run_id="again").start()
    thread, told = in_background(server.join)
    with pytest.raises(rallypoint.DeadlineExceeded):
        server.join(timeout=0.3)
    client._call("/rallypoint.v1.Rendezvous/Reopen", {"run": "again"})
    time.sleep(0.3)
    assert not told
    client._call("/rallypoint.v1.Rendezvous/Close", {"run": "again", "reason": "today"})
    thread.join(10)
    assert told[0].cause == "today" and server.join().cause == "today"
    server.stop()


def test_a_server_without_a_job_is_joined_until_it_stops(client):
    server = rallypoint.Server(client).start()
    thread, told = in_background(server.join)
    with pytest.raises(rallypoint.DeadlineExceeded):
        server.join(timeout=0.3)
    assert not told
    server.stop()
    thread.join(5)
    assert told == [{"state": ""}]


def test_a_server_of_its_own_starts_in_no_time_and_is_gone_after(figure):
    began = time.monotonic()
    server = rallypoint.Server(run_id="own")
    server.start()
    figure(f"embedded node started in {time.monotonic() - began:.2f} s")
    try:
        assert server.get_host() == "localhost" and server.get_endpoint() == f"localhost:{server.get_port()}"
        with server.get_client() as client:
            client.put("k", "v")
            assert client.get("k") == b"v"
        _, told = in_background(server.join)
        server.job.cancel(cause="over")
        wait_for("join", lambda: told, 5)
        assert told[0].cause == "over"
        pid, folder = server._process.pid, server._own_dir
    finally:
        server.stop()
    assert not pathlib.Path(folder).exists() and not pathlib.Path(f"/proc/{pid}").exists()


def test_a_server_with_a_folder_keeps_its_data_and_serves_metrics(tmp_path):
    metrics = free_ports(1)[0]
    for start in range(2):
        with rallypoint.Server(data_dir=str(tmp_path / "data"), metrics_port=metrics, log_file=str(tmp_path / "log")) as server:
            if start == 0:
                server.get_client().put("k", "v")
            assert server.get_client().get("k") == b"v"
            assert b"process_" in urllib.request.urlopen(f"http://127.0.0.1:{metrics}/metrics", timeout=5).read()
    assert (tmp_path / "log").stat().st_size > 0


def _use_store(endpoints, rank, queue):
    import torch
    import torch.distributed as dist
    from rallypoint.store import Store
    store = Store(rallypoint.Client(endpoints), "my-job", timeout=60)
    dist.init_process_group("gloo", store=store, rank=rank, world_size=3)
    total = torch.full((4,), rank + 1.0)
    dist.all_reduce(total)
    group = dist.new_group([0, 2])
    part = torch.full((1,), rank + 1.0)
    if rank != 1:
        dist.all_reduce(part, group=group)
    dist.barrier()
    queue.put((rank, total.tolist(), part.item()))
    dist.destroy_process_group()


def test_gloo_meets_over_the_c10d_store(endpoints):
    context = multiprocessing.get_context("spawn")
    queue = context.Queue()
    ranks = [context.Process(target=_use_store, args=(endpoints, rank, queue)) for rank in range(3)]
    for process in ranks:
        process.start()
    told = sorted(queue.get(timeout=60) for _ in ranks)
    for process in ranks:
        process.join(20)
    assert told == [(0, [6.0] * 4, 4.0), (1, [6.0] * 4, 2.0), (2, [6.0] * 4, 4.0)]


@pytest.mark.sample
def test_every_operation_of_a_c10d_store(client):
    import torch.distributed as dist
    from rallypoint.store import Store
    store = Store(client, "my-job", timeout=5)
    store.set("k", "text")
    store.set("b", b"\0\xff")
    assert store.get("k") == b"text" and store.get("b") == b"\0\xff"
    assert [store.add("n", 2), store.add("n", -3), store.add("n", 0)] == [2, -1, -1]
    assert store.compare_set("c", "", "1") == b"1" and store.compare_set("c", "0", "2") == b"1" and store.compare_set("c", "1", "2") == b"2"
    assert store.check(["k", "b"]) and not store.check(["k", "none"])
    store.append("k", " more")
    assert store.multi_get(["k", "n"]) == [b"text more", b"-1"]
    store.multi_set(["m1", "m2"], [b"1", b"2"])
    assert store.num_keys() == store.getNumKeys() == 6
    assert store.delete_key("m1") and not store.deleteKey("m1")
    store.queue_push("q", "one")
    assert store.queue_len("q") == 1 and store.queue_pop("q") == b"one"
    with pytest.raises(IndexError):
        store.queue_pop("q", block=False)
    with pytest.raises(TimeoutError, match="missing-key"):
        store.wait(["k", "missing-key"], datetime.timedelta(seconds=0.3))
    store.set_timeout(datetime.timedelta(seconds=0.3))
    with pytest.raises(TimeoutError):
        store.get("missing-key")
    store.set_timeout(datetime.timedelta(seconds=60))  # Torch applies it to each answer, also to that of a write.
    thread, told = in_background(lambda: store.clone().wait(["late"], datetime.timedelta(seconds=10)))
    store.set("late", "")
    thread.join(10)
    assert told == [None]
    prefix = dist.PrefixStore("p", store)  # torch's C++ calls the overrides
    prefix.set("k", "v")
    assert prefix.get("k") == b"v" and store.get("p/k") == b"v" and prefix.add("n", 5) == 5 and store.get("p/n") == b"5"
    assert prefix.compare_set("k", "v", "w") == b"w"
    prefix.wait(["k"], datetime.timedelta(seconds=60))
    assert prefix.delete_key("k") and prefix.num_keys() == store.num_keys()


def test_wrong_options_of_the_plug_in_are_named():
    from rallypoint.torchrun import _conf
    with pytest.raises(rallypoint.InvalidArgument, match="last_cal_timeout.*Did you mean last_call_timeout"):
        _conf({"last_cal_timeout": "3"})
    with pytest.raises(rallypoint.InvalidArgument, match="colour.*allowed are.*last_call_timeout"):
        _conf({"colour": "3"})
    with pytest.raises(rallypoint.InvalidArgument, match="heartbeat_timeout='soon'"):
        _conf({"heartbeat_timeout": "soon"})
    with pytest.raises(rallypoint.InvalidArgument, match="on_lost='wait' is not one of stop, continue"):
        _conf({"on_lost": "wait"})
    assert _conf({"last_call_timeout": "1.5", "node_name": "a"}) == ({"last_call_ms": 1500}, {"node_name": "a"})


def test_example_a_parameter_changed_while_training(client, endpoints):
    process = example("parameter.py", "--endpoints", endpoints, "--job", "demo")
    assert process.stdout.readline() == "training with lr 0.1\n"
    params = rallypoint.Job(client, "demo").params
    params["lr"] = 0.05
    assert process.stdout.readline() == "training with lr 0.05\n"
    params["lr"] = 0.01
    assert process.communicate(timeout=20)[0] == "done with lr 0.01\n" and process.returncode == 0


def test_example_a_worker_reports_its_step(endpoints):
    for rank in (0, 1):
        assert example("report.py", "--endpoints", endpoints, "--rank", str(rank), "--steps", "50").communicate(timeout=20)[0] == "reported\n"
    shown = example("report.py", "--endpoints", endpoints, "--show").communicate(timeout=20)[0]
    assert shown.splitlines() == [f"rank {rank} is at step 50: {{'loss': 0.02}}" for rank in (0, 1)]
