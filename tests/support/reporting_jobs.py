"""Jobs in known states, made through the JSON gateway, for the tests of time series and metrics."""

import re
from typing import Any

from auth_clients import Http

JOBS_PREFIX = "/rallypoint/jobs/"
ALL_JOBS = ("READ", JOBS_PREFIX, "/rallypoint/jobs0")
HOSTILE_ID = '<b>x</b>/../a b#?\n\r\\n"} 1\n\u202e\\'
HOSTILE_LABEL = HOSTILE_ID.replace("\r", r"\x0d")
# Agents that hold no call stay for an hour.
PATIENT = {"heartbeat_ms": 3_600_000, "reconnect_ms": 3_600_000, "join_timeout_ms": 3_600_000, "backoff_ms": 0}


def join_request(run: str, nodes: int = 1, after_round: int = 0) -> dict[str, Any]:
    node = {"name": "a", "incarnation": 1, "local_world_size": 3, "address": "a"}
    config = {"min_nodes": nodes, "max_nodes": nodes, "restart_budget": 10, **PATIENT}
    return {"run": run, "node": node, "config": config, "after_round": after_round}


class ReportingJob:
    """One node with three workers."""

    def __init__(self, client: Http, run: str) -> None:
        self.client, self.run = client, run
        self.round = client.call("Rendezvous/Join", join_request(run))["round"]

    def report(self, *steps: int) -> None:
        """One step for each rank."""
        for rank, step in enumerate(steps):
            worker = {"rank": rank, "node": "a", "step": step}
            self.client.call("Jobs/Report", {"job": self.run, "attempt": self.round["attempt"], "worker": worker})

    def restart(self) -> None:
        number = int(self.round["number"])
        self.client.call("Rendezvous/Fail", {"run": self.run, "node": "a", "incarnation": 1, "round": number})
        self.round = self.client.call("Rendezvous/Join", join_request(self.run, after_round=number))["round"]


def scrape(client: Http) -> dict[tuple[str, ...], float]:
    """The values of /metrics, by the name and the values of the labels."""
    answer = client.request("GET", "/metrics")
    assert answer.status == 200
    found = {}
    for line in answer.body.decode().rstrip("\n").split("\n"):
        if not line.startswith("#"):
            name, value = line.rsplit(" ", 1)
            labels = re.findall(r'="((?:[^"\\]|\\.)*)"', name)
            plain = [re.sub(r"\\(.)", lambda escape: escape[1].replace("n", "\n"), label) for label in labels]
            found[(name.partition("{")[0], *plain)] = float(value)
    return found
