"""Who may make which request: a slow and obvious model, and sample requests for every RPC and route.

A request that the model allows may still fail for another reason. Those that would change the cluster or its users
are written so that they do.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from v3 import encode

JOBS = "/rallypoint/jobs/"
OWN_RUN = "team-1"
Grant = tuple[str, str, str]  # access, key, range end


def prefix(text: str) -> tuple[str, str]:
    return text, text[:-1] + chr(ord(text[-1]) + 1)


# Each grant of a user is in a role of its own, named user-index.
GRANTS: dict[str, list[Grant]] = {
    "nobody": [],
    "reader": [("READ", *prefix("/a/")), ("READ", *prefix(JOBS + "team-"))],
    "writer": [("WRITE", *prefix("/a/")), ("READWRITE", "/t", "\0"), ("WRITE", *prefix(JOBS))],
    "team": [
        ("READWRITE", "/a/", "/a/m"),
        ("READWRITE", "/a/m", "/a0"),
        ("READWRITE", "/k", ""),
        ("READWRITE", *prefix(JOBS + "team-")),
    ],
}
RANGES = [
    ("/a/x", ""),
    ("/a0", ""),
    ("/k", ""),
    ("/k", "\0"),
    ("/a/", "/a0"),
    ("/a/", "/a1"),
    ("/u", "\0"),
    ("\0", "\0"),
]
LEASED_KEYS = {101: "/a/leased", 102: "/b/leased"}
DIRECTORIES = ["/a/d", "/b/d"]  # of the v2 API, and elections with a leader


def contains(key: str, end: str, probe: str) -> bool:
    return probe == key if not end else key <= probe and (end == "\0" or probe < end)


@dataclass(frozen=True)
class Caller:
    name: str
    user: str = ""  # empty if the credentials are missing or wrong
    run: str = ""

    def is_granted(self, access: str, key: str, end: str = "") -> bool:
        """Tries every key at which the answer can change."""
        grants = GRANTS.get(self.user, [])
        edges = [edge + tail for grant in grants for edge in grant[1:] for tail in ("", "\0")]
        probes = [probe for probe in [key, *edges] if contains(key, end, probe)]
        return self.user == "root" or all(
            any(right in granted and contains(first, last, probe) for granted, first, last in grants)
            for probe in probes
            for right in ("READ", "WRITE")
            if right in access
        )


CALLERS = [Caller("anonymous"), Caller("stranger"), Caller("run token", "team", OWN_RUN)]
CALLERS += [Caller(user, user) for user in ["root", *GRANTS]]
Rule = Callable[[Caller], bool]


def everybody(caller: Caller) -> bool:
    return True


def authenticated(caller: Caller) -> bool:
    return bool(caller.user)


def users(*names: str) -> Rule:
    return lambda caller: caller.user in ("root", *names) and not caller.run


ROOT, ANY_USER = users(), users(*GRANTS)


def keys(*needs: Grant) -> Rule:
    return lambda caller: ANY_USER(caller) and all(caller.is_granted(*need) for need in needs)


def run_rights(access: str, run: str) -> Rule:
    return lambda caller: caller.run in ("", run) and caller.is_granted(access, JOBS + run)


@dataclass(frozen=True)
class Request:
    name: str  # "KV/Put", or "GET /version"
    rule: Rule
    body: Any = None


def key_requests(key: str, end: str) -> Iterator[Request]:
    span = {"key": encode(key), "range_end": encode(end)}
    read, write, both = (keys((access, key, end)) for access in ("READ", "WRITE", "READWRITE"))
    yield Request("KV/Range", read, span)
    yield Request("KV/Range", read, {**span, "serializable": True})
    yield Request("KV/RangeStream", read, span)
    yield Request("Watch/Watch", read, {"create_request": span})
    yield Request("KV/Txn", read, {"compare": [span]})
    yield Request("KV/Txn", read, {"success": [{"request_txn": {"success": [{"request_range": span}]}}]})
    yield Request("KV/Txn", write, {"failure": [{"request_txn": {"failure": [{"request_delete_range": span}]}}]})
    yield Request("KV/DeleteRange", write, span)
    yield Request("KV/DeleteRange", both, {**span, "prev_kv": True})
    if not end:
        single = {"key": encode(key)}
        yield Request("KV/Put", write, single)
        yield Request("KV/Put", both, {**single, "prev_kv": True})
        yield Request("Lock/Unlock", write, single)
        for name in ("Election/Proclaim", "Election/Resign"):
            yield Request(name, both, {"leader": {**single, "rev": 1}})


def lease_and_lock_requests() -> Iterator[Request]:
    for lease, key in LEASED_KEYS.items():
        write = ("WRITE", key, "")
        yield Request("Lease/LeaseKeepAlive", keys(write), {"ID": lease})
        yield Request("Lease/LeaseRevoke", keys(write), {"ID": lease})
        yield Request("Lease/LeaseTimeToLive", ANY_USER, {"ID": lease})
        yield Request("Lease/LeaseTimeToLive", keys(("READ", key, "")), {"ID": lease, "keys": True})
        attach = {"request_put": {"key": encode("/a/x"), "lease": lease}}
        yield Request("KV/Txn", keys(write, ("WRITE", "/a/x", "")), {"failure": [attach]})
    for directory in DIRECTORIES:
        for name in ("Lock/Lock", "Election/Campaign"):
            yield Request(
                name, keys(("READWRITE", *prefix(directory + "/"))), {"name": encode(directory), "lease": 404}
            )
        for name in ("Election/Leader", "Election/Observe"):
            yield Request(name, keys(("READ", *prefix(directory + "/"))), {"name": encode(directory)})


def run_requests(run: str) -> Iterator[Request]:
    agent = {"node": "n", "incarnation": 1}
    joining = {"name": "n", "incarnation": 1, "address": "localhost", "local_world_size": 1}
    reads = {
        "Store/Call": {"operation": "STORE_COUNT"},
        "Jobs/GetParam": {"name": "p"},
        "Lighthouse/Show": {},
        **{f"Jobs/{name}": {} for name in ("Show", "Wait", "History", "ListParams", "Workers")},
        **{f"JobStatus/{name}": {} for name in ("Detail", "Rounds", "Nodes", "Map", "Ranks", "Barriers", "Params")},
        **{f"Rendezvous/{name}": {} for name in ("Describe", "Watch")},
    }
    writes = {
        "Store/Call": {"operation": "STORE_ADD", "keys": [encode("k")]},
        "Jobs/Submit": {},
        "Jobs/Move": {"to": "JOB_RUNNING"},
        "Jobs/SetParam": {"name": "p"},
        "Jobs/Report": {"worker": {"step": 1}},
        "Jobs/CountSteps": {"node": "n", "counts": [1], "marks": [{"count": 1}]},
        "Jobs/Barrier": {"name": "b", "party": "p", "size": 1},
        "Jobs/Inquiry": {},
        "Jobs/Evidence": {"node": "n", "suspects": True},
        "Jobs/Sample": {"node": "n"},
        **{f"Lighthouse/{name}": {"settings": {"min_replicas": 1}} for name in ("Quorum", "Heartbeat")},
        "Rendezvous/Join": {"node": joining, "config": {"min_nodes": 1, "max_nodes": 1}},
        "Rendezvous/Watch": {"node": "unknown", "incarnation": 1},
        "Rendezvous/Leave": agent,
        "Rendezvous/Promise": {**agent, "for_ms": 1000},
        "Rendezvous/Hold": {"node": "unknown", "incarnation": 1, "round": 1000, "for_ms": 1000},
        "Rendezvous/Resume": {"node": "unknown", "incarnation": 1, "round": 1000},
        "Rendezvous/Fail": {"node": "unknown", "round": 1000},
        "Rendezvous/Health": {"node": "n", "healthy": True},
        "Rendezvous/Notice": {"node": "unknown", "incarnation": 1},
        "Rendezvous/Agree": {"node": "unknown", "round": 1000, "save": 1, "save_ms": 1000},
        "Rendezvous/CanSave": {"node": "unknown", "round": 1000},
        "Rendezvous/Confirm": {"node": "unknown", "round": 1000, "save": 1},
        **{f"Rendezvous/{name}": {} for name in ("Close", "Reopen", "Configure", "Token", "Save")},
    }
    for access, requests in (("READ", reads), ("READWRITE", writes)):
        for name, body in requests.items():
            yield Request(
                name, run_rights(access, run), {"job" if name.startswith(("Job", "Lighthouse")) else "run": run, **body}
            )


def cluster_requests() -> Iterator[Request]:
    for rule, names in [
        (everybody, "Health/Check Health/Watch ServerReflection/ServerReflectionInfo Auth/AuthStatus"),
        (authenticated, "Cluster/MemberList Maintenance/Status Maintenance/Alarm Jobs/List Store/List"),
        (authenticated, "JobStatus/Summaries JobStatus/BlamedNodes JobStatus/Incidents"),
        (authenticated, "Series/Read Quotas/List"),
        (ANY_USER, "Lease/LeaseLeases Drains/List"),
        (ROOT, "KV/Compact Cluster/MemberAdd Cluster/MemberRemove Cluster/MemberUpdate Cluster/MemberPromote"),
        (ROOT, "Maintenance/Defragment Maintenance/Hash Maintenance/HashKV Maintenance/Snapshot"),
        (ROOT, "Maintenance/MoveLeader Maintenance/Downgrade Auth/AuthEnable Auth/AuthDisable Auth/UserList"),
        (ROOT, "Doctor/Examine Tokens/List Tokens/Revoke"),
        (ANY_USER, "Inspect/Cluster Inspect/Keys Inspect/Leases Inspect/Locks Inspect/TorchRuns"),
        (ROOT, "Inspect/Space Inspect/Clients"),
        (ROOT, "Auth/RoleList Auth/RoleAdd Auth/RoleDelete Auth/RoleGrantPermission Auth/RoleRevokePermission"),
    ]:
        yield from (Request(name, rule) for name in names.split())
    yield Request("Series/Read", ANY_USER, {"member": True})
    yield Request("Quotas/Set", ROOT, {"prefix": "missing", "remove": True})
    yield Request("Drains/Set", ROOT, {"nodes": ["missing"]})
    yield Request("Drains/Set", ROOT, {"nodes": ["missing"], "drained": True})
    yield Request("Drains/Preview", ROOT, {"nodes": ["n"]})
    yield Request("Lease/LeaseGrant", ANY_USER, {"TTL": 600})
    yield Request("Maintenance/Alarm", ROOT, {"action": "DEACTIVATE", "alarm": "NOSPACE"})
    yield Request("Auth/Authenticate", everybody, {"name": "team", "password": "team-password"})
    yield Request("Auth/UserGet", users("team"), {"name": "team"})
    yield Request("Auth/RoleGet", users("team"), {"role": "team-0"})
    yield Request("Auth/UserAdd", ROOT, {"name": "team", "password": "p"})
    yield Request("Auth/UserChangePassword", ROOT, {"name": "missing", "password": "p"})
    yield Request("Auth/UserDelete", ROOT, {"name": "missing"})
    yield Request("Auth/UserGrantRole", ROOT, {"user": "team", "role": "missing"})
    yield Request("Auth/UserRevokeRole", ROOT, {"name": "team", "role": "missing"})


def route_requests() -> Iterator[Request]:
    for rule, method, paths in [
        (everybody, "GET", "/version /health /livez /readyz /v2/auth/enable /missing"),
        (ANY_USER, "GET", "/ /v2/machines /v2/members /v2/members/leader /v2/stats/self /v2/stats/store"),
        (ANY_USER, "GET", "/debug/vars"),
        (ROOT, "GET", "/v2/auth/users /v2/auth/users/team /v2/auth/roles /v2/keys/ /v2/keys/?recursive=true"),
        (ROOT, "PUT", "/v2/members/1 /v2/auth/enable /v2/auth/users/missing /v2/auth/roles/missing"),
        (ROOT, "POST", "/v2/members"),
        (ROOT, "DELETE", "/v2/members/1 /v2/auth/enable /v2/auth/users/missing /v2/auth/roles/missing"),
    ]:
        yield from (Request(f"{method} {path}", rule) for path in paths.split())
    for key in ("/a/x", "/a0", "/k"):
        for method, query in (("GET", ""), ("HEAD", ""), ("GET", "?quorum=false"), ("GET", "?wait=true")):
            yield Request(f"{method} /v2/keys{key}{query}", keys(("READ", key, "")))
        for method in ("PUT", "DELETE"):
            yield Request(f"{method} /v2/keys{key}", keys(("READWRITE", key, "")))
    for directory in DIRECTORIES:
        for method, access in (("GET", "READ"), ("POST", "READWRITE"), ("DELETE", "READWRITE")):
            yield Request(f"{method} /v2/keys{directory}?recursive=true", keys((access, *prefix(directory + "/"))))


REQUESTS = [
    *(request for key, end in RANGES for request in key_requests(key, end)),
    *lease_and_lock_requests(),
    *(request for run in (OWN_RUN, "team-2", "other-1") for request in run_requests(run)),
    *cluster_requests(),
    *route_requests(),
]
