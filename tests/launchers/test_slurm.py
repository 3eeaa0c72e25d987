"""Runs the scripts of docs/training/slurm.md."""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from cluster import Cluster, wait_for
from processes import Process
from recipe_site import WAIT_SECONDS_MAX, Site, read_recipe
from slurm import Slurm

PAGE = "slurm.md"


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with closing(Site(tmp_path)) as made:
        (tmp_path / "job.sh").write_text(read_recipe(PAGE, "Run a job"))
        (tmp_path / "moves.sh").write_text(read_recipe(PAGE, "Get more time for the save"))
        yield made


@pytest.fixture
def slurm(site: Site) -> Iterator[Slurm]:
    with closing(Slurm(site)) as made:
        yield made


@pytest.fixture
def with_cluster(site: Site, make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(3, start=False)
    for node in cluster.nodes:
        node.more_arguments = [f"--listen-client-urls=http://0.0.0.0:{node.client_port}"]
    site.use_cluster(cluster.start())
    (site.folder / "job.sh").write_text(site.replace_members(read_recipe(PAGE, "Submit the job to the cluster")))


def finish(site: Site, *jobs: Process) -> list[int]:
    (site.folder / "finish").touch()
    return [job.wait(WAIT_SECONDS_MAX) for job in jobs]


def check_no_step_is_repeated(site: Site) -> None:
    steps = list(map(int, (site.folder / "steps").read_text().split()))
    assert steps == list(range(1, len(steps) + 1))


def test_two_embedded_jobs_share_their_nodes(site: Site, slurm: Slurm) -> None:
    command = ["sbatch", "--wait", "--partition=shared", "--nodes=3", "--nodelist=train-[0-2]", "job.sh"]
    jobs = [site.start("login", *command) for _ in range(2)]
    site.wait_for_workers(6, world_size=3)
    assert slurm.find_members() == sorted(2 * ["train-0", "train-1", "train-2"])
    assert finish(site, *jobs) == [0, 0]
    assert not slurm.find_members() and not slurm.find_member_folders()


@pytest.mark.parametrize(("nodes", "members"), [(2, 1), (4, 3)])
def test_an_embedded_job_saves_at_signals_to_all_processes_and_leaves_nothing(
    site: Site, slurm: Slurm, nodes: int, members: int
) -> None:
    site.use_script("saving.py")
    slurm.run("sbatch", f"--nodes={nodes}", "moves.sh")
    site.wait_for_workers(nodes, world_size=nodes)
    slurm.run("scancel", "--batch", "--signal=USR1", "1")
    site.wait_for_workers(2 * nodes, world_size=nodes)
    assert len(slurm.find_members()) == len(slurm.find_member_folders()) == members
    slurm.run("scancel", "1")
    slurm.run("srun", "--nodes=4", "--exclusive", "true")  # This starts when the job has left its nodes.
    check_no_step_is_repeated(site)
    assert (site.folder / "checkpoint").read_text() == (site.folder / "steps").read_text().split()[-1]
    assert not slurm.find_members() and not slurm.find_member_folders()


@pytest.mark.parametrize(
    ("command", "lost"),
    [("sbatch --wait --no-kill", "train-1"), ("salloc --nodes=4 --ntasks-per-node=1 --no-kill sh", "train-0")],
    ids=["sbatch", "salloc"],
)
def test_an_embedded_job_finishes_without_a_listed_node(site: Site, slurm: Slurm, command: str, lost: str) -> None:
    job = site.start("login", *command.split(), "job.sh")
    site.wait_for_workers(4, world_size=4)
    assert lost in slurm.find_members()
    slurm.switch_off(lost)
    site.wait_for_workers(3, world_size=3)
    assert finish(site, job) == [0]
    assert "succeeded after" in site.read_output()


def test_two_jobs_with_node_ranks_share_their_nodes(site: Site, slurm: Slurm) -> None:
    (site.folder / "job.sh").write_text(read_recipe(PAGE, "Keep a script with `--node_rank`"))
    command = ["sbatch", "--wait", "--partition=shared", "--nodes=2", "--nodelist=train-[1-2]", "job.sh"]
    jobs = [site.start("login", *command) for _ in range(2)]
    assert site.wait_for_workers(4) == {("train-1", "0"), ("train-2", "1")}
    assert slurm.find_members() == ["train-1", "train-1"]
    assert finish(site, *jobs) == [0, 0]
    assert site.read_output().count("succeeded after 1 round") == 2
    assert not slurm.find_members() and not slurm.find_member_folders()


def test_a_job_with_node_ranks_saves_before_its_time_limit_and_at_scancel(site: Site, slurm: Slurm) -> None:
    (site.folder / "job.sh").write_text(read_recipe(PAGE, "Keep a script with `--node_rank`"))
    site.use_script("saving.py")
    slurm.run("sbatch", "--time=60", "moves.sh")
    assert site.wait_for_workers(4, world_size=4) == {(f"train-{rank}", str(rank)) for rank in range(4)}
    slurm.run("scontrol", "update", "JobId=1", "TimeLimit=3")
    wait_for("the first save", (site.folder / "checkpoint").exists, WAIT_SECONDS_MAX)
    slurm.run("scontrol", "update", "JobId=1", "TimeLimit=60")
    site.wait_for_workers(8, world_size=4)
    slurm.run("scancel", "1")
    slurm.run("srun", "--nodes=4", "--exclusive", "true")  # This starts when the job has left its nodes.
    check_no_step_is_repeated(site)
    assert (site.folder / "checkpoint").read_text() == (site.folder / "steps").read_text().split()[-1]
    assert "stands between Slurm and this agent" not in site.read_output()
    assert not slurm.find_members() and not slurm.find_member_folders()


@pytest.mark.usefixtures("with_cluster")
def test_a_job_trains_with_a_cluster_and_a_cancelled_one_leaves(site: Site, slurm: Slurm) -> None:
    slurm.run("sbatch", "job.sh")
    assert len({host for host, _ in site.wait_for_workers(2)}) == 2
    slurm.run("scancel", "1")
    second = site.start("login", "sbatch", "--wait", "job.sh")
    site.wait_for_workers(4)
    site.finish([second], "slurm-2")
    assert " left" in site.read_causes("slurm-1")


@pytest.mark.usefixtures("with_cluster")
def test_a_job_with_a_cluster_saves_before_its_time_limit_a_preemption_and_a_requeue(site: Site, slurm: Slurm) -> None:
    site.use_script("saving.py")
    job = site.start("login", "sbatch", "--wait", "--nodes=2", "--time=60", "moves.sh")
    site.wait_for_workers(2)
    slurm.run("scontrol", "update", "JobId=1", "TimeLimit=3")
    wait_for("the first save", (site.folder / "checkpoint").exists, WAIT_SECONDS_MAX)
    slurm.run("scontrol", "update", "JobId=1", "TimeLimit=60")
    site.wait_for_workers(4)
    slurm.run("sbatch", "--wait", "--partition=urgent", "--nodes=4", "--exclusive", "--wrap=true")
    site.wait_for_workers(6)
    slurm.run("scontrol", "requeue", "1")
    site.wait_for_workers(8)
    site.finish([job], "slurm-1")
    check_no_step_is_repeated(site)
    assert site.read_causes("slurm-1").count("all workers saved first") == 3
