#!/usr/bin/python3
"""Measures the console with 10,000 nodes and 20,000 ended jobs. Run it with the release build on an idle machine.

It prints how long each page takes to appear, what ten open consoles cost the member, and how long a rendezvous takes
beside them. The ten consoles replay the requests that Chromium made, so that no browser competes for the cores.
"""

import contextlib
import http.client
import itertools
import pathlib
import statistics
import sys
import threading
import time
import urllib.parse
from collections.abc import Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))

import large_scene
from cluster import Cluster, Node, find_release
from console_browser import Browser
from console_jobs import Job, gpus

OPEN_CONSOLES = ["overview"] * 4 + ["job"] * 3 + ["nodes", "cluster", "ended jobs"]
RECORDED_REFRESHES = 5
CPU_SECONDS = 30
RENDEZVOUS_NODES, RENDEZVOUS_TIMES = 128, 30
NOTE_APPEARANCE = """
new MutationObserver(() => {
  for (const table of document.querySelectorAll("table")) (window.appeared ??= {})[table.ariaLabel] ??= performance.now();
}).observe(document, { subtree: true, childList: true });
"""

# The pause before a request, its path, and its body.
Recording = list[tuple[float, str, bytes]]


def measure_pages(member: Node) -> dict[str, Recording]:
    browser, recordings = Browser(), {}
    try:
        for name, (page, parameters, table) in large_scene.PAGES.items():
            browser.reset()
            browser.devtools("Network.clearBrowserCache")
            browser.devtools("Page.addScriptToEvaluateOnNewDocument", source=NOTE_APPEARANCE)
            browser.open(member.client_url, page, **parameters)
            browser.wait_refreshes(RECORDED_REFRESHES + 1)
            milliseconds = browser.script("return appeared[arguments[0]]", table)
            print(
                f"{name:<12} appears after {milliseconds:5.0f} ms, with {large_scene.count_elements(browser)} elements"
            )
            calls = browser.requests("/rallypoint/v1/")
            starts = [
                place for place, event in enumerate(calls) if event["request"]["url"].endswith("/inspect/cluster")
            ]
            calls = calls[starts[-RECORDED_REFRESHES - 1] : starts[-1] + 1]
            recordings[name] = [
                (
                    event["timestamp"] - before["timestamp"],
                    urllib.parse.urlsplit(event["request"]["url"]).path,
                    event["request"]["postData"].encode(),
                )
                for before, event in itertools.pairwise(calls)
            ]
    finally:
        browser.driver.quit()
    return recordings


@contextlib.contextmanager
def open_consoles(member: Node, recordings: list[Recording]) -> Iterator[None]:
    stop = threading.Event()

    def replay(recording: Recording, delay: float) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", member.client_port)
        stop.wait(delay)
        while True:
            for pause, path, body in recording:
                if stop.wait(pause):
                    return
                connection.request("POST", path, body)
                answer = connection.getresponse()
                assert (text := answer.read()) and answer.status == 200, text

    threads = [
        threading.Thread(target=replay, args=(recording, 0.2 * place)) for place, recording in enumerate(recordings)
    ]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def share_of_a_core(member: Node) -> float:
    time.sleep(4)  # The consoles start, and earlier work ends.
    before = member.cpu_seconds()
    time.sleep(CPU_SECONDS)
    return (member.cpu_seconds() - before) / CPU_SECONDS


def rendezvous_times(member: Node, name: str) -> str:
    milliseconds = []
    for number in range(RENDEZVOUS_TIMES):
        began = time.monotonic()
        job = Job(member, f"{name}-{number}", RENDEZVOUS_NODES).join(gpus(0, RENDEZVOUS_NODES)).begin_round()
        milliseconds.append(1000 * (time.monotonic() - began))
        job.finish()
        job.close()
        time.sleep(0.2)  # The trials then cover several refreshes.
    return f"median {statistics.median(milliseconds):.0f} ms, slowest {max(milliseconds):.0f} ms"


def main() -> None:
    with Cluster(1, binary=find_release()) as cluster:
        member = cluster.nodes[0]
        large_scene.fill(member)
        recordings = measure_pages(member)
        consoles = [recordings[name] for name in OPEN_CONSOLES]
        idle = share_of_a_core(member)
        with open_consoles(member, consoles):
            print(
                f"the member uses {idle:.2%} of a core alone, and {share_of_a_core(member):.2%} with {len(consoles)} consoles"
            )
        print(f"a rendezvous of {RENDEZVOUS_NODES} nodes alone:         {rendezvous_times(member, 'alone')}")
        with open_consoles(member, consoles):
            print(f"a rendezvous of {RENDEZVOUS_NODES} nodes with consoles: {rendezvous_times(member, 'watched')}")


if __name__ == "__main__":
    main()
