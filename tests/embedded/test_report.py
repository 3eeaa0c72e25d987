"""The report names the cause of the job's end, and its files outlive the job."""

import json
import re
import signal
import time
from typing import Any

import pytest
from cluster import wait_for
from lan_job import LanJob

MEET = "import torch, torch.distributed as dist; dist.init_process_group('gloo'); dist.barrier()"
STICK = """
def read_batch():
    time.sleep(600)
def train():
    read_batch()
train()
"""
TWO = ("--nnodes=2", "--rdzv_endpoint=a")


def reports(job: LanJob, folder: str = "logs") -> list[dict[str, Any]]:
    return [json.loads(path.read_text()) for path in sorted((job.folder / folder).glob("rallypoint-*.json"))]


def run_scripts(job: LanJob, **scripts: str) -> None:
    """A verdict names only lines of real files. The workers import torch first, because that may look like a hang."""
    workers = job.next_workers(len(scripts))
    for name, script in scripts.items():
        (job.folder / f"{name}.py").write_text(f"import os, signal, time\n{MEET}\n{script}")
        job.execute(workers[name], "import runpy, torch.distributed")
    for name in scripts:
        job.execute(workers[name], f"runpy.run_path('{name}.py')")


def wait_for_verdict(job: LanJob, function: str) -> None:
    def is_named() -> bool:
        time.sleep(0.2)
        command = f"{job.environment['RALLYPOINT_BINARY']} job report default --endpoints=a:29400"
        return f" in {function}: " in job.run("a", command)

    wait_for("the verdict", is_named, 60)


def hang_rank_1(job: LanJob, before: str = "pass") -> None:
    run_scripts(job, a=f"{before}\ndist.barrier()", b=f"{before}\n{STICK}")
    wait_for_verdict(job, "read_batch")


@pytest.mark.parametrize("number", [signal.SIGTERM, pytest.param(signal.SIGINT, marks=pytest.mark.variant)])
def test_a_hang_outlives_the_signal_that_ends_it(job: LanJob, number: signal.Signals) -> None:
    job.start("ab", *TWO, "--log_dir=logs", "--rdzv_conf=suspect_after=1")
    hang_rank_1(job)
    wait_for("the saved verdict", lambda: any("in read_batch" in one["text"] for one in reports(job)), 60)
    job.send("ab", number)
    job.exit_codes()
    start = r"after 1 round; .*\n +cause of the end: no progress for .*: rank 1 on node b.*\n +stack of rank 1:\n"
    assert re.search(start + r".* in read_batch\n.* in train\n", job.output("a")), job.output("a")
    (report,) = reports(job)
    assert report["cause"].startswith("no progress for")
    (page,) = (job.folder / "logs").glob("*.html")
    assert f"the report is saved as {page}" in job.output("a") and " in train" in page.read_text()
    job.wait_until_clean("ab")


@pytest.mark.variant
def test_a_hang_outlives_the_loss_of_a_node(job: LanJob) -> None:
    job.start("a", "--nnodes=2", "--master_addr=a", "--node_rank=0", "--log_dir=logs", "--rdzv_conf=suspect_after=1")
    job.start("b", "--nnodes=2", "--master_addr=a", "--node_rank=1", "--rdzv_conf=suspect_after=1")
    run_scripts(job, a="dist.barrier()", b=STICK)
    wait_for("the saved verdict", lambda: any("in read_batch" in one["text"] for one in reports(job)), 60)
    job.lose("b")
    assert all(job.exit_codes())
    (report,) = reports(job)
    assert re.match(r"no progress for .* in read_batch: .*; then too few nodes", report["cause"]), report["text"]
    assert "stack of rank 1:" in report["text"]


@pytest.mark.slow
@pytest.mark.parametrize("ranks", ["1", pytest.param("01", marks=pytest.mark.variant)])
def test_a_hang_is_reported_before_the_sigkill_for_workers_that_ignore_sigterm(job: LanJob, ranks: str) -> None:
    job.start("ab", *TWO, "--rdzv_conf=suspect_after=1")
    hang_rank_1(job, before=f"if os.environ['RANK'] in {ranks!r}: signal.signal(signal.SIGTERM, signal.SIG_IGN)")
    job.send("ab", signal.SIGTERM)
    wait_for("the report", lambda: "stack of rank 1:" in job.output("a"), 25)
    assert not list(job.folder.rglob("rallypoint-default-*"))


def test_a_killed_job_leaves_its_last_round_and_the_next_launch_keeps_that(job: LanJob) -> None:
    options = ("--max_restarts=1", "--log_dir=unused", "--rdzv_conf=report_dir=logs")
    job.start("a", *options)
    job.execute(job.next_workers(1)["a"], "sys.exit(7)")
    job.next_workers(1)
    wait_for("round 2 is saved", lambda: any("is in round 2" in one["text"] for one in reports(job)), 60)
    job.lose("a")
    job.start("a", *options)
    job.next_workers(1)
    job.agents["a"].send_signal(signal.SIGINT)
    job.exit_codes()
    killed, interrupted = reports(job)
    assert "exit code 7" in killed["text"]
    assert interrupted["cause"] == "the agent on node a got SIGINT (Ctrl-C)" and interrupted["cause"] in job.output()


def test_three_hosts_share_one_file_and_the_last_one_reports_the_loss_of_the_others(job: LanJob) -> None:
    job.start("abc", "--nnodes=3", "--rdzv_endpoint=a,b,c", "--log_dir=logs")
    job.next_workers(3)
    wait_for("a saved round", lambda: any("is in round 1" in one["text"] for one in reports(job)), 60)
    job.lose("ab")
    job.send("c", signal.SIGTERM)
    job.exit_codes()
    (report,) = reports(job)
    assert "most of its listed hosts were lost" in report["cause"] and report["cause"] in job.output("c")


def test_a_full_folder_gets_one_warning(job: LanJob) -> None:
    job.run("a", "mkdir full; mount -t tmpfs -o size=64k full full; head -c 64k /dev/zero > full/filler")
    job.start("a", "--rdzv_conf=report_dir=full")
    job.wait_for_output("No space left on device; the job goes on")
    job.finish()
    assert "succeeded after 1 round" in job.output() and job.output().count("the job goes on") == 1
    assert job.run("a", "ls -A full") == "filler\n"


def test_the_agent_does_not_wait_for_a_stalled_folder(job: LanJob) -> None:
    real, stalling = job.environment["RALLYPOINT_BINARY"], job.folder / "stalling"
    stalling.write_text(f'#!/bin/sh\n[ "$1" = job ] || exec {real} "$@"\n{real} "$@" 2>&-\nexec /bin/sleep 600\n')
    stalling.chmod(0o755)
    job.start("a", "--log_dir=logs", RALLYPOINT_BINARY=str(stalling))
    wait_for("a save that does not end", lambda: reports(job), 60)
    (job.folder / "finish").touch()
    assert job.exit_codes() == [0]
    assert "succeeded after 1 round" in job.output() and "is slow, so the report" in job.output()


def test_only_one_node_tells_of_a_slow_rank_0(job: LanJob) -> None:
    job.start("ab", *TWO, "--rdzv_conf=suspect_after=1")
    prepare = "def prepare():\n    while not os.path.exists('prepared'): time.sleep(0.1)\nprepare()"
    train = "for _ in range(30): dist.barrier(); time.sleep(0.1)\nos._exit(0)"
    run_scripts(job, a=f"{prepare}\n{train}", b=train)
    wait_for_verdict(job, "prepare")
    job.wait_for_output("a hang is suspected: rank 0", "a")
    (job.folder / "prepared").touch()
    assert job.exit_codes() == [0, 0]
    assert "the workers move again" in job.output("a") and "suspected: rank 0" not in job.output("b")
