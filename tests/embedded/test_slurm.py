"""Agents that are the tasks of a Slurm step. The variables are set as Slurm sets them."""

import signal

import pytest
from lan_job import LanJob

TWO = ("--nnodes=2", "--rdzv_endpoint=a")


def start_tasks(job: LanJob, how: str) -> None:
    job.launcher = ["sh", "-c", f"export SLURM_TASK_PID=$$; {how} </dev/null; exit", "sh", *job.launcher]
    job.start("ab", *TWO, SLURM_STEP_ID="0")
    job.next_workers(2)


@pytest.mark.parametrize(
    ("lost", "number", "cause"),
    [
        ("b", signal.SIGKILL, "too few nodes are left without b"),
        pytest.param("b", signal.SIGTERM, "too few nodes are left without b", marks=pytest.mark.variant),
        ("a", signal.SIGKILL, "the agents on a:29400 have ended"),
    ],
)
def test_the_job_fails_soon_after_it_has_lost_a_task(job: LanJob, lost: str, number: int, cause: str) -> None:
    start_tasks(job, 'exec "$@"')
    job.send(lost, number)
    assert all(job.exit_codes())
    assert f"{cause}, and the job could not go on for 30 s" in job.output()
    assert "a shell" not in job.output()


def test_a_shell_between_slurm_and_the_agent_is_named(job: LanJob) -> None:
    start_tasks(job, '"$@"')
    job.finish()
    assert job.output().count("a shell (sh) stands between Slurm and this agent") == 2
