"""A job goes on after the loss of members and of their hosts."""

import os
import pathlib
import signal
import subprocess

import pytest
from cluster import find_binary, wait_for
from lan_job import SAVE_UNTIL_TOLD, LanJob
from training import EXAMPLE, PYTHON
from wheels import build_wheel

QUICK = "--rdzv_conf=heartbeat_timeout=12"
SAVE = """
def save(*_):
    with open("checkpoint.pt", "wb", buffering=0) as file:
        for _ in range(100):
            file.write(bytes(1000))
            time.sleep(0.1)
    pathlib.Path("saved").touch()
"""


def begin_save(job: LanJob) -> None:
    job.execute(job.next_workers(2)["b"], SAVE_UNTIL_TOLD)
    wait_for("the checkpoint", (job.folder / "checkpoint.pt").exists, 60)


def complete_save(job: LanJob) -> None:
    """The worker must first write for longer than a hold lasts."""
    checkpoint = job.folder / "checkpoint.pt"
    size = checkpoint.stat().st_size + 100_000
    wait_for("further writes", lambda: checkpoint.stat().st_size > size, 60)
    (job.folder / "enough").touch()
    wait_for("the save", (job.folder / "saved").exists, 60)


def test_a_job_from_the_wheel_loses_its_first_host_and_finishes(job: LanJob, tmp_path: pathlib.Path) -> None:
    python, wheel = tmp_path / "venv/bin/python", build_wheel(tmp_path)
    subprocess.run([PYTHON, "-m", "venv", "--without-pip", tmp_path / "venv"], check=True)
    subprocess.run([PYTHON, "-m", "pip", "-q", "--python", python, "install", "--no-index", wheel], check=True)
    # The new environment gets PyTorch from there.
    paths = subprocess.check_output([PYTHON, "-I", "-c", r"import sys; print(*sys.path, sep='\n')"], text=True)
    (next(tmp_path.glob("venv/lib/*/site-packages")) / "torch.pth").write_text(paths)
    (tmp_path / "train.py").write_text(EXAMPLE.read_text())
    job.launcher = [python, "-m", "torch.distributed.run"]
    job.environment = {"PATH": os.environ["PATH"], "OMP_NUM_THREADS": "1"}
    job.start("abc", "--nnodes=2:3", "--rdzv_endpoint=a,b,c", QUICK, script=["train.py", "--checkpoint=saved.pt"])
    wait_for("a checkpoint", (tmp_path / "saved.pt").exists, 120)
    assert os.readlink(f"/proc/{job.members('a')[0]}/exe").startswith(str(tmp_path / "venv"))
    job.lose("a")
    job.finish()
    assert "round 2: world of 2" in job.output() and "world of 2, from step 0" not in job.output()
    weights = job.output().partition("round 2: weights ")[2].split()[:4]
    assert [float(weight) for weight in weights] == pytest.approx([3.0, -1.0, 0.5, 2.0], abs=1e-4)
    assert job.output().count("job default succeeded after 2 rounds") == 1


@pytest.mark.parametrize(
    ("hosts", "lost"),
    [("a", "a"), ("abc", "a"), ("abc", "ab"), pytest.param("abcde", "abc", marks=pytest.mark.variant)],
)
def test_hosts_return_without_their_data(job: LanJob, hosts: str, lost: str) -> None:
    nodes = sorted({*hosts, "b"})
    options = f"--nnodes={len(nodes)}", "--rdzv_endpoint=" + ",".join(hosts), QUICK
    job.start(nodes, *options)
    job.next_workers(len(nodes))
    job.lose(lost)
    job.start(lost, *options)
    assert sorted(job.next_workers(len(nodes))) == nodes
    command = f"{find_binary()} member list --endpoints=a:29400 || true"
    wait_for("no member is a learner", lambda: job.run("b", command).count("false") == len(hosts), 60)
    job.finish()  # This also finds the folders of the killed agents, unless they were swept.


def test_a_killed_member_starts_again_and_the_workers_go_on(job: LanJob) -> None:
    job.start("a")
    worker = job.next_workers(1)["a"]
    job.execute(worker, "import rallypoint; rallypoint.Job.current().params['kept'] = 1")
    job.execute(worker, "pass")
    os.kill(*job.members("a"), signal.SIGKILL)
    job.wait_for_output("the embedded member has ended by signal 9")
    job.execute(worker, "assert rallypoint.Job.current().params['kept'] == 1")
    job.finish()
    assert "succeeded after 1 round" in job.output()


@pytest.mark.parametrize("trigger", ["save()", "signal.signal(signal.SIGTERM, save)"])
def test_a_worker_can_save_after_the_only_host_was_killed(job: LanJob, trigger: str) -> None:
    job.start("ab", "--nnodes=2", "--rdzv_endpoint=a")
    job.execute(job.next_workers(2)["b"], SAVE + trigger)
    job.lose("a")
    wait_for("the save", (job.folder / "saved").exists, 90)


@pytest.mark.parametrize(("is_round_over", "returns"), [(True, False), (True, True), (False, True)])
def test_a_save_outlasts_the_only_host(job: LanJob, is_round_over: bool, returns: bool) -> None:
    options = "--nnodes=2", "--rdzv_endpoint=a", QUICK
    job.start("ab", *options)
    begin_save(job)
    if is_round_over:
        job.agents["a"].terminate()
        job.wait_for_output("the round is over, but rank", "b")
    job.lose("a")
    if returns:
        job.start("a", *options)
        wait_for("the new member", lambda: job.members("a"), 90)
    complete_save(job)
    if returns:
        job.next_workers(2)
        job.finish()


def test_a_save_is_frozen_in_time_if_the_refusals_may_hide_another_round(job: LanJob) -> None:
    job.start("ab", "--nnodes=1:2", "--rdzv_endpoint=a")
    begin_save(job)
    job.lose("a")
    job.wait_for_output("the next round may begin without this node; its workers are frozen", "b")


def test_a_node_that_was_cut_off_does_not_overwrite_the_result_of_the_finished_job(job: LanJob) -> None:
    job.start("ab", "--nnodes=1:2", "--rdzv_endpoint=a", QUICK)
    job.execute(job.next_workers(2)["b"], SAVE + "signal.signal(signal.SIGTERM, save)")
    job.run("switch", "ip link set to-b down")
    job.execute(job.next_workers(1)["a"], "sys.exit()")
    assert job.agents["a"].wait(90) == 0
    job.run("switch", "ip link set to-b up")
    job.wait_for_output("the job may have ended without this node", "b")
    job.agents["b"].terminate()
    job.exit_codes()
    assert not (job.folder / "checkpoint.pt").exists()
