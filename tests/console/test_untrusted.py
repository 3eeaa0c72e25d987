"""Names and values are shown as text, whatever they contain, and the page of another origin cannot write."""

import functools
import http.server
import pathlib
import re
import subprocess
import threading
from collections.abc import Callable

from cluster import Node
from console_browser import Browser
from console_jobs import Job, start_call
from rally import call, encode
from v3 import V3

NAME = "<b>x</b>/../a b#?&%41='$(id)\n\u202eevil"
SHOWN = "<b>x</b>/../a b#?&%41='$(id)\\n\\u202eevil"
SHOWN_AS_KEY = SHOWN.replace("\\u202e", "\\xe2\\x80\\xae")


def assert_only_text(browser: Browser) -> None:
    browser.wait_loaded()
    page = browser.script("return document.title + document.documentElement.outerHTML")
    assert "\u202e" not in page
    assert not browser.script("return [...document.querySelectorAll('b')].some((bold) => bold.textContent === 'x')")


def arguments_of_command(browser: Browser) -> list[bytes]:
    """What a shell makes of the command on the page."""
    command = browser.wait(
        "a command", lambda: browser.script("return document.querySelector('.command code')?.textContent")
    )
    script = "rallypoint() { printf '%s\\0' \"$@\"; }\n" + command
    return subprocess.check_output(["bash", "-c", script]).split(b"\0")[:-1]


def test_every_field_of_a_job_is_text(browser: Browser, member: Node, address_of: Callable[[Node], str]) -> None:
    call(member, "/jobs/submit", {"job": NAME, "data": '{"note": "<b>x</b>\u202e"}'})
    call(member, "/jobs/param/set", {"job": NAME, "name": NAME, "value": encode(NAME)})
    job = Job(member, NAME, 2).join([NAME, "gpu-00"]).begin_round()
    job.report()
    job.fail_worker(NAME, NAME)
    job.join([NAME, "gpu-00"]).begin_round()
    worker = {"rank": job.ranks[NAME], "node": NAME, "step": 9, "data": '"<b>x</b>\u202e"'}
    call(member, "/jobs/report", {"job": NAME, "attempt": job.attempt, "worker": worker})
    barrier = start_call(
        member, "/jobs/barrier", {"job": NAME, "attempt": job.attempt, "name": NAME, "party": NAME, "size": 2}
    )

    address = address_of(member)
    browser.open(address)
    browser.wait_row("Jobs", Job=SHOWN)
    assert_only_text(browser)
    browser.click("link", SHOWN)
    browser.wait_row("Nodes", Node=SHOWN, Rack=SHOWN)
    browser.driver.refresh()
    browser.wait_verdict("<b>x</b>", "round 2")
    tabs = {
        "workers": ("Workers", {"Node": SHOWN, "Data": "<b>x</b>\\u202e"}),
        "rounds": ("Rounds", {"Culprit": SHOWN}),
        "events": ("Events", {"Node": SHOWN}),
        "barriers": ("Open barriers", {"Barrier": SHOWN, "Parties": SHOWN}),
        "settings": ("Settings", {"Setting": "min_nodes"}),
        "parameters": ("Parameters", {"Parameter": SHOWN, "Value": SHOWN_AS_KEY}),
    }
    for tab, (table, cells) in tabs.items():
        browser.open(address, "job", id=NAME, tab=tab, round="1")
        browser.wait_row(table, **cells)
        assert_only_text(browser)
    assert NAME.encode() in arguments_of_command(browser)

    browser.click("link", "Nodes")
    browser.wait_row("Nodes that broke rounds", Node=SHOWN, Rack=SHOWN, Now_in=SHOWN)
    assert_only_text(browser)
    browser.click("link", SHOWN)
    browser.wait_row("Incidents", Job=SHOWN)
    assert_only_text(browser)
    browser.open(address, "search", q=NAME)
    browser.wait_verdict(f'"{SHOWN}" matches 1 job, 1 node')
    assert_only_text(browser)

    browser.click("link", "Job")
    browser.click("button", "Cancel job")
    browser.fill("textbox", "Type the job's name", SHOWN)
    browser.click("button", "Cancel the job")
    browser.wait_verdict("cancelled")
    barrier.close()


def test_binary_keys_and_large_values_are_text(
    browser: Browser, member: Node, address_of: Callable[[Node], str]
) -> None:
    v3, address = V3(member), address_of(member)
    keys = {
        NAME.encode(): SHOWN_AS_KEY,
        b"\xff\xfe/\x01": "\\xff\\xfe/\\x01",
        b"back\\x41": "back\\\\x41",
        "größe".encode(): "größe",
    }
    for key in keys:
        v3.put(key, b"<b>x</b>\xe2\x80\xae" + key.hex().encode())
    browser.open(address, "keys", view="flat")
    for key, shown in keys.items():
        browser.click("link", shown)
        browser.wait_text("<b>x</b>\\u202e" + key.hex())
        assert arguments_of_command(browser)[-1] == key
        assert_only_text(browser)

    v3.post("/lease/grant", {"ID": 10, "TTL": 3600})
    v3.put(NAME + "/a", "", lease=10)
    for tab, table, column in (
        ("locks", "Locks", "Lock"),
        ("leases", "Leases", "First_key"),
        ("space", "Space by prefix", "Prefix"),
    ):
        browser.open(address, "keys", tab=tab)
        browser.wait_row(table, **{column: "<b>x<"})
        assert_only_text(browser)

    v3.put(b"\0large", "<script>alert(1)</script>\n".ljust(64, ".") * 16_383 + "the end".rjust(64))
    browser.open(address, "keys", key="\\x00large")
    browser.wait_text("These are the first 16.4 kB.")
    browser.wait_refreshes()
    assert (
        sum(
            "keys_only" not in event["request"]["postData"] and encode(b"\0large") in event["request"]["postData"]
            for event in browser.requests("/kv/range")
        )
        == 1
    )
    browser.click("button", "Show all 1.05\u00a0MB")
    browser.wait(
        "the end", lambda: browser.script("return document.querySelector('pre').textContent.endsWith('the end')")
    )


def test_a_page_of_another_origin_cannot_write(browser: Browser, member: Node, tmp_path: pathlib.Path) -> None:
    attempt = """
        const [address, key] = arguments;
        const post = (path, body) => fetch(address + path, { method: "POST", mode: "no-cors", body });
        return post("/v3/kv/put", JSON.stringify({ key: btoa(key) })).then(() => post(`/v2/keys/${key}`, new URLSearchParams({ value: "x" }))).then(() => true);
    """
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=str(tmp_path))
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as other:
        threading.Thread(target=other.serve_forever, daemon=True).start()
        browser.driver.get(f"http://127.0.0.1:{other.server_port}/")
        assert browser.script(attempt, member.client_url, "foreign")
        other.shutdown()
    assert V3(member).get("foreign") is None and member.read("/foreign").status == 404

    browser.open(member.client_url)
    assert browser.script(attempt, member.client_url, "own")
    assert V3(member).get("own") == "" and member.read("/own").status == 200


def test_the_policy_holds_and_the_tests_notice_faults(browser: Browser, member: Node) -> None:
    browser.open(member.client_url)
    browser.wait_loaded()
    browser.script(
        "document.body.append(Object.assign(document.createElement('script'), { text: 'window.hasRun = true' }))"
    )
    assert not browser.script("return window.hasRun")
    assert not browser.script(
        "return fetch(arguments[0], { mode: 'no-cors' }).then(() => true, () => false)", member.peer_url
    )
    browser.script(
        "document.body.addEventListener('click', () => { throw new Error('planted') }); document.body.click()"
    )
    faults = "\n".join(browser.take_faults())
    assert re.search("script-src.*connect-src.*planted", faults, re.DOTALL), faults
