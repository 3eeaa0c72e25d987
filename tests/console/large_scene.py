"""A member with a job of 10,000 nodes and with 20,000 ended jobs."""

import concurrent.futures
import http.client
import json
import time
from collections.abc import Iterable
from typing import Any

from cluster import Node, wait_for
from console_browser import Browser
from console_jobs import DAY_MS, start_call
from rally import call

NODES, ENDED_JOBS, NODES_PER_RACK = 10_000, 20_000, 80
CONNECTIONS = 500
ELEMENTS_MAX = 3000
# Each page, and the table whose rows show that it has appeared.
PAGES = {
    "overview": ("", {}, "Jobs"),
    "ended jobs": ("", {"group": "ended", "sort": "lost"}, "Jobs"),
    "job": ("job", {"id": "large"}, "Nodes"),
    "workers": ("job", {"id": "large", "tab": "workers"}, "Workers"),
    "nodes": ("nodes", {}, "Nodes that broke rounds"),
    "cluster": ("cluster", {}, "Members"),
    "search": ("search", {"q": "7"}, "Jobs"),
}


def call_all(member: Node, path: str, requests: Iterable[dict[str, Any]]) -> None:
    def send(share: list[dict[str, Any]]) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", member.client_port, timeout=120)
        for request in share:
            connection.request("POST", "/rallypoint/v1" + path, json.dumps(request).encode())
            answer = connection.getresponse()
            assert (text := answer.read()) and answer.status == 200, text
        connection.close()

    everything, threads = list(requests), 16
    with concurrent.futures.ThreadPoolExecutor(threads) as pool:
        list(pool.map(send, [everything[first::threads] for first in range(threads)]))


def join_request(job: str, number: int, size: int) -> dict[str, Any]:
    """The node stays for a day without a connection."""
    node = {
        "name": f"gpu-{number:05}",
        "incarnation": 1,
        "local_world_size": 8,
        "topology": [f"rack-{number // NODES_PER_RACK:03}"],
    }
    config = {
        "min_nodes": size,
        "heartbeat_ms": DAY_MS,
        "reconnect_ms": DAY_MS,
        "join_timeout_ms": DAY_MS,
        "straggler_steps": 50,
    }
    return {"run": job, "node": node, "config": {**config, "restart_budget": 0}}


def add_ended_jobs(member: Node) -> None:
    """Every tenth one has failed."""
    names = [f"ended-{number}" for number in range(ENDED_JOBS)]
    joins = [join_request(name, number % NODES, 1) for number, name in enumerate(names)]
    call_all(member, "/rendezvous/join", joins)
    agents = [{"run": join["run"], "node": join["node"]["name"]} for join in joins]
    call_all(member, "/rendezvous/fail", ({**agent, "round": 1, "reason": "exit code 1"} for agent in agents[::10]))
    call_all(
        member,
        "/rendezvous/close",
        ({"run": name, "succeeded": True} for number, name in enumerate(names) if number % 10),
    )


def add_large_job(member: Node) -> None:
    def has(nodes: int) -> bool:
        time.sleep(0.05)
        return call(member, "/rendezvous/describe", {"run": "large", "brief": True}).get("nodes_present") == nodes

    call(member, "/jobs/submit", {"job": "large"})
    for first in range(0, NODES, CONNECTIONS):
        numbers = range(first, first + CONNECTIONS)
        held = [start_call(member, "/rendezvous/join", join_request("large", number, NODES)) for number in numbers]
        wait_for("the run", lambda: call(member, "/jobs/show", {"job": "large"})["job"]["state"] != "JOB_QUEUED", 60)
        wait_for("the nodes", lambda numbers=numbers: has(numbers.stop), 300)
        for connection in held:
            connection.close()
    attempt = call(member, "/jobs/show", {"job": "large"})["job"]["attempt"]
    workers = (
        {"rank": 8 * number, "node": f"gpu-{number:05}", "step": 100 if number == 7777 else 1000}
        for number in range(NODES)
    )
    call_all(member, "/jobs/report", ({"job": "large", "attempt": attempt, "worker": worker} for worker in workers))


def fill(member: Node) -> None:
    add_ended_jobs(member)
    add_large_job(member)


def count_elements(browser: Browser) -> int:
    return browser.script("return document.querySelectorAll('*').length")
