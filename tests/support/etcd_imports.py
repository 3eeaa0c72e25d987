"""Lets a real etcd fill a member's data directory, and checks how the member starts on it."""

import shutil
import subprocess

import real_etcd
from cluster import MakeCluster, Node
from v3 import V3

OPTION = "--import-etcd-data"
QUICK = ("--heartbeat-interval=20", "--election-timeout=200")


def start_etcd(node: Node, *more: str, server: str = real_etcd.SERVER) -> Node:
    words = [word for word in node.arguments()[1:] if word not in ("--enable-v2", OPTION)]
    node.start([server, *words, *QUICK, *more]).process.may_end = True
    return node


def with_etcds_data(make_cluster: MakeCluster) -> Node:
    node = make_cluster(1, OPTION, start=False).nodes[0]
    V3(start_etcd(node).wait_healthy(60)).put("k", "etcd")
    node.terminate(60)
    return node


def check_config(node: Node) -> tuple[int, str]:
    done = subprocess.run([*node.arguments(), "--check-config"], check=False, capture_output=True, text=True)
    return done.returncode, done.stdout


def check_refused(node: Node, text: str) -> None:
    code, said = check_config(node)
    assert code == 1 and text in said, said
    assert node.start().wait_ended_by_itself(30) == 1 and text in node.log_tail(1), node.log_tail()


def remove_ours(node: Node, *kept: str) -> None:
    node.kill()
    for path in node.data_dir.iterdir():
        if path.name not in ("member", "etcd-member", *kept):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
