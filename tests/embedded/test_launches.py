"""Two launches with one endpoint do not mix."""

import pytest
from cluster import wait_for
from lan_job import SAVE_UNTIL_TOLD, LanJob

TWO = "--nnodes=2", "--rdzv_endpoint=a"
OLD, NEW = ("worker.py", "--token=old-secret"), ("worker.py", "--token=new-secret")
REFUSAL = "belongs to another job"


def stop(job: LanJob, name: str) -> None:
    job.agents[name].terminate()
    job.agents.pop(name).wait(90)


def expect_refusal(job: LanJob, name: str) -> None:
    assert job.agents.pop(name).wait(120) == 1
    assert REFUSAL in job.output(name) and "job_key" in job.output(name)


@pytest.mark.parametrize("endpoint", ["a", pytest.param("a,b,c", marks=pytest.mark.variant)])
def test_another_command_is_refused_on_every_host_and_a_spare_exits_with_0(job: LanJob, endpoint: str) -> None:
    options = "--nnodes=3", f"--rdzv_endpoint={endpoint}"
    job.start("abc", *options, script=OLD)
    job.next_workers(3)
    job.start(["a2", "e"], *options, script=NEW)
    job.start("d", *options, script=OLD)
    expect_refusal(job, "a2")
    expect_refusal(job, "e")
    job.wait_for_output("this node is a spare", "d")
    job.finish()
    assert "succeeded after 1 round" in job.output("a")
    assert "secret" not in job.output()


def test_an_agent_that_has_outlived_its_member_does_not_join_another_command(job: LanJob) -> None:
    options = *TWO, "--rdzv_conf=heartbeat_timeout=12"
    job.start("ab", *options, script=OLD)
    job.next_workers(2)
    stop(job, "a")
    job.start(["a2", "c"], *options, script=NEW)
    expect_refusal(job, "b")
    assert sorted(job.next_workers(2)) == ["a2", "c"]
    job.finish()


def test_of_two_jobs_that_start_at_once_one_runs_and_one_fails(job: LanJob) -> None:
    job.start(["a"], "--rdzv_endpoint=localhost", script=OLD)
    job.start(["a2"], "--rdzv_endpoint=localhost", script=NEW)
    (first,) = job.next_workers(1)
    expect_refusal(job, "a2" if first == "a" else "a")
    job.finish()


def test_a_save_is_not_displaced(job: LanJob) -> None:
    job.start("ab", *TWO, script=OLD)
    job.execute(job.next_workers(2)["a"], SAVE_UNTIL_TOLD)
    wait_for("the checkpoint", (job.folder / "checkpoint.pt").exists, 60)
    stop(job, "b")
    job.start(["a2"], *TWO, script=NEW)
    expect_refusal(job, "a2")
    (job.folder / "enough").touch()
    wait_for("the save", (job.folder / "saved").exists, 60)
    job.start("b", *TWO, script=OLD)
    assert sorted(job.next_workers(2)) == ["a", "b"]
    job.finish()


def test_one_job_key_joins_different_commands(job: LanJob) -> None:
    job.start("a", *TWO, "--rdzv_conf=job_key=ours", script=OLD)
    job.start("b", *TWO, "--rdzv_conf=job_key=ours", script=NEW)
    job.next_workers(2)
    job.finish()
    assert "ours" not in job.output()
