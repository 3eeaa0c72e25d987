"""The file of `job report --save` shows the job's page without a member."""

import json
import pathlib
from collections.abc import Callable

from cluster import Node, wait_for_newest_version
from command_line import Cli
from console_browser import Browser, route
from console_jobs import Job, gpus
from rally import call
from scripted_hang import HangingJob
from scripted_job import ScriptedJob

MARKUP = "</script><!--<script><img src=//console.test/x onerror=document.title=1>{script}"


def save(binary: str, member: Node, job: str, folder: pathlib.Path) -> str:
    assert Cli(binary, member.client_url)("job", "report", f"--save={folder}", "--name=report", "--", job)[0] == 0
    return (folder / "report.html").as_uri()


def test_a_hang_is_shown_without_a_request_and_its_texts_stay_text(
    browser: Browser, member: Node, binary: str, tmp_path: pathlib.Path
) -> None:
    name = "</script><b>job</b>"
    job = HangingJob(member, name, workers=4, min_nodes=2)
    job.meet("a", "<i>b</i>")
    late_rank = job.first_ranks["<i>b</i>"] + 2
    job.hang(late_rank, MARKUP)
    for agent in job.first_ranks:
        call(member, "/rendezvous/leave", {"run": name, "node": agent, "reason": MARKUP})
    address = save(binary, member, name, tmp_path)
    member.kill()

    browser.driver.get(address)
    browser.wait_verdict(f"{name} has ended: no progress for", f"rank {late_rank} on node <i>b</i>", MARKUP)
    assert f"Stack of rank {late_rank}\n{MARKUP}\ntrain.py:88" in browser.find("region", "Hang in round 1").text
    assert not browser.look_for("button", "Cancel job")
    browser.click("link", "<i>b</i>")
    browser.wait("one node", lambda: [row["Node"] for row in browser.rows("Nodes")] == ["<i>b</i>"])
    browser.click("link", "Rounds 1")
    browser.click("link", "Round 1")
    browser.wait("its stacks", lambda: "train.py:88" in browser.find("region", "Round 1").text)
    for tab in ("workers", "events", "barriers", "parameters", "settings"):
        browser.driver.get(address + route("job", tab=tab))
        browser.wait_loaded()
        assert "cannot be shown" not in browser.text(), tab
    browser.click("button", "Licences")
    browser.wait_text("Permission is hereby granted")
    assert browser.script("return [...document.querySelectorAll('main img, main i, main script')].length") == 0
    assert browser.script("return getComputedStyle(document.querySelector('.bar')).display") == "flex"
    urls = {event["request"]["url"].partition("#")[0] for event in browser.requests()}
    assert {url for url in urls if not url.startswith(("data:", "chrome"))} == {address}


def test_its_lists_equal_those_of_the_member(
    browser: Browser, member: Node, binary: str, address_of: Callable[[Node], str], tmp_path: pathlib.Path
) -> None:
    names = gpus(0, 30)
    job = Job(member, "train", len(names))
    try:
        job.join(names).begin_round().report()
        job.fail_worker("gpu-07", "rank 56: ValueError")
        job.join(names).begin_round().slow.add("gpu-12")
        job.train().run_steps(40)
        job.stop_workers()
        call(member, "/jobs/move", {"job": "train", "to": "JOB_CANCELLED"})
    finally:
        job.close()
    saved = save(binary, member, "train", tmp_path)

    def rows(address: str, table: str, parameters: dict[str, str], turns_page: bool) -> list[dict[str, str]]:
        browser.driver.get("about:blank")
        browser.driver.get(address + route("job", id="train", **parameters))
        found = browser.wait(table, lambda: browser.rows(table))
        if turns_page:
            browser.click("link", "Next page")
            found = browser.wait("other rows", lambda: browser.rows(table) != found and browser.rows(table))
        # A member's page shows these times as ages.
        return [{title: text for title, text in row.items() if title not in ("When", "Began")} for row in found]

    views = [
        ("Nodes", {}, True),
        ("Nodes", {"sort": "-name"}, False),
        ("Nodes", {"sort": "step"}, False),
        ("Nodes", {"sort": "failures", "q": "GPU-0"}, False),
        ("Nodes", {"sort": "rank", "rack": '["rack-02"]'}, False),
        ("Workers", {"tab": "workers", "sort": "rank"}, False),
        ("Workers", {"tab": "workers", "node": "gpu-12"}, False),
        ("Rounds", {"tab": "rounds"}, False),
        ("Events", {"tab": "events", "round": "1"}, False),
    ]
    for view in views:
        assert rows(saved, *view) == rows(f"{address_of(member)}/console/", *view), view


def test_the_slow_node_of_a_finished_job_is_in_all_three_forms(
    browser: Browser, member: Node, binary: str, tmp_path: pathlib.Path
) -> None:
    wait_for_newest_version(member)
    job = ScriptedJob(member, "uneven", min_nodes=2)
    job.meet("a", "b")
    fast = {"rank": 0, "step_us": 1000, "own_low_us": 600, "own_high_us": 610, "longest_us": 240}
    job.sample([fast, {"rank": 1, "step_us": 1000, "own_low_us": 900, "own_high_us": 910, "longest_us": 10}])
    job.finish()
    browser.driver.get(save(binary, member, "uneven", tmp_path))
    assert "rank 1 on node b" in browser.find("region", "Slow node").text
    report = json.loads((tmp_path / "report.json").read_text())
    assert report["detail"]["summary"]["slow_rank"]["node"] == "b"
    assert "\n  slow node: the others waited for rank 1 on node b" in report["text"]
