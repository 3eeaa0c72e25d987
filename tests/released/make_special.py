#!/usr/bin/python3
"""Writes the data sets of tests/released/version-5 that content.py can't hold, with the binary of release 167f408:

tests/released/make_special.py BINARY

with-users/  authentication is on, and a run has a token
fatal/       requests that this release accepted and did not survive

The files have the forms that make.py describes.
"""

import argparse
import contextlib
import lzma
import pathlib
import signal
import sys

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parent / "support")]
import content
from auth_clients import Http, basic
from cluster import UNKNOWN_OUTCOME, Cluster, Node, wait_for
from command_line import Cli
from grpc_client import GrpcConnection, field
from make import pack
from rally import RallyError, call
from upgrade import cluster_version
from v3 import V3, encode

WITH_USERS = HERE / "version-5" / "with-users"
FATAL = HERE / "version-5" / "fatal"
ROOT = "root:root-password"


def prepare(cluster: Cluster) -> Node:
    node = cluster.leader()
    wait_for("cluster version 5", lambda: cluster_version(node) == 5, 30)
    V3(node).put("before", "kept")
    return node


def write_all_forms(node: Node, prefix: str, **variables: str) -> None:
    """The member is not started again, because it may be unable to load its state."""
    cli, saved = Cli(node.cluster.binary, node.client_url, **variables), node.cluster.base / "saved"
    cli.ok("snapshot", "save", str(saved))
    pathlib.Path(prefix + "snapshot.xz").write_bytes(lzma.compress(saved.read_bytes(), preset=9))
    node.pause()
    pack(node.data_dir, pathlib.Path(prefix + "log.tar.xz"))
    node.resume()
    cli.ok("defrag")  # It flushes the state.
    node.kill()
    pack(node.data_dir, pathlib.Path(prefix + "state.tar.xz"))


def write_users(node: Node) -> None:
    content.meet(node, "team-1", "a", {"min_nodes": 1})
    root = Http(node.client_port)
    root.add_user("alice", ("READWRITE", "/rallypoint/jobs/team-", "/rallypoint/jobs/team."), ("READ", "before", ""))
    root.enable_auth()
    alice = Http(node.client_port, basic("alice", "alice-password"))
    token = alice.call("Rendezvous/Token", {"run": "team-1"})["token"]
    store = {"run": "team-1", "operation": "STORE_SET", "keys": [encode("k")], "values": [encode("v")]}
    Http(node.client_port, token).call("Store/Call", store)
    (WITH_USERS / "run-token").write_text(token + "\n")
    write_all_forms(node, f"{WITH_USERS}/", ETCDCTL_USER=ROOT)


def write_deep_join(node: Node) -> None:
    """An unknown field of the node is nested as deeply as a request allows. The round's row adds a level."""
    agent = field(1, "a") + b"\x11" + (1).to_bytes(8, "little") + field(4, 1) + b"\x7b" * 99 + b"\x7c" * 99
    with contextlib.closing(GrpcConnection(node.client_port)) as connection:
        connection.unary("/rallypoint.v1.Rendezvous/Join", field(1, "r") + field(2, agent))
    V3(node).put("after", "kept")
    write_all_forms(node, f"{FATAL}/deep-join-")


def wait_for_crash(node: Node) -> None:
    assert node.wait_ended_by_itself(30) == -signal.SIGSEGV
    node.process.signals_sent.add(signal.SIGSEGV)  # The cluster would report any other signal as a failure.


def write_early_failure(node: Node) -> None:
    """A node fails before the first round. Restarts leave notes of the crashes in the directory."""
    join = {"run": "r", "node": {"name": "a", "incarnation": 1, "local_world_size": 1}}
    with contextlib.suppress(RallyError):  # The call is held until its deadline.
        call(node, "/rendezvous/join", {**join, "config": {**content.PATIENT, "min_nodes": 2}}, deadline=1)
    with contextlib.suppress(RallyError, *UNKNOWN_OUTCOME):
        call(node, "/rendezvous/fail", {"run": "r", "node": "a", "failure": {"has_exception": True}})
    wait_for_crash(node)
    pack(node.data_dir, FATAL / "early-failure-log.tar.xz")
    for _ in range(3):
        wait_for_crash(node.start())
    pack(node.data_dir, FATAL / "early-failure-restarted-log.tar.xz")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary")
    binary = parser.parse_args().binary
    for folder in (WITH_USERS, FATAL):
        folder.mkdir(parents=True, exist_ok=True)
    for write in (write_users, write_deep_join, write_early_failure):
        with Cluster(1, binary=binary) as cluster:
            write(prepare(cluster))


if __name__ == "__main__":
    main()
