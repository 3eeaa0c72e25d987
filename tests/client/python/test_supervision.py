"""What torchrun's agents do when workers, nodes and the cluster fail. The workers import no torch and obey the test."""

# ruff: noqa: F811 (The fixture `start` is imported.)

import os
import signal
from typing import Any

import pytest
import rallypoint
from cluster import Cluster, wait_for
from disasters import restore, save, wipe
from obedient_workers import Start, is_frozen, start  # noqa: F401 (fixture)
from training import command_line

# The file has the form in which torch's @record writes it.
RECORDED_FAILURE = """
message = {"message": "ValueError: loss is nan", "extraInfo": {"py_callstack": "Traceback", "timestamp": "1"}}
pathlib.Path(os.environ["TORCHELASTIC_ERROR_FILE"]).write_text(json.dumps({"message": message}))
sys.exit(1)
"""


@pytest.mark.main
def test_a_lost_machine_costs_the_survivors_no_restart(start: Start) -> None:
    nodes = start("1:3", "abc")
    lost, *survivors = nodes.by_rank()
    pids = [nodes.worker(name)["pid"] for name in survivors]
    nodes.kill_agent(lost)
    for pid in pids:  # Their collective fails before the cluster notices the loss.
        os.kill(pid, signal.SIGKILL)
    for name in survivors:
        nodes.execute(name, "sys.exit(0)", 2)
    assert [agent.wait(60) for agent in nodes.agents.values()] == [0, 0]
    assert nodes.job.state == "SUCCEEDED"
    assert [event["culprit"] for event in nodes.job.history() if event["to"] == "RESTARTING"][-1] == lost
    warnings = [line for line in nodes.output().splitlines() if "; workers restart as round 2 with 2 nodes" in line]
    assert len(warnings) == 2 and all(f"run train: node {lost} was lost" in line for line in warnings)


def test_a_failure_of_a_worker_costs_a_restart_and_names_the_global_rank(start: Start) -> None:
    nodes = start("2", "ab", restarts=1)
    second = nodes.by_rank()[1]
    nodes.execute(second, RECORDED_FAILURE)
    assert nodes.worker(second, 2)["TORCHELASTIC_RESTART_COUNT"] == "1"
    nodes.execute(second, RECORDED_FAILURE, 2)
    end = nodes.job.wait(60)
    cause = f"node {second} has used up --max_restarts=1: rank 1: ValueError: loss is nan"
    assert (end.state, end.round, end.cause) == ("FAILED", 2, cause)
    assert "rank 1: ValueError: loss is nan; workers restart as round 2" in nodes.output()
    assert all(agent.wait(60) != 0 for agent in nodes.agents.values())


def test_rounds_without_a_step_end_the_job_before_its_restarts_are_used_up(start: Start) -> None:
    nodes = start("1", "a", conf="max_rounds_without_step=2", restarts=50)
    for round_number in (1, 2):
        nodes.execute("a", RECORDED_FAILURE, round_number)
    end = nodes.job.wait(60)
    assert (end.state, end.round) == ("FAILED", 2)
    assert "(max_rounds_without_step)" in end.cause and end.cause.endswith("ValueError: loss is nan")
    assert nodes.agents["a"].wait(60) != 0
    assert f"job train has failed: {end.cause}" in nodes.output()


@pytest.mark.main
def test_frozen_workers_continue_when_the_cluster_is_back_and_die_with_their_agent(
    start: Start, cluster: Cluster
) -> None:
    nodes = start("1", "a")
    pid = nodes.worker("a")["pid"]

    def take_cluster_away() -> None:
        for member in cluster.nodes:
            member.kill()
        wait_for("the worker is frozen", lambda: is_frozen(pid), 60)

    take_cluster_away()
    for member in cluster.nodes:
        member.start()
    nodes.wait_for_output("its workers continue")
    nodes.execute("a", "pass")
    assert not is_frozen(pid) and nodes.job.show().round == 1
    nodes.execute("a", "sys.exit('a collective timed out during the freeze')")
    pid = nodes.worker("a", 2)["pid"]
    take_cluster_away()
    nodes.kill_agent_alone("a")
    wait_for("the worker is gone", lambda: not command_line(pid), 30)


def test_a_job_goes_on_with_a_backup_in_which_its_last_launch_has_ended(start: Start, make_cluster: Any) -> None:
    (member,), nodes = make_cluster(1).nodes, start("1", "", conf="heartbeat_timeout=12")
    nodes.endpoints = member.client_url
    nodes.execute(nodes.start_agent("a"), "sys.exit(0)")
    assert nodes.agents["a"].wait(60) == 0
    backup = save(member, "ended")
    pid = nodes.worker(nodes.start_agent("a"), 2)["pid"]
    wipe(member)
    restore(member, backup)
    member.start()
    wait_for("a new worker in the same round", lambda: nodes.worker("a", 2)["pid"] != pid, 90)
    assert not command_line(pid)
    nodes.execute("a", "sys.exit(0)", 2)
    assert nodes.agents["a"].wait(60) == 0


def test_a_finished_node_serves_the_store_and_may_die(start: Start, client: rallypoint.Client) -> None:
    nodes = start("2", "ab")
    first, second = nodes.by_rank()
    nodes.start_agent("spare")
    nodes.wait_for_output("run train: already running on 2 of 2 nodes; this node is a spare")
    nodes.execute(first, "sys.exit(0)")
    wait_for("it is done, so it cannot hang", lambda: nodes.members(client)[first] == "DONE", 30)
    nodes.execute(
        second, "import socket; socket.create_connection((os.getenv('MASTER_ADDR'), os.getenv('MASTER_PORT')))"
    )
    nodes.kill_agent(first)
    nodes.execute(second, "sys.exit(0)")
    assert [agent.wait(60) for agent in nodes.agents.values()] == [0, 0]
    assert nodes.job.state == "SUCCEEDED" and "this node was not needed" in nodes.output()


@pytest.mark.main
def test_sigterm_to_the_group_allows_a_last_checkpoint_and_costs_the_others_nothing(start: Start) -> None:
    nodes = start("1:2", "ab", conf="reconnect_timeout=120")
    nodes.execute("a", "signal.signal(signal.SIGTERM, lambda *_: None)")
    nodes.worker("b")
    os.killpg(nodes.agents["a"].pid, signal.SIGTERM)
    nodes.wait_for_output("closing signal SIGTERM")
    nodes.execute("a", "import rallypoint; rallypoint.Job.current().barrier('save', 1); open(base + '.saved', 'w')")
    assert (nodes.directory / "a.1.saved").exists()
    nodes.execute("b", "sys.exit('the other rank has left the collective')")
    wait_for("the round is over", lambda: nodes.job.state == "RESTARTING", 30)
    nodes.execute("a", "sys.exit(0)")
    nodes.wait_for_output("workers restart as round 2 with 1 node")
    assert "run train: node a was told to stop; meanwhile a worker on node b failed" in nodes.output()
    assert nodes.agents["a"].wait(60) != 0


def test_success_is_recorded_before_torch_polls_the_workers(start: Start) -> None:
    nodes = start("1", "")
    nodes.launcher.append("--monitor_interval=600")
    nodes.execute(nodes.start_agent(), "sys.exit(0)")
    assert nodes.job.wait(30).state == "SUCCEEDED"


def test_an_agent_that_gets_sigterm_before_its_first_round_leaves(start: Start, client: rallypoint.Client) -> None:
    nodes = start("2", "a", conf="reconnect_timeout=60")
    wait_for("it waits", lambda: nodes.members(client) == {"a": "WAITING"}, 60)
    nodes.agents["a"].send_signal(signal.SIGTERM)
    assert nodes.agents["a"].wait(30) == -signal.SIGTERM
    assert "WAITING" not in nodes.members(client).values()


def test_a_node_that_leaves_during_the_exchange_of_ranks_ends_nobody(start: Start, endpoints: str) -> None:
    from rallypoint import torchrun

    nodes = start("1:2", "a", conf="job_key=ours")
    wait_for("it waits", lambda: nodes.members(nodes.job._client), 60)
    dialect = nodes.job._client._call("/rallypoint.v1.Rendezvous/Describe", {"run": "train"})["run"]["dialect"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(torchrun, "_dialect", lambda: dialect)  # The agent may have another PyTorch.
        handler = torchrun.RallypointRendezvousHandler(
            endpoints.split(","), "train", 1, 2, conf={"node_name": "b", "job_key": "ours"}
        )
    answer = handler.next_rendezvous()
    store = answer[0] if isinstance(answer, tuple) else answer.store
    store.wait(["torchelastic/role_info0" if "before" in dialect else "torchelastic/role_info/0"])
    del answer, store
    handler._agent.do("leave", reason="maintenance")
    handler.shutdown()
    assert nodes.worker("a", 2)["WORLD_SIZE"] == "1"
