"""Every RPC and route, for every caller, range and transport, agrees with the model of support/auth_model.py."""

import itertools
import random
import re
import time
from typing import Any

import pytest
from auth_clients import BAD_PASSWORD, BAD_TOKEN, DENIED, NO_USER, Grpc, Http, basic, error_of, gateway_paths, methods
from auth_model import CALLERS, DIRECTORIES, GRANTS, LEASED_KEYS, OWN_RUN, REQUESTS, Caller, Request, run_rights
from cluster import REPOSITORY, Cluster, Node, free_ports, wait_for
from tcpstore import Closed, TcpStoreClient
from v3 import encode

TRANSPORTS = [(Grpc, "token"), (Grpc, "certificate"), (Http, "token"), (Http, "password"), (Http, "certificate")]
STRANGER_ERRORS = {"token": BAD_TOKEN, "password": BAD_PASSWORD, "certificate": DENIED}
NO_DECISION = re.compile("etcdserver: (no leader|request timed out|too many requests)|deadline|another kind")
MAY_WAIT = {"Jobs/Wait", "Rendezvous/Join", "Rendezvous/Watch"}
Cell = tuple[Request, Caller, Any, str]


def is_possible(request: Request, caller: Caller, protocol: Any, proof: str) -> bool:
    if proof != "token" and (caller.run or caller.name == "anonymous"):
        return False
    if caller.user == "root" and request.name in ("Auth/AuthDisable", "DELETE /v2/auth/enable"):
        return False  # It would end the test; test_auth.py covers both.
    return protocol is Http if " " in request.name else protocol is Grpc or request.name in gateway_paths()


class Matrix:
    def __init__(self, cluster: Cluster) -> None:
        self.store_ports = dict(zip(cluster.nodes, free_ports(3), strict=True))
        for node, port in self.store_ports.items():
            urls = f"{node.client_url},http://127.0.0.1:{node.client_port}"
            node.more_arguments = [
                f"--listen-client-urls={urls}",
                f"--listen-tcpstore-urls=team-3=tls://127.0.0.1:{port}",
            ]
        for name in ["stranger", *GRANTS]:
            cluster.certificates.add_client(name)
        self.contexts = {name: cluster.certificates.context(name) for name in ["root", "stranger", *GRANTS]}
        self.tokens = {"anonymous": "", "stranger": "sAAAAAAAAABEAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}

    def add_users(self, node: Node) -> None:
        root = Http(node.client_port).enable_auth()
        for user, grants in GRANTS.items():
            root.add_user(user, *grants)
        self.tokens.update({user: root.log_in(user) for user in ["root", *GRANTS]})

    def connect(self, node: Node, caller: Caller, protocol: Any, proof: str) -> Any:
        if proof == "certificate":
            return protocol(node.client_port, tls=self.contexts[caller.name])
        password = basic(caller.name, f"{caller.name}-password")
        return protocol(node.client_port, password if proof == "password" else self.tokens.get(caller.name))

    def check(self, node: Node, cells: list[Cell]) -> None:
        clients = {way: self.connect(node, *way) for way in {cell[1:] for cell in cells}}
        root, team = (Http(node.client_port, self.tokens[user]) for user in ("root", "team"))
        wrong = []
        for request, caller, protocol, proof in cells:
            client = clients[caller, protocol, proof]
            restore_what_it_needs(root, request)
            if caller.run:  # Another cell may have closed the run, and so ended the last token.
                client.credentials = team.call("Rendezvous/Token", {"run": OWN_RUN})["token"]
            if caller.name == "stranger" and proof == "password":  # Failures of one name would be delayed.
                client.credentials = basic(f"stranger-{random.random()}", "wrong")
            if problem := disagreement(client, request, caller, proof):
                wrong.append(f"{request.name} {request.body} as {caller.name}, {protocol.__name__} {proof}: {problem}")
        assert not wrong, f"{len(wrong)} cells differ on {node}:\n" + "\n".join(sorted(wrong)[:40])
        for caller in CALLERS:
            if caller.name in self.contexts:
                assert self.may_use_store(node, caller) == run_rights("READWRITE", "team-3")(caller), caller

    def may_use_store(self, node: Node, caller: Caller) -> bool:
        try:
            return bool(TcpStoreClient(self.store_ports[node], tls=self.contexts[caller.name]).add("n", 1))
        except (Closed, OSError):
            return False


def restore_what_it_needs(root: Http, request: Request) -> None:
    for lease, key in LEASED_KEYS.items():
        if f": {lease}" in str(request.body) and not root.call("KV/Range", {"key": encode(key)}).get("kvs"):
            error_of(root, "Lease/LeaseGrant", {"ID": lease, "TTL": 3600})
            root.call("KV/Put", {"key": encode(key), "lease": lease})
    if request.name == "Election/Observe":
        for directory in DIRECTORIES:
            root.call("KV/Put", {"key": encode(directory + "/leader")})


def disagreement(client: Any, request: Request, caller: Caller, proof: str) -> str:
    is_allowed = request.rule(caller)
    if " " in request.name:
        answer = client.request(*request.name.split())
        return "" if is_allowed == (answer.status != 401) and answer.status < 429 else repr(answer)
    # A call that waits was not refused.
    client.timeout = "30m" if is_allowed and request.name in MAY_WAIT else ""
    error = error_of(client, request.name, request.body)
    if is_allowed:
        is_undecided = NO_DECISION.search(error) and not client.timeout
        return error if error in (NO_USER, *STRANGER_ERRORS.values()) or is_undecided else ""
    expected = {"anonymous": NO_USER, "stranger": STRANGER_ERRORS[proof]}.get(caller.name, DENIED)
    return "" if error == expected else error or "allowed"


def restarts_from_snapshot(node: Node, other: Node) -> bool:
    """Members cut their logs about every two seconds, and do not show when."""
    node.kill()
    writer, end = Http(other.client_port, tls=other.tls), time.monotonic() + 2
    while time.monotonic() < end:
        writer.call("KV/Put", {"key": encode("filler")})
    node.start().wait_healthy().read("/")
    return "installed a snapshot" in node.log_path.read_text()


def test_the_matrix_has_every_rpc_and_route(make_cluster: Any) -> None:
    metrics = make_cluster(1).nodes[0].get("/metrics").body.decode()
    labels = re.findall(r'grpc_server_started_total\{grpc_method="(\w+)",grpc_service="[\w.]*\.(\w+)"', metrics)
    served = {f"{service}/{method}" for method, service in labels}
    assert served == set(methods()) == {request.name for request in REQUESTS if " " not in request.name}
    only_grpc = {"KV/RangeStream", "Health/Check", "Health/Watch", "ServerReflection/ServerReflectionInfo"}
    assert served - set(gateway_paths()) == only_grpc
    routes = re.findall(r'router\.add\w*\("([^"]*)"', (REPOSITORY / "server/clients/api/services.cc").read_text())
    paths = [request.name.split()[1] for request in REQUESTS if " " in request.name]
    assert len(routes) >= 13
    assert [route for route in routes if not any(f"{path}/".startswith(f"{route}/") for path in paths)] == []


@pytest.mark.parametrize("is_full", [False, pytest.param(True, marks=[pytest.mark.long, pytest.mark.timeout(1800)])])
@pytest.mark.slow
def test_every_cell_agrees_with_the_model(make_cluster: Any, figure: Any, is_full: bool) -> None:
    """The full run has every cell in four situations. The short one has each request once for each caller."""
    combinations = itertools.product(REQUESTS, CALLERS, TRANSPORTS)
    cells = [(request, caller, *way) for request, caller, way in combinations if is_possible(request, caller, *way)]
    random.Random(1).shuffle(cells)
    sample = list({(id(cell[0]), cell[1]): cell for cell in cells}.values())
    parts = [cells if is_full else sample[i::4] for i in range(4)]
    options = "--bcrypt-cost=4", "--snapshot-count=100", "--auth-token-ttl=3600"
    cluster = make_cluster(3, *options, tls=True, start=False)
    matrix = Matrix(cluster)
    leader = cluster.start().leader()
    follower, late = cluster.others(leader)
    late.kill()
    matrix.add_users(leader)
    matrix.check(leader, parts[0])
    matrix.check(follower, parts[1])
    wait_for("a snapshot is installed", lambda: restarts_from_snapshot(late, leader), 60)
    matrix.check(late, parts[2])
    for node in cluster.nodes:
        node.kill()
    matrix.check(cluster.start().nodes[0], parts[3])
    figure(f"{sum(map(len, parts))} cells")
