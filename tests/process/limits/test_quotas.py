"""`rallypoint quota`, and how quotas reach all members, backups, the metrics and the doctor."""

import json
from pathlib import Path

import pytest
from auth_clients import Http, basic, error_of
from cluster import MakeCluster, Node, wait_for, wait_for_newest_version
from command_line import Cli
from rally import encode


def cli_of(node: Node, **variables: str) -> Cli:
    endpoint = f"127.0.0.1:{node.client_port}"
    return Cli(node.cluster.binary, endpoint, ETCDCTL_COMMAND_TIMEOUT="30s", ETCDCTL_DIAL_TIMEOUT="30s", **variables)


def put_error(client: Http, key: str, size: int = 1) -> str:
    return error_of(client, "KV/Put", {"key": encode(key), "value": encode("x" * size)})


def test_quotas_are_set_listed_and_removed(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    cli = cli_of(node)
    cli.ok("put", "/a/x", "1")
    cli.ok("quota", "set", "/a/", "--bytes", "1.5 MB", "--keys=1")
    code, _, error = cli("put", "/a/y", "1")
    assert code == 1 and "the quota of the prefix '/a/' is exceeded: 1 of 1 keys" in error and "alarm" not in error
    rows = [line.split() for line in cli.ok("quota", "list").splitlines()]
    assert ["/a/", "keys", "1", "1", "100%"] in rows and rows[1][4:6] == ["1.5", "MB"]
    assert ["(cluster)", "stores", "0", "20000", "0%"] in rows
    refused = node.put("/a/v2", "1")
    assert refused.status == 403 and refused.json["errorCode"] == 120 and "'/a/'" in refused.json["cause"]
    wait_for("the warning", lambda: "The quota of '/a/' is at its limit for keys: 1 of 1" in cli("doctor")[1], 60)

    [quota] = json.loads(cli.ok("quota", "set", "/a/", "--keys", "none", "-w", "json"))["quotas"]
    assert [use.get("limit") for use in quota["uses"]] == ["1500000", None, None, None]
    cli.ok("put", "/a/y", "1")
    for wrong in (["/a/"], ["--keys=1"], ["/a/", "--bytes=1,5GB"], ["/a/", "--jobs=-3"]):
        assert cli("quota", "set", *wrong)[0] == 128, wrong
    cli.ok("quota", "remove", "/a/")
    assert "there is no quota for the prefix '/a/'" in cli("quota", "remove", "/a/")[2]


def test_a_quota_that_misses_its_purpose_gets_a_warning(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    cli = cli_of(node)
    for prefix, limit, warning in (
        ("a-", "--jobs=1", "no effect"),
        ("/a/", "--stores=1", "no effect"),
        ("/a/*", "--keys=1", "no pattern"),
        ("", "--bytes=1GB", "all teams"),
        ("/a/", "--stores=none", ""),
        ("/", "--jobs=1", ""),
        ("/rallypoint/jobs/a-", "--jobs=1", ""),
    ):
        code, _, error = cli("quota", "set", prefix, limit)
        assert code == 0 and warning in error and bool(error) == bool(warning), (prefix, limit, error)


def test_a_health_report_needs_room_for_its_job_and_its_node(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    client = Http(node.client_port)

    def report(run: str, name: str) -> str:
        request = {"run": run, "node": name, "reason": "bad", "valid_ms": 3_600_000, "create_for_job_key": ""}
        return error_of(client, "Rendezvous/Health", request)

    client.call("Quotas/Set", {"prefix": "/rallypoint/jobs/a-", "jobs": 1})
    assert report("a-1", "n") == ""
    assert "1 of 1 jobs" in report("a-2", "n")
    assert report("b-1", "n") == ""
    [quota] = client.call("Quotas/List")["quotas"]
    client.call("Quotas/Set", {"prefix": quota["prefix"], "bytes": quota["uses"][0]["used"]})
    assert "bytes are used" in report("a-1", "new")
    assert report("a-1", "n") == ""


@pytest.mark.slow
def test_the_lighthouses_of_a_team_leave_room_for_others(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    client = Http(node.client_port)
    client.call("Quotas/Set", {"prefix": "/rallypoint/jobs/a-", "jobs": 5})
    # A QuorumMember with the replica id "r" and an address of 60,000 bytes.
    member = encode(b"\x0a\x01r\x12\xe0\xd4\x03" + b"a" * 60_000)
    settings = {"min_replicas": 1, "heartbeat_timeout_ms": 3_600_000}

    def quorum(job: str) -> str:
        return error_of(client, "Lighthouse/Quorum", {"job": job, "settings": settings, "member": member})

    refusal = next(filter(None, (quorum(f"a-{number}") for number in range(2000))))
    assert "'/rallypoint/jobs/a-' have reached their limit of 33 MB" in refusal
    assert quorum("a-0") == "" and quorum("b-0") == ""


def test_users_see_only_their_own_quotas(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, "--bcrypt-cost=4").nodes[0]
    wait_for_newest_version(node)
    root = Http(node.client_port).enable_auth()
    root.add_user("ann", ("READWRITE", "/a/b/", "/a/b0"))
    root.add_user("metrics", ("READ", "/rallypoint/jobs/", "/rallypoint/jobs0"))
    for prefix in ("/a/", '/a/b/"c', "/secret/"):
        root.call("Quotas/Set", {"prefix": prefix, "keys": 7})
    ann, metrics = (Http(node.client_port, basic(user, f"{user}-password")) for user in ("ann", "metrics"))
    assert "Only root changes quotas" in cli_of(node)("--user=ann:ann-password", "quota", "remove", "/a/")[2]
    assert "new-root-password" in cli_of(node)("--user=root:wrong", "quota", "list")[2]
    listed = ann.call("Quotas/List")
    assert [quota["prefix"] for quota in listed["quotas"]] == ["/a/", '/a/b/"c'] and "cluster" not in listed
    line = b'rallypoint_quota_limit{prefix="/secret/",resource="keys"} 7\n'
    wait_for("the metric", lambda: line in metrics.request("GET", "/metrics").body, 60)
    assert b'rallypoint_capacity_limit{resource="stores"} 20000\n' in metrics.request("GET", "/metrics").body
    assert b'rallypoint_capacity_limit{resource="run_tokens"} 20000\n' in metrics.request("GET", "/metrics").body
    page = ann.request("GET", "/metrics").body
    assert b'rallypoint_quota_used{prefix="/a/b/\\"c",resource="keys"} 0\n' in page
    assert b"/secret/" not in page


def test_a_restored_backup_has_the_quotas_and_their_use(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    cli = cli_of(node)
    cli.ok("quota", "set", "/a/", "--bytes=2500")
    assert [bool(put_error(Http(node.client_port), "/a/x", 1000)) for _ in range(3)] == [False, False, True]
    before = Http(node.client_port).call("Quotas/List")["quotas"]
    cli.ok("snapshot", "save", str(tmp_path / "backup"))
    restored = make_cluster(1, start=False).nodes[0]
    cli.ok(
        *("snapshot", "restore", str(tmp_path / "backup"), f"--name={restored.name}"),
        *(f"--data-dir={restored.data_dir}", f"--initial-advertise-peer-urls={restored.peer_url}"),
    )
    restored.start().wait_healthy()
    assert Http(restored.client_port).call("Quotas/List")["quotas"] == before
    assert "'/a/' is exceeded" in put_error(Http(restored.client_port), "/a/x", 1000)


def test_v2_keys_and_job_parameters_meet_the_limit_of_the_member(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, "--quota-backend-bytes=200000").nodes[0]
    wait_for_newest_version(node)
    assert [node.put(f"/{number}", "x" * 90_000).status for number in range(3)] == [201, 201, 403]
    client = Http(node.client_port)
    client.call("Jobs/Submit", {"job": "a"})
    value = encode("x" * 90_000)
    errors = [error_of(client, "Jobs/SetParam", {"job": "a", "name": name, "value": value}) for name in "pqr"]
    assert errors[:2] == ["", ""] and "--quota-backend-bytes" in errors[2]
    assert put_error(client, "k", 90_000) == ""
