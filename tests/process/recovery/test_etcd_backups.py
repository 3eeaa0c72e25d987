"""Backups go both ways between Rallypoint and a real etcd. tests/support/real_etcd.py says how to choose its version."""

import gzip
import json
import os
import subprocess
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import jwt
import pytest
import real_etcd
from auth_clients import BAD_TOKEN, DENIED, NO_USER, Grpc, Http, error_of
from cluster import Cluster, Node
from command_line import Cli
from etcd_samples import DATABASE, KILLED
from rally import store
from v3 import V3, V3Error, encode

LEASES = (7, -7, 2**63 - 1)
LEASE_SECONDS = 3000
ALL_KEYS = {"key": encode("\0"), "range_end": encode("\0")}
NewMember = Callable[..., Node]


@pytest.fixture
def ours(make_cluster: Callable[..., Cluster], own: bool) -> NewMember:
    """Makes members of Rallypoint that are not started."""
    if not own:
        pytest.skip("it needs both servers")
    return lambda *options: make_cluster(1, "--bcrypt-cost=4", *options, start=False).nodes[0]


@pytest.fixture
def etcds(request: pytest.FixtureRequest) -> NewMember:
    """Makes members of etcd that are not started."""
    real_etcd.require_server()

    def make(*options: str) -> Node:
        cluster = Cluster(1, binary=real_etcd.SERVER, arguments=["--bcrypt-cost=4", *options])
        request.addfinalizer(cluster.stop)
        return cluster.nodes[0]

    return make


def start_ours(node: Node) -> Node:
    real_etcd.wait_for_etcds_format(node.start().wait_healthy())
    return node


def save(node: Node, *options: str) -> Path:
    """With etcdctl, from either server."""
    path: Path = node.cluster.base / "backup.db"
    real_etcd.etcdctl(node).ok("snapshot", "save", str(path), *options, timeout=120)
    return path


def status_by(tool: Cli, backup: Path) -> list[int]:
    """Without the number of keys, which differs between the versions of etcd."""
    status = json.loads(tool.ok("snapshot", "status", str(backup), "-w", "json", timeout=120))
    return [status["hash"], status["revision"], status["totalSize"]]


def write_history(v3: V3) -> int:
    """Returns the compacted revision."""
    for lease in LEASES:
        v3.grant(LEASE_SECONDS, lease=lease)
        v3.put(f"leased/{lease}", "yes", lease=lease)
    for number in range(12):
        v3.put(f"key/{number % 5}", str(number))
    v3.delete("key/1")
    compacted: int = v3.revision()
    v3.compact(compacted)
    v3.put("key/1", "again")
    v3.put("empty", "")
    v3.put("long/" + "k" * 40_000, "v" * 70_000)
    v3.put("ends", "with its lease", lease=v3.grant(LEASE_SECONDS, lease=8))
    v3.revoke(8)
    v3.delete("key/2", "key/4")
    return compacted


def history_of(v3: V3, compacted: int) -> Any:
    with pytest.raises(V3Error, match="compacted"):
        v3.range("key/0", revision=compacted - 1)
    last = v3.revision()
    events: list[Any] = []
    for response in v3.watch("\0", "\0", start_revision=compacted + 1):
        events += response.get("events", [])
        if events and int(events[-1]["kv"]["mod_revision"]) == last:
            break
    return [v3.range("\0", "\0", revision=revision) for revision in range(compacted, last + 1)], events


def test_etcd_serves_all_revisions_and_leases(ours: NewMember, etcds: NewMember, binary: str) -> None:
    origin = start_ours(ours())
    compacted = write_history(V3(origin))
    store(origin, "SET", ["k" * 1000], ["v"])
    assert origin.put("/" + "p" * 40_000, "longer than a key of bbolt").status == 201
    backup = save(origin)
    assert status_by(real_etcd.etcdutl(), backup) == status_by(Cli(binary, "127.0.0.1:1"), backup)

    etcd = real_etcd.start_from(etcds(), backup)
    assert history_of(V3(etcd), compacted) == history_of(V3(origin), compacted)
    # conda-forge's etcd loads no lease whose id is negative or the largest, not even its own (etcd-io/etcd#13676).
    is_old = "Version: 3.4.16" in subprocess.check_output([etcd.cluster.binary, "--version"], text=True)
    for lease in LEASES[:1] if is_old else LEASES:
        assert V3(etcd).keep_alive(lease) == LEASE_SECONDS
        V3(etcd).revoke(lease)
        assert V3(etcd).get(f"leased/{lease}") is None
    for node in (etcd, origin):
        V3(node).put("key/0", "next")
    assert V3(etcd).version("key/0") == V3(origin).version("key/0")
    real_etcd.etcdctl(etcd).ok("defrag")


def test_etcd_changes_a_tree_with_several_levels(ours: NewMember, etcds: NewMember) -> None:
    """Each value fills a leaf, and the last branch is as small as the writer makes them."""
    origin = start_ours(ours())
    for number in range(102):
        V3(origin).put(f"key/{number:03}", f"{number:03}" * 7000)
    backup = save(origin)
    status_by(real_etcd.etcdutl(), backup)
    etcd = real_etcd.start_from(etcds(), backup)
    assert V3(etcd).range("\0", "\0") == V3(origin).range("\0", "\0")
    V3(etcd).delete("key/002", "key/101")
    V3(etcd).put("last", "v")
    V3(etcd).post("/kv/compaction", {"revision": V3(etcd).revision(), "physical": True})
    assert len(V3(etcd).range("\0", "\0")) == 4
    status_by(real_etcd.etcdutl(), save(etcd))


def test_etcd_restores_an_empty_store(ours: NewMember, etcds: NewMember) -> None:
    etcd = real_etcd.start_from(etcds(), save(start_ours(ours())))
    assert V3(etcd).revision() == 1
    V3(etcd).put("k", "v")
    assert V3(etcd).revision() == 2


def test_a_revision_without_a_row_survives_both_ways(ours: NewMember, etcds: NewMember) -> None:
    first = real_etcd.start(etcds())
    V3(first).put("kept", "v")
    V3(first).put("gone", "v")
    V3(first).delete("gone")
    V3(first).post("/kv/compaction", {"revision": 4, "physical": True})  # etcd 3.4 removes the delete.
    node, revision = first, 4
    for make in (ours, etcds, ours, ours):
        node = real_etcd.start_from(make(), save(node))
        before, revision = revision, V3(node).revision()
        assert revision > before if make is ours else revision == before
        assert V3(node).get("kept", revision=before) == "v"
        assert [pair["key"] for pair in V3(node).range("\0", "\0")] == [encode("kept")]
        if make is ours:
            real_etcd.wait_for_etcds_format(node)


def logged_in(node: Node, user: str) -> Grpc:
    return Grpc(node.client_port, Http(node.client_port).log_in(user))


def accounts_of(node: Node) -> Any:
    root = logged_in(node, "root")
    users = {
        name: root.call("Auth/UserGet", {"name": name}).get("roles") for name in root.call("Auth/UserList")["users"]
    }
    roles = {
        name: root.call("Auth/RoleGet", {"role": name}).get("perm") for name in root.call("Auth/RoleList")["roles"]
    }
    return users, roles


def test_users_and_roles_work_in_etcd_and_back(ours: NewMember, etcds: NewMember) -> None:
    origin = start_ours(ours())
    root = Http(origin.client_port).enable_auth()
    root.add_user("team", ("READWRITE", "/a/", "/a0"), ("READ", "/b/", "/b0"))
    root.call("Auth/UserAdd", {"name": "by-certificate", "options": {"no_password": True}})
    node = origin
    for make in (etcds, ours):
        node = real_etcd.start_from(make(), save(node, "--user=root:root-password"))
        assert accounts_of(node) == accounts_of(origin)
        team = logged_in(node, "team")
        assert error_of(team, "KV/Put", {"key": encode("/a/1")}) == ""
        assert error_of(team, "KV/Range", {"key": encode("/b/1")}) == ""
        assert error_of(team, "KV/Put", {"key": encode("/b/1")}) == DENIED
        assert error_of(Grpc(node.client_port), "KV/Range", ALL_KEYS) == NO_USER
        for name, password in (("team", "wrong"), ("by-certificate", "")):
            assert error_of(Grpc(node.client_port), "Auth/Authenticate", {"name": name, "password": password})


def test_our_buckets_are_not_used_once_etcd_has_had_the_database(ours: NewMember, etcds: NewMember) -> None:
    origin = start_ours(ours())
    V3(origin).put("leased", "v", lease=V3(origin).grant(LEASE_SECONDS, lease=7))
    origin.put("/old", "v2")
    Http(origin.client_port).add_user("leaves")
    etcd = real_etcd.start_from(etcds(), save(origin))
    V3(etcd).revoke(7)
    V3(etcd).put("new", "in etcd", lease=V3(etcd).grant(LEASE_SECONDS, lease=8))
    Http(etcd.client_port).call("Auth/UserDelete", {"name": "leaves"})
    backup = save(etcd)
    assert b"/old" in backup.read_bytes(), "etcd has kept our buckets"

    back = real_etcd.start_from(ours(), backup)
    assert V3(back).range("\0", "\0") == V3(etcd).range("\0", "\0")
    assert V3(back).time_to_live(7) == -1 and V3(back).time_to_live(8) > 0
    assert "users" not in Http(back.client_port).call("Auth/UserList")
    assert back.read("/old").status == 404


def test_a_token_that_etcd_had_revoked_stays_invalid(ours: NewMember, etcds: NewMember, tmp_path: Path) -> None:
    (tmp_path / "key").write_text("secret")
    option = f"--auth-token=jwt,sign-method=HS256,priv-key={tmp_path / 'key'}"
    etcd = real_etcd.start(etcds(option))
    admin = Http(etcd.client_port)
    admin.add_user("team", ("READ", "\0", "\0"))
    for _ in range(3):  # etcd counts these changes, but they leave no user or role behind.
        admin.call("Auth/UserChangePassword", {"name": "team", "password": "team-password"})
    admin.enable_auth()
    revoked = Http(etcd.client_port).log_in("team")
    logged_in(etcd, "root").call("Auth/UserChangePassword", {"name": "team", "password": "team-password"})
    valid = Http(etcd.client_port).log_in("team")

    node = real_etcd.start_from(ours(option), save(etcd, "--user=root:root-password"))
    assert error_of(Grpc(node.client_port, revoked), "KV/Range", ALL_KEYS) == BAD_TOKEN
    assert error_of(Grpc(node.client_port, valid), "KV/Range", ALL_KEYS) == ""

    node.wait_logged("the cluster version has changed")
    back = real_etcd.start_from(etcds(option), save(node, "--user=root:root-password"))
    tokens = (valid, Http(back.client_port).log_in("team"))
    assert len({jwt.decode(token, "secret", ["HS256"])["revision"] for token in tokens}) == 1


def test_duplicate_permissions_of_etcd_add_up(ours: NewMember, etcds: NewMember) -> None:
    etcd = real_etcd.start(etcds())
    admin = Http(etcd.client_port)
    admin.add_user("team", ("READ", "/a", ""))
    for access in ("READ", "WRITE"):  # etcd looks for an earlier entry only in the first place with that key.
        permission = {"permType": access, "key": encode("/a"), "range_end": encode("/b")}
        admin.call("Auth/RoleGrantPermission", {"name": "team-0", "perm": permission})
    assert len(admin.call("Auth/RoleGet", {"role": "team-0"})["perm"]) == 3
    admin.enable_auth()
    for node in (etcd, real_etcd.start_from(ours(), save(etcd, "--user=root:root-password"))):
        team = logged_in(node, "team")
        assert [error_of(team, name, {"key": encode("/a/1")}) for name in ("KV/Range", "KV/Put")] == ["", ""]


@pytest.mark.parametrize("end", ["cut by 1", "cut by 31", "newline", "CRLF", "480 more"])
def test_a_snapshot_of_etcd_with_a_wrong_end_is_refused(ours: NewMember, tmp_path: Path, end: str) -> None:
    whole = gzip.decompress(DATABASE.read_bytes())
    damaged = whole.replace(b"second 2", b"second 3")
    ends = {"cut by 1": damaged[:-1], "cut by 31": damaged[:-31], "newline": damaged + b"\n", "CRLF": damaged + b"\r\n"}
    (tmp_path / "db").write_bytes(ends.get(end, damaged + bytes(480)))
    node = ours()
    code, _, status = Cli(node.cluster.binary, "127.0.0.1:1")("snapshot", "status", str(tmp_path / "db"))
    restored = real_etcd.restore(node, tmp_path / "db")
    remedy = "it was cut" if "cut" in end else f"truncate -s {len(whole)}"
    assert (restored.returncode, code) == (1, 1) and remedy in restored.stderr and remedy in status


@pytest.mark.parametrize(
    ("folder", "path"),
    [
        ("member/snap", "db"),
        ("member/snap", "./db"),
        ("member/wal", "../snap//db"),
        (".", "member/snap/./db"),
        (".", "member/snap/../snap/db"),
        (".", "link-to-file"),
        (".", "link-to-link"),
        (".", "link-to-folder/db"),
        (".", "other/snap/db"),
        (".", "link-to-other"),
    ],
)
def test_the_log_of_a_killed_etcd_is_found_by_any_path(ours: NewMember, tmp_path: Path, folder: str, path: str) -> None:
    with tarfile.open(KILLED) as archive:
        archive.extractall(tmp_path)
        archive.extractall(tmp_path / "second")
    os.renames(tmp_path / "second/member/snap", tmp_path / "fast-disk")  # This member's snap is a link.
    os.renames(tmp_path / "second/member", tmp_path / "other")
    for link, target in {
        "link-to-file": "member/snap/db",
        "link-to-link": "link-to-file",
        "link-to-folder": "member/snap",
        "other/snap": "../fast-disk",
        "link-to-other": "other/snap/db",
    }.items():
        (tmp_path / link).symlink_to(target)
    node = ours()
    command = [node.cluster.binary, "snapshot", "restore", path, "--data-dir", str(node.data_dir)]
    done = subprocess.run(command, cwd=tmp_path / folder, check=False, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1 and "lacks the last 12 writes" in done.stderr


def test_a_cluster_below_version_5_saves_the_format_of_its_release(ours: NewMember) -> None:
    origin = start_ours(ours())
    V3(origin).put("k", "v")
    real_etcd.switch_to_dumps(origin)
    backup = save(origin)
    assert backup.read_bytes().startswith(b"RALLYSNP")
    node = real_etcd.start_from(ours(), backup)
    assert V3(node).get("k") == "v"
