"""The console works with users, TLS, a proxy and many tabs, and while members die."""

import pathlib
import subprocess
from collections.abc import Callable

from auth_clients import Http
from cluster import MakeCluster, Node
from console_browser import REMOTE_HOST, Browser
from console_jobs import Job, gpus
from console_proxy import Proxy
from rally import call
from v3 import V3


def test_the_console_outlives_the_leader_and_points_to_other_members(
    browser: Browser, make_cluster: MakeCluster, address_of: Callable[[Node], str]
) -> None:
    cluster = make_cluster(3)
    leader, (serving, other) = cluster.leader(), cluster.followers()
    call(serving, "/jobs/submit", {"job": "train"})
    browser.open(address_of(serving), "cluster")
    browser.wait_verdict("One more member may fail.")
    leader.kill()
    browser.wait_row("Members", Member=leader.name, State="down")
    browser.wait_row("Members", State="up", Role="leader")
    browser.click("link", "Overview")
    browser.wait_text("2 of 3 members answer.")
    browser.click("link", "train")
    verdict = browser.wait_verdict("train")

    serving.kill()
    browser.wait_text(f"{serving.name} does not answer. The data below is old.")
    assert browser.verdict() == verdict
    assert (
        browser.find("link", f"Open on {other.name}").get_attribute("href")
        == f"{other.client_url}/console/#/job?id=train"
    )
    serving.start()
    browser.wait("fresh data", lambda: "The data below is old." not in browser.text())

    other.kill()
    browser.click("link", "Cluster")
    browser.wait_text("no quorum")
    browser.click("link", "Keys")
    browser.wait_text("No quorum: 1 of 3 voters answer, so writes fail.")


def test_an_expired_token_asks_again_and_keeps_the_route(
    browser: Browser, make_cluster: MakeCluster, address_of: Callable[[Node], str], tmp_path: pathlib.Path
) -> None:
    # A simple token would be renewed by each refresh.
    key = tmp_path / "key"
    key.write_bytes(subprocess.check_output(["openssl", "rand", "-hex", "32"]))
    member = make_cluster(1, f"--auth-token=jwt,priv-key={key},sign-method=HS256,ttl=6s").nodes[0]
    V3(member).put("lr", "a secret")
    Http(member.client_port).enable_auth()
    browser.open(address_of(member), "keys", key="lr")
    browser.log_in("root", "wrong")
    browser.wait_text("The user name or the password is wrong.")
    browser.log_in("root", "root-password")
    browser.wait_text("a secret")
    browser.wait_text("Your login has expired.")
    assert "a secret" not in browser.text()
    browser.log_in("root", "root-password")
    browser.wait_text("a secret")


def test_a_draft_outlives_the_login_and_only_its_author_sees_it(
    browser: Browser, make_cluster: MakeCluster, address_of: Callable[[Node], str]
) -> None:
    member = make_cluster(1, "--bcrypt-cost=4").nodes[0]
    V3(member).put("lr", "old\r\n")
    root = Http(member.client_port).enable_auth()
    root.add_user("ann", ("READWRITE", "a", "z"))

    def end_login() -> None:
        root.call("Auth/UserChangePassword", {"name": "ann", "password": "ann-password"})
        browser.wait_text("Your unsaved value returns when you log in as ann.")

    browser.open(address_of(member), "keys", key="lr")
    browser.log_in("ann", "ann-password")
    browser.click("button", "Edit")
    browser.fill("textbox", "Value", "draft\n")
    end_login()
    browser.log_in("ann", "ann-password")
    browser.click("button", "Save")
    browser.wait_text("draft\\r")

    browser.click("button", "New key")
    browser.fill("textbox", "Name", "new")
    browser.fill("textbox", "Value", "hers")
    end_login()
    browser.log_in("ann", "ann-password")
    assert [browser.find("textbox", name).get_attribute("value") for name in ("Name", "Value")] == ["new", "hers"]
    end_login()
    browser.log_in("root", "root-password")
    browser.find("button", "New key")
    assert browser.look_for("dialog") is None


def test_a_user_with_one_prefix_sees_only_that_over_tls(browser: Browser, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, tls=True, start=False)
    member = cluster.nodes[0]
    member.tls_arguments = [word for word in member.tls_arguments if not word.startswith(("--trusted", "--client"))]
    cluster.start()
    for team in ("vision", "speech"):
        call(member, "/jobs/submit", {"job": f"{team}-1"})
        V3(member).put(f"/{team}/lr", "0.1")
        member.put(f"/{team}/old", "from v2")
    root = Http(member.client_port, tls=member.tls)
    root.add_user(
        "ann", ("READ", "/vision/", "/vision0"), ("READ", "/rallypoint/jobs/vision-", "/rallypoint/jobs/vision.")
    )
    root.enable_auth()

    browser.open(member.client_url)
    browser.log_in("ann", "ann-password")
    browser.wait("her job", lambda: [row["Job"] for row in browser.rows("Jobs")] == ["vision-1"])
    browser.wait_text("cover only the jobs and keys that ann may read")
    assert "Authentication is off" not in browser.text() and "plain HTTP" not in browser.text()
    token = browser.script("return sessionStorage['rallypoint.token']")
    assert (
        token
        and browser.driver.get_cookies() == []
        and token not in browser.script("return JSON.stringify(localStorage)")
    )

    browser.open(member.client_url, "job", id="speech-1")
    browser.wait_verdict("This needs the right to read this job.")
    browser.open(member.client_url, "cluster")
    browser.wait_text("This needs the role root.")
    browser.open(member.client_url, "keys", tab="space")
    browser.wait_text("This needs the role root.")
    browser.open(member.client_url, "keys", api="v2", key="/vision/old")
    browser.wait_text("from v2")
    browser.open(member.client_url, "keys", view="flat")
    browser.wait("her key", lambda: [row["Key"] for row in browser.rows("Keys")] == ["/vision/lr"])
    browser.click("link", "/vision/lr")
    browser.click("button", "Delete")
    browser.click("button", "Delete the key")
    browser.wait_text("Nothing was changed: permission denied.")
    assert not browser.requests(token)

    browser.click("button", "Close")
    browser.click("button", "Log out")
    browser.wait_verdict("Log in to Rallypoint")
    assert browser.script("return sessionStorage['rallypoint.token']") is None


def test_a_login_over_plain_http_is_warned_of(browser: Browser, make_cluster: MakeCluster) -> None:
    member = make_cluster(1, f"--host-whitelist={REMOTE_HOST},127.0.0.1").nodes[0]
    Http(member.client_port).enable_auth()
    browser.open(f"http://{REMOTE_HOST}:{member.client_port}")
    browser.wait_text("Your password is sent unencrypted.")
    browser.log_in("root", "root-password")
    browser.wait_text("This page uses plain HTTP, which others on the network can read.")
    browser.click("button", "Copy")  # Such a page has no navigator.clipboard.
    browser.find("button", "Copied")


def test_eight_tabs_with_watches_do_not_starve_each_other(
    browser: Browser, member: Node, address_of: Callable[[Node], str]
) -> None:
    address, v3 = address_of(member), V3(member)
    v3.put("lr", "old")
    first = browser.driver.current_window_handle
    for tab in range(8):
        if tab > 0:
            browser.new_tab()
        browser.open(address, "keys", key="lr")
        browser.find("button", "Edit")
        browser.click("button", "Watch")
        browser.wait_text("has not changed since the watch began")
    last = browser.driver.current_window_handle
    v3.put("lr", "new")
    browser.wait_row("Changes", New_value="new")

    known = len(browser.requests())
    browser.wait_refreshes()
    assert {event["tab"] for event in browser.requests()[known:]} == {last}, "hidden tabs send nothing"
    browser.driver.switch_to.window(first)
    browser.wait_row("Changes", New_value="new")


def test_a_tab_sends_one_request_at_a_time(browser: Browser, member: Node, address_of: Callable[[Node], str]) -> None:
    job = Job(member, "train", 2).join(gpus(0, 2)).begin_round()
    job.report()
    browser.open(address_of(member), "job", id="train")
    browser.wait_refreshes()
    calls = {event["requestId"] for event in browser.requests("/rallypoint/v1/")}
    steps = {"Network.requestWillBeSent": "sent", "Network.responseReceived": "answered"}
    order = [
        steps[event["method"]]
        for event in browser.network_events()
        if event["method"] in steps and event["requestId"] in calls
    ]
    assert len(calls) > 8 and set(order[0::2]) == {"sent"} and set(order[1::2]) == {"answered"}


def test_all_pages_work_below_the_path_of_a_proxy(
    browser: Browser, member: Node, make_proxy: Callable[..., Proxy]
) -> None:
    proxy = make_proxy(member, "/teams/ml")
    V3(member).put("lr", "old")
    call(member, "/jobs/submit", {"job": "train"})
    browser.driver.get(proxy.url + "/")
    browser.click("link", "train")
    browser.wait_verdict("train")
    for page in ("Nodes", "Cluster", "Keys"):
        browser.click("link", page)
        browser.wait(f"the page {page}", lambda page=page: browser.driver.title.startswith(page))
        browser.wait_loaded()
    browser.click("link", "lr")
    browser.find("button", "Edit")
    browser.click("button", "Watch")
    browser.wait_text("has not changed since the watch began")
    browser.click("button", "Edit")
    browser.fill("textbox", "Value", "new")
    browser.click("button", "Save")
    browser.wait_row("Changes", New_value="new")
    browser.click("link", "Licences")
    browser.wait_text("Permission is hereby granted")
    assert [path for path in proxy.strays if path != "/favicon.ico"] == []
