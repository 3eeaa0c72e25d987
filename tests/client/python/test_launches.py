"""A job is its command, and an agent exits with 0 only if that job has succeeded."""

# ruff: noqa: F811 (The fixture `start` is imported.)

import argparse
import functools

import pytest
from cluster import wait_for
from obedient_workers import start  # noqa: F401 (fixture)
from rallypoint._agent.torch_adapter import _as_word
from training import command_line

FINISH = "sys.exit(0)"
# The child stands for a process of a DataLoader, which notices its parent's death only after seconds.
LEAVE_CHILDREN = """
import subprocess
children = [subprocess.Popen(["sleep", "600"], start_new_session=own) for own in (False, True)]
pathlib.Path(sys.argv[1], "children").write_text(" ".join(str(child.pid) for child in children))
"""
LEAVE_UPLOAD = """
import subprocess
folder = pathlib.Path(sys.argv[1])
(folder / "model.pt").write_text("part\\n" * 30)
upload = "exec 3<model.pt; touch began; while read part <&3; do sleep 0.1; done; touch uploaded"
subprocess.Popen(["sh", "-c", upload], cwd=folder, start_new_session=True)
while not (folder / "began").exists():
    time.sleep(0.01)
os.kill(os.getpid(), signal.SIGKILL)
"""
OUTLAST_SCRIPT = """
import threading
threading.Thread(target=lambda: time.sleep(600)).start()
sys.exit(0)
"""


def exit_code(nodes, name):
    return nodes.agents.pop(name).wait(90)


@pytest.mark.main
def test_other_arguments_are_refused_while_the_job_has_agents_but_run_after_it(start):
    nodes = start("1:2", "a", conf="last_call_timeout=0.1")
    nodes.worker("a")
    nodes.script.append("--password=private")
    nodes.start_agent("b")
    assert exit_code(nodes, "b") == 1
    assert "belongs to another job" in nodes.output() and "same job_key" in nodes.output()
    nodes.execute("a", FINISH)
    assert exit_code(nodes, "a") == 0
    nodes.start_agent("b")
    nodes.execute("b", FINISH, 2)
    assert exit_code(nodes, "b") == 0
    assert "private" not in nodes.output()


def test_a_success_stands_until_the_same_command_fills_the_job(start):
    nodes = start("1:2", "a", conf="last_call_timeout=0.1")
    nodes.execute("a", FINISH)
    assert exit_code(nodes, "a") == 0
    nodes.conf += ",join_timeout=2"
    nodes.start_agent("late")
    assert exit_code(nodes, "late") == 1
    assert "reopen" in nodes.output()
    assert (nodes.job.state, nodes.job.show().round) == ("SUCCEEDED", 1)

    nodes.conf = ""
    for name in "cd":
        nodes.start_agent(name)
    assert [nodes.worker(name, 2)["WORLD_SIZE"] for name in "cd"] == ["2", "2"]


def test_a_node_that_has_finished_fails_with_its_job(start):
    nodes = start("2", "ab")
    nodes.execute("a", FINISH)
    nodes.execute("b", "time.sleep(1); sys.exit(3)")
    assert [exit_code(nodes, name) for name in "ab"] == [1, 1]
    assert "the workers of this node have finished, but job train has not succeeded" in nodes.output()


def test_a_job_with_peers_starts_again_after_its_last_agent_has_left(start, client):
    nodes = start("2", "ab", conf="on_lost=peers,join_timeout=20")
    nodes.execute("a", FINISH)
    nodes.worker("b")
    describe = "/rallypoint.v1.Rendezvous/Describe", {"run": "train"}
    wait_for("a has finished", lambda: "DONE" in str(client.call(*describe)["members"]), 60)
    nodes.kill_agent("b")
    assert exit_code(nodes, "a") == 1
    for name in "cd":
        nodes.start_agent(name)
    nodes.worker("c", 2)


def test_the_children_of_a_dead_worker_have_ended_before_the_next_round(start):
    nodes = start("1", "a", restarts=1)
    nodes.execute("a", LEAVE_CHILDREN)
    children = list(map(int, (nodes.directory / "children").read_text().split()))
    assert all(map(command_line, children))
    nodes.execute("a", "os.kill(os.getpid(), signal.SIGKILL)")
    nodes.worker("a", 2)
    assert not any(map(command_line, children))


def test_the_upload_of_a_dead_worker_is_not_cut_off(start):
    nodes = start("1", "a", restarts=1)
    nodes.execute("a", LEAVE_UPLOAD)
    nodes.worker("a", 2)
    assert (nodes.directory / "uploaded").exists()


def test_the_arguments_of_a_function_count_by_their_contents():
    def values(model):
        config = {"model": model, "device": object()}
        return config, [config], argparse.Namespace(**config), functools.partial(print, config)

    first, again, other = (list(map(_as_word, values(model))) for model in ("resnet", "resnet", "bert"))
    assert first == again and not set(first) & set(other)


def test_a_process_that_outlasts_its_script_fails_the_job_without_a_restart(start):
    nodes = start("1", "a", conf="stall_timeout=4", restarts=3)
    nodes.execute("a", OUTLAST_SCRIPT)
    assert exit_code(nodes, "a") == 1
    end = nodes.job.show()
    assert (end.state, end.round) == ("FAILED", 1)
    assert "this process does not exit" in end.cause
