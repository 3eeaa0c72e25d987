"""`rallypoint store list`, and who sees which store."""

import json
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster
from logins import RALLY, Login, enable_authentication
from rally import call, encode, store


def store_list(cluster: Cluster, *arguments: str) -> str:
    endpoint = f"--endpoints=127.0.0.1:{cluster.nodes[0].client_port}"
    return subprocess.check_output([cluster.binary, "store", "list", endpoint, *arguments], text=True, timeout=60)


def test_the_list_shows_all_stores_with_size_and_age(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(1)
    node = cluster.nodes[0]
    assert store_list(cluster) == "no stores\n"
    call(node, "/jobs/submit", {"job": "job"})
    store(node, "SET", ["key"], ["v" * 1997])
    head, row = (line.split() for line in store_list(cluster).splitlines())
    assert head == ["RUN", "ATTEMPT", "KEYS", "QUEUED", "KEPT", "SIZE", "AGE", "JOB"]
    assert row[:7] == ["job", "0", "1", "0", "0", "2.0", "kB"] and float(row[7]) >= 0 and row[-1] == "queued"

    runs = [f"run-{number:04}" for number in range(1001)]  # more than a page
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda run: store(node, "SET", ["k"], ["v"], run=run), runs))
    call(node, "/jobs/move", {"job": "job", "to": "JOB_CANCELLED"})
    assert [one["run"] for one in json.loads(store_list(cluster, "-w", "json"))["stores"]] == ["job", *runs]


def test_a_user_sees_only_the_stores_that_it_may_read(make_cluster: Callable[..., Cluster]) -> None:
    node = make_cluster(1, "--bcrypt-cost", "4").nodes[0]
    enable_authentication(node)
    root, ann = Login(node, "root"), Login(node, "ann")
    for run in ("0", "a-1", "b"):
        root.post(RALLY + "/store/call", run=run, operation="STORE_ADD", keys=[encode("k")], amount=1)
    listed = ann.post(RALLY + "/store/list", limit=1)
    assert [one["run"] for one in listed["stores"]] == ["a-1"] and not listed.get("more")
    assert len(root.post(RALLY + "/store/list")["stores"]) == 3
