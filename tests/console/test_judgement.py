"""The pages show what the server has decided about jobs and outages, and show what is unknown as unknown."""

import time
from collections.abc import Callable

from auth_clients import Http, error_of
from cluster import MakeCluster, Node, wait_for, wait_for_newest_version
from console_browser import Browser
from console_jobs import Job
from rally import call
from v3 import encode

AddressOf = Callable[[Node], str]
EXCEPTION = "rank 0 exited with code 1: FileNotFoundError: train.bin"


def figures(browser: Browser) -> dict[str, str]:
    cells = "return [...document.querySelectorAll('.figures > div')].map((figure) => figure.innerText)"
    lines = (text.replace("\u00a0", " ").split("\n") for text in browser.script(cells))
    return {title: " | ".join(rest) for title, *rest in lines}


def test_a_crash_loop_shows_its_exception_in_the_list(browser: Browser, member: Node, address_of: AddressOf) -> None:
    job = Job(member, "train", 1, backoff_ms=0, restart_budget=100).join(["a"]).begin_round()
    for _ in range(3):
        job.fail_worker("a", EXCEPTION)
        job.join(["a"]).begin_round()
    browser.open(address_of(member))
    browser.wait_verdict("1 job needs attention")
    assert browser.wait_row("Jobs", State="failing", Why="FileNotFoundError: train.bin")["Goodput"] == "0 %"
    browser.find("table", "Jobs").find_element("css selector", ".status.bad")
    browser.click("link", "train")
    browser.wait_verdict("train is in a crash loop")
    assert figures(browser)["Failures"] == "3 | of workers and nodes"
    browser.wait_loaded()
    assert "job.report(step=step)" not in browser.text(), "the script needs a fix, and no reports"
    browser.click("link", "Settings")
    browser.wait_row("Settings", Setting="max_rounds_without_step", Value="0")


def test_counted_steps_show_pauses_and_bounds(browser: Browser, member: Node, address_of: AddressOf) -> None:
    wait_for_newest_version(member)
    job = Job(member, "train", 1, backoff_ms=0).join(["a"]).begin_round()
    job.count_steps((1, 0))
    job.count_steps((100, 0))
    browser.open(address_of(member), "job", id="train", round="1")
    browser.find("button", "Table of Step")
    assert not {"median", "workers"} & set(browser.find("region", "Timeline").text.split())
    assert "job.report(step=step)" not in browser.text()

    job.wait_trouble("STALLED")
    job.count_steps((101, 0))
    browser.wait("the pause", lambda: [row[0] for row in browser.rows("Parts of the lost time")] == ["Pauses"])
    browser.wait("its round", lambda: "1 pause, " in browser.find("region", "Round 1").text)

    job.fail_worker("a", EXCEPTION)
    job.join(["a"]).begin_round().count_steps((1, 0))
    browser.wait_text("This is a lower bound. The step at which the workers resumed is unknown")
    browser.wait("the bounds", lambda: figures(browser)["Goodput"][0] + figures(browser)["Lost time"][0] == "≤≥")


def test_alarms_are_the_first_thing_on_every_page(
    browser: Browser, make_cluster: MakeCluster, address_of: AddressOf
) -> None:
    member = make_cluster(1, "--quota-backend-bytes=1000000").nodes[0]
    client, put = Http(member.client_port), {"key": encode("k"), "value": encode("x" * 20_000)}
    wait_for("a full quota", lambda: "space exceeded" in error_of(client, "KV/Put", put), 30)
    waiting = Job(member, "train", 2).join(["a"])
    member.put("/v2", "works")
    verdict = "The quota is full (alarm NOSPACE), so puts and lease grants fail."
    browser.open(address_of(member))
    browser.wait_verdict(verdict)
    browser.wait_text("1 job needs attention")
    browser.wait_text("of old revisions, or raise --quota-backend-bytes")
    for page in ("Job", "Nodes", "Keys"):
        browser.click("link", page)
        assert verdict in browser.find("alert").text and "rallypoint compact" in browser.find("alert").text
    browser.click("link", "Cluster")
    browser.wait_verdict(verdict)
    assert figures(browser)["Quota"].endswith("of 1 MB, 20 kB live")

    client.call("KV/Compact", {"revision": client.call("Maintenance/Status")["header"]["revision"]})
    browser.wait_verdict("Healthy")
    client.call("Maintenance/Alarm", {"action": "ACTIVATE", "alarm": "CORRUPT"})
    browser.wait_verdict("(alarm CORRUPT), so reads and writes of v3 keys fail")
    browser.wait_text("Jobs and v2 keys still work.")
    waiting.join(["b"]).begin_round()
    member.put("/v2", "still works")


def test_a_tab_that_is_opened_without_a_quorum_shows_the_last_known_state(
    browser: Browser, make_cluster: MakeCluster, address_of: AddressOf
) -> None:
    cluster = make_cluster(3)
    member, *others = cluster.nodes
    wait_for_newest_version(member)
    job = Job(member, "train", 1).join(["a"]).begin_round()
    job.count_steps((1, 0), (7, 0))
    for other in others:
        other.kill()

    def has_no_leader() -> bool:
        time.sleep(0.1)
        return "leader_id" not in call(member, "/inspect/cluster", {})

    wait_for("the loss of the leader", has_no_leader, 30)
    browser.open(address_of(member), "job", id="train", tab="events")
    browser.wait_verdict("train is in an unknown state")
    browser.wait_text("it needs a leader, and the cluster has none")
    assert "No quorum: 1 of 3 voters answer" in browser.find("alert").text
    assert figures(browser)["Goodput"] == "unknown | the cluster has no leader"
    browser.click("link", "Nodes")
    browser.wait_loaded()
    browser.click("link", "Overview")
    browser.wait_verdict("No quorum: 1 of 3 voters answer, so writes fail.")
    browser.wait_row("Jobs", Job="train", State="unknown", Step="7", Goodput="unknown")
    browser.click("link", "Cluster")
    for other in others:
        browser.wait_row("Members", Member=other.name, State="down for ", Role="voter")
    assert not browser.requests("/jobs/history") + browser.requests("/drains/list"), "they would hold up the others"

    others[0].start()
    browser.open(address_of(member), "job", id="train", tab="events")
    browser.wait_row("Events", State="running")
    browser.wait("the end of the notice", lambda: "No quorum" not in browser.text())
