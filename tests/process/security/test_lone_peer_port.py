"""A member without peer options admits nobody at its peer port until `member add` gives it a peer.

Such a member has the fixed port 2380, so the test runs this file as a program in a network of its own.
"""

import os
import pathlib
import socket
import struct
import subprocess
import sys

import frames
import pytest
from cluster import Cluster, Node
from v3 import V3

DEFAULT_PORT = 2380
PEER_REJECT, PEER_QUERY, PEER_CLUSTER = 3, 7, 8


def answer_to(kind: int, body: bytes) -> int:
    with socket.create_connection(("127.0.0.1", DEFAULT_PORT), 20) as connection:
        connection.sendall(frames.peer_frame(kind, b"RLYP\1\0" + body))
        return connection.recv(12, socket.MSG_WAITALL)[8]


def answer_to_hello(node: Node) -> int:
    header = V3(node).post("/maintenance/status")["header"]
    ids = struct.pack("<4Q", int(header["cluster_id"]), 7, int(header["member_id"]), 7)
    return answer_to(frames.PEER_HELLO, b"\0\0" + ids)


def grow_a_lone_member(cluster: Cluster) -> None:
    (lone,) = cluster.nodes
    lone.peer_url = f"http://localhost:{DEFAULT_PORT}"
    options = [f"--name={lone.name}", f"--data-dir={lone.data_dir}", f"--listen-client-urls={lone.client_url}"]
    lone.start([cluster.binary, *options]).wait_healthy()
    V3(lone).put("key", "value")
    assert answer_to_hello(lone) == PEER_REJECT
    assert answer_to(PEER_QUERY, b"") == PEER_CLUSTER, "commands such as `recover` ask there"

    added = cluster.prepare_node()
    member = V3(lone).post("/cluster/member/add", {"peerURLs": [added.peer_url]})["member"]
    assert V3(added.start().wait_healthy()).get("key") == "value"

    added.process.may_end = True
    V3(lone).post("/cluster/member/remove", {"ID": member["ID"]})
    added.wait_ended_by_itself(30)
    assert answer_to_hello(lone.wait_healthy()) == PEER_REJECT


def test_a_lone_member_admits_peers_only_while_its_cluster_has_some(binary: str, tmp_path: pathlib.Path) -> None:
    in_own_network = ["unshare", "-rn", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if subprocess.run([*in_own_network, "true"], check=False).returncode:
        pytest.skip("this user can't make a network namespace")
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    subprocess.run([*in_own_network, sys.executable, __file__, binary, tmp_path], env=environment, check=True)


if __name__ == "__main__":
    own = Cluster(1, binary=sys.argv[1], directory=sys.argv[2], keep=True)
    try:
        grow_a_lone_member(own)
    finally:
        own.stop()
