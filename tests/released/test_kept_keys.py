"""Release 0.1.0 stored the keys of attempt 0 until they were cleared. Those keys still stay."""

from collections.abc import Callable

import pytest
from cluster import Cluster, free_ports, wait_for
from make import HERE, unpack
from rally import RallyError, call, decode, store
from tcpstore import TcpStoreClient
from v3 import V3


@pytest.mark.parametrize("archive", ["log.tar.xz", "state.tar.xz", "snapshot.xz"])
def test_keys_of_the_release_outlive_their_job_and_the_last_client(
    make_cluster: Callable[..., Cluster], archive: str
) -> None:
    cluster = make_cluster(1, start=False)
    node, port = cluster.nodes[0], free_ports(1)[0]
    node.more_arguments = ["--listen-tcpstore-urls", f"train=tcp://127.0.0.1:{port}"]
    unpack(HERE / "0.1.0" / archive, node)
    node.start()
    cluster.leader()
    V3(node).post("/maintenance/alarm", {"action": "DEACTIVATE"})

    def keys() -> list[bytes]:
        return [decode(key) for key in store(node, "LIST", run="train").get("values", [])]

    def has_newest_version() -> bool:
        try:
            return bool(call(node, "/store/call", {"run": "train", "operation": "STORE_COUNT", "keep": True}))
        except RallyError:
            return False

    wait_for("the version to be raised", has_newest_version, 30)
    call(node, "/jobs/move", {"job": "train", "to": "JOB_CANCELLED"})
    client = TcpStoreClient(port)
    assert client.add("new", 1) == 1 and client.add("counter", 1) == 42
    client.close()
    wait_for("the new key to end with its client", lambda: b"new" not in keys(), 30)
    assert keys() == [b"barrier", b"counter", b"k1", b"k2"]
    assert store(node, "QUEUE_LENGTH", ["queue"], run="train")["number"] == "1"
    store(node, "CLEAR", run="train")
    assert keys() == []
