"""A member sends reasons beside its texts. The texts here are read by released clients, and must not change."""

from typing import Any

from auth_clients import Grpc, Http, gateway_paths
from cluster import MakeCluster, Node, wait_for, wait_for_newest_version
from disasters import cli_of, restore, save, wait_for_status, wipe
from rally import encode


def refusal(node: Node, name: str, body: Any) -> tuple[str | None, str]:
    answer = Http(node.client_port).request("POST", gateway_paths()[name], body)
    assert set(answer.json) == {"error", "message", "code", "details"}, "etcd's clients may refuse other fields"
    return answer.headers.get("rallypoint-reason"), answer.json["message"]


def test_errors_have_reasons_and_a_key_does_not_change_the_advice(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    cli = cli_of(node)
    prefix = "/certificates/lease not found/"
    cli.ok("quota", "set", prefix, "--keys=1")
    cli.ok("put", prefix + "a", "1")
    reason, text = refusal(node, "KV/Put", {"key": encode(prefix + "b")})
    assert reason == "PREFIX_QUOTA" and text.startswith(f"rallypoint: the quota of the prefix '{prefix}'")
    assert cli("put", prefix + "b", "1")[2] == f"Error: {text}\n"
    assert refusal(node, "KV/Put", {}) == (None, "etcdserver: key is not provided")
    assert "rallypoint lease list" in cli("put", "k", "1", "--lease=5")[2]
    errors = cli("put", "k", stdin="x" * 3_000_000)[2]
    assert "grpc: received message larger than max (" in errors and "--max-request-bytes" in errors

    cli.ok("downgrade", "enable", "5.0")
    wait_for("the downgrade", lambda: b"rallypoint_cluster_version 5" in node.get("/metrics").body, 30)
    reason, text = refusal(node, "Drains/Set", {"nodes": ["a"]})
    assert reason == "CLUSTER_VERSION_TOO_LOW" and text.startswith("/rallypoint.")
    assert text.endswith(" needs cluster version 6.0, and this cluster has 5.0; upgrade all members")


def test_a_refused_watch_has_the_sentence_of_etcd(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    root = Http(node.client_port).enable_auth()
    root.add_user("ann")
    watch = {"create_request": {"key": encode("k")}}
    for token, text in (
        (root.log_in("ann"), "rpc error: code = PermissionDenied desc = etcdserver: permission denied"),
        ("", "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"),
    ):
        assert Grpc(node.client_port, token).call("Watch/Watch", watch)["cancel_reason"] == text


def test_a_waiting_member_reports_its_state(make_cluster: MakeCluster) -> None:
    nodes = make_cluster(3).nodes
    restored, empty, _ = nodes
    assert "WITH HISTORY" in cli_of(restored).ok("status")
    assert "WITH HISTORY" not in cli_of(restored).ok("status", "--compat=0.2")
    backup = save(restored, "1")
    wipe(*nodes)
    restore(restored, backup)
    for node, state, role in ((empty, "WAITING_EMPTY", "no data"), (restored, "WAITING_RESTORED", "keeps data")):
        assert role in wait_for_status(node.start(), "the first start waits until")
        client = Grpc(node.client_port)
        condition = client.call("Maintenance/Status", {"with_condition": True})["condition"]
        condition.pop("disk_bytes", None)  # A member with restored data has a size.
        assert condition == {"state": state, "reasons": ["NO_LEADER", "AWAITS_FOUNDERS"]}
        assert "condition" not in client.call("Maintenance/Status")
        assert "condition" not in cli_of(node)("status", "-w", "json")[1]
    assert refusal(restored, "KV/Range", {"key": encode("k"), "serializable": True}) == (
        "NO_CLUSTER_DATA",
        "rallypoint: this member has not received the cluster's data yet; ask another member",
    )
