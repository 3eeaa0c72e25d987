"""What real agents and the cluster do while a worker saves after its round. tests/beside_c10d has the kinds of saves."""

# ruff: noqa: F811 (The fixture `start` is imported.)

import os
import shlex
import signal
import subprocess
import sys
import time

import pytest
from cluster import Cluster, wait_for
from obedient_workers import Nodes, Start, is_frozen, start  # noqa: F401 (fixture)
from rallypoint._agent.processes import WorkerProcesses
from training import command_line

BEGIN_SAVE = """
import threading
file, is_done = open(base + ".ckpt", "wb", buffering=0), threading.Event()
def write():
    with file:
        while not is_done.wait(0.1):
            file.write(b"x")
threading.Thread(target=write).start()
"""


def waiting_for(nodes: Nodes) -> str:
    return nodes.job._client._call("/rallypoint.v1.Rendezvous/Describe", {"run": "train"})["waiting_for"]


def fail_during_save(nodes: Nodes) -> int:
    """Returns the pid of the worker that saves."""
    nodes.execute("a", BEGIN_SAVE)
    nodes.execute("b", "sys.exit(1)")
    wait_for("the job shows the save", lambda: "a.1.ckpt" in waiting_for(nodes), 60)
    return nodes.worker("a")["pid"]


@pytest.mark.main
def test_the_next_round_waits_for_a_save_beyond_all_timeouts(start: Start) -> None:
    nodes = start("1:3", "abc", restarts=1)
    fail_during_save(nodes)
    nodes.job.configure(join_timeout=2, rejoin_timeout=1, last_call_timeout=0.1)
    time.sleep(8)
    assert nodes.job.show().round == 1 and [agent.poll() for agent in nodes.agents.values()] == [None] * 3
    nodes.job.configure(join_timeout=60)
    nodes.execute("a", "is_done.set()")
    assert nodes.worker("a", 2)["WORLD_SIZE"] == "3" and "is ended although" not in nodes.output()


def test_a_save_is_frozen_while_the_cluster_cannot_confirm_the_hold(start: Start, cluster: Cluster) -> None:
    nodes = start("2", "ab", restarts=1)
    pid = fail_during_save(nodes)
    for member in cluster.nodes:
        member.kill()
    wait_for("it is frozen", lambda: is_frozen(pid), 60)
    for member in cluster.nodes:
        member.start()
    nodes.wait_for_output("the next round still waits for this node")
    nodes.execute("a", "is_done.set(); pathlib.Path(base + '.saved').touch()")
    nodes.worker("a", 2)
    assert (nodes.directory / "a.1.saved").exists()


def test_a_frozen_save_goes_on_if_its_round_has_broken_meanwhile(start: Start, cluster: Cluster) -> None:
    nodes = start("2", "ab", restarts=1)
    nodes.execute("a", "import rallypoint; block = rallypoint.Job.current().checkpointing(); block.__enter__()")
    for member in cluster.nodes:
        member.kill()
    wait_for("it is frozen", lambda: is_frozen(nodes.worker("a")["pid"]), 60)
    nodes.agents["a"].send_signal(signal.SIGSTOP)
    for member in cluster.nodes:
        member.start()
    nodes.execute("b", "sys.exit(1)")
    wait_for("the round is over", lambda: nodes.job.state == "RESTARTING", 60)
    nodes.agents["a"].send_signal(signal.SIGCONT)
    nodes.execute("a", "time.sleep(1); pathlib.Path(base + '.saved').touch()")
    assert (nodes.directory / "a.1.saved").exists()


def test_a_spared_save_outlasts_a_freeze_before_its_round_is_over(start: Start, cluster: Cluster) -> None:
    nodes = start("1", "", conf="reconnect_timeout=8", restarts=1)
    nodes.launcher = [*nodes.launcher, "--nproc_per_node=2"]
    script = nodes.directory / "worker.py"
    script.write_text('import os; os.environ["RALLYPOINT_NODE"] = "ab"[int(os.environ["RANK"])]' + script.read_text())
    nodes.start_agent("a")
    nodes.execute("a", BEGIN_SAVE)
    other = nodes.worker("b")["pid"]
    for member in cluster.nodes:
        member.kill()
    os.kill(other, signal.SIGKILL)
    nodes.wait_for_output("its workers are frozen")
    time.sleep(1)
    for member in cluster.nodes:
        member.start()
    nodes.execute("a", "is_done.set(); pathlib.Path(base + '.saved').touch()")
    assert (nodes.directory / "a.1.saved").exists()
    nodes.worker("a", 2)


@pytest.mark.main
def test_the_next_round_waits_for_a_script_that_outlives_its_shell(start: Start) -> None:
    nodes = start("2", "", conf="diagnosis=on", restarts=1)
    nodes.launcher = [*nodes.launcher, "--no_python"]
    nodes.script = ["sh", "-c", shlex.join([sys.executable, *nodes.script]) + "; exit $?"]
    for name in "ab":
        nodes.start_agent(name)
    nodes.execute("a", f"signal.signal(signal.SIGTERM, lambda *_: exec({BEGIN_SAVE!r}, globals()))")
    nodes.execute("b", "sys.exit(1)")
    wait_for("the job shows the save", lambda: "a.1.ckpt" in waiting_for(nodes) or nodes.job.show().round > 1, 60)
    assert nodes.job.show().round == 1
    nodes.execute("a", "os._exit(0)")
    nodes.worker("a", 2)


def test_workers_are_frozen_again_after_somebody_has_continued_them() -> None:
    with subprocess.Popen(["sleep", "600"]) as process:
        processes = WorkerProcesses([process.pid])
        try:
            processes.freeze()
            process.send_signal(signal.SIGCONT)
            assert processes.freeze() == [process.pid]
            wait_for("it is frozen", lambda: is_frozen(process.pid), 10)
        finally:
            process.kill()


def test_a_save_goes_on_after_its_agent_was_stopped(start: Start) -> None:
    nodes = start("2", "ab", restarts=1)
    pid = fail_during_save(nodes)
    nodes.agents["a"].send_signal(signal.SIGSTOP)
    wait_for("it is frozen", lambda: is_frozen(pid), 60)
    nodes.agents["a"].send_signal(signal.SIGCONT)
    nodes.execute("a", "time.sleep(1); pathlib.Path(base + '.saved').touch()")
    assert (nodes.directory / "a.1.saved").exists()


def test_the_planned_save_of_a_preempted_node_outlasts_the_failure_of_another(start: Start) -> None:
    nodes = start("2", "ab", restarts=1)
    for name in "ab":
        nodes.execute(name, "import rallypoint; job = rallypoint.Job.current(); job.should_save()")
    nodes.agents["a"].terminate()
    nodes.execute("a", "while not job.should_save(): time.sleep(0.1)")
    nodes.execute("b", "sys.exit(1)")
    nodes.wait_for_output("makes a planned save")
    nodes.execute("a", "pathlib.Path(base + '.saved').touch(); job.saved()")
    assert nodes.agents["a"].wait(60) == 1 and (nodes.directory / "a.1.saved").exists()
    assert "is ended although" not in nodes.output()


def test_save_timeout_ends_a_save_and_the_log_names_it(start: Start) -> None:
    nodes = start("2", "ab", conf="save_timeout=2", restarts=1)
    nodes.execute("a", BEGIN_SAVE)
    nodes.execute("b", "sys.exit(1)")
    nodes.worker("a", 2)
    assert f"is ended although it writes {nodes.directory}/a.1.ckpt" in nodes.output()


def test_ctrl_c_ends_the_wait_for_a_save(start: Start) -> None:
    nodes = start("2", "ab", restarts=1)
    pid = fail_during_save(nodes)
    nodes.execute("a", "signal.signal(signal.SIGINT, signal.SIG_DFL)")
    nodes.agents["a"].send_signal(signal.SIGINT)
    assert nodes.agents["a"].wait(60) == 1 and not command_line(pid)


@pytest.mark.main
def test_a_cancelled_job_ends_its_saves_and_prints_no_traceback(start: Start) -> None:
    nodes = start("2", "ab")
    nodes.execute("a", BEGIN_SAVE)
    nodes.job.cancel(cause="wrong data")
    assert [agent.wait(60) for agent in nodes.agents.values()] == [1, 1]
    assert nodes.output().count("RendezvousClosedError: job train was cancelled: wrong data") == 2
    assert "Traceback" not in nodes.output()


def test_a_worker_may_finish_its_work_when_another_node_has_used_its_last_restart(start: Start) -> None:
    nodes = start("2", "ab", restarts=1)
    nodes.execute("b", "sys.exit(1)")
    nodes.worker("a", 2)
    nodes.execute("b", "sys.exit(1)", 2)
    nodes.wait_for_output("still works, and no round can follow now")
    nodes.execute("a", "sys.exit(0)", 2)
    assert nodes.job.wait(60).state == "FAILED"
