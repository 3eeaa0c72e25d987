"""Unmodified scripts under torchrun go through faults, and the pages, the commands and the metrics all say so.

CONSOLE_SCREENSHOTS=FOLDER keeps a picture of each page that the test reads.
"""

import contextlib
import os
import pathlib
import re
import time
from collections.abc import Callable, Iterator

import pytest
from cluster import Cluster, Node, wait_for, wait_for_newest_version
from command_line import Cli
from console_browser import Browser
from rally import call
from real_jobs import RealJob


class OnCall:
    """Looks at one member in all the ways that a person has."""

    def __init__(self, browser: Browser, member: Node, address: str, binary: str) -> None:
        self.browser, self.member, self.address = browser, member, address
        self.cli = Cli(binary, member.client_url)

    def listed(self, job: str) -> list[str]:
        return next((line.split() for line in self.cli("job", "list")[1].splitlines() if line.startswith(job)), [])

    def has_metric(self, job: str, status: str) -> bool:
        return (
            f'rallypoint_job_needs_attention{{run="{job}",status="{status}"}} 1'
            in self.member.get("/metrics").body.decode()
        )

    def look(self, name: str, page: str = "", **parameters: str) -> None:
        self.browser.open(self.address, page, **parameters)
        self.browser.wait_refreshes()
        if folder := os.environ.get("CONSOLE_SCREENSHOTS"):
            self.browser.driver.save_screenshot(f"{folder}/{name}.png")

    def expect(self, job: str, status: str, why: str) -> None:
        """Waits until the job has this status, and checks that every view has the same word and reason."""
        wait_for(f"{job} to be {status}", lambda: time.sleep(0.5) or status in self.listed(job), 240)
        self.look(f"{job}-{status}-overview")
        self.browser.wait_row("Jobs", Job=job, State=status, Why=why)
        self.browser.wait_verdict("attention")
        self.look(f"{job}-{status}", "job", id=job)
        self.browser.wait_verdict(job, why)
        shown = " ".join(self.cli.ok("job", "show", job).split())
        assert status in shown and why in shown, shown
        assert re.search(rf"{job} .*{status}", self.cli.ok("top", "--once")), self.cli.ok("top", "--once")
        wait_for("the metric", lambda: self.has_metric(job, status), 30)


@pytest.fixture
def make_job(tmp_path: pathlib.Path) -> Iterator[Callable[..., RealJob]]:
    with contextlib.ExitStack() as stack:

        def make(cluster: Cluster, *arguments: str) -> RealJob:
            job = RealJob(cluster, tmp_path, *arguments)
            stack.callback(job.stop)
            return job

        yield make


def crash_loop(person: OnCall, job: RealJob) -> None:
    person.expect(job.run, "failing", "FileNotFoundError: train.bin")
    assert call(person.member, "/jobs/detail", {"job": job.run})["summary"]["goodput"] < 0.05
    job.kill_agent("alone")
    call(person.member, "/rendezvous/close", {"run": job.run, "by": "the scheduler", "reason": "it ran out of time"})
    person.expect(job.run, "failed", "it ran out of time")


def hang(person: OnCall, job: RealJob) -> None:
    job.begin("hang")
    person.expect(job.run, "stalled", "no ")
    person.browser.wait_text("rank 1")
    job.end("hang")


def lost_node(person: OnCall, job: RealJob) -> None:
    job.kill_agent("b")
    person.expect(job.run, "restarting", "needs 1 more node")
    job.start_agent("c")
    job.train_for(8)
    person.look("nodes", "nodes")
    person.browser.wait_verdict("b broke 1 round")


def lost_quorum(person: OnCall, cluster: Cluster, job: RealJob) -> None:
    for member in cluster.others(person.member):
        member.kill()
    job.wait_idle(3)  # The agents have frozen their workers.
    person.browser.new_tab()
    person.look("no-quorum")
    person.browser.wait_verdict("quorum")
    person.browser.wait_row("Jobs", Job=job.run, State="unknown")
    person.look("no-quorum-cluster", "cluster")
    person.browser.wait_text("down")
    assert "follower" not in [row.get("Role") for row in person.browser.rows("Members") if "down" in str(row)]
    code, listed, error = person.cli("job", "list")
    assert code != 0 and re.search(rf"{job.run} .*unknown", listed) and "quorum" in error, (listed, error)
    job.wait_idle(12)
    for member in cluster.others(person.member):
        member.start()
    job.train_for(5)


def check_account(person: OnCall, job: RealJob, figure: Callable[[str], None]) -> None:
    summary = call(person.member, "/jobs/detail", {"job": job.run})["summary"]
    steps, (paused, restarted) = job.steps(), job.lost_by_log()
    ended = int(summary["since_wall_us"]) / 1e6  # The workers cannot log their own exit.
    goodput = 1 - (paused + restarted) / (ended - steps[0]["time"])
    lost = {name.removesuffix("_us"): int(value) / 1e6 for name, value in summary["lost"].items()}
    figure(
        f"{job.run}: goodput {goodput:.3f} by the log, and {summary['goodput']:.3f} by the cluster; "
        f"paused {paused:.1f} s and restarted {restarted:.1f} s by the log, and {lost}"
    )
    assert summary["goodput"] == pytest.approx(goodput, rel=0.05)
    assert summary["goodput_certainty"] == "MEASURED"
    # A report that has waited for the end of the outage dates its steps up to 2 s too late.
    assert lost.get("total", 0) == pytest.approx(paused + restarted, rel=0.05, abs=3)
    assert int(summary["steps"]["median"]) == steps[-1]["step"]
    percent = f"{min(round(100 * summary['goodput']), 99)} %" if lost else "lost no time"
    person.look(f"{job.run}-ended", "job", id=job.run)
    person.browser.wait_verdict("succeeded", percent)
    assert percent in person.cli.ok("job", "show", job.run)


@pytest.mark.timeout(1200)
def test_every_view_tells_the_truth_about_real_jobs(
    browser: Browser,
    make_cluster: Callable[..., Cluster],
    make_job: Callable[..., RealJob],
    address_of: Callable[[Node], str],
    binary: str,
    figure: Callable[[str], None],
) -> None:
    cluster = make_cluster(3)
    wait_for_newest_version(cluster.nodes[0])
    person = OnCall(browser, cluster.nodes[0], address_of(cluster.nodes[0]), binary)
    loop, unlucky, slowing = (make_job(cluster, *job) for job in (("loop", "1"), ("unlucky", "2"), ("slowing", "1")))
    loop.begin("missing")
    for job, node in ((loop, "alone"), (unlucky, "a"), (unlucky, "b"), (slowing, "s")):
        job.start_agent(node)

    crash_loop(person, loop)
    unlucky.train_for(3)
    hang(person, unlucky)
    wait_for("the usual rate", lambda: time.time() - slowing.steps()[0]["time"] > 35, 60)
    slowing.begin("slow")
    unlucky.train_for(3)
    lost_node(person, unlucky)
    person.expect("slowing", "slow", "steps/s; before, it made")
    lost_quorum(person, cluster, unlucky)

    for job in (unlucky, slowing):
        job.train_for(1)
        job.begin("stop")
    for job in (unlucky, slowing):
        assert {agent.wait(300) for agent in job.agents.values()} == {0}, job.log_tail()
        check_account(person, job, figure)
