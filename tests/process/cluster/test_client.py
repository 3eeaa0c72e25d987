"""The C++ client while members are killed, frozen and started again: tests/client/workload.cc as a process beside the cluster."""
import json
import os
import pathlib
import subprocess
import time

import pytest

from cluster import find_binary
from load import about_data


@pytest.fixture
def workload():
    """workload(nodes) starts it and returns when it is under way; its end is the test's."""
    program = pathlib.Path(os.environ.get("RALLYPOINT_CLIENT_WORKLOAD") or pathlib.Path(find_binary()).parent / "tests" / "test_client_workload")
    if not program.exists():
        raise SystemExit(f"{program} is not there: build the target test_client_workload")
    started = []

    def start(nodes):
        endpoints = ",".join(f"127.0.0.1:{node.client_port}" for node in nodes)
        process = subprocess.Popen([str(program), endpoints], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        started.append(process)
        assert process.stdout.readline() == "running\n"
        return process

    yield start
    for process in started:
        process.kill()
        process.wait()


def result(process):
    out, _ = process.communicate("stop\n", timeout=60)
    return json.loads(out)


def check(seen):
    assert seen["failed"] == 0, seen
    with about_data():
        assert seen["versions"] == seen["puts"], f"a write was done twice or not at all: {seen}"
        assert seen["told"] == seen["puts"] and seen["out_of_order"] == 0, f"an event was lost or told twice: {seen}"
    assert not seen["ended"] and not seen["lease_lost"] and seen["lease_key"], seen


def test_writes_once_and_events_once_while_members_are_killed(cluster, workload, figure, own):
    if not own:
        pytest.skip("etcd does not know idempotency keys")
    process = workload(cluster.nodes)
    for node in cluster.nodes:  # the client's own member and the leader are among them
        time.sleep(1)
        node.kill()
        time.sleep(1)
        node.start()
        node.wait_healthy()
    seen = result(process)
    check(seen)
    assert seen["interruptions"] >= 1
    figure(f"{seen['puts']} puts, {seen['interruptions']} interruptions of the watch, slowest put {seen['slowest_ms']} ms")


@pytest.mark.slow
def test_writes_once_and_events_once_while_members_freeze(cluster, workload, figure, own):
    if not own:
        pytest.skip("etcd does not know idempotency keys")
    process = workload(cluster.nodes)
    for node in cluster.nodes:
        time.sleep(0.5)
        node.pause()
        time.sleep(3)
        node.resume()
        node.wait_healthy()
    seen = result(process)
    check(seen)
    assert seen["interruptions"] >= 1
    figure(f"{seen['puts']} puts, {seen['interruptions']} interruptions of the watch, slowest put {seen['slowest_ms']} ms")
