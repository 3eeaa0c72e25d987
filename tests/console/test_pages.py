"""Each question of an owner, of the person on call and of an operator is answered within three clicks from the overview."""

import json
from collections.abc import Callable

import pytest
from cluster import Node
from console_browser import Browser
from console_jobs import Job, gpus
from rally import call
from scene import ECC_ERROR, LOCK_LEASE, Scene
from selenium.webdriver import ActionChains, Keys


@pytest.fixture
def overview(browser: Browser, scene: Scene, address_of: Callable[[Node], str]) -> Browser:
    browser.open(address_of(scene.member))
    return browser


def test_the_overview_puts_trouble_first_and_says_why(overview: Browser) -> None:
    overview.wait_verdict("jobs need attention")
    overview.wait_text("3 of 3 members answer. Quota")
    overview.wait_row("Jobs", Job="llama", State="waiting", Nodes="6 / 8", Why="needs 2 more nodes")
    overview.wait_row("Jobs", Job="resnet", State="slow", Restarts="2", Why="gpu-22")
    overview.wait_row("Jobs", Job="whisper", State="stalled")
    overview.wait_row("Jobs", Job="bert", State="running")
    overview.wait_row("Jobs", Job="vit", State="succeeded")
    overview.wait_row("Jobs", Job="diffusion", State="failed", Why="gpu-89")
    names = [row["Job"] for row in overview.rows("Jobs")]
    assert (
        max(map(names.index, ["whisper", "llama", "resnet", "diffusion"]))
        < names.index("tokenizer")
        < names.index("vit")
    )
    overview.find("link", "All 8")  # The job that has just failed is in two groups.
    overview.wait_row("Runs of unmodified torchrun", Run="stock-run", Backend="etcd-v2")


def test_filters_and_tabs_survive_a_reload(overview: Browser) -> None:
    overview.click("link", "Ended 2")
    overview.fill("searchbox", "Filter by name", " VI")
    overview.wait("one job", lambda: [row["Job"] for row in overview.rows("Jobs")] == ["vit"])
    overview.driver.refresh()
    overview.wait("the same job", lambda: [row["Job"] for row in overview.rows("Jobs")] == ["vit"])
    overview.fill("searchbox", "Filter by name", "resnet")
    overview.wait_text('No job here has "resnet" in its name.')


def test_why_does_a_job_wait(overview: Browser) -> None:
    overview.click("link", "llama")
    overview.wait_verdict("llama", "2 more nodes")
    overview.wait_row("Nodes", Node="gpu-64", State="waiting")


def test_does_a_job_hang(overview: Browser) -> None:
    overview.click("link", "whisper")
    overview.wait_verdict("whisper", "step")
    overview.wait_row("Nodes", Node="gpu-80", State="stalled")
    overview.click("link", "Barriers 1")
    overview.wait_row("Open barriers", Barrier="checkpoint", Arrived="3 of 4")


def test_which_node_slows_a_job(overview: Browser) -> None:
    overview.click("link", "resnet")
    overview.wait_row("Nodes", Node="gpu-22", State="straggler")
    assert overview.rows("Nodes")[0]["Node"] == "gpu-22"
    overview.click("button", "Table of Step")
    newest = overview.wait("the samples", lambda: overview.rows("Step"))[0]
    assert int(newest["Lowest"].replace(",", "")) < int(newest["median"].replace(",", ""))

    overview.find("image", "rack-03: 1 straggler.").click()
    overview.wait("only that node", lambda: [row["Node"] for row in overview.rows("Nodes")] == ["gpu-22"])


def test_the_plots_of_an_open_page_keep_the_start_of_the_job(overview: Browser) -> None:
    overview.click("link", "bert")
    overview.find("button", "Table of Step")

    def has_grown() -> bool:
        requests = [json.loads(event["request"]["postData"]) for event in overview.requests("/series/read")]
        windows = [request["window_s"] for request in requests if "rates_only" not in request]
        return windows[0] < windows[-1]

    overview.wait("a longer window", has_grown)  # It counts whole seconds, so one refresh may not change it.


def test_a_recovered_straggler_is_only_history(overview: Browser) -> None:
    overview.click("link", "bert")
    assert "gpu-57" not in overview.wait_verdict("bert", "round 1 on 4 nodes")
    overview.wait_row("Nodes", Node="gpu-57", State="running")
    overview.script("location.hash += '&tab=events'")
    overview.wait(
        "two events", lambda: sum("gpu-57" in row["Node"] + row["Cause"] for row in overview.rows("Events")) == 2
    )


def test_what_did_the_restarts_cost(overview: Browser) -> None:
    overview.click("link", "resnet")
    overview.wait_verdict("resnet", "round 3", "%")
    parts = overview.wait("the parts", lambda: overview.rows("Parts of the lost time"))
    assert [row[0] for row in parts] == ["Detection", "Rendezvous", "Start-up", "Repeated steps"]
    assert all(row[1] != "0 s" for row in parts)
    bars = (
        "return ['.useful rect', 'path.detection', 'path.rendezvous', 'path.startup', 'path.repeated'].map("
        "(bar) => [...document.querySelectorAll(bar)].map((e) => e.getAttribute('d') ?? 'M').join('').split('M').length - 1)"
    )
    assert overview.script(bars) == [3, 2, 2, 2, 2], "three useful stretches, with four kinds of lost time between them"

    overview.script("return document.querySelectorAll('.restart rect')")[1].click()
    overview.wait("the details", lambda: "Nodes in" in overview.find("region", "Round 2").text)
    details = " ".join(overview.find("region", "Round 2").text.split())
    for part in ("node lost", "Culprit gpu-07", "Nodes out gpu-07", "Nodes in gpu-47"):
        assert part in details

    overview.click("link", "Rounds 3")
    overview.click("link", "Round 1")
    overview.wait("the error", lambda: ECC_ERROR in overview.find("region", "Round 1").text)
    overview.click("link", "Its events")
    overview.wait("the events of round 1", lambda: {row["Round"] for row in overview.rows("Events")} == {"1"})


def test_a_leader_whose_clock_is_behind_hides_no_rendezvous(overview: Browser) -> None:
    overview.script("""
        const original = fetch;
        window.fetch = async (url, options) => {
            const response = await original(url, options);
            if (!url.endsWith("/jobs/rounds")) return response;
            const answer = await response.json();
            answer.rounds[0].began_wall_us = String(answer.rounds[0].began_wall_us - 60e6);
            return Response.json(answer);
        };
    """)
    overview.click("link", "resnet")
    bars = overview.wait(
        "the bars", lambda: overview.script("return document.querySelector('path.rendezvous')?.getAttribute('d')")
    )
    assert bars.count("M") == 2


def test_the_timeline_shows_a_failed_start_and_a_cancelled_stall_as_lost(
    browser: Browser, member: Node, address_of: Callable[[Node], str]
) -> None:
    job = Job(member, "train", 1).join(["a"]).begin_round()
    job.fail_worker("a", "it fails before its first step")
    job.join(["a"]).begin_round()
    job.report()
    job.report()
    job.wait_trouble("STALLED")
    call(member, "/jobs/move", {"job": "train", "to": "JOB_CANCELLED"})
    browser.open(address_of(member), "job", id="train")
    browser.wait("the timeline", lambda: browser.script("return document.querySelector('path.startup')"))
    boxes = "return document.querySelector(arguments[0]).getAttribute('d').split('M').length - 1"
    assert [browser.script(boxes, f"path.{kind}") for kind in ("startup", "detection")] == [2, 1]


def test_a_report_can_be_copied(overview: Browser) -> None:
    overview.click("link", "vit")
    verdict = overview.wait_verdict("vit", "succeeded")
    overview.find("region", "Timeline")
    overview.click("button", "Copy report")
    overview.find("button", "Copied")
    overview.devtools("Browser.grantPermissions", permissions=["clipboardReadWrite", "clipboardSanitizedWrite"])
    report = overview.script("return navigator.clipboard.readText()")
    assert report.startswith(verdict) and "worker failed" in report and "gpu-07" in report


def test_a_job_without_reports_says_how_to_report(overview: Browser) -> None:
    assert overview.wait_row("Jobs", Job="tokenizer")["Goodput"] == "unknown"
    overview.click("link", "tokenizer")
    overview.wait_text("job.report(step=step)")
    overview.wait_text("No steps known")
    assert "100 %" not in overview.text()


def test_which_node_is_bad_in_several_jobs(overview: Browser) -> None:
    overview.click("link", "Nodes")
    overview.wait_verdict("gpu-07 broke 3 rounds of 2 jobs in 24 h.")
    overview.click("link", "gpu-07")
    overview.wait(
        "its incidents", lambda: sorted(row["Job"] for row in overview.rows("Incidents")) == ["resnet", "resnet", "vit"]
    )


def test_who_holds_a_lock(overview: Browser) -> None:
    overview.click("link", "Keys")
    overview.click("link", "Locks")
    overview.wait_verdict("deploy is held by 127.0.0.1", "1 waits.")
    overview.click("link", f"{LOCK_LEASE:x}")
    overview.wait_verdict(f"The lease {LOCK_LEASE:x} has 1 key.")


def test_what_fills_the_quota(overview: Browser) -> None:
    overview.click("link", "Keys")
    overview.click("link", "Space")
    overview.wait_verdict("checkpoints/ takes 9", "mostly in old revisions")


def test_who_hammers_the_cluster(overview: Browser) -> None:
    overview.click("link", "Cluster")
    overview.wait_verdict("One more member may fail.")
    overview.wait_row("Busiest clients", Address="127.0.0.1", Method="Jobs/Report")
    assert sorted(row["Role"] for row in overview.rows("Members")) == ["follower", "follower", "leader"]
    overview.script("location.hash += '?findings=all'")
    overview.wait_row("Findings", Check="quota")


def test_the_search_finds_jobs_nodes_and_keys(overview: Browser) -> None:
    overview.fill("searchbox", "Search", "gpu-0")
    ActionChains(overview.driver).send_keys(Keys.ENTER).perform()
    overview.wait_verdict('"gpu-0" matches 0 jobs, 3 nodes, 4 keys.')
    overview.click("link", "nodes/gpu-02")
    overview.wait_text('"driver": "550.54"')


def test_routes_that_lead_nowhere_say_so(browser: Browser, scene: Scene, address_of: Callable[[Node], str]) -> None:
    address = address_of(scene.member)
    browser.open(address, "constructor")
    browser.wait_verdict("This page does not exist.")
    browser.open(address, "job", id="resent")
    browser.wait_verdict("There is no job resent.")
    browser.open(address, "job", id="resnet", tab="x", rack="{", round="x", range="x", condition="x")
    browser.wait_row("Nodes", Node="gpu-22")


def test_an_empty_overview_shows_the_command_for_this_member(
    browser: Browser, member: Node, address_of: Callable[[Node], str]
) -> None:
    browser.driver.get(address_of(member))
    browser.wait_text(f"--rdzv_backend=rallypoint --rdzv_endpoint=127.0.0.1:{member.client_port} ")
    browser.wait_text("Authentication is off")


def test_cancelling_asks_for_the_name(browser: Browser, member: Node, address_of: Callable[[Node], str]) -> None:
    job = Job(member, "train", 2).join(gpus(0, 2)).begin_round()
    browser.open(address_of(member), "job")
    browser.click("button", "Cancel job")
    browser.fill("textbox", "Type the job's name", "trai")
    ActionChains(browser.driver).send_keys(Keys.ENTER).perform()
    assert not browser.find("button", "Cancel the job").is_enabled()
    assert job.summary()["state"] == "JOB_RUNNING"
    browser.fill("textbox", "Type the job's name", "train")
    browser.click("button", "Cancel the job")
    browser.wait_verdict("train", "cancelled")
    assert job.summary()["state"] == "JOB_CANCELLED"


def test_a_refresh_moves_nothing_that_is_in_use(
    browser: Browser, member: Node, address_of: Callable[[Node], str]
) -> None:
    def names() -> list[str]:
        return [row["Job"] for row in browser.rows("Jobs")]

    for number in range(40):
        call(member, "/jobs/submit", {"job": f"job-{number:02}"})
    browser.open(address_of(member))
    link = browser.find("link", "job-30")
    before = names()
    ActionChains(browser.driver).move_to_element(link).perform()
    browser.script("getSelection().selectAllChildren(arguments[0])", link)
    scrolled = browser.script("return scrollY")
    assert scrolled > 0

    waiting = Job(member, "job-39", 2).join(["gpu-00"])
    browser.wait_row("Jobs", Job="job-39", State="waiting")
    assert names() == before
    assert browser.script("return [String(getSelection()), scrollY]") == ["job-30", scrolled]
    assert "needs attention" in browser.find("status").get_attribute("textContent")
    browser.point_at(0, 0)
    browser.wait("the new order", lambda: names()[0] == "job-39")

    browser.click("button", "Pause")
    browser.wait_text("2 s old")
    waiting.join(["gpu-01"]).begin_round()
    browser.wait("older data", lambda: any(f"{seconds} s old" in browser.text() for seconds in range(5, 60)))
    assert browser.rows("Jobs")[0]["State"] == "waiting"
    browser.click("button", "Resume")
    browser.wait_row("Jobs", Job="job-39", State="running")
