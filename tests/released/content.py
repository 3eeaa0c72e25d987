"""Everything that a member can store, and questions about all of it.

write() fills a member of one; ask() puts the questions and returns the answers without what depends on the time or the
process. Answers of one release to the same data are compared with those of another.
"""

import contextlib
import json
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import lighthouse_clients
from cluster import Node, request, wait_for
from rally import RallyError, call, store
from scripted_hang import HangingJob
from v3 import V3, V3Error, encode, post_json

DAY_MS = 24 * 3600 * 1000
#: Nobody holds the calls of these agents, so they must be allowed to be silent.
PATIENT = {
    "heartbeat_ms": str(DAY_MS),
    "reconnect_ms": str(DAY_MS),
    "rejoin_ms": str(DAY_MS),
    "join_timeout_ms": str(DAY_MS),
    "last_call_ms": "0",
}
LONG_SECONDS = 10 * 365 * 24 * 3600
LEASE = 7000
#: Times that go on, and what another process or port changes.
VOLATILE = {"ttl", "TTL", "raft_term", "clientURLs"}


def v2(node: Node, method: str, path: str, **form: str) -> None:
    answer = request(node.client_port, method, "/v2/keys" + path, form=form or None)
    assert answer.status in (200, 201), answer


def write_v2(node: Node) -> None:
    v2(node, "PUT", "/app/config", value="1")
    v2(node, "PUT", "/app/config", value="2", prevValue="1")
    v2(node, "PUT", "/app/session", value="mine", ttl=str(LONG_SECONDS))
    v2(node, "PUT", "/app/refreshed", value="still here", ttl=str(LONG_SECONDS))
    v2(node, "PUT", "/app/refreshed", ttl=str(LONG_SECONDS), refresh="true", prevExist="true")
    v2(node, "PUT", "/jobs", dir="true", ttl=str(LONG_SECONDS))
    v2(node, "PUT", "/app/%C3%BCml%C3%A4ut%20%22quoted%22", value="é\n\t\\")
    for number in range(3):
        v2(node, "POST", "/queue", value=f"item {number}")
    v2(node, "PUT", "/gone/a", value="x")
    v2(node, "DELETE", "/gone?recursive=true")


def write_v3(node: Node) -> None:
    v3 = V3(node)
    for number in range(30):
        v3.put(f"key{number % 10}", f"value {number}")
    v3.delete("key3")
    v3.compact(12)
    v3.grant(LONG_SECONDS, lease=LEASE)
    v3.grant(LONG_SECONDS, lease=LEASE + 1)
    v3.put("leased", "by one", lease=LEASE)
    v3.put("leased too", "by one", lease=LEASE)
    v3.keep_alive(LEASE)
    v3.put("binary", "\0\x01\x7f")
    v3.put("kept", "once", idempotency_key="put")
    v3.compare_and_set("kept", "once", "twice", idempotency_key="txn")
    learner = v3.post("/cluster/member/add", {"peerURLs": ["http://127.0.0.1:2"], "isLearner": True})["member"]["ID"]
    v3.post("/cluster/member/remove", {"ID": learner})


def add_once(node: Node) -> Any:
    """A counter of the worker store, by an idempotency key: however often this is called, it counts one."""
    body = {"run": "once", "operation": "STORE_ADD", "keys": [encode("counter")], "amount": 1}
    return post_json(
        node.client_port, "/rallypoint/v1/store/call", body, {"Rallypoint-Idempotency-Key": "add"}, 20, RallyError
    )


def join(node: Node, run: str, name: str, **more: Any) -> dict[str, Any]:
    agent = {
        "name": name,
        "incarnation": str(sum(name.encode())),
        "address": f"{name}:1",
        "local_world_size": 2,
        "topology": ["rack1", name],
        "data": json.dumps({"of": name}),
    }
    return call(node, "/rendezvous/join", {"run": run, "node": agent, "members": True, **more}, timeout=30)["round"]


def meet(node: Node, run: str, names: str, config: dict[str, Any], after_round: int = 0) -> dict[str, Any]:
    """All join at the same time, since each call is held until the round is complete."""
    rounds: list[dict[str, Any]] = []
    calls = [
        threading.Thread(
            target=lambda name=name: rounds.append(
                join(node, run, name, config={**PATIENT, **config}, after_round=str(after_round))
            )
        )
        for name in names
    ]
    for one in calls:
        one.start()
    for one in calls:
        one.join()
    assert len(rounds) == len(names), f"not all agents of run {run} have met"
    return rounds[0]


def write_rally(node: Node) -> None:
    two = {"min_nodes": 2, "max_nodes": 2, "hang_ms": str(DAY_MS), "straggler_steps": "100"}
    call(node, "/jobs/submit", {"job": "train", "data": json.dumps({"owner": "tests"})})
    meet(node, "train", "ab", two)
    call(node, "/rendezvous/fail", {"run": "train", "node": "a", "round": "1", "reason": "exit code 9"})
    attempt = str(meet(node, "train", "ab", two, after_round=1)["attempt"])
    call(
        node,
        "/rendezvous/promise",
        {"run": "train", "node": "a", "incarnation": "97", "for_ms": str(DAY_MS), "reason": "long step"},
    )
    call(
        node,
        "/rendezvous/health",
        {"run": "train", "node": "c", "healthy": False, "reason": "hot", "valid_ms": str(DAY_MS)},
    )

    for rank, step in enumerate((500, 3)):
        call(
            node,
            "/jobs/report",
            {
                "job": "train",
                "attempt": attempt,
                "worker": {"rank": rank, "node": "ab"[rank], "step": str(step), "data": "{}"},
            },
        )
    call(node, "/jobs/move", {"job": "train", "to": "JOB_CHECKPOINTING", "cause": "step 500", "culprit": "a"})
    call(node, "/jobs/param/set", {"job": "train", "name": "lr", "value": encode("0.1")})
    call(node, "/jobs/param/set", {"job": "train", "name": "lr", "value": encode("0.01"), "expected_version": "1"})
    call(node, "/jobs/param/set", {"job": "train", "name": "old", "value": encode("x")})
    call(node, "/jobs/param/set", {"job": "train", "name": "old", "erase": True})
    call(node, "/jobs/barrier", {"job": "train", "attempt": attempt, "name": "met", "party": "1", "size": 1})
    barrier = {"job": "train", "attempt": attempt, "name": "waiting", "party": "1", "size": 2}
    try:
        call(node, "/jobs/barrier", barrier, deadline=3)
    except RallyError as error:
        assert error.code == 4, error  # held until the deadline, since the other party does not come

    for table in (attempt, "0"):
        store(node, "SET", ["k1", "k2"], ["v1", "v2"], run="train", attempt=table)
        store(node, "ADD", ["counter"], amount=41, run="train", attempt=table)
        store(node, "APPEND", ["k1"], [" and more"], run="train", attempt=table)
        store(node, "QUEUE_PUSH", ["queue"], ["first", "second"], run="train", attempt=table)
        store(node, "QUEUE_POP", ["queue"], run="train", attempt=table)
        store(node, "BARRIER", ["barrier"], amount=1, run="train", attempt=table)

    add_once(node)
    meet(node, "done", "x", {"min_nodes": 1})
    call(node, "/rendezvous/leave", {"run": "done", "node": "x", "finished": True})
    meet(node, "failed", "y", {"min_nodes": 1, "restart_budget": 0})
    call(node, "/rendezvous/fail", {"run": "failed", "node": "y", "round": "1", "reason": "out of memory"})
    meet(node, "cancelled", "z", {"min_nodes": 1})
    call(node, "/jobs/move", {"job": "cancelled", "to": "JOB_CANCELLED", "cause": "not needed"})
    call(node, "/jobs/submit", {"job": "queued", "keep_ms": "5000"})


def write_version_5(node: Node) -> None:
    """Users and run tokens are in a data set of their own (make_special.py), because they need a login."""
    call(node, "/quotas/set", {"prefix": "team/", "keys": 2, "bytes": 1 << 20})
    call(node, "/quotas/set", {"prefix": "/rallypoint/jobs/team-", "jobs": 1, "stores": 5})
    for key in ("team/a", "team/b"):
        V3(node).put(key, "counted")
    call(node, "/jobs/submit", {"job": "team-1"})

    patient = {name: int(value) for name, value in PATIENT.items()}
    hung = HangingJob(node, "hung", workers=2, min_nodes=2, stall_ms=2000, **patient)
    hung.meet("h1", "h2")

    def has_ended() -> bool:
        with contextlib.suppress(RallyError):  # The attempt is over.
            hung.hang(3, "loader.py:20 in read", still_ms=60_000)
            return False
        return True

    wait_for("the hang to end the round", has_ended, 60)
    hung.meet("h1", "h2")
    raised = HangingJob(node, "raised", min_nodes=2, **patient)
    raised.meet("r1", "r2")
    raised.raise_error("r2", "ValueError: the loss is not a number")
    raised.meet("r1", "r2")

    for run in ("train", "results"):
        about = {"run": run, "values": [encode("step-900")], "keep": True}
        call(node, "/store/call", {**about, "operation": "STORE_SET", "keys": [encode("kept")]})
        call(node, "/store/call", {**about, "operation": "STORE_QUEUE_PUSH", "keys": [encode("kept queue")]})
    store(node, "SET", ["ends with the job"], ["x"], run="results")
    meet(node, "results", "k", {"min_nodes": 1})
    call(node, "/rendezvous/leave", {"run": "results", "node": "k", "finished": True})

    with contextlib.ExitStack() as stack:
        replicas = lighthouse_clients.serve(stack, lighthouse_clients.cli_for([node]), "ft", "--min-replicas=1")
        replicas.quorum(lighthouse_clients.member("replica"))


def write_version_6(node: Node) -> None:
    """Drains, a save that waits for its confirmation, a notice, counted steps and leftovers."""
    call(node, "/drains/set", {"drained": True, "nodes": ["idle", "repaired"], "reason": "a fan"})
    call(node, "/drains/set", {"drained": False, "nodes": ["repaired"]})

    def by_both(action: Callable[[str], Any]) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(action, "st"))

    by_both(lambda name: join(node, "saving", name, config={**PATIENT, "min_nodes": 2}, agrees_on_saves=True))
    call(node, "/rendezvous/save", {"run": "saving", "reason": "before the weekend"})
    offer = {"run": "saving", "round": 1, "save": 1, "calls": 10, "save_ms": DAY_MS}
    by_both(lambda name: call(node, "/rendezvous/agree", {**offer, "node": name}))

    meet(node, "leaving", "lm", {"min_nodes": 2})
    call(node, "/rendezvous/notice", {"run": "leaving", "node": "m", "incarnation": ord("m")})

    attempt = join(node, "counted", "c", config={**PATIENT, "min_nodes": 1}, max_rounds_without_step=3)["attempt"]
    for steps in (1, 20):
        counts = {"counts": [steps, steps], "marks": [{"count": steps}], "steps_before": 0}
        call(node, "/jobs/steps", {"job": "counted", "attempt": attempt, "node": "c", **counts})

    meet(node, "left", "e", {"min_nodes": 1})
    store(node, "SET", ["result"], ["step-900"], run="left")
    store(node, "QUEUE_PUSH", ["results"], ["item"], run="left")
    call(node, "/rendezvous/leave", {"run": "left", "node": "e", "finished": True})
    store(node, "SET", ["next input"], ["v"], run="left")


def write_version_7(node: Node) -> None:
    """A closed run with a hold, the traits of an agent, and a value in appended parts."""
    join(node, "held", "h", config={**PATIENT, "min_nodes": 1}, traits={"resumes": True, "host": "host-h"})
    hold = {"node": "h", "incarnation": ord("h"), "round": 1, "for_ms": 3_600_000, "reason": "writes model.pt"}
    call(node, "/rendezvous/hold", {"run": "held", **hold})
    call(node, "/rendezvous/close", {"run": "held", "reason": "a worker has failed"})
    for part in "abc":
        store(node, "APPEND", ["all"], [part * 5000], run="appends")


def write_version_8(node: Node) -> None:
    """A save that is only assumed, and after which the workers go on."""
    join(node, "assumed", "u", config={**PATIENT, "min_nodes": 1}, agrees_on_saves=True)
    call(node, "/rendezvous/save", {"run": "assumed"})
    save = {"run": "assumed", "node": "u", "round": 1, "save": 1}
    call(node, "/rendezvous/agree", {**save, "calls": 10, "save_ms": DAY_MS})
    call(node, "/rendezvous/confirm", {**save, "is_assumed": True, "has_quiet_thread": True})


def write_version_9(node: Node) -> None:
    """A run with the key of its command, whose workers can save, and may run without the cluster."""
    traits = {"sort_name": "gpu#9", "runs_with_peers": True}
    join(node, "keyed", "k", config={**PATIENT, "min_nodes": 1}, command_key="0123", traits=traits)
    call(node, "/rendezvous/can-save", {"run": "keyed", "node": "k", "round": 1})


def write(node: Node, version: int) -> None:
    """`version` is the member's cluster version."""
    write_v2(node)
    write_v3(node)
    write_rally(node)
    if version >= 5:
        write_version_5(node)
    if version >= 6:
        write_version_6(node)
    if version >= 7:
        write_version_7(node)
    if version >= 8:
        write_version_8(node)
    if version >= 9:
        write_version_9(node)
    # Last, since nothing more can be put: an alarm that somebody raised.
    V3(node).post("/maintenance/alarm", {"action": "ACTIVATE", "memberID": "1", "alarm": "NOSPACE"})


def without_volatile(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: without_volatile(part) for key, part in value.items() if key not in VOLATILE}
    return [without_volatile(part) for part in value] if isinstance(value, list) else value


class Questions:
    """Asks, and files each answer under its question."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.answers: dict[str, Any] = {}

    def file(self, question: str, answer: Any) -> None:
        assert question not in self.answers, question
        self.answers[question] = without_volatile(answer)

    def v2(self, path: str) -> None:
        answer = request(self.node.client_port, "GET", "/v2" + path)
        self.file("GET " + path, {"status": answer.status, "body": answer.json})

    def v3(self, path: str, body: dict[str, Any], idempotency_key: str | None = None) -> None:
        try:
            answer: Any = V3(self.node).post(path, body, idempotency_key=idempotency_key)
        except V3Error as error:
            answer = {"code": error.code, "message": error.message}
        self.file(f"{path} {json.dumps(body)}", answer)

    def rally(self, path: str, **body: Any) -> None:
        try:
            answer: Any = call(self.node, path, body, deadline=5)
        except RallyError as error:
            answer = {"code": error.code, "message": str(error)}
        self.file(f"{path} {json.dumps(body)}", answer)


def ask_version_5(ask: Questions) -> None:
    ask.file("quotas", call(ask.node, "/quotas/list", {})["quotas"])
    for job in ("hung", "raised", "results"):
        ask.rally("/jobs/show", job=job)
        ask.rally("/jobs/history", job=job)
        detail = call(ask.node, "/jobs/detail", {"job": job})
        ask.file(f"diagnosis of {job}", detail.get("diagnosis"))
    ask.file("blamed", sorted(row["name"] for row in call(ask.node, "/nodes/blamed", {}).get("nodes", [])))
    ask.rally("/store/list")
    ask.rally("/store/call", run="results", operation="STORE_LIST")
    ask.rally("/store/call", run="results", operation="STORE_QUEUE_POP", keys=[encode("kept queue")])
    ask.v3("/kv/put", {"key": encode("team/c"), "value": encode("beyond the quota")})
    ask.rally("/jobs/submit", job="team-2")


def ask_version_6(ask: Questions) -> None:
    ask.rally("/drains/list")
    for job in ("saving", "leaving", "counted", "left"):
        ask.rally("/rendezvous/describe", run=job)
        ask.rally("/jobs/history", job=job)
    steps = call(ask.node, "/jobs/detail", {"job": "counted"})["summary"]["steps"]
    ask.file("counted steps", [steps["median"], steps["is_counted"]])
    ask.rally("/store/call", run="left", operation="STORE_LIST")
    ask.rally("/store/call", run="left", operation="STORE_QUEUE_LENGTH", keys=[encode("results")])
    call(ask.node, "/rendezvous/reopen", {"run": "left"})
    ask.file("keys of the next launch", store(ask.node, "LIST", run="left"))


def ask_version_7(ask: Questions) -> None:
    ask.rally("/rendezvous/describe", run="held")
    ask.rally("/store/call", run="appends", operation="STORE_GET", keys=[encode("all")])


def ask(node: Node) -> dict[str, Any]:
    ask = Questions(node)
    ask.v2("/keys/?recursive=true&quorum=true")
    ask.v2("/keys/queue?sorted=true")
    ask.v2("/keys/gone/a")
    for index in range(4, 16):
        ask.v2(f"/keys/?recursive=true&wait=true&waitIndex={index}")
    everything = {"key": encode("\0"), "range_end": encode("\0")}
    for revision in (0, 11, 12, 20, 31):
        ask.v3("/kv/range", {**everything, "revision": revision})
    ask.v3("/kv/range", {**everything, "sort_target": "MOD", "sort_order": "DESCEND", "limit": 3})
    ask.v3("/maintenance/hashkv", {"revision": 0})
    ask.v3("/maintenance/hash", {})
    ask.v3("/lease/leases", {})
    for lease in (LEASE, LEASE + 1, LEASE + 2):
        ask.v3("/lease/timetolive", {"ID": lease, "keys": True})
    ask.v3("/maintenance/alarm", {"action": "GET"})
    ask.v3("/cluster/member/list", {})
    # Sent again: the first answer is kept.
    ask.v3("/kv/put", {"key": encode("kept"), "value": encode("once"), "lease": 0}, idempotency_key="put")
    ask.v3("/kv/put", {"key": encode("kept"), "value": encode("other"), "lease": 0}, idempotency_key="put")

    ask.file("sent again: add", add_once(node))

    ask.rally("/jobs/list")
    for job in ("train", "done", "failed", "cancelled", "queued"):
        ask.rally("/jobs/show", job=job)
        ask.rally("/jobs/history", job=job)
        ask.rally("/rendezvous/describe", run=job)
    ask.rally("/jobs/workers", job="train")
    ask.rally("/jobs/param/list", job="train")
    ask.rally("/jobs/param/get", job="train", name="old")
    ask.rally("/rendezvous/watch", run="train", round="2", seen="0")
    attempt = ask.answers['/jobs/show {"job": "train"}']["job"]["attempt"]
    ask.rally("/jobs/barrier", job="train", attempt=attempt, name="waiting", party="2", size=2)
    for table in (attempt, "0"):
        about = {"run": "train", "attempt": table}
        ask.rally("/store/call", **about, operation="STORE_LIST")
        ask.rally(
            "/store/call",
            **about,
            operation="STORE_GET",
            keys=[encode(key) for key in ("k1", "k2", "counter", "barrier")],
        )
        ask.rally("/store/call", **about, operation="STORE_QUEUE_LENGTH", keys=[encode("queue")])
        ask.rally("/store/call", **about, operation="STORE_QUEUE_POP", keys=[encode("queue")])

    # What is written next goes on from there: indices, revisions, attempts.
    ask.v3("/maintenance/alarm", {"action": "DEACTIVATE"})
    if V3(node).get("team/a") is not None:
        ask_version_5(ask)
    if any(job["id"] == "counted" for job in ask.answers["/jobs/list {}"]["jobs"]):
        ask_version_6(ask)
    if any(job["id"] == "held" for job in ask.answers["/jobs/list {}"]["jobs"]):
        ask_version_7(ask)
    if any(job["id"] == "assumed" for job in ask.answers["/jobs/list {}"]["jobs"]):
        ask.rally("/rendezvous/describe", run="assumed")
    ask.v3("/kv/put", {"key": encode("next"), "value": encode("x")})
    ask.file("next v2 index", node.put("/next", "x").json)
    ask.file("next attempt", meet(node, "next", "n", {"min_nodes": 1})["attempt"])
    return ask.answers
