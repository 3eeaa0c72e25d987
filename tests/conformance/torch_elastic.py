#!/usr/bin/python3
"""PyTorch Elastic, unmodified, on a cluster whose members are killed and stopped under it.

    tests/conformance/torch_elastic.py               # all scenarios (about 10 minutes)
    tests/conformance/torch_elastic.py --quick       # the subset of tests/run
    tests/conformance/torch_elastic.py kill stop     # scenarios whose name has one of these words

The scenarios are tests of pytest, and further options are those of tests/support/run_tests.py, which runs them.
RALLYPOINT_BINARY=path: the binary; /usr/bin/etcd works too.
"""
import json
import os
import pathlib
import subprocess
import signal
import sys
import time

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))
from cluster import wait_for  # noqa: E402
from torch_job import PYTHON, Job  # noqa: E402

BACKENDS = ("etcd-v2", "etcd", "rallypoint")


def on(*backends, quick=()):
    """The scenario is a test for each of the backends; those that are not quick are `long`."""
    return pytest.mark.parametrize("backend", [pytest.param(name, marks=() if name in quick else pytest.mark.long) for name in backends])


@pytest.fixture
def start_job(tmp_path, backend, own):
    """start_job(cluster, agents=2, member=...): a job with so many agents, which speak to the member (the leader), or to all."""
    if backend == "rallypoint" and not own:
        pytest.skip("etcd has no rallypoint.v1")
    jobs = []

    def start(cluster, agents=2, member=None, **options):
        nodes = cluster.nodes if backend == "rallypoint" else [member or cluster.leader()]
        endpoint = ",".join(f"127.0.0.1:{node.client_port}" for node in nodes)
        jobs.append(Job(tmp_path / "job", backend, endpoint, "conformance", **options))
        for _ in range(agents):
            jobs[-1].start_agent()
        return jobs[-1]

    yield start
    for job in jobs:
        job.stop()


SERVER_PROBE = r"""
import sys, time, os, signal, json
from torch.distributed.elastic.rendezvous.etcd_server import EtcdServer
facts = {}
server = EtcdServer()
began = time.monotonic(); server.start(); facts["start_ms"] = (time.monotonic() - began) * 1000
client = server.get_client()
client.write("/probe", "1"); assert client.read("/probe").value == "1"
facts["version"] = client.version
import threading, etcd
def watch():
    try: client.read("/never", wait=True, timeout=30)
    except Exception: pass
other = threading.Thread(target=watch, daemon=True); other.start(); time.sleep(0.3)
data = server._base_data_dir
began = time.monotonic(); server.stop(); facts["stop_ms"] = (time.monotonic() - began) * 1000
assert not os.path.exists(data), data
server = EtcdServer()
began = time.monotonic(); server.start(); facts["again_ms"] = (time.monotonic() - began) * 1000
server.stop()
print(json.dumps(facts))
"""


def test_etcd_server(binary, figure):
    probe = subprocess.run([PYTHON, "-c", SERVER_PROBE], env=dict(os.environ, TORCHELASTIC_ETCD_BINARY_PATH=binary),
                           capture_output=True, text=True, timeout=60, check=False)
    assert probe.returncode == 0, probe.stdout + probe.stderr
    facts = json.loads(probe.stdout.splitlines()[-1])
    # A figure, not a verdict: the client's first probe ends 1.5 ms after exec, and who loses that race (etcd always, we
    # sometimes, on a busy machine) starts in 1 s instead of 0.1 s.
    figure(f"start {facts['start_ms']:.0f} and {facts['again_ms']:.0f} ms, stop with an open long-poll {facts['stop_ms']:.0f} ms")


@on(*BACKENDS)
def test_plain_job(cluster, start_job):
    job = start_job(cluster)
    job.wait_steps_after(0, 2, 60)
    job.finish(workers=2, starts=2)


@on(*BACKENDS, quick=BACKENDS)
def test_kill_member_in_use_then_successor(cluster, start_job, figure):
    job = start_job(cluster)
    job.wait_steps_after(0, 2, 60)
    killed = []
    for _ in range(2):
        member = cluster.node_in_use()
        killed.append(f"{member.name}{' (leader)' if member.is_leader() else ''}")
        member.kill()
        moment = time.time()
        # Keep-alives come every 5 s: past this the agents speak to another member.
        wait_for("the agents' next member", lambda: time.time() > moment + 11 and cluster.node_in_use() is not member, 30)
        job.wait_steps_after(moment, 2, 30)
        member.start().wait_healthy()
    job.finish(workers=2, starts=2)
    figure(f"killed {' then '.join(killed)}; no worker restarted, sums right")


@on(*BACKENDS)
def test_kill_member_at_the_exit_barrier(cluster, start_job):
    job = start_job(cluster)
    job.wait_steps_after(0, 2, 60)
    member = cluster.node_in_use()
    job.stop_file.touch()
    wait_for("a worker done", lambda: job.events("done"), 30)
    member.kill()
    for agent in job.agents:
        assert agent.wait(90) == 0, f"an agent exited with {agent.returncode}\n{job.log_tail()}"
    assert len(job.events("start")) == 2 and len(job.events("done")) == 2


@on(*BACKENDS, quick=("etcd-v2",))
def test_kill_leader_while_an_agent_waits(cluster, start_job, backend):
    leader = cluster.leader()
    job = start_job(cluster, agents=1, member=leader)
    if backend == "rallypoint":  # it chooses by itself
        leader = cluster.node_in_use(30)
    wait_for("the first agent's connection", lambda: cluster.node_in_use() is leader, 30)
    time.sleep(1)  # into its waiting
    leader.kill()
    successor = cluster.leader()
    job.start_agent(endpoint=f"127.0.0.1:{successor.client_port}")
    job.wait_steps_after(0, 2, 60)
    job.finish(workers=2, starts=2)


@on(*BACKENDS, quick=("etcd-v2",))
def test_stop_each_member_in_turn(cluster, start_job):
    job = start_job(cluster)
    job.wait_steps_after(0, 2, 60)
    for member in cluster.nodes:
        moment = time.time()
        member.pause()
        time.sleep(8)
        member.resume()
        job.wait_steps_after(moment, 2, 30)
        member.wait_healthy()
    job.finish(workers=2, starts=2)


ELASTIC = {"nodes": "1:3", "configuration": "last_call_timeout=4", "launcher": ["--monitor_interval=1", "--max_restarts=5"]}


@on(*BACKENDS, quick=("etcd-v2",))
def test_agent_killed_and_one_joins(cluster, start_job, figure):
    job = start_job(cluster, **ELASTIC)
    job.wait_steps_after(0, 2, 60)
    moment = time.time()
    job.kill_agent(job.agents[1])
    alone = job.wait_steps_after(moment, 1, 60)
    moment = time.time()
    job.start_agent()
    joined = job.wait_steps_after(moment, 2, 90)
    job.finish(workers=2, starts=None)
    figure(f"world 2 -> 1 after {alone:.0f} s -> 2 after {joined:.0f} s")


@on(*BACKENDS)
def test_elastic_job_with_member_killed(cluster, start_job):
    """A member and an agent die together; the others go on through the new leader."""
    job = start_job(cluster, agents=3, **ELASTIC)
    job.wait_steps_after(0, 3, 60)
    member = cluster.node_in_use()
    member.kill()
    moment = time.time()
    job.kill_agent(job.agents[2])
    job.wait_steps_after(moment, 2, 60)
    member.start().wait_healthy()
    job.finish(workers=2, starts=None)


@on("etcd-v2", quick=("etcd-v2",))
def test_one_node_restarted_under_a_job(make_cluster, start_job, figure):
    """No second member to turn to: python-etcd gives up unless the node is back before its next request."""
    cluster = make_cluster(1)
    job = start_job(cluster, launcher=["--monitor_interval=5"])  # The default was 5 s in PyTorch 1.13, and is 0.1 s in 2.6.
    job.wait_steps_after(0, 2, 60)
    node = cluster.nodes[0]
    for agent in job.agents:  # Otherwise chance would decide whether their next request comes too early. The workers go on.
        agent.send_signal(signal.SIGSTOP)
    took = node.terminate()
    moment = time.time()
    node.start().wait_healthy()
    back = time.time() - moment
    for agent in job.agents:
        agent.send_signal(signal.SIGCONT)
    job.wait_steps_after(moment, 2, 30)
    time.sleep(6)  # at least one keep-alive
    job.finish(workers=2, starts=2)
    figure(f"SIGTERM {took * 1000:.0f} ms, back and healthy after {back * 1000:.0f} ms")


def main():
    import run_tests
    words = [word for word in sys.argv[1:] if not word.startswith("-")]
    options = [word for word in sys.argv[1:] if word.startswith("-") and word != "--quick"]
    if "--quick" not in sys.argv:
        options.append("--long")
    return run_tests.main([__file__, *options, *(["-k", " or ".join(words)] if words else [])])


if __name__ == "__main__":
    sys.exit(main())
