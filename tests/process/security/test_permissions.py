"""What permissions do over time: open calls after a revocation, a restore from etcd, a lost root password."""

import base64
import contextlib
import gzip
import http.client
import json
import pathlib
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from cluster import TESTDATA, Cluster, Node, slowness, wait_for
from logins import RALLY, Login, enable_authentication
from restores import restore_without_token
from v3 import V3, V3Error, encode

pytestmark = pytest.mark.usefixtures("only_own")

# From etcd 3.4.23 with authentication on: the users root and ann, whose passwords are their names. Ann may read the
# prefix a/. The key a/1 has a lease of 5000 s.
ETCD_DATABASE = TESTDATA / "etcd-3.4.23-users.db.gz"


@contextlib.contextmanager
def open_call(node: Node, path: str, credentials: str, body: Any = None) -> Iterator[http.client.HTTPConnection]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.client_port, timeout=15)) as connection:
        connection.request("POST" if body else "GET", path, body and json.dumps(body), {"Authorization": credentials})
        yield connection


@pytest.fixture
def node(make_cluster: Callable[..., Cluster]) -> Node:
    member: Node = make_cluster(1, "--bcrypt-cost", "4").nodes[0]
    enable_authentication(member)
    return member


def test_a_revocation_ends_watches_and_held_calls_on_another_member(make_cluster: Callable[..., Cluster]) -> None:
    first, second, _ = make_cluster(3, "--bcrypt-cost", "4").nodes
    enable_authentication(first)
    root, ann = Login(first, "root"), Login(second, "ann")
    with (
        open_call(second, RALLY + "/jobs/wait", ann.token, {"job": "a-1"}) as held,
        open_call(second, "/v3/watch", ann.token, {"create_request": {"key": encode("/a/k")}}) as v3_watch,
        open_call(second, "/v2/keys/a/k?wait=true", "Basic " + base64.b64encode(b"ann:ann").decode()) as v2_watch,
    ):
        v3_events, v2_events = v3_watch.getresponse(), v2_watch.getresponse()
        assert json.loads(v3_events.readline())["result"]["created"] and v2_events.status == 200
        root.post("/v3/auth/role/grant", name="ann", perm={"key": encode("other")})
        root.post("/v3/kv/put", key=encode("/a/k"))
        assert json.loads(v3_events.readline())["result"]["events"], "another change leaves the watch open"

        root.post("/v3/auth/user/revoke", name="ann", role="ann")
        revoked = time.monotonic()
        reason = json.loads(v3_events.readline())["result"]["cancel_reason"]
        assert reason == "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
        assert json.loads(v2_events.read())["errorCode"] == 110
        assert held.getresponse().status == 403
        seconds = time.monotonic() - revoked
        print(f"the calls ended {seconds:.4f} s after the revocation")
        assert seconds < 5 * slowness(), "the calls ended only by a timer"


@pytest.mark.parametrize("path", ["/v3/lock/lock", "/v3/election/campaign"])
def test_a_waiter_needs_its_rights_until_it_is_first(node: Node, path: str) -> None:
    root, ann = Login(node, "root"), Login(node, "ann")

    def count_keys() -> int:
        return int(root.post("/v3/kv/range", key=encode("/"), range_end=encode("0"))["count"])

    root.post("/v3/lease/grant", ID=1, TTL=100)
    ann.post("/v3/lease/grant", ID=2, TTL=100)
    for name, lease in (("/b", 0), ("/b", 2), ("/a/q", 1)):
        with pytest.raises(V3Error, match="permission denied"):
            ann.post(path, name=encode(name), lease=lease)
    ann.post(path, name=encode("/a/own"), lease=2)
    assert ann.post("/v3/lease/keepalive", ID=2)["result"]["TTL"] == "100"
    root.post(path, name=encode("/a/q"), lease=1)
    with (
        open_call(node, path, ann.token, {"name": encode("/a/q"), "lease": 2}) as with_lease,
        open_call(node, path, ann.token, {"name": encode("/a/q")}) as without_lease,
    ):
        wait_for("both waiters", lambda: count_keys() == 4, 5)
        root.post("/v3/auth/user/revoke", name="ann", role="ann")
        assert with_lease.getresponse().status == without_lease.getresponse().status == 403
    wait_for("the removal of their keys", lambda: count_keys() == 2, 5)
    assert len(root.post("/v3/lease/leases")["leases"]) == 2


def test_a_reader_can_only_observe_an_election(node: Node) -> None:
    root, ann = Login(node, "root"), Login(node, "ann")
    name = encode("/b")
    leader = root.post("/v3/election/campaign", name=name)["leader"]
    root.post("/v3/auth/role/grant", name="ann", perm={"key": encode("/b/"), "range_end": encode("/b0")})
    for path, body in (
        ("/v3/election/campaign", {"name": name}),
        ("/v3/election/proclaim", {"leader": leader}),
        ("/v3/election/resign", {"leader": leader}),
        ("/v3/lock/unlock", {"key": leader["key"]}),
    ):
        with pytest.raises(V3Error, match="permission denied"):
            ann.post(path, **body)
    with open_call(node, "/v3/election/observe", ann.token, {"name": name}) as observer:
        leaders = observer.getresponse()
        assert json.loads(leaders.readline())["result"]["kv"]["key"] == leader["key"]
        root.post("/v3/auth/user/revoke", name="ann", role="ann")
        assert b"permission denied" in leaders.read()


def test_a_member_without_a_leader_does_not_say_that_authentication_is_off(
    make_cluster: Callable[..., Cluster],
) -> None:
    first, second = make_cluster(2, "--bcrypt-cost", "4").nodes
    V3(first).post("/auth/user/add", {"name": "ann", "password": "ann"})
    with pytest.raises(V3Error, match="not enabled"):
        Login(first, "ann")
    second.kill()
    with pytest.raises(V3Error, match="timed out|no leader"):
        Login(first, "ann")


def test_lists_show_only_what_the_user_may_use(node: Node) -> None:
    root, ann = Login(node, "root"), Login(node, "ann")
    for job in ("0", "a-1", "b"):
        root.post(RALLY + "/jobs/submit", job=job)
    listed = ann.post(RALLY + "/jobs/list", limit=1)
    assert [job["id"] for job in listed["jobs"]] == ["a-1"] and not listed.get("more")
    root.post("/v3/lease/grant", ID=1, TTL=100)
    ann.post("/v3/lease/grant", ID=2, TTL=100)
    assert ann.post("/v3/lease/leases")["leases"] == [{"ID": "2"}]
    assert len(root.post("/v3/lease/leases")["leases"]) == 2


def test_a_refused_write_costs_no_log_entry(node: Node) -> None:
    ann = Login(node, "ann")
    before = int(ann.post("/v3/maintenance/status")["raftIndex"])
    for _ in range(200):
        with pytest.raises(V3Error, match="permission denied"):
            ann.post("/v3/kv/put", key=encode("/b"))
    assert int(ann.post("/v3/maintenance/status")["raftIndex"]) < before + 20


def test_a_lost_root_password_is_reset_by_a_file(node: Node) -> None:
    old, ann = Login(node, "root"), Login(node, "ann")
    node.terminate()
    file = node.data_dir / "new-root-password"
    file.write_bytes(b"\xef\xbb\xbfnew secret\r\n")
    node.start().wait_healthy()
    node.wait_logged("the root password was reset")
    assert not file.exists()
    assert Login(node, "root", "new secret").post("/v3/auth/status")["enabled"]
    ann.post("/v3/kv/put", key=encode("/a/k"))
    with pytest.raises(V3Error, match="invalid auth token"):
        old.post("/v3/kv/put", key=encode("/a/k"))


def test_etcds_users_are_restored(make_cluster: Callable[..., Cluster], tmp_path: pathlib.Path) -> None:
    node = make_cluster(1, start=False).nodes[0]
    (tmp_path / "saved.db").write_bytes(gzip.decompress(ETCD_DATABASE.read_bytes()))
    assert restore_without_token(node, tmp_path / "saved.db").returncode == 0
    node.start().wait_healthy()
    with pytest.raises(V3Error, match="user name is empty"):
        V3(node).get("a/1")
    ann = Login(node, "ann")
    lease = ann.post("/v3/kv/range", key=encode("a/1"))["kvs"][0]["lease"]
    assert 4000 < int(ann.post("/v3/lease/timetolive", ID=lease)["TTL"]) <= 5000
    with pytest.raises(V3Error, match="permission denied"):
        ann.post("/v3/kv/put", key=encode("a/1"))
