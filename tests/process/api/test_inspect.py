"""The service Inspect and its commands, on real members. The key lists are compared with a model."""

import base64
import json
import random
import re
from collections.abc import Iterator
from typing import Any

import pytest
from auth_clients import Grpc, Http, basic, error_of
from cluster import NEWEST_VERSION, MakeCluster, Node, request, wait_for
from command_line import Cli

Json = dict[str, Any]


def b64(key: bytes | str) -> str:
    return base64.b64encode(key.encode() if isinstance(key, str) else key).decode()


def raw(row: Json, field: str = "key") -> bytes:
    return base64.b64decode(row.get(field, ""))


def number(row: Json, field: str) -> int:
    return int(row.get(field, 0))


def pages(client: Http, name: str, body: Json) -> Iterator[Json]:
    page = {"next": ""}
    while "next" in page:
        page = client.call(f"Inspect/{name}", {**body, "from": page["next"]})
        assert len(json.dumps(page, separators=(",", ":"))) <= 100_000
        assert number(page["now"], "unix_us") > 1.6e15 and number(page["now"], "cluster_us") > 0
        yield page


def rows(client: Http, name: str, field: str, **body: Any) -> list[Json]:
    return [row for page in pages(client, name, body) for row in page.get(field, [])]


def start(make_cluster: MakeCluster, size: int = 1, *options: str) -> list[Node]:
    cluster = make_cluster(size, "--bcrypt-cost=4", *options)
    for node in cluster.nodes:
        wait_for_version(node, str(NEWEST_VERSION))
    return list(cluster.nodes)


def wait_for_version(node: Node, version: str) -> None:
    def has_it() -> bool:
        client = Http(node.client_port)
        examined = {} if error_of(client, "Doctor/Examine") else client.call("Doctor/Examine")
        return {str(member.get("report", {}).get("cluster_version")) for member in examined.get("members", [])} == {
            version
        }

    wait_for(f"cluster version {version}", has_it, 60)


def lock(client: Http, name: str, lease: int) -> None:
    """Enters the queue, as etcd's recipe does."""
    client.call("Lease/LeaseGrant", {"ID": lease, "TTL": 600})
    client.call("KV/Put", {"key": b64(f"{name}/{lease:x}"), "lease": lease})


def children_of(keys: list[bytes], prefix: bytes) -> dict[bytes, int]:
    found: dict[bytes, int] = {}
    for key in keys:
        if key.startswith(prefix):
            name, slash, _ = key[len(prefix) :].partition(b"/")
            found[prefix + name + slash] = found.get(prefix + name + slash, 0) + 1
    return found


@pytest.mark.parametrize("v2", [False, True])
def test_children_search_and_space_agree_with_a_model_for_root_and_a_user(make_cluster: MakeCluster, v2: bool) -> None:
    [node] = start(make_cluster)
    root, chance = Http(node.client_port), random.Random(7)
    parts = [b"a", b"a-", b"a0", b"b", b"_h"] + ([] if v2 else [b"", b"\xff", b"\0"])
    written = set()
    for _ in range(150):
        key = b"/".join(chance.choices(parts, k=chance.randint(2, 4)))
        if v2 and node.put("/" + key.decode(), "value").status < 300:
            written.add(b"/" + key)
        elif not v2 and chance.random() < 0.2 and written:
            written.remove(key := chance.choice(sorted(written)))
            root.call("KV/DeleteRange", {"key": b64(key)})
        elif not v2:
            root.call("KV/Put", {"key": b64(key), "value": b64("value")})
            written.add(key)
    if v2:
        request(node.client_port, "DELETE", "/v2/keys/torch", query={"recursive": "true"})
    top, single = ((b"/" if v2 else b""), min(key for key in written if key.lstrip(b"/").startswith(b"b/")))
    ranges = [(top + b"a/", top + b"a0"), (top + b"a-/b/", top + b"a-/b0"), (single, single + b"\0")]
    root.enable_auth().add_user("ann")
    root.call("Auth/RoleAdd", {"name": "some"})
    for first, end in ranges:
        root.call("Auth/RoleGrantPermission", {"name": "some", "perm": {"key": b64(first), "range_end": b64(end)}})
    root.call("Auth/UserGrantRole", {"user": "ann", "role": "some"})
    readable = [key for key in written if any(first <= key < end for first, end in ranges)]
    assert 5 < len(readable) < len(written) / 2

    for client, keys in ((root, list(written)), (Http(node.client_port, root.log_in("ann")), readable)):
        for prefix in (top + text for text in (b"", b"a", b"a/", b"a-/", b"a/a", b"b/", b"none")):
            body = {"prefix": b64(prefix), "v2": v2, "limit": chance.choice([1, 3, 0])}
            listed = [(raw(row), number(row, "keys")) for row in rows(client, "Keys", "children", **body)]
            assert sorted(listed) == sorted(children_of(keys, prefix).items())
            assert v2 or listed == sorted(listed)
            for more, text in (({"flat": True}, b""), ({"contains": b64("-/")}, b"-/")):
                found = sorted(raw(row) for row in rows(client, "Keys", "children", **body, **more))
                assert found == sorted(key for key in keys if key.startswith(prefix) and text in key[len(prefix) :])
        for page in pages(client, "Keys", {"v2": v2, "limit": 1}):
            assert any(key.startswith(raw(page, "next")) for key in keys), "the position names a key of others"

    counted: dict[bytes, int] = {}
    scans = list(pages(root, "Space", {"v2": v2, "scan_max": 25}))
    for row in (row for scan in scans for row in scan["children"] if number(row, "keys")):
        counted[raw(row)] = counted.get(raw(row), 0) + number(row, "keys")
    assert len(scans) > 1 and counted == children_of(list(written), top)
    storage = root.call("Inspect/Cluster")["storage"]
    for field in () if v2 else ("live_bytes", "old_bytes", "keys"):
        assert sum(number(scan["total"], field) for scan in scans) == number(storage, field) > 0


def test_a_user_never_gets_the_count_that_was_made_for_another(make_cluster: MakeCluster) -> None:
    [node] = start(make_cluster, 1, "--max-txn-ops=3000")
    root = Http(node.client_port)
    root.call("KV/Txn", {"success": [{"request_put": {"key": b64(f"d/{i % 2}/{i}")}} for i in range(2400)]})
    assert root.call("Inspect/Keys", {"from": b64("d/1")})["children"][0]["keys"] == "1200"
    root.enable_auth().add_user("ann", ("READ", "d/0/", "d/00"), ("READ", "d/1/1", ""))
    ann = Http(node.client_port, root.log_in("ann"))
    assert [rows(client, "Keys", "children")[0]["keys"] for client in (root, ann, root)] == ["2400", "1201", "2400"]
    root.call("Auth/UserRevokeRole", {"name": "ann", "role": "ann-0"})
    assert rows(Http(node.client_port, root.log_in("ann")), "Keys", "children")[0]["keys"] == "1"


def test_large_directories_have_exact_counts(make_cluster: MakeCluster) -> None:
    [node] = start(make_cluster, 1, "--max-txn-ops=20000")
    client, sizes = Http(node.client_port), {b"a/": 16_000, b"b/": 15_000, b"c/": 14_000, b"d/": 1}
    for name, size in sizes.items():
        client.call("KV/Txn", {"success": [{"request_put": {"key": b64(b"%s%d" % (name, i))}} for i in range(size)]})
    [page] = pages(client, "Keys", {})
    assert {raw(row): number(row, "keys") for row in page["children"] if "is_partial" not in row} == sizes


def test_space_names_what_fills_the_quota_and_what_compaction_frees(make_cluster: MakeCluster) -> None:
    [node] = start(make_cluster, 1, "--quota-backend-bytes=400000")
    client, cli = Http(node.client_port), Cli(node.cluster.binary, node.client_url)
    assert cli.ok("space") == "no keys\n"
    for name in ("pods/a", "pods/b", "version"):
        client.call("KV/Put", {"key": b64("/registry/" + name), "value": b64("x" * 10_000)})
    while not error_of(client, "KV/Put", {"key": b64("/registry/events/e"), "value": b64("x" * 1_000)}):
        pass
    lines = [line.split() for line in cli.ok("space", "--limit=2").splitlines()]
    assert [line[:2] for line in lines[1:]] == [
        ["/registry/events/", "1"],
        ["/registry/pods/", "2"],
        ["total,", "with"],
    ]
    view = wait_for("the alarm", lambda: (view := client.call("Inspect/Cluster")).get("alarms") and view, 30)
    assert view["severity"] == "ERROR" and "compact" in view["alarms"][0]["remedy"]
    assert view["storage"]["quota_bytes"] == "400000" and number(view["storage"], "old_bytes") > 360_000
    client.call("KV/Compact", {"revision": view["storage"]["revision"], "physical": True})
    for _ in range(2):
        total = json.loads(cli.ok("space", "-w", "json"))["total"]
        storage = client.call("Inspect/Cluster")["storage"]
        assert total == {"keys": "4", "live_bytes": storage["live_bytes"]} and "old_bytes" not in storage
        node.terminate()
        node.start().wait_healthy()
        client = Http(node.client_port)


def test_answers_stay_small_with_long_keys_and_many_rows(make_cluster: MakeCluster) -> None:
    [node] = start(make_cluster)
    client, names = (Http(node.client_port), [f"{i:03}" + "k" * (2000 if i < 50 else 0) for i in range(260)])
    for lease, name in enumerate(names, 1):
        lock(client, name, -lease if lease % 2 else lease)
    assert [raw(row, "name").decode() for row in rows(client, "Locks", "locks")] == names
    assert [raw(row).decode() for row in rows(client, "Keys", "children")] == [name + "/" for name in names]
    leases = [number(row, "id") for row in rows(client, "Leases", "leases")]
    assert leases == sorted(set(leases)) and len(leases) == 260
    [space] = pages(client, "Space", {})
    assert len(space["children"]) + number(space, "children_left_out") == 260
    assert len(client.call("Inspect/Keys", {"prefix": b64(""), "from": b64("050"), "limit": 9999})["children"]) == 200
    assert "at most 256" in error_of(client, "Inspect/Keys", {"contains": b64("x" * 257)})


def test_every_member_names_the_holder_of_a_lock_to_those_who_may_read_it(make_cluster: MakeCluster) -> None:
    nodes = start(make_cluster, 3)
    root = Http(nodes[0].client_port).enable_auth()
    root.add_user("ann", ("READWRITE", "deploy/", "deploy0"))
    root.add_user("bob", ("READWRITE", "a", "z"))
    ann = Http(nodes[1].client_port, root.log_in("ann"), source="127.0.0.7")
    bob = Http(nodes[2].client_port, root.log_in("bob"), source="127.0.0.8")
    lock(ann, "deploy", 0x99)  # The holder has the highest key.
    lock(bob, "deploy", 0x50)
    lock(bob, "deploy", 0x10)
    bob.call("Lock/Lock", {"name": b64("backup")})  # The service grants the lease.
    bob.call("KV/Put", {"key": b64("config/plain")})
    lock(bob, "config", 0x20)
    root.call("Lease/LeaseGrant", {"ID": 5, "TTL": 600})
    root.call("KV/Put", {"key": b64("/locks/python"), "lease": 5})
    root.call("KV/Put", {"key": b64("service/not-a-lock"), "lease": 5})

    def locks(client: Http) -> dict[bytes, Json]:
        client.call("Lease/LeaseLeases")  # After this linearizable read, the member has everything.
        return {raw(row, "name"): row for row in rows(client, "Locks", "locks", limit=1)}

    nodes[2].terminate()
    nodes[2].start().wait_healthy()
    granted = set()
    for node in nodes:
        found = locks(Http(node.client_port, root.credentials))
        assert list(found) == [b"/locks/python", b"backup", b"config", b"deploy"]
        holder = found[b"deploy"]["holder"]["lease"]
        assert (holder["user"], holder["address"], holder["id"]) == ("ann", "127.0.0.7", str(0x99))
        assert [raw(waiter) for waiter in found[b"deploy"]["waiters"]] == [b"deploy/50", b"deploy/10"]
        assert found[b"backup"]["holder"]["lease"]["address"] == "127.0.0.8"
        assert (raw(found[b"config"]["holder"]), found[b"config"]["waiting"]) == (b"config/plain", "1")
        granted.add(number(holder, "granted_unix_us"))
    assert len(granted) == 1 and granted.pop() > 1.6e15
    assert list(locks(ann)) == [b"deploy"]
    ann.call("Lease/LeaseGrant", {"ID": 1, "TTL": 600})
    assert [number(row, "id") for row in rows(ann, "Leases", "leases", limit=2)] == [1, 0x10, 0x50, 0x99]
    assert ann.call("Inspect/Leases", {"limit": 2})["next"] == b64("64"), "it must lie between 0x20 and 0x50"
    assert not ann.call("Inspect/Leases", {"id": 5}).keys() & {"leases", "total"}

    cli = Cli(nodes[0].cluster.binary, nodes[0].client_url, RALLYPOINT_USER="root:root-password")
    assert re.search(r"^deploy +ann +127\.0\.0\.7 +0+99 .* 2$", cli.ok("locks"), re.MULTILINE)
    assert "blocked by the key config/plain" in cli.ok("locks", "con")
    root.call("Lease/LeaseRevoke", {"ID": 0x99})
    assert locks(root)[b"deploy"]["holder"]["lease"]["user"] == "bob"


def test_a_backup_keeps_the_origin_of_a_lease_and_a_downgrade_drops_it(make_cluster: MakeCluster) -> None:
    [node] = start(make_cluster)
    cli, backup = (Cli(node.cluster.binary, node.client_url), str(node.cluster.base / "backup"))
    lock(Http(node.client_port, source="127.0.0.7"), "deploy", 1)

    def origin() -> tuple[str, int]:
        [lease] = rows(Http(node.client_port), "Leases", "leases")
        return lease.get("address", ""), number(lease, "granted_unix_us")

    before = origin()
    assert before[0] == "127.0.0.7"
    cli.ok("snapshot", "save", backup)
    node.terminate()
    node.data_dir = node.cluster.base / "restored"
    names = f"--name={node.name}", f"--initial-cluster={node.cluster.initial_cluster()}"
    peer = f"--initial-advertise-peer-urls={node.peer_url}"
    cli.ok("snapshot", "restore", backup, f"--data-dir={node.data_dir}", *names, peer)
    node.start().wait_healthy()
    assert origin() == before
    cli.ok("downgrade", "enable", "4.0")
    wait_for("the origin to be dropped", lambda: origin() == ("", 0), 30)
    assert re.search(r"^deploy +- +- +0+1 +- ", cli.ok("locks"), re.MULTILINE)


def test_runs_of_unmodified_torchrun_are_listed_by_name(make_cluster: MakeCluster) -> None:
    [node] = start(make_cluster)
    root = Http(node.client_port)
    assert rows(root, "TorchRuns", "runs") == []
    for key in ("/torch/elastic/rendezvous/new", "/torch/elastic/rendezvous/team/x"):
        node.put(key, "not a pickle", ttl=7200)
    for prefix in ("/torchelastic/p2p/run_old", "/torchelastic/p2p/run_older", "/own/run_mine"):
        node.put(prefix + "/rdzv/version_counter", "0")

    def names(client: Http, **body: Any) -> list[str]:
        runs = rows(client, "TorchRuns", "runs", **body)
        return [f"{run['backend']} {raw(run, 'name').decode()}" for run in runs]

    assert names(root) == names(root, limit=1) == ["etcd old", "etcd older", "etcd-v2 new", "etcd-v2 team/x"]
    assert names(root, etcd_prefix=b64("own"))[0] == "etcd mine"
    assert 7000 < number(rows(root, "TorchRuns", "runs")[-1], "ttl_s") <= 7200
    root.enable_auth().add_user("ann", ("READ", "/torch/elastic/rendezvous/team/", "/torch/elastic/rendezvous/team0"))
    assert names(Http(node.client_port, root.log_in("ann"))) == ["etcd-v2 team/x"]


@pytest.mark.parametrize("threads", [1, 4])
def test_busiest_clients_cover_grpc_the_gateway_and_v2(make_cluster: MakeCluster, threads: int) -> None:
    [node] = make_cluster(1, "--bcrypt-cost=4", f"--threads={threads}", start=False).nodes
    # Polls of its health would count as calls, and on a busy machine they would be among the busiest.
    node.start().wait_logged("ready to serve")
    root = Http(node.client_port).enable_auth()
    root.add_user("ann", ("READWRITE", "/", "0"))
    token, put = root.log_in("ann"), {"key": b64("/k"), "value": b64("x" * 1000)}
    for _ in range(3):  # Connections go to different loops.
        grpc = Grpc(node.client_port, token)
        for _ in range(10):
            grpc.call("KV/Put", put)
    gateway = Http(node.client_port, basic("ann", "ann-password"), source="127.0.0.7")
    for _ in range(20):
        gateway.call("KV/Range", {"key": b64("/k")})
    sent = sum(len(gateway.request("PUT", "/v2/keys/k?value=v").body) for _ in range(15))
    stranger = Http(node.client_port, source="127.0.0.8")
    for _ in range(12):
        assert error_of(stranger, "KV/Put", put)

    def top(**body: Any) -> list[Json]:
        return list(root.call("Inspect/Clients", body)["clients"])

    busiest = top(limit=4)
    assert [(row.get("user", ""), row["address"], row["method"], row["calls"]) for row in busiest] == [
        ("ann", "127.0.0.1", "/etcdserverpb.KV/Put", "30"),
        ("ann", "127.0.0.7", "/etcdserverpb.KV/Range", "20"),
        ("ann", "127.0.0.7", "PUT /v2/keys", "15"),
        ("", "127.0.0.8", "/etcdserverpb.KV/Put", "12"),
    ]
    assert number(busiest[0], "request_bytes") == 30 * 1007 and number(busiest[2], "response_bytes") == sent
    assert number(busiest[1], "response_bytes") > 20 * 1333
    cli = Cli(node.cluster.binary, node.client_url, RALLYPOINT_USER="root:root-password")
    assert re.search(r"^ann +127\.0\.0\.1 +/etcdserverpb.KV/Put +30 +30 kB", cli.ok("clients"), re.MULTILINE)


def test_the_cluster_view_follows_failures_and_needs_no_quorum(make_cluster: MakeCluster) -> None:
    last, *others = start(make_cluster, 3)
    root = Http(last.client_port)
    root.call("Store/Call", {"run": "r", "operation": "STORE_SET", "keys": [b64("k")], "values": [b64("x" * 5000)]})
    root.call("Jobs/Submit", {"job": "j", "data": b64("x" * 5000)})

    def view_with(client: Http, states: str) -> Json:
        def matching() -> Json | None:
            view = {} if error_of(client, "Inspect/Cluster") else client.call("Inspect/Cluster")
            return view if " ".join(member["state"] for member in view.get("members", [])) == states else None

        return dict(wait_for(states, matching, 60))

    view = view_with(root, "UP UP UP")
    assert view["is_root"] and "has_authentication" not in view and view["may_fail"] == 1
    assert [member["client_urls"] for member in view["members"]] == [[node.client_url] for node in (last, *others)]
    assert min(number(view["storage"], field) for field in ("job_bytes", "worker_store_bytes")) > 5000
    root.enable_auth().add_user("ann")
    ann = Http(last.client_port, root.log_in("ann"))

    others[0].kill()
    view = view_with(ann, "UP DOWN UP")
    assert (view["user"], view["severity"], view["voters_up"]) == ("ann", "ERROR", 2)
    assert "is_root" not in view and "job_bytes" not in view["storage"]
    assert not {finding["check"] for finding in view["findings"]} & {"disk", "users", "tls"}
    assert {finding["check"] for finding in root.call("Inspect/Cluster")["findings"]} >= {"disk", "users", "tls"}

    others[1].kill()
    for _ in range(2):
        view = view_with(ann, "UP DOWN DOWN")
        assert (view["verdict"], view["may_fail"]) == ("No quorum: 1 of 3 voters answer, so writes fail.", -1)
        last.terminate()
        last.start().wait_logged("the ports are open")
        wait_for("the member to answer", lambda: answers(last), 30)
        ann = Http(last.client_port, ann.credentials)


def answers(node: Node) -> bool:
    try:
        return bool(node.get("/version").status == 200)
    except OSError:
        return False
