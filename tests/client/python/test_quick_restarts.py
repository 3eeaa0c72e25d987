"""Warm restarts, prompt restarts and stopped agents, under torchrun. The workers obey the test."""

# ruff: noqa: F811 (The fixture `start` is imported.)

import os
import pathlib
import signal

import pytest
from cluster import wait_for
from obedient_workers import Nodes, Start, is_frozen, start  # noqa: F401 (fixture)
from rallypoint._agent.processes import descendants
from training import command_line
from warm_interpreters import waiting_interpreter


@pytest.mark.main
def test_waiting_interpreters_become_workers_and_end_with_their_agent(start: Start) -> None:
    nodes = start("1", "", conf="warm_imports=colorsys", restarts=1)
    nodes.launcher.append("--monitor_interval=600")  # The end of the round must end this pause.
    nodes.start_agent("a", RALLYPOINT_PASSWORD="secret", RALLYPOINT_USER="alice")
    nodes.worker("a")
    pid = waiting_interpreter(nodes, "a")
    assert b"secret" not in pathlib.Path(f"/proc/{pid}/environ").read_bytes()
    nodes.execute("a", "raise ValueError('loss is nan')")
    worker = nodes.worker("a", 2)
    assert (worker["pid"], worker["RANK"], worker["TORCHELASTIC_RESTART_COUNT"]) == (pid, "0", "1")
    nodes.execute("a", "print('has', sorted({'torch', 'colorsys'} & set(sys.modules)))", 2)
    nodes.wait_for_output("has ['colorsys', 'torch']")
    nodes.wait_for_output("ValueError: loss is nan; workers restart")  # The worker's probe has recorded it.
    assert "starts cold" not in nodes.output()
    wait_for("the next one starts", lambda: len(interpreters(nodes)) == 2, 60)
    pids = interpreters(nodes)
    nodes.kill_agent_alone("a")
    wait_for("all are gone", lambda: not any(map(command_line, pids)), 60)


TRAINING = """
import torch
torch.manual_seed(0)
torch.distributed.init_process_group("gloo")
torch.optim.SGD(torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(1, 1)).parameters(), lr=1).step()
os.environ["AFTER_THE_IMPORTS"] = "1"
print("the precision is", torch.get_float32_matmul_precision(), "here")
"""


@pytest.mark.parametrize(
    ("first_line", "precision"), [("", "highest"), ("os.environ['TORCH_ALLOW_TF32_CUBLAS_OVERRIDE'] = '1'", "high")]
)
def test_a_warm_worker_computes_with_the_precision_of_a_cold_one(start: Start, first_line: str, precision: str) -> None:
    nodes = start("1", "a", conf="warm_restarts=true", restarts=1)
    nodes.worker("a")
    pid = waiting_interpreter(nodes, "a")
    nodes.execute("a", "sys.exit(1)")
    nodes.execute("a", first_line + TRAINING, 2)
    nodes.wait_for_output(f"the precision is {precision} here")
    assert (b"/_warm_worker.py" in command_line(pid)) == (not first_line)
    assert ("before it imports" in nodes.output()) == bool(first_line)


def interpreters(nodes: Nodes) -> list[int]:
    return [pid for pid in descendants(nodes.agents["a"].pid) if b"_warm_worker" in command_line(pid)]


def test_the_workers_of_a_stopped_agent_run_only_while_it_has_its_seat(start: Start) -> None:
    nodes = start("1:2", "ab", conf="heartbeat_timeout=300")
    pid, agent = nodes.worker("a")["pid"], nodes.agents["a"]
    nodes.worker("b")
    wait_for(
        "the guard runs",
        lambda: any(b"_agent/processes.py" in command_line(each) for each in descendants(agent.pid)),
        60,
    )

    def stop_agent() -> None:
        agent.send_signal(signal.SIGSTOP)
        wait_for("its worker is frozen", lambda: is_frozen(pid), 60)

    stop_agent()
    agent.send_signal(signal.SIGCONT)
    nodes.execute("a", "signal.signal(signal.SIGCONT, lambda *_: open(base + '.continued', 'w'))")
    assert not is_frozen(pid) and nodes.job.show().round == 1
    stop_agent()
    # This takes the seat at once. Otherwise the test would wait for heartbeat_timeout.
    members = nodes.job._client._call("/rallypoint.v1.Rendezvous/Describe", {"run": "train"})["members"]
    incarnation = next(member["node"]["incarnation"] for member in members if member["node"]["name"] == "a")
    nodes.job._client._call(
        "/rallypoint.v1.Rendezvous/Leave", {"run": "train", "node": "a", "incarnation": incarnation}
    )
    assert nodes.worker("b", 2)["WORLD_SIZE"] == "1" and is_frozen(pid)
    agent.send_signal(signal.SIGCONT)
    wait_for("the frozen worker is killed", lambda: not command_line(pid), 60)
    assert not (nodes.directory / "a.1.continued").exists()


def test_with_on_lost_continue_a_warm_worker_runs_without_its_agent(start: Start) -> None:
    nodes = start("1", "a", conf="on_lost=continue,warm_restarts=true")
    pid = nodes.worker("a")["pid"]
    try:
        nodes.agents["a"].send_signal(signal.SIGSTOP)
        nodes.execute("a", "time.sleep(1)")
        nodes.kill_agent_alone("a")
        nodes.execute("a", "pass")
        assert b"_warm_worker" in command_line(pid) and not is_frozen(pid)
    finally:
        os.kill(pid, signal.SIGKILL)
