"""`job report` prints why a scripted job has ended, and saves that."""

import json
import pathlib
import re
from collections.abc import Callable

import pytest
from cluster import Cluster, Node, wait_for
from command_line import Cli
from rally import call
from scripted_hang import HangingJob

LINE = "data.py:41 in load"


@pytest.fixture
def node(make_cluster: Callable[..., Cluster]) -> Node:
    return make_cluster(1).nodes[0]


def started_job(node: Node) -> HangingJob:
    job = HangingJob(node, "train", workers=4, min_nodes=2)
    job.meet("a", "b")
    return job


def leave(node: Node, *agents: str) -> None:
    for agent in agents:
        call(node, "/rendezvous/leave", {"run": "train", "node": agent, "reason": "its agent was stopped"})


@pytest.mark.parametrize(("end", "verb"), [("leave", "stopped"), ("cancel", "was cancelled")])
def test_the_report_of_a_job_that_hung_begins_with_the_verdict(node: Node, binary: str, end: str, verb: str) -> None:
    cli = Cli(binary, node.client_url)
    started_job(node).hang(6, LINE + "\x1b[2J")
    assert re.match(r"job train is in round 1; .*\n  status: stalled: .*rank 6", cli.ok("job", "report", "train"))
    leave(node, "a", "b") if end == "leave" else cli.ok("job", "cancel", "train")
    text = cli.ok("job", "report", "train")
    head, cause, title, frame, caller, round_ = text.splitlines()
    assert head.startswith(f"job train {verb} after 1 round; goodput: ") and "\x1b" not in text
    assert re.match(rf"  cause of the end: no progress for [\d.]+ s: rank 6 on node b, at {LINE}.*; then ", cause)
    assert (title, caller) == ("  stack of rank 6:", "    train.py:88 in main") and LINE in frame
    assert round_.startswith("  round 1 ran on 2 nodes for ")
    assert "stack of rank 6" in cli.ok("job", "show", "train")


def test_a_hang_of_an_earlier_round_is_not_the_cause_of_the_end(node: Node, binary: str) -> None:
    cli, job = Cli(binary, node.client_url), started_job(node)
    job.hang(6, LINE)
    job.raise_error("a", "rank 0: Timed out", is_consequence=True)
    job.meet("a", "b")
    leave(node, "a", "b")
    report = json.loads(cli.ok("job", "report", "train", "-w", "json"))
    assert report["cause"].startswith("node a left") and "stack of" not in report["text"]
    assert [diagnosis["round"] for diagnosis in report["diagnoses"]] == ["1"]
    assert "  cause of the end: the time limit\n" in cli.ok("job", "report", "train", "--stopped-by=the time limit")


def test_an_agents_own_error_stays_the_cause_when_the_others_are_stopped(node: Node, binary: str) -> None:
    started_job(node)
    call(node, "/rendezvous/leave", {"run": "train", "node": "b", "reason": "OSError: no space left"})
    text = Cli(binary, node.client_url).ok("job", "report", "train", "--stopped-by=SIGTERM")
    assert "  cause of the end: node b left: OSError: no space left; then SIGTERM\n" in text


def test_the_verdict_is_shown_while_the_job_waits_for_a_node_that_has_left(node: Node, binary: str) -> None:
    started_job(node).hang(6, LINE)
    leave(node, "a")
    assert f"\n  hang: rank 6 on node b, at {LINE}" in Cli(binary, node.client_url).ok("job", "report", "train")


def test_the_times_add_up(node: Node, binary: str) -> None:
    job = started_job(node)

    def pass_time() -> None:
        def now_us() -> int:
            return int(call(node, "/jobs/detail", {"job": "train"})["time"]["cluster_us"])

        until_us = now_us() + 400_000
        wait_for("time passes", lambda: now_us() >= until_us, 60)

    def train(*steps: int) -> None:
        for step in steps:
            pass_time()
            job.report(step)

    train(1, 2)
    job.fail("a", "rank 0: ValueError")
    pass_time()
    job.meet("a", "b")
    train(2, 3)
    job.finish()
    head, *rounds, sums = Cli(binary, node.client_url).ok("job", "report", "train").splitlines()

    def seconds(text: str) -> list[float]:
        return [float(number) for number in re.findall(r"([\d.]+) s\b", text)]

    whole, inside, outside, start, useful, lost = seconds(sums)
    assert whole == pytest.approx(inside + outside) == pytest.approx(start + useful + lost)
    assert min(outside, start, useful, lost) >= 0.3
    assert inside == pytest.approx(sum(seconds(line)[0] for line in rounds), abs=0.21)
    assert seconds(head) == pytest.approx([useful + lost, start], abs=0.11)


def test_files_are_replaced_only_by_name(node: Node, binary: str, tmp_path: pathlib.Path) -> None:
    cli, folder = Cli(binary, node.client_url), tmp_path / "new" / "reports"
    call(node, "/jobs/submit", {"job": "../x"})
    for options in ([], [], ["--name=one"], ["--name=one"]):
        assert cli("job", "report", "../x", f"--save={folder}", *options)[0] == 0
    assert sorted(path.suffix for path in folder.iterdir()) == [".html"] * 3 + [".json"] * 3
    assert cli("job", "report", "../x", f"--save={folder}", "--name=../one")[0] == 128
    assert "--save needs a folder" in cli("job", "report", "../x", "--save", "--name=one")[2]
    assert cli("job", "report", "none", f"--save={folder}")[0] == 1

    (folder / "taken.json").mkdir()
    code, text, error = cli("job", "report", "../x", f"--save={folder}", "--name=taken")
    assert code == 6 and text.startswith("job ../x ") and f"cannot be saved in {folder}" in error
    assert not list(folder.glob(".*"))


def test_a_login_is_enough_and_stays_out_of_the_files(node: Node, binary: str, tmp_path: pathlib.Path) -> None:
    cli = Cli(binary, node.client_url)
    started_job(node).hang(6, LINE)
    cli.ok("user", "add", "root:Tr0ub4dor")
    cli.ok("user", "grant-role", "root", "root")
    cli.ok("auth", "enable")
    token = cli.ok("job", "token", "train", "--user=root:Tr0ub4dor").strip()
    assert cli("job", "report", "train")[0] != 0
    for login in ("--user=root:Tr0ub4dor", f"--token={token}"):
        assert cli("job", "report", "train", f"--save={tmp_path}/reports", login)[0] == 0
    texts = [path.read_text() for path in (tmp_path / "reports").iterdir()]
    assert len(texts) == 4 and all(LINE in text and token not in text and "Tr0ub4dor" not in text for text in texts)
