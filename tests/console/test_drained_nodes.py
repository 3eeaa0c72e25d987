"""Drained nodes appear on the page of nodes, on their own page, and in their job."""

from collections.abc import Callable

from cluster import Node, wait_for_newest_version
from console_browser import Browser
from console_jobs import Job, gpus
from rally import call


def test_a_drain_is_shown_until_it_ends(browser: Browser, member: Node, address_of: Callable[[Node], str]) -> None:
    wait_for_newest_version(member)
    job = Job(member, "train", 2).join(gpus(0, 2)).begin_round()
    call(
        member,
        "/drains/set",
        {"drained": True, "nodes": ["gpu-01", "<b>idle</b>\u202e"], "reason": "a <b>fan</b>\u202e"},
    )
    job.await_break()
    job.join(gpus(0, 2))

    browser.open(address_of(member), "job", id="train")
    browser.wait_verdict("needs 1 more node", "leaves out gpu-01 (drained)")
    browser.wait_row("Nodes", Node="gpu-01", Note="drained")
    browser.open(address_of(member), "nodes")
    browser.wait_verdict("2 nodes are drained.")
    browser.wait_row("Drained nodes", Node="<b>idle</b>\\u202e", Reason="a <b>fan</b>\\u202e")
    browser.click("link", "gpu-01")
    browser.wait_verdict("gpu-01 is drained.")
    assert [row["Node"] for row in browser.rows("Drained nodes")] == ["gpu-01"]

    call(member, "/drains/set", {"nodes": ["gpu-01"]})
    browser.wait("the end of the drain", lambda: "drained" not in browser.text().lower())
    job.close()
