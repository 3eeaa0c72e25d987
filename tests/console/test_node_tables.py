"""The tables of nodes are sorted by the server, put bad machines first, and the search finds healthy nodes."""

from collections.abc import Callable

from cluster import NEWEST_VERSION, Node, wait_for
from console_browser import Browser
from console_jobs import Job, gpus
from rally import call


def wait_order(browser: Browser, table: str, names: list[str]) -> None:
    browser.wait(f"the order {names}", lambda: [row["Node"] for row in browser.rows(table)] == names)


def sorted_column(browser: Browser) -> list[str]:
    return browser.script("const th = document.querySelector('[aria-sort]'); return [th.textContent, th.ariaSort]")


def test_the_page_nodes_sorts_and_finds_healthy_nodes(
    browser: Browser, member: Node, address_of: Callable[[Node], str]
) -> None:
    nodes = gpus(0, 3)
    job = Job(member, "train", 3, reconnect_ms=100).join(nodes).begin_round()
    for _ in range(2):
        job.fail_worker("gpu-00", "KeyError: 'lr'")
        job.join(nodes).begin_round()
    table = "Nodes that broke rounds"
    browser.open(address_of(member), "nodes")
    browser.wait_row(table, Node="gpu-00", Cost="≥")  # The job has no steps, and is not in a crash loop yet.
    job.lose("gpu-01")
    job.join(nodes).begin_round()

    browser.wait_verdict("gpu-01 broke 1 round of 1 job in 24 h. It was lost once.")
    assert [(row["Node"], row["Evidence"], row["Lost"]) for row in browser.rows(table)] == [
        ("gpu-01", "node lost", "1"),
        ("gpu-00", "errors in one job", "0"),
    ]
    browser.click("button", "Rounds broken")
    wait_order(browser, table, ["gpu-00", "gpu-01"])
    assert sorted_column(browser) == ["Rounds broken", "descending"]
    browser.click("button", "Rounds broken")
    browser.driver.refresh()
    wait_order(browser, table, ["gpu-01", "gpu-00"])
    assert sorted_column(browser) == ["Rounds broken", "ascending"]

    browser.fill("searchbox", "Name or rack", "rack-01")
    browser.wait_row("Matching nodes", Node="gpu-02", Evidence="no incident", Now_in="train", Rounds_broken="0 of 4")
    browser.click("link", "gpu-02")
    browser.wait_verdict("gpu-02 broke no round in 24 h. It is in the job train.")
    job.close()


def test_the_nodes_of_a_job_are_sorted_and_counted_steps_have_no_lag(
    browser: Browser, member: Node, address_of: Callable[[Node], str]
) -> None:
    wait_for("the version", lambda: call(member, "/inspect/cluster", {}).get("cluster_version") == NEWEST_VERSION, 60)
    job = Job(member, "train", 3).join(gpus(0, 3)).begin_round()
    counts = {"counts": [7], "marks": [{"count": 7}]}
    call(member, "/jobs/steps", {"job": "train", "attempt": job.attempt, "node": "gpu-01", **counts})
    browser.open(address_of(member), "job", id="train")
    browser.wait_text("no lag is known")
    browser.click("button", "Step")
    wait_order(browser, "Nodes", ["gpu-01", "gpu-00", "gpu-02"])
    browser.click("button", "Node")
    browser.click("button", "Node")
    wait_order(browser, "Nodes", ["gpu-02", "gpu-01", "gpu-00"])
    assert "Lag" not in browser.rows("Nodes")[0]
    browser.click("link", "Workers")
    assert "Lag" not in browser.wait_row("Workers", Step="7")
    job.close()
