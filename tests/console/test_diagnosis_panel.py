"""The job's page shows the verdict on a hang or a failure, and the stacks as text."""

from collections.abc import Callable

from cluster import Node
from console_browser import Browser
from scripted_hang import HangingJob

LINE = "<b>x</b>\u202e.py:41 in load"
SHOWN = "<b>x</b>\\u202e.py:41 in load"


def test_a_hang_is_shown_until_a_failure_follows(
    browser: Browser, member: Node, address_of: Callable[[Node], str]
) -> None:
    job = HangingJob(member, "hanging", workers=4, min_nodes=2)
    job.meet("a", "b")
    job.hang(6, LINE)
    browser.open(address_of(member), "job", id="hanging")
    browser.wait_verdict("has stalled", "rank 6 on node b")
    text = browser.find("region", "Suspected hang in round 1").text
    assert f"Stack of rank 6\n{SHOWN}\ntrain.py:88" in text and "Stack of 7 ranks: 0-5, 7" in text
    assert not browser.script("return [...document.querySelectorAll('b')].some((bold) => bold.textContent === 'x')")

    job.raise_error("a", "rank 0: Timed out", is_consequence=True)
    job.meet("a", "b")
    browser.find("region", "Hang in round 1")
    job.raise_error("a", "rank 2: KeyError: 'x'", rank=2, location="train.py:7 in main")
    job.meet("a", "b")
    assert "train.py:7 in main" in browser.find("region", "Failure in round 2").text
    browser.open(address_of(member), "job", id="hanging", round="1")
    browser.wait_text("Stack of rank 6")
