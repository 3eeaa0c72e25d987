"""This build serves the data sets that make_special.py wrote with release 167f408."""

import pathlib
from collections.abc import Callable

import pytest
import real_etcd
from auth_clients import DENIED, Http, basic, error_of
from cluster import Cluster, Node, wait_for_newest_version
from command_line import Cli
from make import archives, unpack
from make_special import FATAL, WITH_USERS
from rally import call
from v3 import V3, encode


def start_on(archive: pathlib.Path, make_cluster: Callable[..., Cluster]) -> Node:
    node = make_cluster(1, start=False).nodes[0]
    unpack(archive, node)
    return node.start().wait_healthy()


@pytest.mark.parametrize("archive", archives(WITH_USERS), ids=lambda path: path.name)
def test_users_and_run_tokens_keep_their_rights(make_cluster: Callable[..., Cluster], archive: pathlib.Path) -> None:
    port = start_on(archive, make_cluster).client_port
    alice = Http(port, basic("alice", "alice-password"))
    assert alice.call("KV/Range", {"key": encode("before")})["kvs"][0]["value"] == encode("kept")
    assert error_of(alice, "KV/Put", {"key": encode("before")}) == DENIED
    tokens = Http(port, basic("root", "root-password")).call("Tokens/List")["tokens"]
    assert [(token["run"], token["user"], token["state"]) for token in tokens] == [("team-1", "alice", "ACTIVE")]

    agent = Http(port, (WITH_USERS / "run-token").read_text().strip())
    get = {"run": "team-1", "operation": "STORE_GET", "keys": [encode("k")]}
    if archive.name == "snapshot.xz":  # A restored cluster signs with a new secret.
        assert error_of(agent, "Store/Call", get) == "etcdserver: invalid auth token"
        return
    assert agent.call("Store/Call", get)["values"] == [encode("v")]
    assert error_of(agent, "Store/Call", {**get, "run": "team-2"}) == DENIED


@pytest.mark.parametrize(
    "name",
    [
        "early-failure-log.tar.xz",
        "early-failure-restarted-log.tar.xz",
        "deep-join-log.tar.xz",
        "deep-join-state.tar.xz",
        "deep-join-snapshot.xz",
    ],
)
def test_data_with_a_fatal_request_opens_and_stays_usable(
    make_cluster: Callable[..., Cluster], tmp_path: pathlib.Path, name: str
) -> None:
    node = start_on(FATAL / name, make_cluster)
    assert V3(node).get("before") == "kept"
    assert V3(node).get("after") == ("kept" if name.startswith("deep-join") else None)
    wait_for_newest_version(node)  # It removes the unknown field, which no client can read.
    assert call(node, "/rendezvous/describe", {"run": "r"})["run"]
    V3(node).put("new", "written")

    cli = Cli(node.cluster.binary, node.client_url)
    cli.ok("snapshot", "save", str(tmp_path / "saved"))
    cli.ok("defrag")  # It flushes the state, so the next start loads the rows.
    node.kill()
    assert V3(node.start().wait_healthy()).get("new") == "written"
    restored = real_etcd.start_from(make_cluster(1, start=False).nodes[0], tmp_path / "saved")
    assert V3(restored).get("new") == "written"
