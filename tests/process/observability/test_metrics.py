"""What etcd's own dashboards and alerts (its "mixin") read must be there, under the same labels, and tell the truth. All but
the last test pass on etcd, too: RALLYPOINT_BINARY=/usr/bin/etcd."""

import pytest
from cluster import wait_for
from metrics_page import series, value
from v3 import V3, V3Error

# series -> the labels that the mixin's expressions name
MIXIN = {
    "etcd_server_has_leader": set(),
    "etcd_server_leader_changes_seen_total": set(),
    "etcd_server_proposals_failed_total": set(),
    "etcd_server_proposals_pending": set(),
    "etcd_server_proposals_committed_total": set(),
    "etcd_server_proposals_applied_total": set(),
    "etcd_server_quota_backend_bytes": set(),
    "etcd_mvcc_db_total_size_in_bytes": set(),
    "etcd_mvcc_db_total_size_in_use_in_bytes": set(),
    "etcd_disk_wal_fsync_duration_seconds_bucket": {"le"},
    "etcd_disk_backend_commit_duration_seconds_bucket": {"le"},
    "etcd_network_peer_round_trip_time_seconds_bucket": {"To", "le"},
    "etcd_network_peer_sent_bytes_total": {"To"},
    "etcd_network_peer_received_bytes_total": {"From"},
    "etcd_network_client_grpc_received_bytes_total": set(),
    "etcd_network_client_grpc_sent_bytes_total": set(),
    "grpc_server_started_total": {"grpc_method", "grpc_service", "grpc_type"},
    "grpc_server_handled_total": {"grpc_code", "grpc_method", "grpc_service", "grpc_type"},
    "process_resident_memory_bytes": set(),
}


def test_etcds_dashboards_and_alerts_find_what_they_read(cluster):
    V3(cluster.leader()).put("a", "1")
    found = wait_for("a round trip", lambda: (s := series(cluster.leader())).get("etcd_network_peer_round_trip_time_seconds_bucket") and s, 40)
    for name, labels in MIXIN.items():
        assert name in found, f"{name} is missing"
        assert all(set(own) == labels for own, _ in found[name]), f"{name}: {found[name][0][0]}"
    for name in [name for name in MIXIN if name.endswith("_bucket")]:
        for peer in {own.get("To") for own, _ in found[name]}:
            counts = [number for own, number in found[name] if own.get("To") == peer]
            assert counts == sorted(counts), f"{name} is cumulative"
            total = next(number for own, number in found[name.removesuffix("_bucket") + "_count"] if own.get("To") == peer)
            assert counts[-1] == total


def test_what_was_done_is_counted_once(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    node = V3(leader)
    before = {name: value(follower, name) for name in ("etcd_mvcc_put_total", "etcd_mvcc_delete_total")}
    calls = value(leader, "grpc_server_handled_total", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_code="OK")
    for number in range(10):
        node.put(f"key{number}", "x" * 1000)
    node.delete("key0")
    assert node.compare_and_set("key1", "x" * 1000, "y")
    lease = node.grant(600)
    node.keep_alive(lease)
    assert value(leader, "grpc_server_handled_total", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_code="OK") == calls + 10
    assert value(leader, "etcd_debugging_mvcc_keys_total") == 9
    assert value(leader, "etcd_debugging_lease_granted_total") == 1
    wait_for("a follower's counts", lambda: value(follower, "etcd_mvcc_put_total") == before["etcd_mvcc_put_total"] + 11, 5)
    assert value(follower, "etcd_mvcc_delete_total") == before["etcd_mvcc_delete_total"] + 1


def test_a_write_is_counted_before_its_answer(cluster):
    for member in (cluster.leader(), cluster.followers()[0]):
        node = V3(member)
        node.put("key", "first")
        puts = value(member, "etcd_mvcc_put_total")
        for number in range(1, 11):
            node.put("key", str(number))
            assert value(member, "etcd_mvcc_put_total") == puts + number


def test_a_member_that_is_down_is_seen_in_the_others_figures(cluster):
    leader = cluster.leader()
    gone = cluster.followers()[0]
    gone.kill()
    wait_for("failures", lambda: value(leader, "etcd_network_peer_sent_failures_total") > 0, 20)
    before = value(leader, "etcd_network_peer_sent_failures_total")
    wait_for("more of them", lambda: value(leader, "etcd_network_peer_sent_failures_total") > before, 20)
    assert value(leader, "etcd_network_disconnected_peers_total") >= 1


def test_the_templates_of_zabbix_and_datadog_get_true_counts(make_cluster):
    node = make_cluster(1).nodes[0]
    for number in range(5):
        V3(node).put("k", str(number))
    V3(node).compact(V3(node).revision())
    wait_for("the deleted versions", lambda: value(node, "etcd_debugging_mvcc_db_compaction_keys_total") == 4, 20)
    wait_for("its time", lambda: value(node, "etcd_debugging_mvcc_db_compaction_last") > 1e9, 20)
    assert series(node)["etcd_debugging_mvcc_pending_events_total"] == [({}, 0)]
    gets = value(node, "etcd_http_received_total", method="GET")
    assert (node.put("/a", "1").status, node.get("/v2/keys/absent").status) == (201, 404)
    assert value(node, "etcd_http_received_total", method="GET") == gets + 1
    assert value(node, "etcd_http_received_total", method="PUT") == 1
    assert value(node, "etcd_http_failed_total") == value(node, "etcd_http_failed_total", method="GET", code="404") == 1


@pytest.mark.parametrize(
    ("variables", "version"),
    [({}, "3.7.1"), ({"RALLYPOINT_COMPAT": "0.4"}, "3.5.33"), ({"RALLYPOINT_COMPAT": "0.3", "RALLYPOINT_ETCD_VERSION": "3.6.2"}, "3.6.2")],
)
def test_one_release_of_etcd_is_reported_everywhere(make_cluster, own, variables, version):
    if not own:
        pytest.skip("about Rallypoint's options")
    cluster = make_cluster(1, start=False)
    cluster.environment.update(variables)
    node, minor = cluster.start().nodes[0], version.rpartition(".")[0]
    page, status = node.get("/version").json, V3(node).status()
    assert (page["etcdserver"], page["etcdcluster"], page["storage"]) == (version, minor + ".0", "3.5.0")
    assert (status["version"], status["storageVersion"]) == (version, "3.5.0")
    assert value(node, "etcd_server_version", server_version=version) == value(node, "etcd_cluster_version", cluster_version=minor) == 1


def test_how_long_calls_take_is_told_when_asked_for(make_cluster):
    cluster = make_cluster(1, "--metrics=extensive")
    V3(cluster.leader()).put("a", "1")
    took = wait_for("the call", lambda: value(cluster.leader(), "grpc_server_handling_seconds_count", grpc_method="Put"), 5)
    assert took == 1
    assert 0 < value(cluster.leader(), "grpc_server_handling_seconds_sum", grpc_method="Put") < 5


def test_a_probe_names_its_checks(cluster, own):
    """As Kubernetes asks; etcd has these from 3.5.11 on."""
    if not own:
        return
    leader, others = cluster.leader(), cluster.followers()
    assert leader.get("/readyz").body == b"ok\n"
    assert b"[+]linearizable_read ok\n" in leader.get("/readyz?verbose").body
    for node in others:
        node.kill()
    wait_for("the loss", lambda: leader.get("/readyz").status == 503, 10)
    assert b"[-]linearizable_read failed: " in leader.get("/readyz").body
    assert b"serializable_read" not in leader.get("/readyz/linearizable_read").body
    assert [leader.get(path).status for path in ("/livez", "/readyz/serializable_read", "/readyz?exclude=linearizable_read", "/health?serializable=true",
                                                 "/health", "/readyz/nothing")] == [200, 200, 200, 200, 503, 404]


def test_durations_have_etcds_labels(make_cluster):
    cluster = make_cluster(2)
    leader, follower = cluster.leader(), cluster.followers()[0]
    client = V3(leader)
    for number in range(3):
        client.put(f"key{number}", "x" * 200_000)
    leader.put("/v2", "x")
    client.range("none")
    client.range("key", "kez")  # It is too large to be answered at once.
    client.post("/kv/txn", {"success": [{"request_range": {"key": "aw=="}}]})
    for refused in (lambda: client.put("k", "v", lease=7), lambda: client.range("k", revision=99)):
        with pytest.raises(V3Error):
            refused()
    client.post("/maintenance/defragment")
    V3(follower).hash_kv(0)
    follower.read("/v2")

    def counts(node, name, *labels):
        return {" ".join(own[label] for label in labels): number for own, number in series(node)[f"etcd_server_{name}_duration_seconds_count"]}

    assert counts(leader, "request", "type", "success") == {"Put true": 3, "Put false": 1, "Range true": 2, "Range false": 1, "ReadonlyTxn true": 1}
    assert counts(leader, "range", "success") == {"true": 2, "false": 1}
    for node in cluster.nodes:
        assert counts(node, "apply", "version", "op", "success") == {"v3 Put true": 3, "v3 Put false": 1, "v2 PUT true": 1}
    assert [value(leader, f"etcd_disk_{name}") for name in ("defrag_inflight", "backend_defrag_duration_seconds_count")] == [0, 1]
    assert value(follower, "etcd_mvcc_hash_rev_duration_seconds_count") == 1
    assert value(leader, "etcd_network_known_peers") == 2
    assert value(leader, "etcd_cluster_version", cluster_version="3.7") == 1
    assert leader.get("/version").json["storage"] == client.status()["storageVersion"]
