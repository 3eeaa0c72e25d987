"""The job's page names the rank that the others wait for, also after the job has ended."""

from collections.abc import Callable

from cluster import Node, wait_for_newest_version
from console_browser import Browser
from scripted_job import ScriptedJob


def test_the_slow_node_is_shown(browser: Browser, member: Node, address_of: Callable[[Node], str]) -> None:
    wait_for_newest_version(member)
    job = ScriptedJob(member, "uneven", min_nodes=2)
    job.meet("a", "b")
    fast = {"rank": 0, "step_us": 1000, "own_low_us": 600, "own_high_us": 610, "longest_us": 240}
    job.sample([fast, {"rank": 1, "step_us": 1000, "own_low_us": 900, "own_high_us": 910, "longest_us": 10}])
    browser.open(address_of(member), "job", id="uneven")
    browser.wait_verdict("has a slow node", "rank 1 on node b; that costs at least 23 % of a step")
    job.finish()
    browser.wait_text("the others waited for rank 1 on node b")
    assert "at least 23 %" in browser.find("region", "Slow node").text
