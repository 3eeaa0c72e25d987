"""--keep-store-keys: the member that receives a write makes its keys last, as in release 0.1.0."""

from collections.abc import Callable

from cluster import Cluster, free_ports, wait_for, wait_for_newest_version
from rally import call, decode, encode, store
from tcpstore import TcpStoreClient
from v3 import post_json


def test_keys_that_such_a_member_receives_outlive_clients_and_launches(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(3, start=False)
    keeping, plain = cluster.nodes[:2]
    port = free_ports(1)[0]
    keeping.more_arguments = ["--keep-store-keys", "--listen-tcpstore-urls", f"job=tcp://127.0.0.1:{port}"]
    for node in cluster.nodes:
        node.start()
    cluster.leader()
    wait_for_newest_version(keeping)

    def keys() -> list[bytes]:
        return [decode(key) for key in store(plain, "LIST").get("values", [])]

    client = TcpStoreClient(port)
    assert client.add("of a port", 1) == 1
    store(plain, "SET", ["ends with the client"], ["v"])
    client.close()
    wait_for("the last client to be gone", lambda: keys() == [b"of a port"], 30)

    # A retry may go to a member without the option, and is still the same write.
    add = {"run": "job", "operation": "STORE_ADD", "keys": [encode("of a call")], "amount": 1}
    for node in (keeping, plain):
        headers = {"Rallypoint-Idempotency-Key": "once"}
        answer = post_json(node.client_port, "/rallypoint/v1/store/call", add, headers, 20, RuntimeError)
        assert answer["number"] == "1"

    store(plain, "SET", ["result"], ["v"])
    call(plain, "/rendezvous/join", {"run": "job", "node": {"name": "a", "incarnation": 1, "local_world_size": 1}})
    call(plain, "/rendezvous/leave", {"run": "job", "node": "a", "finished": True})
    assert keys() == [b"of a call", b"of a port", b"result"]
    call(plain, "/rendezvous/reopen", {"run": "job"})
    assert keys() == [b"of a call", b"of a port"]
