"""torchrun with our backend on a cluster: agents, workers and members of the cluster are killed while an elastic job trains, and
the weights are those of an undisturbed run. long_training.py does more of it."""
import signal
import time

import pytest

import rallypoint
from cluster import wait_for
from training_fixtures import SAME, train, undisturbed  # noqa: F401 (fixture)


@pytest.mark.main
@pytest.mark.sample
def test_two_nodes_train_and_the_job_succeeds(train, undisturbed, cluster, figure):
    training = train("2", pause=0)
    began = time.monotonic()
    training.start_agent()
    training.start_agent()
    weights = training.finish(90)
    figure(f"two agents from start to end: {time.monotonic() - began:.1f} s")
    assert weights == pytest.approx(undisturbed, **SAME)
    assert training.worlds() == [2]


def test_an_agent_that_dies_while_others_still_wait_ends_nobody(train, undisturbed, client, figure):
    """Its death is known only after the round has come about, with a seat for it."""
    training = train("3", pause=0, conf="reconnect_timeout=15", launcher=["--max_restarts=0"])
    for name in ("node0", "node1"):
        training.start_agent(name)
    wait_for("two wait", lambda: sorted(training.members(client).values()) == ["WAITING", "WAITING"], 60)
    training.kill_agent("node1")
    training.start_agent("node2")
    job = rallypoint.Job(client, training.run)
    wait_for("the round is complete, and breaks", lambda: any(event["to"] == "RESTARTING" for event in job.history()), 60)
    training.start_agent("node1")
    assert training.finish(90) == pytest.approx(undisturbed, **SAME)
    assert training.worlds() == [3]


def test_a_cluster_that_was_away_costs_no_restart(train, undisturbed, cluster, client, figure):
    """For longer than an agent may go on without it. With two workers on each node."""
    training = train("2", pause=0.05, launcher=["--max_restarts=0", "--nproc_per_node=2"])
    for _ in range(2):
        training.start_agent()
    wait_for("four train", lambda: training.worlds() == [4], 60)
    assert client._call("/rallypoint.v1.Rendezvous/Describe", {"run": training.run}, repeatable=True)["newest"]["world_size"] == 4
    cluster.go_away(6)
    assert training.finish(90) == pytest.approx(undisturbed, **SAME)
    assert training.worlds() == [4] and "its workers continue" in training.output()


@pytest.mark.main
def test_a_killed_agent_a_killed_worker_and_a_killed_leader_cost_no_step(train, undisturbed, cluster, client, figure):
    training = train("1:3", pause=0.15, conf="last_call_timeout=2")
    for _ in range(3):
        training.start_agent()
    wait_for("a world of three", lambda: training.worlds()[-1:] == [3], 60)
    began = time.monotonic()
    training.kill_agent("node1")
    wait_for("a world of two", lambda: training.worlds()[-1:] == [2], 60)
    figure(f"an agent killed: the others train again after {time.monotonic() - began:.1f} s")
    began = time.monotonic()
    training.kill_worker("node2")
    wait_for("two train again", lambda: training.worlds()[-2:] == [2, 2], 60)
    causes = [(event["cause"], event["culprit"]) for event in rallypoint.Job(client, training.run).history()]
    assert any(culprit == "node2" and "was killed by SIGKILL" in cause for cause, culprit in causes), causes
    assert training.starts()[-1][2] >= training.starts()[-2][2]
    figure(f"a worker killed: all train again after {time.monotonic() - began:.1f} s")
    leader = cluster.leader()
    leader.kill()
    training.start_agent("node1")
    wait_for("a world of three again", lambda: training.worlds()[-1:] == [3], 60)
    leader.start()
    assert training.finish(120) == pytest.approx(undisturbed, **SAME)


def test_an_agent_that_is_told_to_stop_leaves_and_the_others_go_on(train, undisturbed, figure):
    training = train("1:2", pause=0.05, conf="last_call_timeout=1")
    for _ in range(2):
        training.start_agent()
    wait_for("a world of two", lambda: training.worlds()[-1:] == [2], 60)
    began = time.monotonic()
    preempted = training.agents.pop("node0")
    preempted.send_signal(signal.SIGTERM)
    wait_for("a world of one", lambda: training.worlds()[-1:] == [1], 60)
    figure(f"an agent stopped: the other trains again after {time.monotonic() - began:.1f} s")
    assert preempted.wait(30) != 0
    assert training.finish(90) == pytest.approx(undisturbed, **SAME)


@pytest.mark.main
@pytest.mark.sample
def test_a_script_that_fails_ends_the_job_for_all_with_its_cause(train, client, tmp_path):
    script = tmp_path / "fails.py"
    script.write_text("import os, sys, torch.distributed as dist\ndist.init_process_group('gloo')\ndist.barrier()\n"
                      "sys.exit(7) if os.environ['RANK'] == '1' else dist.barrier()\n")
    training = train("2", script=[str(script)], launcher=["--max_restarts=0"])
    for _ in range(2):
        training.start_agent()
    info = rallypoint.Job(client, training.run).wait(90)
    assert info.state == "FAILED" and "failed with exit code" in info.cause, info
    for agent in training.agents.values():
        assert agent.wait(60) != 0


def test_a_failure_ends_the_job_though_another_node_hangs(train, client, tmp_path, figure):
    """Outside of any collective, so no worker there will ever fail."""
    script = tmp_path / "hangs.py"
    script.write_text("import os, sys, time\nif os.environ['RANK'] == '1':\n    time.sleep(1)\n    sys.exit(7)\nprint('hangs', flush=True)\ntime.sleep(1000)\n")
    training = train("2", script=[str(script)], launcher=["--max_restarts=0"])
    for _ in range(2):
        training.start_agent()
    wait_for("one hangs", lambda: "hangs" in training.output(), 60)
    began = time.monotonic()
    info = rallypoint.Job(client, training.run).wait(60)
    assert info.state == "FAILED" and "exit code" in info.cause, info
    for agent in training.agents.values():
        assert agent.wait(60) != 0
    figure(f"all agents have ended {time.monotonic() - began:.1f} s after a failure beside a hanging node")


@pytest.mark.main
def test_a_spare_ends_well_with_the_job_that_did_without_it(train, undisturbed, client):
    training = train("2", pause=0.05)
    for _ in range(3):
        training.start_agent()
    wait_for("one stands by", lambda: sorted(training.members(client).values()) == ["SEATED", "SEATED", "SPARE"], 60)
    assert training.finish(90) == pytest.approx(undisturbed, **SAME)
    assert rallypoint.Job(client, training.run).show().state == "SUCCEEDED"
