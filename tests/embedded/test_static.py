"""Commands that were written for torchrun's backend `static`, with --master_addr and --node_rank."""

import re
import signal
import subprocess
import sys
from typing import Any

import pytest
from lan_job import SAVE_UNTIL_TOLD, LanJob
from processes import Process

PATIENT = "--max_restarts=1"
MEETS_BY_URL = """
import torch, torch.distributed as dist
dist.init_process_group("gloo", "tcp://a:6000", rank=int(os.environ["RANK"]), world_size=int(os.environ["WORLD_SIZE"]))
total = torch.ones(1)
dist.all_reduce(total)
print("the sum is", int(total))
"""


def start(
    job: LanJob, ranks: dict[str, int], *options: str, nodes: int = 2, master: str = "a", port: int = 6000, lr: int = 1
) -> None:
    for name, rank in ranks.items():
        static = f"--node_rank={rank}", f"--master_addr={master}", f"--master_port={port}"
        job.start([name], f"--nnodes={nodes}", *static, *options, script=("worker.py", f"--shard={rank}", f"--lr={lr}"))


def values(workers: dict[str, dict[str, Any]], name: str = "RANK") -> dict[str, str]:
    return {agent: worker[name] for agent, worker in workers.items()}


def test_the_workers_get_the_given_ranks_address_and_port(job: LanJob) -> None:
    start(job, {"c": 1, "b": 2}, nodes=3)
    start(job, {"a": 0}, nodes=3, master="localhost")
    workers = job.next_workers(3)
    assert values(workers) == {"a": "0", "c": "1", "b": "2"}
    assert values(workers, "MASTER_ADDR") == {"a": "localhost", "b": "a", "c": "a"}
    assert set(values(workers, "MASTER_PORT").values()) == {"6000"}
    for worker in workers.values():
        job.execute(worker, MEETS_BY_URL)
    for name in "abc":
        job.wait_for_output("the sum is 3", name)
    job.finish()
    assert "job default succeeded after 1 round" in job.output("a")


def test_two_jobs_on_one_host_do_not_meet(job: LanJob) -> None:
    start(job, {"a1": 0, "b1": 1}, port=6000)
    start(job, {"a2": 0, "b2": 1}, port=16000)
    assert values(job.next_workers(4), "MASTER_PORT") == {"a1": "6000", "b1": "6000", "a2": "16000", "b2": "16000"}
    job.finish()


def test_nodes_that_return_get_their_given_ranks_on_any_host(job: LanJob) -> None:
    start(job, {"a": 0, "b": 1, "c": 2}, PATIENT, nodes=3)
    job.next_workers(3)
    job.lose("bc")
    start(job, {"c": 1, "a2": 2}, PATIENT, nodes=3)
    assert values(job.next_workers(3)) == {"a": "0", "c": "1", "a2": "2"}
    job.finish()
    assert "two agents" not in job.output()


@pytest.mark.variant
def test_node_0_may_return_too_and_keeps_a_host_name_that_it_shares(job: LanJob) -> None:
    options = PATIENT, "--rdzv_conf=heartbeat_timeout=8"
    job.run("c", "hostname a")
    start(job, {"a": 0, "c": 1, "b": 2}, *options, nodes=3)
    names = values(job.next_workers(3), "RALLYPOINT_NODE")
    job.lose("a")
    start(job, {"a": 0}, *options, nodes=3)
    workers = job.next_workers(3)
    assert values(workers) == {"a": "0", "c": "1", "b": "2"}
    assert values(workers, "RALLYPOINT_NODE") == names == {"a": "a", "c": "a_1", "b": "b"}
    job.finish()


@pytest.mark.variant
@pytest.mark.parametrize(("old", "rank"), [("a", 0), ("b", 1)])
def test_a_successor_waits_for_an_agent_that_was_told_to_stop(job: LanJob, old: str, rank: int) -> None:
    start(job, {"a": 0, "b": 1}, PATIENT, "--rdzv_conf=heartbeat_timeout=8")
    job.execute(
        job.next_workers(2)[old], "signal.signal(signal.SIGTERM, signal.SIG_IGN)\n" + SAVE_UNTIL_TOLD + "sys.exit()"
    )
    job.agents[old].send_signal(signal.SIGTERM)
    start(job, {f"{old}2": rank}, PATIENT, "--rdzv_conf=heartbeat_timeout=8")
    job.wait_for_output(f"has --node_rank={rank} too, and has not ended", f"{old}2")
    (job.folder / "enough").touch()
    job.agents.pop(old).wait(90)
    assert values(job.next_workers(2))[f"{old}2"] == str(rank) and (job.folder / "saved").exists()
    job.finish()


@pytest.mark.parametrize("rank", [0, pytest.param(1, marks=pytest.mark.variant)])
def test_two_waiting_agents_with_one_rank_both_fail(job: LanJob, rank: int) -> None:
    start(job, {"a": 0, "b": 1, "c": rank}, nodes=3)
    pair = "ac" if rank == 0 else "bc"
    for name in pair:
        assert job.agents[name].wait(90)
        named = re.search(r"Error: two agents have --node_rank=(\d): .* on (\w) .* on (\w) ", job.output(name))
        assert named and (int(named[1]), {named[2], named[3]}) == (rank, set(pair))
    assert not (job.folder / "starts").read_text()


def test_a_second_agent_with_a_rank_does_not_disturb_a_running_job(job: LanJob) -> None:
    start(job, {"a": 0, "b": 1})
    job.next_workers(2)
    start(job, {"c": 1})
    assert job.agents.pop("c").wait(90)
    assert re.search(r"two agents have --node_rank=1: the one on b \(pid \d+\) and the one on c ", job.output("c"))
    job.wait_for_output("two agents have --node_rank=1", "b")
    job.finish()
    assert "job default succeeded after 1 round" in job.output("a")


@pytest.mark.parametrize(
    ("lost", "cause"),
    [
        ("b", "too few nodes are left without b"),
        pytest.param("a", "the agents on a:4987 have ended", marks=pytest.mark.variant),
    ],
)
def test_without_restarts_the_job_ends_after_the_loss_of_a_node(job: LanJob, lost: str, cause: str) -> None:
    start(job, {"a": 0, "b": 1})
    job.next_workers(2)
    job.lose(lost)
    assert all(job.exit_codes())
    assert f"{cause}, and the job could not go on for 15 s. To wait longer" in job.output()


@pytest.mark.variant
def test_without_restarts_a_new_launch_replaces_one_whose_node_0_has_died(job: LanJob) -> None:
    start(job, {"a": 0, "b": 1})
    job.next_workers(2)
    job.lose("a")
    job.wait_for_output("a:4987 have ended", "b")  # Until then, b takes its own launch for a running one.
    start(job, {"a": 0, "b2": 1})
    assert job.agents.pop("b").wait(90)
    assert values(job.next_workers(2)) == {"a": "0", "b2": "1"}
    job.finish()
    assert "two agents" not in job.output()


@pytest.mark.variant
@pytest.mark.parametrize("lr", [1, 2])
def test_without_restarts_a_new_launch_does_not_mix_with_one_that_has_lost_a_node(job: LanJob, lr: int) -> None:
    start(job, {"a": 0, "b": 1})
    job.next_workers(2)
    job.lose("b")
    start(job, {"b": 1}, lr=lr)
    job.wait_for_output("the job fails unless", "a")
    start(job, {"a2": 0}, lr=lr)
    assert job.agents.pop("a").wait(90)
    assert values(job.next_workers(2)) == {"a2": "0", "b": "1"}
    job.finish()
    assert "two agents" not in job.output()


@pytest.mark.variant
def test_without_restarts_a_node_that_is_told_to_stop_passes_its_rank_on(job: LanJob) -> None:
    start(job, {"a": 0, "b": 1})
    job.next_workers(2)
    job.agents["b"].send_signal(signal.SIGTERM)
    start(job, {"c": 1})
    job.agents.pop("b").wait(90)
    assert values(job.next_workers(2)) == {"a": "0", "c": "1"}
    job.finish()


@pytest.mark.variant
@pytest.mark.parametrize("end", ["failure", "signal"])
def test_a_silent_node_is_given_up_when_its_round_has_ended(job: LanJob, end: str) -> None:
    start(job, {"a": 0, "b": 1})
    worker = job.next_workers(2)["a"]
    job.run("switch", "ip link set to-b nomaster")
    job.execute(worker, "sys.exit(1)" if end == "failure" else "os.kill(os.getppid(), signal.SIGTERM)")
    assert job.agents["a"].wait(90)
    assert "node b is silent, so it is given up" in job.output("a") and "cause of the end: " in job.output("a")


def test_a_member_port_that_is_taken_or_closed_is_named_and_can_be_chosen(job: LanJob) -> None:
    listen = "import socket, time; server = socket.create_server(('', 4987)); print(flush=True); time.sleep(600)"
    with Process([*job.on("a"), sys.executable, "-c", listen], stdout=subprocess.PIPE) as other:
        other.stdout.readline()
        start(job, {"a": 0})
        start(job, {"b": 1}, master="c")
        assert job.agents.pop("a").wait(90)
        assert "member_port in --rdzv_conf: this host cannot open port 4987" in job.output("a")
        job.wait_for_output("Port 4987 must be open there, besides --master_port=6000; member_port", "b")
        job.lose("b")
        start(job, {"a": 0, "b": 1}, "--rdzv_conf=member_port=7000")
        job.next_workers(2)
        other.send_signal(signal.SIGKILL)
    job.finish()


@pytest.mark.variant
def test_a_master_port_that_is_taken_is_the_cause_in_the_report(job: LanJob) -> None:
    job.start(["a1"], "--master_port=6000")
    job.next_workers(1)
    start(job, {"a": 0, "b": 1})
    assert job.agents["a"].wait(90)
    cause = r"cause of the end: node a left: .*--master_port=6000: [^;]*; choose another port; then the agent on node a"
    assert re.search(cause, job.output("a")), job.output("a")


def test_a_job_of_one_node_takes_its_master_port_if_that_is_free(job: LanJob) -> None:
    job.start(["a1"], "--master_port=6000")
    assert job.next_workers(1)["a1"]["MASTER_PORT"] == "6000"
    job.start(["a2"], "--master_port=6000")
    assert job.next_workers(1)["a2"]["MASTER_PORT"] != "6000"
    job.finish()
