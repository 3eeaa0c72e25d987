"""A member lives for as long as the workers need it, and no longer than its agent."""

import os
import re
import signal

import pytest
from cluster import wait_for
from lan_job import LanJob

# The save takes longer than an agent without a member would let its workers run.
SAVE_ON_SIGTERM = """
def save(*_):
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    time.sleep(6)
    rallypoint.Job.current().params["saved"] = True
    pathlib.Path("saved").touch()
    sys.exit()
import rallypoint
signal.signal(signal.SIGTERM, save)
"""


@pytest.mark.parametrize("endpoint", [pytest.param("a", marks=pytest.mark.variant), "a,b,c"])
def test_members_outlast_a_signal_to_all_processes_until_the_last_worker_has_saved(job: LanJob, endpoint: str) -> None:
    job.start("abc", "--nnodes=3", f"--rdzv_endpoint={endpoint}")
    worker = job.next_workers(3)["c"]
    job.execute(worker, SAVE_ON_SIGTERM)
    job.execute(worker, "pass")
    job.send("abc", signal.SIGTERM)
    job.exit_codes()
    assert (job.folder / "saved").exists()
    assert job.output().count("job default stopped after 1 round") == 1
    job.wait_until_clean("abc")


def test_a_host_without_workers_also_waits_for_the_save(job: LanJob) -> None:
    job.start("a", "--rdzv_endpoint=a", "--rdzv_conf=check_command=false")
    job.start("b", "--rdzv_endpoint=a")
    worker = job.next_workers(1)["b"]
    job.execute(worker, SAVE_ON_SIGTERM)
    job.execute(worker, "pass")
    job.send("ab", signal.SIGTERM)
    job.wait_for_output("keeps its member while", "a")
    job.send("a", signal.SIGTERM)  # A wrapper forwards the signal.
    job.exit_codes()
    assert (job.folder / "saved").exists()
    job.wait_until_clean("ab")


def test_a_host_that_has_finished_serves_the_later_rounds_and_reports_them(job: LanJob) -> None:
    job.start("ab", "--nnodes=1:2", "--rdzv_endpoint=a", "--max_restarts=1")
    workers = job.next_workers(2)
    job.execute(workers["a"], "sys.exit()")
    command = f"{job.environment['RALLYPOINT_BINARY']} job show default --endpoints=a:29400 || true"
    wait_for("a has finished", lambda: "done" in job.run("a", command), 60)
    job.execute(workers["b"], "sys.exit(7)")
    assert list(job.next_workers(1)) == ["b"]
    job.finish()
    report = (
        r"succeeded after 2 rounds; goodput: .*\n +round 1 ran on 2 nodes for .* node b failed: .* code 7\n +round 2 "
    )
    assert re.search(report, job.output("a"))
    assert "succeeded after" not in job.output("b")


@pytest.mark.parametrize(
    ("endpoint", "interrupted"), [pytest.param("a", "a", marks=pytest.mark.variant), ("a,b,c", "ab")]
)
def test_ctrl_c_on_most_hosts_leaves_no_agent_for_a_later_command(job: LanJob, endpoint: str, interrupted: str) -> None:
    job.start(interrupted + "c", f"--nnodes={len(interrupted) + 1}", f"--rdzv_endpoint={endpoint}")
    job.next_workers(len(job.agents))
    for name in interrupted:
        job.agents[name].send_signal(signal.SIGINT)
    assert 0 not in job.exit_codes()
    assert re.search("its listed host . was interrupted", job.output("c"))


def test_a_slow_spare_hears_of_the_end(job: LanJob) -> None:
    job.start("a", "--rdzv_endpoint=a")
    job.next_workers(1)
    job.start("b", "--rdzv_endpoint=a")
    job.wait_for_output("this node is a spare")
    job.send("b", signal.SIGSTOP)
    (job.folder / "finish").touch()
    job.wait_for_output("keeps its member until the other agents have ended")
    job.send("b", signal.SIGCONT)
    job.finish()


def test_even_a_stopped_member_ends_with_its_killed_agent_and_removes_its_files(job: LanJob) -> None:
    job.start("a")
    job.next_workers(1)
    assert job.member_folders("a")
    os.kill(*job.members("a"), signal.SIGSTOP)
    job.agents["a"].kill()
    job.wait_until_clean("a")
