"""Which nodes get a seat: checks, differences between nodes, and spares for a node that fails repeatedly."""

import os
import pathlib
import signal
import sys
import time
from collections.abc import Callable
from typing import Any

import pytest
import rallypoint
from cluster import wait_for
from obedient_workers import Start, start  # noqa: F401 (fixture)
from rallypoint._agent.command import Command, Outcome
from rallypoint._agent.join_notices import ignored_settings
from rallypoint._agent.node_facts import _nvidia_devices
from rallypoint.conf import check as check_conf
from training import command_line

# It counts its runs, waits while NODE.slow exists, and fails while NODE.bad exists.
CHECK = """
cd "$(dirname "$0")"
echo $$ >> $RALLYPOINT_NODE.runs
while [ -e $RALLYPOINT_NODE.slow ]; do sleep 0.05; done
if [ -e $RALLYPOINT_NODE.bad ]; then echo testing; echo "GPU 3 is lost" >&2; exit 7; fi
"""


def detail(client: rallypoint.Client, method: str) -> dict[str, Any]:
    return client.call(f"/rallypoint.v1.JobStatus/{method}", {"job": "train"})


def node_row(client: rallypoint.Client, name: str) -> dict[str, Any]:
    try:
        rows = detail(client, "Nodes")["nodes"]
    except rallypoint.NotFound:
        rows = []
    return next((row for row in rows if row["name"] == name), {"state": "", "note": ""})


def wait_for_row(client: rallypoint.Client, name: str, field: str, text: str) -> None:
    wait_for(f"{text} in the {field} of {name}", lambda: text in node_row(client, name)[field], 90)


def path_with_gpus(folder: pathlib.Path, output: str) -> str:
    folder.mkdir()
    (folder / "nvidia-smi").write_text(f"#!/bin/sh\nprintf '{output}'\n")
    (folder / "nvidia-smi").chmod(0o755)
    return f"{folder}:{os.environ['PATH']}"


def outcome_of(command: Command) -> Outcome:
    while (outcome := command.wait(60)) is None:
        pass
    return outcome


@pytest.fixture
def check_conf_text(tmp_path: pathlib.Path) -> str:
    (tmp_path / "check.sh").write_text(CHECK)
    return f"check_command=sh {tmp_path}/check.sh"


@pytest.fixture
def check_runs(tmp_path: pathlib.Path) -> Callable[[str], list[str]]:
    return lambda node: (tmp_path / f"{node}.runs").read_text().split()


def test_a_bad_node_gives_its_seat_to_a_spare_and_the_job_survives(start: Start, client: rallypoint.Client) -> None:  # noqa: F811
    nodes = start("1", "a", conf="job_key=ours", restarts=1)
    nodes.worker("a")
    nodes.nodes = "1:2"
    nodes.start_agent("spare", PATH=path_with_gpus(nodes.directory / "bin", r"535.1\n535.1\n"))
    nodes.wait_for_output("--nnodes=1:2 of this agent is ignored, because the run has --nnodes=1.")
    nodes.execute("a", "sys.exit(1)")
    assert nodes.worker("a", 2)["TORCHELASTIC_RESTART_COUNT"] == "1"
    nodes.execute("a", "sys.exit(1)", 2)
    nodes.worker("spare", 3)
    nodes.wait_for_output("this node is a spare of last resort: it was blamed for 2 failures")
    wait_for_row(client, "a", "note", "spare of last resort")

    assert "node spare has 2 devices" in detail(client, "Detail")["differences"]
    assert "node spare has driver 535.1" in (nodes.directory / "agent_spare.log").read_text()
    assert node_row(client, "spare")["facts"]["devices"] == 2

    nodes.execute("spare", "sys.exit(0)", 3)
    assert [agent.wait(60) for agent in nodes.agents.values()] == [0, 0]
    assert nodes.job.state == "SUCCEEDED"


def test_a_node_has_a_seat_only_while_it_passes_its_check(
    start: Start,  # noqa: F811
    client: rallypoint.Client,
    tmp_path: pathlib.Path,
    check_conf_text: str,
    check_runs: Callable[[str], list[str]],
) -> None:
    (tmp_path / "a.bad").touch()
    nodes = start("1", "a", conf=check_conf_text + ",rejoin_timeout=600", restarts=5)
    wait_for_row(client, "a", "note", "its check failed (exit code 7): testing | GPU 3 is lost")
    nodes.wait_for_output("this node gets no seat, because its check failed")
    assert nodes.job.show().round == 0
    (tmp_path / "a.bad").unlink()
    nodes.worker("a")

    nodes.start_agent("spare")
    nodes.wait_for_output("this node is a spare")
    (tmp_path / "spare.slow").touch()  # Another check of the spare would never end.
    (tmp_path / "a.slow").touch()
    (tmp_path / "a.bad").touch()
    nodes.execute("a", "sys.exit(1)")
    wait_for_row(client, "a", "note", "busy: its check runs")
    (tmp_path / "a.slow").unlink()
    nodes.worker("spare", 2)
    assert len(check_runs("spare")) == 1

    (tmp_path / "a.slow").touch()
    wait_for("another check", lambda: command_line(int(check_runs("a")[-1])), 90)
    nodes.agents["a"].send_signal(signal.SIGKILL)
    wait_for("the end of the check", lambda: not command_line(int(check_runs("a")[-1])), 60)


def test_an_agent_gives_up_if_its_check_keeps_the_job_from_starting(start: Start) -> None:  # noqa: F811
    nodes = start("1", "a", conf="check_command=no-such-program,join_timeout=1")
    assert nodes.agents["a"].wait(90) != 0
    end = nodes.job.wait(60)
    assert (end.state, end.round) == ("FAILED", 0)
    assert "its check failed (exit code 127)" in end.cause


def test_a_command_that_takes_too_long_is_killed_with_its_children() -> None:
    command = Command("sleep 600 & echo $!; wait", 600)
    child = int(wait_for("the child", lambda: os.pread(command._output.fileno(), 20, 0), 60))
    assert command.wait(0) is None
    command._deadline = time.monotonic()
    assert outcome_of(command) == Outcome("no result after 600 s", f"{child}\n")
    wait_for("the end of the child", lambda: not command_line(child), 60)


def test_a_command_leaves_no_background_process_behind() -> None:
    outcome = outcome_of(Command("sleep 600 & echo $!; exit 1", 600))
    assert outcome.failure == "exit code 1"
    wait_for("the end of the child", lambda: not command_line(int(outcome.output)), 60)


def test_a_command_may_print_much_and_anything() -> None:
    code = r"import sys; sys.stdout.buffer.write(b'\xff' * 1000000 + b'end')"
    outcome = outcome_of(Command(f'{sys.executable} -c "{code}"', 120))
    assert not outcome.failure and outcome.output.endswith("end") and len(outcome.output) < 20000


@pytest.mark.parametrize(
    ("visible", "count"), [(None, 3), ("0, 2", 2), ("", 0), ("0,-1,1", 1), ("0,1,2,3,4", 3), ("MIG-a," * 5, 5)]
)
def test_the_devices_are_those_that_work_and_are_visible(
    tmp_path: pathlib.Path, visible: str | None, count: int
) -> None:
    os.environ["PATH"] = path_with_gpus(tmp_path / "bin", r"535.1\nUnable to determine GPU 1\n535.1\n535.1\n")
    os.environ.pop("CUDA_VISIBLE_DEVICES", None)
    if visible is not None:
        os.environ["CUDA_VISIBLE_DEVICES"] = visible
    assert _nvidia_devices() == ("535.1", count)


def test_all_ignored_settings_are_named_as_the_user_wrote_them() -> None:
    own = {"min_nodes": 2, "max_nodes": 2, "hang_ms": 1500, "restart_budget": 5}
    of_run = {"min_nodes": 2, "max_nodes": 2, "hang_ms": "1500", "restart_budget": 5, "rejoin_ms": "1"}
    assert not ignored_settings(own, of_run)
    assert "the run has stall_timeout=0" in ignored_settings({**own, "stall_ms": 8000}, of_run)
    text = ignored_settings(own, {**of_run, "max_nodes": 4, "hang_ms": "0"})
    assert text.startswith(
        "--nnodes=2, hang_timeout=1.5 of this agent are ignored, because the run has --nnodes=2:4, h"
    )


@pytest.mark.parametrize("value", ["0", "-1", "nan", "inf", "soon"])
def test_a_wrong_time_limit_is_refused(value: str) -> None:
    with pytest.raises(rallypoint.InvalidArgument, match="check_timeout"):
        check_conf({"check_timeout": value})
