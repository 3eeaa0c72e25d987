"""Two teams share a cluster. One floods every interface, and the training job of the other does not notice."""

import base64
import contextlib
import itertools
import json
import ssl
import urllib.parse
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from auth_clients import Grpc, Http, basic, error_of
from cluster import Cluster, Node, free_ports, wait_for, wait_for_newest_version
from grpc_client import field
from lighthouse_clients import member
from rally import encode
from rallypoint import _native
from rallypoint.security import Security
from tcpstore import Closed, TcpStoreClient
from training import Training
from v3 import V3Error

KEYS, JOBS = "/vision/", "/rallypoint/jobs/vision-"
QUOTA_BYTES = 600_000
CLUSTER_BYTES = 1_000_000
VALUE = encode("x" * 20_000)
REFUSALS = 20
IDEMPOTENCY_KEY = "Grpc-Metadata-rallypoint-idempotency-key"
# The job ends when rank 0 sees the file, so it covers the whole flood however slow the machine is.
SCRIPT = """
import os, sys, time, torch, torch.distributed as dist, rallypoint
dist.init_process_group("gloo")
job, step, stop = rallypoint.Job.current(), 0, torch.zeros(1)
print(f"round {os.environ['RALLYPOINT_ROUND']}: world of {dist.get_world_size()}, from step 0", flush=True)
while not stop.item():
    step += 1
    job.report(step=step)
    dist.distributed_c10d._get_default_store().set(f"progress/{dist.get_rank()}/{step}", "x")
    stop[0] = dist.get_rank() == 0 and os.path.exists(sys.argv[1])
    dist.all_reduce(stop)
    time.sleep(0.1)
print(f"round {os.environ['RALLYPOINT_ROUND']}: weights {step}", flush=True)
"""
Write = Callable[[Grpc, Http, str], str]


def rpc(name: str, body: Callable[[str], dict[str, Any]], over_grpc: bool = False) -> Write:
    return lambda grpc, http, item: error_of(grpc if over_grpc else http, name, body(item))


def v2_put(_: Grpc, http: Http, item: str) -> str:
    headers = {"Authorization": http.credentials, "Content-Type": "application/x-www-form-urlencoded"}
    http.connection.request("PUT", f"/v2/keys{KEYS}{item}", urllib.parse.urlencode({"value": VALUE}), headers)
    return str(json.loads(http.connection.getresponse().read()).get("cause", ""))


def put_as_retry(_: Grpc, http: Http, item: str) -> str:
    headers = {"Grpc-Metadata-rallypoint-first-sent-ms-ago": "1", IDEMPOTENCY_KEY: item}
    return str(http.request("POST", "/v3/kv/put", pair(item), **headers).json.get("message", ""))


def pair(item: str) -> dict[str, Any]:
    return {"key": encode(KEYS + item), "value": VALUE}


def store_call(run: str, operation: str, key: str) -> dict[str, Any]:
    return {"run": run, "operation": operation, "keys": [encode(key)], "values": [VALUE]}


def join_call(run: str) -> dict[str, Any]:
    node = {"name": "n", "incarnation": 7, "local_world_size": 1, "data": VALUE}
    return {"run": run, "node": node, "config": {"min_nodes": 1, "max_nodes": 1}}


def take_lock(grpc: Grpc, _: Http, item: str) -> str:
    lease = grpc.call("Lease/LeaseGrant", {"TTL": 600})["ID"]
    return error_of(grpc, "Lock/Lock", {"name": encode(KEYS + f"{item}-{lease}" * 100), "lease": lease})


def campaign(grpc: Grpc, http: Http, item: str) -> str:
    lease = grpc.call("Lease/LeaseGrant", {"TTL": 600})["ID"]
    return error_of(
        http, "Election/Campaign", {"name": encode(f"{KEYS}{item}-{lease}"), "lease": lease, "value": VALUE}
    )


def quorum_call(job: str) -> dict[str, Any]:
    requester = base64.b64encode(member("replica") + field(7, "x" * 60_000)).decode()
    return {"job": job, "member": requester, "settings": {"min_replicas": 1, "heartbeat_timeout_ms": 600_000}}


FLOODS: dict[str, Write] = {
    "put": rpc("KV/Put", pair),
    "overwrite": rpc("KV/Put", lambda _: pair("one"), over_grpc=True),
    "txn": rpc("KV/Txn", lambda item: {"success": [{"request_put": pair(item)}]}, over_grpc=True),
    "retry": put_as_retry,
    "lock": take_lock,
    "election": campaign,
    "lighthouse": rpc("Lighthouse/Quorum", lambda item: quorum_call(f"vision-{item}")),
    "v2": v2_put,
    "submit": rpc("Jobs/Submit", lambda item: {"job": f"vision-{item}", "data": VALUE}),
    "param": rpc("Jobs/SetParam", lambda item: {"job": "vision-0", "name": item, "value": VALUE}, over_grpc=True),
    "report": rpc(
        "Jobs/Report", lambda item: {"job": "vision-0", "worker": {"rank": item.split("-")[1], "data": VALUE}}
    ),
    "barrier": rpc("Jobs/Barrier", lambda item: {"job": "vision-0", "name": item * 200, "party": "p", "size": 1}),
    "join": rpc("Rendezvous/Join", lambda item: join_call(f"vision-{item}")),
    "stores": rpc("Store/Call", lambda item: store_call(f"vision-{item}", "STORE_SET", "k"), over_grpc=True),
    "keys": rpc("Store/Call", lambda item: store_call("vision-0", "STORE_SET", item)),
    "queue": rpc("Store/Call", lambda _: store_call("vision-0", "STORE_QUEUE_PUSH", "q")),
}


def flood(node: Node, name: str) -> None:
    """Writes until the quota has refused several times. Other errors, as during an election, are skipped."""
    numbers, errors = itertools.count(), list[str]()

    def is_refused() -> bool:
        with contextlib.suppress(TimeoutError, V3Error):
            http = Http(node.client_port, basic("vision", "vision-password"))
            grpc = Grpc(node.client_port, http.log_in("vision"))
            for number in itertools.islice(numbers, 100):
                errors.append(FLOODS[name](grpc, http, f"{name}-{number}"))
                if sum(f"'{KEYS}'" in error or f"'{JOBS}'" in error for error in errors) >= REFUSALS:
                    return True
        return False

    wait_for(f"a refusal of {name}", is_refused, 180)
    assert not [error for error in errors if "space exceeded" in error or "out of space" in error]


def vision_at(node: Node) -> Grpc:
    return Grpc(node.client_port, Http(node.client_port).log_in("vision"))


def burst(grpc: Grpc, name: str, bodies: list[dict[str, Any]]) -> str:
    """Makes the calls at once, and returns their errors."""
    calls = [grpc.start(name, body) for body in bodies]
    return "".join(urllib.parse.unquote(grpc.connection.finish(call, 180).text) for call in calls)


def flood_tokens(node: Node) -> None:
    grpc = vision_at(node)
    runs = [{"run": f"vision-token-{number}"} for number in range(6000)]
    assert any("too many runs" in burst(grpc, "Rendezvous/Token", runs[start::60]) for start in range(60))


def flood_leases(node: Node) -> None:
    """A user's million would take minutes. tests/server/state/space_rules_test.cc reaches a smaller limit."""
    grpc = vision_at(node)
    for ttl in (1, 600) * 5:
        burst(grpc, "Lease/LeaseGrant", [{"TTL": ttl}] * 100)


def flood_watches(node: Node) -> Grpc:
    """Fills the member's room for watched keys, and leaves watches whose events nobody reads."""
    grpc = vision_at(node)
    requests = ({"create_request": {"key": encode(f"{KEYS}{number}" + "x" * 1_000_000)}} for number in range(100))
    answers = (grpc.receive("Watch/Watch", grpc.start("Watch/Watch", request)) for request in requests)
    assert any("too many watchers" in answer.get("cancel_reason", "") for answer in answers)
    for _ in range(200):
        grpc.start("Watch/Watch", {"create_request": {"key": encode(KEYS), "range_end": encode("/vision0")}})
    return grpc


def flood_kept_answers(node: Node) -> None:
    """These transactions change nothing, but their answers take more than the 64 MiB that are kept."""
    http = Http(node.client_port, vision_at(node).credentials)
    reads = [{"request_range": {"key": encode(KEYS + "one")}}] * 3
    body = {"success": [{"request_delete_range": {"key": encode(KEYS + "none")}}, *reads]}
    for number in range(1200):
        http.start("POST", "/v3/kv/txn", body, **{IDEMPOTENCY_KEY: f"kept-{number}"}).read()


def flood_tcpstore(port: int, tls: ssl.SSLContext | None = None) -> None:
    """The protocol has no errors, so a refusal closes the connection."""
    for _ in range(3):
        with contextlib.closing(TcpStoreClient(port, tls=tls)) as store:
            assert store.ping()
            with pytest.raises((Closed, ConnectionError, ssl.SSLError)):
                for number in range(100):
                    store.compare_set(f"/tcp-{number}", "", VALUE)


def flood_port_of_agent(node: Node) -> None:
    security = Security(token=vision_at(node).credentials)
    native = _native.Native([f"127.0.0.1:{node.client_port}"], security=security)
    with contextlib.closing(native), contextlib.closing(_native.StorePort(native, {"run": "vision-0"})) as port:
        port.begin(0)
        flood_tcpstore(port.port)
        assert f"'{JOBS}'" in "".join(port.errors())


def add_teams(node: Node) -> Http:
    wait_for_newest_version(node)
    root = Http(node.client_port).enable_auth()
    for team in ("vision", "speech"):
        jobs = f"/rallypoint/jobs/{team}"
        root.add_user(team, ("READWRITE", f"/{team}/", f"/{team}0"), ("READWRITE", jobs + "-", jobs + "."))
    for prefix in (KEYS, JOBS):
        root.call("Quotas/Set", {"prefix": prefix, "bytes": QUOTA_BYTES})
    root.call("Jobs/Submit", {"job": "vision-0"})
    root.call("KV/Put", pair("one"))
    return root


def test_a_team_that_floods_the_cluster_does_not_disturb_the_training_of_another(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    cluster = make_cluster(3, "--bcrypt-cost=4", f"--quota-backend-bytes={CLUSTER_BYTES}", tls=True, start=False)
    # A member's TCPStore port knows users only by their certificates. All other clients use passwords.
    cluster.certificates.add_client("vision")
    (store_port,) = free_ports(1)
    for node in cluster.nodes:
        node.more_arguments = [f"--listen-client-urls={node.client_url},http://127.0.0.1:{node.client_port}"]
    cluster.nodes[0].more_arguments.append(f"--listen-tcpstore-urls=vision-0=tls://127.0.0.1:{store_port}")
    cluster.start()
    port = cluster.nodes[0].client_port
    add_teams(cluster.nodes[0])
    (tmp_path / "train.py").write_text(SCRIPT)
    (tmp_path / "password").write_text("speech-password")
    endpoints = ",".join(f"127.0.0.1:{node.client_port}" for node in cluster.nodes)
    training = Training(
        tmp_path,
        "2",
        endpoints,
        run="speech-1",
        conf=f"user=speech,password_file={tmp_path / 'password'}",
        script=[str(tmp_path / "train.py"), str(tmp_path / "stop")],
    )

    def as_user(user: str, name: str, body: Any = None) -> Any:
        return Http(port, basic(user, f"{user}-password")).call(name, body)

    def lowest_step() -> int:
        workers = as_user("speech", "Jobs/Workers", {"job": "speech-1"}).get("workers", [])
        return min(int(worker["step"]) for worker in workers) if len(workers) == 2 else 0

    def put_once() -> Any:
        http = Http(port, basic("speech", "speech-password"))
        return http.request("POST", "/v3/kv/put", {"key": encode("/speech/once")}, **{IDEMPOTENCY_KEY: "once"}).json

    try:
        training.start_agent()
        first_put = put_once()
        quorum_id = as_user("speech", "Lighthouse/Quorum", quorum_call("speech-1"))["quorum_id"]
        watcher = flood_watches(cluster.nodes[0])
        wait_for("the first agent", lambda: as_user("speech", "Jobs/List").get("jobs"), 180)
        with ThreadPoolExecutor(len(FLOODS)) as pool:
            list(pool.map(flood, itertools.cycle(cluster.nodes), FLOODS))
            # The round forms while the other team is at its limits, and trains during a second flood.
            training.start_agent()
            step = wait_for("the first steps", lowest_step, 180)
            others = (flood_tokens, flood_leases, flood_kept_answers, flood_port_of_agent)
            floods = [pool.submit(other, node) for other, node in zip(others, itertools.cycle(cluster.nodes))]
            floods.append(pool.submit(flood_tcpstore, store_port, cluster.certificates.context("vision")))
            list(pool.map(flood, itertools.cycle(reversed(cluster.nodes)), FLOODS))
            for other in floods:
                other.result()
        cluster.nodes[0].wait_logged(f"the quota of the prefix '{JOBS}' is exceeded")
        wait_for("more steps", lambda: lowest_step() > step + 1, 180)

        lease = as_user("speech", "Lease/LeaseGrant", {"TTL": 600})["ID"]
        as_user("speech", "Lock/Lock", {"name": encode("/speech/lock"), "lease": lease})
        speech = Grpc(port, Http(port).log_in("speech"))
        watch = speech.start("Watch/Watch", {"create_request": {"key": encode("/speech/key")}})
        assert "canceled" not in speech.receive("Watch/Watch", watch)
        as_user("speech", "KV/Put", {"key": encode("/speech/key"), "value": VALUE})
        assert speech.receive("Watch/Watch", watch)["events"]
        watcher.connection.close()
        as_user("speech", "Rendezvous/Token", {"run": "speech-2"})
        as_user("speech", "Lighthouse/Quorum", quorum_call("speech-2"))
        assert as_user("speech", "Lighthouse/Quorum", quorum_call("speech-1"))["quorum_id"] == quorum_id
        assert put_once()["header"]["revision"] == first_put["header"]["revision"]
        limits = {use["resource"]: use for use in as_user("root", "Quotas/List")["cluster"]}
        for resource in ("kept_answer_bytes", "run_tokens_per_user"):
            assert int(limits[resource]["used"]) > 0.9 * int(limits[resource]["limit"])
        as_user("speech", "Store/Call", store_call("speech-2", "STORE_SET", "k"))
        assert "alarms" not in as_user("root", "Maintenance/Alarm")
        jobs, keys = (int(quota["uses"][0]["used"]) for quota in as_user("vision", "Quotas/List")["quotas"])
        assert 0.9 * QUOTA_BYTES < keys <= QUOTA_BYTES and jobs < 1.3 * QUOTA_BYTES
        as_user("vision", "KV/DeleteRange", {"key": encode(KEYS), "range_end": encode("/vision0")})
        as_user("vision", "Jobs/Move", {"job": "vision-0", "to": "JOB_CANCELLED"})

        (tmp_path / "stop").touch()
        training.finish(180)
        assert training.worlds() == [2], training.log_tail()
        job = as_user("speech", "Jobs/Wait", {"job": "speech-1", "ended": True})["job"]
        assert job["state"] == "JOB_SUCCEEDED" and "restarts" not in job
    finally:
        training.stop()
