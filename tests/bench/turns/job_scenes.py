"""The scenes with runs and jobs."""

import base64
from typing import Any

from auth_clients import Http
from cluster import wait_for
from grpc_client import field
from reporting_jobs import PATIENT
from turn_client import Client
from turn_steps import Answered, Scene, Step, many, one
from v3 import encode

JOB = "job"
WORKERS = 8
DRAINED_NODES_MAX = 1000
HOUR_MS = 3_600_000
FIRST_ATTEMPT = {"job": JOB, "attempt": 1}


def node_name(number: int) -> str:
    return f"gpu-{number:06}"


def agent(number: int, **more: Any) -> dict[str, Any]:
    return {"run": JOB, "node": node_name(number), "incarnation": 1, **more}


def join(number: int, nodes: int, run: str = JOB, after_round: int = 0, **settings: int) -> dict[str, Any]:
    name = node_name(number)
    node = {"name": name, "address": name, "incarnation": 1, "local_world_size": WORKERS, "gives_evidence": True}
    return {
        "run": run,
        "node": {**node, "topology": [f"rack-{number // 16:04}"]},
        "config": {"min_nodes": nodes, "max_nodes": nodes, "restart_budget": 10_000, **PATIENT, **settings},
        "after_round": after_round,
        "agrees_on_saves": True,
        "traits": {"resumes": True},
    }


def report(rank: int) -> dict[str, Any]:
    return {**FIRST_ATTEMPT, "worker": {"rank": rank, "node": node_name(rank // WORKERS), "step": 100 + rank % 3}}


def evidence(number: int, nodes: int) -> dict[str, Any]:
    """All ranks wait in a collective that rank 0 has not entered."""
    workers = [
        {
            "rank": rank,
            "state": "STILL",
            "still_ms": 100_000,
            "knows_operations": True,
            "operations": [{"sequence": 8, "name": "all_reduce"}] if rank else [],
            "positions": [{"entered": 8 if rank else 7}],
            "stack": 0,
        }
        for rank in range(number * WORKERS, (number + 1) * WORKERS)
    ]
    group = {"name": "0", "ranks": [{"count": nodes * WORKERS, "stride": 1}]}
    found = {"workers": workers, "groups": [group], "stacks": ["train.py:41 in main\n" * 10]}
    return {**FIRST_ATTEMPT, "node": node_name(number), "inquiry": 1, "evidence": found}


def sample(number: int) -> dict[str, Any]:
    """Rank 0 works longer than the others, whose times vary."""
    ranks = []
    for rank in range(number * WORKERS, (number + 1) * WORKERS):
        own_us = 700_000 + rank * 7919 % 10_000 if rank else 900_000
        times = {"own_low_us": own_us, "own_high_us": own_us + 20_000, "longest_us": 950_000 - own_us}
        ranks.append({"rank": rank, "step_us": 1_000_000, **times})
    return {**FIRST_ATTEMPT, "node": node_name(number), "sample": 1, "times": {"ranks": ranks}}


def watches(nodes: int) -> Step:
    """Each agent holds a call until there is news."""
    news: dict[str, Any] = {}
    step = many("Rendezvous/Watch", (agent(i, round=1, seen=news["serial"]) for i in range(nodes)), Answered.LATER)

    def prepare(client: Client) -> None:
        news.update(client.call("Rendezvous/Watch", {"run": JOB, "round": 1}))
        step.prepare(client)

    return Step(step.name, step.run, prepare)


def one_large_job(size: int) -> list[Step]:
    nodes, together = range(size), Answered.TOGETHER
    drained = [node_name(i) for i in nodes[:DRAINED_NODES_MAX]]
    counts = {**FIRST_ATTEMPT, "counts": [9] * WORKERS, "marks": [{"count": 9}]}
    barrier = {**FIRST_ATTEMPT, "name": "epoch", "size": size}
    return [
        many("Rendezvous/Join", (join(i, size) for i in nodes), together),
        watches(size),
        many("Rendezvous/Save", [{"run": JOB}], together),
        many("Rendezvous/Agree", (agent(i, round=1, save=1, calls=9, save_ms=HOUR_MS) for i in nodes), together),
        many("Rendezvous/Confirm", (agent(i, round=1, save=1) for i in nodes), together),
        many("Rendezvous/CanSave", (agent(i, round=1) for i in nodes)),
        many("Rendezvous/Health", (agent(i, healthy=True, valid_ms=HOUR_MS) for i in nodes)),
        one("Rendezvous/Configure", run=JOB, config={"straggler_steps": 1}),
        one("Rendezvous/Describe", run=JOB),
        many("Jobs/CountSteps", ({**counts, "node": node_name(i)} for i in nodes)),
        many("Jobs/Inquiry for a sample", [{**FIRST_ATTEMPT, "seen": 0, "seen_sample": 0}] * size, Answered.LATER),
        many("Jobs/Sample of an offer", [{**FIRST_ATTEMPT, "node": node_name(0)}], together),
        many("Jobs/Sample", map(sample, nodes)),
        many("Jobs/Report", map(report, range(size * WORKERS))),
        many("Jobs/Barrier", ({**barrier, "party": node_name(i)} for i in nodes), together),
        many("Jobs/Inquiry", [{**FIRST_ATTEMPT, "seen": 0}] * size, Answered.LATER),
        many("Jobs/Evidence of a suspicion", [{**FIRST_ATTEMPT, "node": node_name(0), "suspects": True}], together),
        many("Jobs/Evidence", (evidence(i, size) for i in nodes)),
        one("Jobs/Inquiry for the verdict", **FIRST_ATTEMPT, seen=1),
        *(one(f"Jobs/{name}", job=JOB) for name in ("Show", "Workers", "History")),
        *(one(f"JobStatus/{name}", job=JOB) for name in ("Detail", "Nodes", "Map", "Ranks", "Barriers")),
        one("Inspect/Clients"),
        many("Rendezvous/Promise", (agent(i, for_ms=1000) for i in nodes)),
        one("Rendezvous/Fail", **agent(0, round=1)),
        many("Rendezvous/Join again", (join(i, size, after_round=1) for i in nodes), together),
        one("Drains/Preview", nodes=drained),
        one("Drains/Set", nodes=drained, drained=True),
        many("Rendezvous/Notice", (agent(i, saves=True) for i in nodes)),
        many("Rendezvous/Hold", (agent(i, round=2, for_ms=1000) for i in nodes)),
        many("Rendezvous/Leave", map(agent, nodes[: size // 2])),
        many("Jobs/Wait", [{"job": JOB, "ended": True}] * size, Answered.LATER),
        many("Rendezvous/Close", [{"run": JOB}], together),
        one("Rendezvous/Reopen", run=JOB),
    ]


def lost_contact(size: int) -> list[Step]:
    def disconnect(client: Client) -> None:
        client.close_held()
        wait_for("the loss", lambda: client.call("Jobs/Show", {"job": JOB})["job"]["state"] != "JOB_RUNNING", 30)

    return [
        many("Rendezvous/Join", (join(i, size, reconnect_ms=2000) for i in range(size)), Answered.TOGETHER),
        watches(size),
        Step("all agents lose their connections", disconnect),
        one("Rendezvous/Configure", run=JOB, config=PATIENT),
        many("Rendezvous/Resume", (agent(i, round=1) for i in range(size)), Answered.TOGETHER),
        one("Jobs/Move", job=JOB, to="JOB_CANCELLED"),
    ]


def many_jobs(size: int) -> list[Step]:
    runs = [f"team-{i % 100}-{i}" for i in range(size)]
    drained = [node_name(i) for i in range(min(size // 10, DRAINED_NODES_MAX))]
    value = {"operation": "STORE_SET", "keys": [encode("k")], "values": [encode("v")]}
    return [
        many("Jobs/Submit", ({"job": run} for run in runs)),
        many("Rendezvous/Join", (join(i, 1, run) for i, run in enumerate(runs))),
        many("Store/Call", ({"run": run, **value} for run in runs)),
        many("Rendezvous/Fail", (agent(i, run=run, round=1) for i, run in enumerate(runs))),
        many("Rendezvous/Join again", (join(i, 1, run, after_round=1) for i, run in enumerate(runs))),
        one("Quotas/Set", prefix="/rallypoint/jobs/", jobs=size),
        *map(one, ("Quotas/List", "Jobs/List", "Store/List", "Inspect/Cluster", "Doctor/Examine")),
        one("JobStatus/Summaries"),
        one("JobStatus/BlamedNodes", with_healthy=True, search="gpu"),
        one("JobStatus/Incidents", node=node_name(0)),
        one("Series/Read", jobs=runs[:200], member=True),
        one("Drains/Preview", nodes=drained),
        one("Drains/Set", nodes=drained, drained=True),
        one("Drains/List"),
        many("Jobs/Move", ({"job": run, "to": "JOB_CANCELLED"} for run in runs)),
        one("JobStatus/Summaries of ended jobs", order="LOST"),
    ]


def long_job(size: int) -> list[Step]:
    def restart(client: Client) -> None:
        for number in range(size // 10):
            client.call("Rendezvous/Join", join(0, 1, after_round=number, cool_down_ms=0))
            client.call("Rendezvous/Fail", agent(0, round=number + 1))

    return [
        Step("Rendezvous/Fail in each round", restart),
        many("Jobs/SetParam", ({"job": JOB, "name": f"p{i}", "value": encode("v" * 1000)} for i in range(size))),
        many("Jobs/GetParam", ({"job": JOB, "name": f"p{i}"} for i in range(size))),
        many("Jobs/Barrier", ({"job": JOB, "name": f"b{i}", "party": "a", "size": 1} for i in range(size))),
        *(one(f"Jobs/{name}", job=JOB) for name in ("ListParams", "History")),
        *(one(f"JobStatus/{name}", job=JOB) for name in ("Detail", "Params", "Rounds", "Barriers")),
        one("JobStatus/Incidents", node=node_name(0)),
        one("Jobs/Move", job=JOB, to="JOB_CANCELLED"),
    ]


def lighthouse(size: int) -> list[Step]:
    job = {"job": JOB, "settings": {"min_replicas": size, "heartbeat_timeout_ms": 600_000}}
    members = (base64.b64encode(field(1, f"g{i}") + field(2, f"http://{node_name(i)}:29500")) for i in range(size))
    return [
        many("Lighthouse/Heartbeat", ({**job, "replica_id": f"g{i}"} for i in range(size))),
        many("Lighthouse/Quorum", ({**job, "member": member.decode()} for member in members), Answered.TOGETHER),
        one("Lighthouse/Show", job=JOB),
    ]


def tokens(size: int) -> list[Step]:
    return [
        Step("Auth/AuthEnable", lambda client: Http(client.port).enable_auth()),
        many("Rendezvous/Token", ({"run": f"run-{i}"} for i in range(size))),
        one("Tokens/List"),
        one("Tokens/Revoke", user="root"),
    ]


SCENES = [
    Scene("nodes", "nodes of one job, each with 8 workers", 1000, one_large_job),
    Scene("outage", "nodes of one job", 1000, lost_contact),
    Scene("jobs", "jobs of one node", 1000, many_jobs),
    Scene("records", "parameters and barriers of one job, and a tenth as many rounds", 400, long_job),
    Scene("lighthouse", "replica groups", 100, lighthouse),
    Scene("tokens", "run tokens", 500, tokens),
]
