"""Two launches with one endpoint do not mix. tests/client/python/test_launch_rule.py has the rule's further rows."""

import os
import pathlib

import pytest
from cluster import find_binary, wait_for
from lan_job import SAVE_UNTIL_TOLD, LanJob

TWO = "--nnodes=2", "--rdzv_endpoint=a"
OLD, NEW = ("worker.py", "--token=old-secret"), ("worker.py", "--token=new-secret")


def stop(job: LanJob, name: str) -> None:
    job.agents[name].terminate()
    job.agents.pop(name).wait(90)


def expect_failure(job: LanJob, name: str, cause: str) -> None:
    assert job.agents[name].wait(120) == 1
    assert cause in job.output(name)
    del job.agents[name]


@pytest.mark.parametrize("hosts", ["ab", pytest.param("abc", marks=pytest.mark.variant)])
def test_an_old_launch_that_only_waits_gives_way(job: LanJob, hosts: str) -> None:
    options = f"--nnodes={len(hosts)}", "--rdzv_endpoint=" + ("a,b,c" if "c" in hosts else "a")
    job.start(hosts, *options, script=OLD)
    job.next_workers(len(hosts))
    stop(job, hosts[-1])
    job.start([f"{host}2" for host in reversed(hosts)], *options, script=NEW)
    for name in hosts[:-1]:
        expect_failure(job, name, "gave way to a launch with another script or other arguments")
    workers = job.next_workers(len(hosts))
    assert {name: worker["RALLYPOINT_NODE"] for name, worker in workers.items()} == {f"{h}2": h for h in hosts}
    job.finish()
    assert "commands differ" not in job.output()


def test_an_agent_that_has_outlived_its_members_gives_way(job: LanJob) -> None:
    options = *TWO, "--rdzv_conf=heartbeat_timeout=12"
    job.start("ab", *options, script=OLD)
    job.next_workers(2)
    stop(job, "a")
    job.start(["a2", "b2"], *options, script=NEW)
    expect_failure(job, "b", "gives way to a launch with another script or other arguments on this host")
    assert sorted(job.next_workers(2)) == ["a2", "b2"]
    job.finish()


def test_a_second_job_fails_on_all_its_hosts_but_a_spare_exits_with_0(job: LanJob) -> None:
    job.start("ab", *TWO, script=OLD, SLURM_JOB_ID="1")
    job.next_workers(2)
    job.start(["a2", "c2"], *TWO, script=NEW)
    job.start(["b2"], *TWO, script=OLD, SLURM_JOB_ID="2")
    job.start(["d"], *TWO, script=("worker.py", "--spare"), SLURM_JOB_ID="2")
    expect_failure(job, "a2", "still runs with another script or other arguments, and has an agent on this host")
    expect_failure(job, "c2", "has an agent on a host of this launch")
    for name in ("b2", "d"):
        job.wait_for_output("this node is a spare", name)
    assert "the commands differ" in job.output("d")
    keys = job.run("a", f"{find_binary()} get '' --prefix --endpoints=a:29400")
    assert "launches/default" in keys and "secret" not in keys + job.output()
    job.finish()
    assert "succeeded after 1 round" in job.output("a")


def test_of_two_jobs_that_start_at_once_one_runs_and_one_fails(job: LanJob) -> None:
    job.start(["a"], "--rdzv_endpoint=localhost", script=OLD)
    job.start(["a2"], "--rdzv_endpoint=localhost", script=NEW)
    (first,) = job.next_workers(1)
    job.wait_for_output("still runs with another script")
    (job.folder / "finish").touch()
    assert job.exit_codes() == [int(name != first) for name in job.agents]


def test_a_save_is_not_displaced(job: LanJob) -> None:
    job.start("ab", *TWO, script=OLD)
    job.execute(job.next_workers(2)["a"], SAVE_UNTIL_TOLD)
    wait_for("the checkpoint", (job.folder / "checkpoint.pt").exists, 60)
    stop(job, "b")
    job.start(["a2"], *TWO, script=NEW)
    expect_failure(job, "a2", "may still be saving")
    (job.folder / "enough").touch()
    wait_for("the save", (job.folder / "saved").exists, 60)
    job.start("b", *TWO, script=OLD)
    assert sorted(job.next_workers(2)) == ["a", "b"]
    job.finish()


def test_agents_of_one_host_and_their_replacements_may_have_other_arguments(job: LanJob) -> None:
    options = "--nnodes=3", "--rdzv_endpoint=a"
    job.start(["a", "b"], *options, script=("worker.py", "--gpu=0"))
    job.start(["a2"], *options, script=("worker.py", "--gpu=1"))
    job.next_workers(3)
    stop(job, "a2")
    job.lose("b")  # Its key is left, but it is no living agent.
    job.start(["a3"], *options, script=("worker.py", "--gpu=1"))
    job.start(["b2"], *options, script=("worker.py", "--resume"))
    assert sorted(job.next_workers(3)) == ["a", "a3", "b2"]
    assert "the commands differ" in job.output("b2")
    job.finish()


@pytest.mark.variant
@pytest.mark.parametrize("old", ["a", "a2"])
def test_an_agent_of_the_last_release_is_never_separated(job: LanJob, old: str) -> None:
    if not (binary := os.environ.get("RALLYPOINT_RELEASED_BINARY")):
        pytest.skip("needs RALLYPOINT_RELEASED_BINARY")
    build = pathlib.Path(binary).resolve().parent
    released = {
        "RALLYPOINT_BINARY": binary,
        "RALLYPOINT_C_LIBRARY": str(build / "librallypoint_c.so"),
        "PYTHONPATH": str(build.parent.parent / "client/python"),
    }
    for name, script in (("a", OLD), ("a2", NEW)):
        job.start([name], *TWO, script=script, **(released if name == old else {}))
        wait_for("the member", lambda: job.members("a"), 90)
    job.next_workers(2)
    job.finish()


@pytest.mark.variant
def test_with_the_rules_of_0_4_a_second_command_is_a_spare(job: LanJob) -> None:
    job.start("a", "--rdzv_endpoint=a", script=OLD)
    job.next_workers(1)
    job.start(["a2"], "--rdzv_endpoint=a", script=NEW, RALLYPOINT_COMPAT="0.4")
    job.wait_for_output("this node is a spare", "a2")
    job.finish()
