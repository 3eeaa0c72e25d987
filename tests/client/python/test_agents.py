"""torchrun's agents with our backend as members of a run: who they are, what they are told, and what their clocks do not matter for."""
import os
import re
import signal
import socket
import subprocess
import time

import pytest

import rallypoint
from cluster import REPOSITORY, wait_for
from training import PYTHON, command_line
from training_fixtures import train  # noqa: F401 (fixture)

# A worker that shows its place and never speaks to another; it ends with its agent.
SLEEPER = """
import os, time
print(f"attempt {os.environ['RALLYPOINT_ATTEMPT']}: {os.environ['RALLYPOINT_NODE']} is {os.environ['RANK']} of {os.environ['WORLD_SIZE']} at {time.time():.0f}", flush=True)
agent = os.getppid()
while os.getppid() == agent:
    time.sleep(0.1)
"""


@pytest.fixture
def sleepers(train, tmp_path):  # noqa: F811
    script = tmp_path / "sleeps.py"
    script.write_text(SLEEPER)
    return lambda nodes, **options: train(nodes, script=[str(script)], **options)


def places(training):
    """{attempt: {name: (rank, world size, wall clock)}}"""
    found = {}
    for attempt, name, rank, world, clock in re.findall(r"attempt (\d+): (\S+) is (\d+) of (\d+) at (\d+)", training.output()):
        found.setdefault(int(attempt), {})[name] = (int(rank), int(world), int(clock))
    return found


def world_of(size, training, after=0):
    """The ranks by name in the first whole world of that size in a later attempt."""
    def whole():
        for attempt, members in sorted(places(training).items()):
            if attempt > after and len(members) == size and all(world == size for _, world, _ in members.values()):
                return attempt, {name: rank for name, (rank, _, _) in members.items()}
        return None
    return wait_for(f"a world of {size} after attempt {after}", whole, 60)


def test_agents_whose_clocks_are_wrong_stay_members(sleepers, client, tmp_path):
    library = tmp_path / "wrong_clock.so"
    subprocess.run(["g++", "-shared", "-fPIC", "-O1", "-o", library, REPOSITORY / "tests" / "support" / "wrong_clock.cc"], check=True)
    training = sleepers("3", conf="heartbeat_timeout=12")
    skews = {"right": 0, "late": -20, "early": 3600}
    for name, seconds in skews.items():
        training.start_agent(name, LD_PRELOAD=str(library), WRONG_CLOCK=str(seconds))
    attempt, _ = world_of(3, training)
    for name, (_, _, clock) in places(training)[attempt].items():
        assert abs(clock - time.time() - skews[name]) < 15, f"{name}'s clock is not wrong by {skews[name]} s"
    time.sleep(15)  # longer than the cluster waits for one that is silent
    assert list(places(training)) == [attempt]
    assert rallypoint.Job(client, training.run).show().state == "RUNNING"
    assert all(agent.poll() is None for agent in training.agents.values())


def test_a_death_is_noticed_though_the_workers_only_sleep(sleepers, client, figure):
    training = sleepers("1:3", conf="last_call_timeout=1")
    for _ in range(3):
        training.start_agent()
    attempt, _ = world_of(3, training)
    began = time.monotonic()
    training.kill_agent_alone("node1")
    wait_for("the round is over", lambda: rallypoint.Job(client, training.run).show().state != "RUNNING", 5)  # reconnect_ms, and 2 s
    noticed = time.monotonic() - began
    _, ranks = world_of(2, training, attempt)
    assert set(ranks) == {"node0", "node2"}
    figure(f"an agent killed whose workers only sleep: known after {noticed:.1f} s, the others work again after {time.monotonic() - began:.1f} s")


def test_four_agents_with_names_of_their_own_keep_their_ranks_when_one_restarts(sleepers):
    training = sleepers("4")
    for number in range(4):
        training.start_agent(f"host{number}")
    attempt, ranks = world_of(4, training)
    assert sorted(ranks.values()) == [0, 1, 2, 3]
    for name in ("host2", next(name for name, rank in ranks.items() if rank == 0)):
        training.kill_agent(name)
        training.start_agent(name)
        attempt, again = world_of(4, training, attempt)
        assert again == ranks, f"{name} was started again"


def test_an_agent_that_was_stopped_finds_its_run_open_when_it_comes_again(sleepers):
    training, attempt = sleepers("1"), 0
    for _ in range(3):
        training.start_agent("host")
        attempt, ranks = world_of(1, training, attempt)
        assert ranks == {"host": 0}
        agent = training.agents.pop("host")
        agent.send_signal(signal.SIGTERM)
        assert agent.wait(30) != 0


def test_agents_without_names_keep_their_ranks_too_when_one_restarts(sleepers):
    """Three on one host, so its name alone would not do."""
    training = sleepers("3")
    for number in range(3):
        training.start_agent(f"unnamed{number}", named=False)
    attempt, ranks = world_of(3, training)
    host = socket.gethostname()
    assert set(ranks) == {host, f"{host}_1", f"{host}_2"} and sorted(ranks.values()) == [0, 1, 2]
    for number in range(2):
        training.kill_agent(f"unnamed{number}")
        training.start_agent(f"unnamed{number}", named=False)
        attempt, again = world_of(3, training, attempt)
        assert again == ranks


def test_who_is_refused_ends_nothing_for_the_others(sleepers, client):
    """Another job under this id, a second agent of one name: a clear error to them."""
    training = sleepers("1:3", conf="last_call_timeout=1,job_key=ours")
    training.start_agent("a")
    attempt, _ = world_of(1, training)
    strangers = [sleepers("1:3", name="theirs", run=training.run, conf="job_key=theirs"), sleepers("1:3", name="twin", run=training.run, conf="job_key=ours")]
    for stranger in strangers:
        stranger.start_agent("a")
    for stranger, why in zip(strangers, ("belongs to another job", "names must differ")):
        assert stranger.agents.pop("a").wait(60) != 0
        assert why in stranger.output()
    assert rallypoint.Job(client, training.run).show().attempt == attempt
    assert training.agents["a"].poll() is None


# It tells that it works, every 50 ms, in the file that it is given.
WORKER = """
import os, sys, time

def work(path):
    with open(path, "a") as file:
        while True:
            print(os.getpid(), time.time(), file=file, flush=True)
            time.sleep(0.05)

if __name__ == "__main__":
    work(sys.argv[1])
"""
# An agent whose workers are a function.
LAUNCHER = """
import sys
import rallypoint.torchrun
import worker
from torch.distributed.launcher.api import LaunchConfig, elastic_launch

if __name__ == "__main__":
    rallypoint.torchrun.register()
    config = LaunchConfig(min_nodes=1, max_nodes=1, nproc_per_node=1, run_id="functions", rdzv_backend="rallypoint", rdzv_endpoint=sys.argv[1],
                          max_restarts=0, monitor_interval=1)
    elastic_launch(config, worker.work)(sys.argv[2])
"""


def test_no_kind_of_worker_goes_on_when_its_node_may_be_given_up(train, cluster, client, tmp_path):  # noqa: F811
    """The one that torch starts by multiprocessing, and the child of a shell."""
    (tmp_path / "worker.py").write_text(WORKER)
    (tmp_path / "launcher.py").write_text(LAUNCHER)
    shell = tmp_path / "work.sh"
    training = train("1", script=[str(shell), str(tmp_path / "shell")], launcher=["--no_python", "--max_restarts=0"])
    shell.write_text(f"#!/bin/sh\n{PYTHON} {tmp_path}/worker.py $1\nexit $?\n")
    shell.chmod(0o755)
    training.start_agent()
    with open(training.directory / "agent_functions.log", "wb") as log:
        training.agents["functions"] = subprocess.Popen([PYTHON, tmp_path / "launcher.py", training.endpoints, tmp_path / "functions"], stdin=subprocess.DEVNULL,
                                                        stdout=log, stderr=log, start_new_session=True, env=training.environment)
    files = [tmp_path / "shell", tmp_path / "functions"]

    def told(file):
        """(pid, time) of all that it said."""
        return [(int(pid), float(clock)) for pid, clock in re.findall(r"(\d+) (\S+)\n", file.read_text())] if file.exists() else []

    wait_for("both work", lambda: all(told(file) for file in files), 60)
    before = [told(file)[-1][0] for file in files]
    for node in cluster.nodes:
        node.kill()
    wait_for("neither works", lambda: all(time.time() - told(file)[-1][1] > 1 for file in files), 15)
    lines = [len(told(file)) for file in files]
    for node in cluster.nodes:
        node.start()
    wait_for("both continue", lambda: all(len(told(file)) > count for file, count in zip(files, lines)), 60)
    assert [told(file)[-1][0] for file in files] == before
    training.kill_agent_alone("node0")
    wait_for("the child of the shell ends with its agent", lambda: not command_line(before[0]), 30)
    os.kill(told(files[1])[-1][0], signal.SIGKILL)
    job = rallypoint.Job(client, "functions")
    wait_for("its death is told", lambda: any("rank 0 was killed by SIGKILL" in event["cause"] for event in job.history()), 10)


def test_newcomers_wait_for_a_checkpoint(train, tmp_path, figure):  # noqa: F811
    script = tmp_path / "saves.py"
    script.write_text(SLEEPER.replace("agent = ", """
import rallypoint
if os.environ["WORLD_SIZE"] == "1":
    with rallypoint.Job.current().checkpointing():
        print("saving", flush=True)
        time.sleep(8)
        print("saved", flush=True)
agent = """))
    training = train("1:2", script=[str(script)], conf="last_call_timeout=1")
    training.start_agent("first")
    wait_for("a checkpoint", lambda: "saving" in training.output(), 60)
    training.start_agent("second")
    world_of(2, training)
    assert "saved" in training.output()
