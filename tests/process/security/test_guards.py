"""Revoked run tokens, JWTs of other services, users without a password, idempotency sessions and file modes."""

import json
import os
import pathlib
import stat
import subprocess
import time
from collections.abc import Iterator
from typing import Any

import jwt
import pytest
from auth_clients import BAD_PASSWORD, BAD_TOKEN, DENIED, Grpc, Http, basic, error_of
from cluster import Node, wait_for
from command_line import Cli
from v3 import V3Error, encode

KEY = {"key": encode("/a/key")}
JOIN = {"node": {"name": "n", "incarnation": "7", "local_world_size": 1}, "config": {"min_nodes": 1, "max_nodes": 1}}


def start(make_cluster: Any, *options: str) -> tuple[Node, Http, Http]:
    """Returns a member with authentication, and clients of root and of the user `team`."""
    node = make_cluster(1, "--bcrypt-cost=4", *options).nodes[0]
    root = Http(node.client_port).enable_auth()
    root.add_user("team", ("READWRITE", "/a/", "/a0"), ("READWRITE", "/rallypoint/jobs/", "/rallypoint/jobs0"))
    return node, root, Http(node.client_port, basic("team", "team-password"))


def worker_of(node: Node, user: Http, run: str) -> Grpc:
    return Grpc(node.client_port, user.call("Rendezvous/Token", {"run": run})["token"])


def test_root_lists_and_revokes_run_tokens(make_cluster: Any, binary: str) -> None:
    node, root, team = start(make_cluster)
    cli = Cli(binary, node.client_url, RALLYPOINT_USER="root:root-password", RALLYPOINT_COMMAND_TIMEOUT="30s")
    running, pending, of_root = worker_of(node, team, "a"), worker_of(node, team, "b"), worker_of(node, root, "a")
    running.call("Rendezvous/Join", {"run": "a", **JOIN})
    rows = [line.split() for line in cli.ok("token", "list").splitlines()[1:]]
    assert [row[1:4] for row in rows] == [["a", "team", "active"], ["b", "team", "pending"], ["a", "root", "active"]]
    page = root.call("Tokens/List", {"run": "a", "limit": 1})
    assert [page["tokens"][0]["id"], page["next"]] == [rows[0][0], rows[2][0]]
    assert error_of(team, "Tokens/List") == error_of(team, "Tokens/Revoke", {"run": "a"}) == DENIED
    assert "name the run" in error_of(root, "Tokens/Revoke")
    for words in ([], [""], ["a", "b"], ["missing"], ["b", "--owner=root"]):
        assert cli("token", "revoke", *words)[0] != 0, words

    waiting = running.start("Jobs/Wait", {"job": "a", "ended": True})
    cli.ok("token", "revoke", "a", "--owner=team")
    with pytest.raises(V3Error, match=BAD_TOKEN):
        running.receive("Jobs/Wait", waiting)
    assert [error_of(worker, "Jobs/List") for worker in (running, pending, of_root)] == [BAD_TOKEN, "", ""]
    cli.ok("token", "revoke", f"--id={rows[1][0]}")
    node.kill()
    node.start().wait_healthy()
    assert error_of(Grpc(node.client_port, pending.credentials), "Jobs/List") == BAD_TOKEN
    assert [token["user"] for token in json.loads(cli.ok("token", "list", "-w", "json"))["tokens"]] == ["root"]


def test_the_token_of_a_job_that_was_cancelled_in_the_queue_starts_nothing(make_cluster: Any) -> None:
    node, root, team = start(make_cluster)
    team.call("Jobs/Submit", {"job": "a"})
    worker = worker_of(node, team, "a")
    root.call("Jobs/Move", {"job": "a", "to": "JOB_CANCELLED"})
    write = {"operation": "STORE_SET", "keys": [encode("k")], "values": [encode("v")]}
    for name, body in (("Rendezvous/Join", JOIN), ("Rendezvous/Configure", {}), ("Store/Call", write)):
        assert error_of(worker, name, {"run": "a", **body}).startswith((DENIED, BAD_TOKEN)), name
    assert root.call("Jobs/Show", {"job": "a"})["job"]["state"] == "JOB_CANCELLED"
    worker_of(node, team, "a").call("Rendezvous/Join", {"run": "a", **JOIN})


def test_a_v2_revocation_survives_a_grant_beside_it(make_cluster: Any) -> None:
    node, root, _ = start(make_cluster)
    admins = [Http(node.client_port).connection for _ in range(2)]
    changes = [{"revoke": {"kv": {"write": ["/x/*"]}}}, {"grant": {"kv": {"read": ["/x/*"]}}}]
    for name in map(str, range(20)):
        path = f"/v2/auth/roles/{name}"
        root.request("PUT", path, {"role": name, "permissions": {"kv": {"write": ["/x/*"]}}})
        for admin, change in zip(admins, changes, strict=True):
            admin.request("PUT", path, json.dumps({"role": name, **change}), {"Authorization": root.credentials})
        assert [b'"permissions"' in admin.getresponse().read() for admin in admins] == [True, True]
        assert root.request("GET", path).json["permissions"]["kv"] == {"read": ["/x/*"], "write": []}


def test_a_user_without_a_password_gets_none(make_cluster: Any) -> None:
    _, root, _ = start(make_cluster)
    root.call("Auth/UserAdd", {"name": "robot", "options": {"no_password": True}})
    assert "--no-password" in error_of(root, "Auth/UserChangePassword", {"name": "robot", "password": "p"})
    assert root.request("PUT", "/v2/auth/users/robot", {"user": "robot", "password": "p"}).status == 409
    assert error_of(root, "Auth/Authenticate", {"name": "robot", "password": "p"}) == BAD_PASSWORD


def test_two_users_may_give_their_sessions_the_same_name(make_cluster: Any) -> None:
    _, root, team = start(make_cluster)

    def put(user: Http, sequence: int) -> int:
        headers = {"rallypoint-idempotency-key": f"trainer/{sequence}", "rallypoint-answered-below": str(sequence)}
        answer = user.request("POST", "/v3/kv/put", KEY, **{f"Grpc-Metadata-{k}": v for k, v in headers.items()})
        assert answer.status == 200, answer
        return int(answer.json["header"]["revision"])

    assert [put(team, 1), put(root, 1_000_000), put(team, 1), put(team, 2), put(root, 1_000_000)] == [2, 3, 2, 4, 3]


@pytest.mark.parametrize("audience", ["", "store"])
def test_a_jwt_needs_an_end_and_our_audience(make_cluster: Any, tmp_path: pathlib.Path, audience: str) -> None:
    secret = "s" * 32
    (tmp_path / "key").write_text(secret)
    option = f"--auth-token=jwt,sign-method=HS256,priv-key={tmp_path}/key" + (audience and f",audience={audience}")
    node, root, _ = start(make_cluster, option)

    def is_accepted(**changes: Any) -> bool:
        claims = {"username": "team", "revision": 1000, "exp": time.time() + 3600, "aud": audience or None, **changes}
        token = jwt.encode({name: value for name, value in claims.items() if value is not None}, secret, "HS256")
        return error_of(Grpc(node.client_port, token), "KV/Range", KEY) == ""

    assert is_accepted() and error_of(Grpc(node.client_port, root.log_in("team")), "KV/Range", KEY) == ""
    assert [end for end in (None, 0, "never", 1e18, 253402300799) if is_accepted(exp=end)] == []
    assert [other for other in ("other", ["other"], [], "", 1) if is_accepted(aud=other)] == []
    assert is_accepted(aud=["other", "store"]) == bool(audience) != is_accepted(aud=None)
    node.wait_logged("claim aud")
    log = node.log_path.read_text()
    assert [log.count(cause) for cause in ("claim exp is not a time", "claim exp has passed", "claim aud")] == [1, 1, 1]
    assert "--auth-token:" not in log and "eyJ" not in log


def test_weak_signing_keys_get_a_warning(make_cluster: Any, tmp_path: pathlib.Path) -> None:
    (tmp_path / "HS512").write_text("s" * 63)
    subprocess.run(["openssl", "genrsa", "-out", tmp_path / "RS256", "1024"], check=True, capture_output=True)
    for method, warning in (("HS512", "63 bytes and HS512 needs 64"), ("RS256", "1024 bits and RS256 needs 2048")):
        node = make_cluster(1, f"--auth-token=jwt,sign-method={method},priv-key={tmp_path / method}").nodes[0]
        node.wait_logged(warning)
        assert warning in subprocess.check_output([*node.arguments(), "--check-config"], text=True)


def test_both_members_warn_if_their_password_files_differ(make_cluster: Any, tmp_path: pathlib.Path) -> None:
    cluster = make_cluster(2, "--bcrypt-cost=4", start=False)
    for node in cluster.nodes:
        (tmp_path / node.name).write_text("first")
        node.more_arguments = [f"--root-password-file={tmp_path / node.name}"]
    cluster.start()
    first, second = cluster.nodes
    (tmp_path / second.name).write_text("second")
    second.wait_logged("replaces the password of the cluster")
    # A member that is slow to start may still set its own password once.
    logs = [first.log_path, second.log_path]
    wait_for("the other warning", lambda: any("not valid any more" in log.read_text() for log in logs), 30)


@pytest.fixture
def open_umask() -> Iterator[None]:
    before = os.umask(0)
    yield
    os.umask(before)


def entries_in(directory: pathlib.Path) -> list[pathlib.Path]:
    """Leaves out the marker that stops etcd, which is a link to a file of the kernel."""
    return [path for path in (directory, *directory.rglob("*")) if not path.is_symlink()]


def open_to_others(*directories: pathlib.Path) -> list[pathlib.Path]:
    paths = [path for directory in directories for path in entries_in(directory)]
    return [path for path in paths if path.stat().st_mode & 0o077]


@pytest.mark.usefixtures("open_umask")
def test_data_and_backups_are_private(make_cluster: Any, binary: str, tmp_path: pathlib.Path) -> None:
    backups, restored = tmp_path / "backups", tmp_path / "restored"
    node = make_cluster(1, f"--backup-dir={backups}").nodes[0]
    backup = wait_for("a backup", lambda: next(backups.glob("*.db"), None), 60)
    node.terminate()
    subprocess.run([binary, "snapshot", "restore", backup, f"--data-dir={restored}"], check=True, capture_output=True)
    assert open_to_others(node.data_dir, backups, restored) == []

    # An earlier release or Kubernetes' fsGroup leaves such modes. The other file shows that the directory is shared.
    (backups / "notes").touch()
    for path in (*entries_in(node.data_dir), backups, backup):
        path.chmod(0o2770 if path.is_dir() else 0o660)
    node.start().wait_healthy().terminate()
    assert open_to_others(node.data_dir, backups) == [backups, backups / "notes"]
    assert stat.S_IMODE(node.data_dir.stat().st_mode) == 0o2700
    assert "start with --group-access" in node.log_path.read_text()


def test_the_group_may_read_old_and_new_files_on_request(make_cluster: Any, tmp_path: pathlib.Path) -> None:
    node = make_cluster(1).nodes[0]
    node.terminate()
    backups = tmp_path / "backups"
    node.more_arguments = ["--group-access", f"--backup-dir={backups}"]
    node.start(umask=0o077).wait_healthy().put("/k", "v")
    wait_for("a backup", lambda: next(backups.glob("*.db"), None), 60)
    node.terminate()
    for path in (*entries_in(node.data_dir), *entries_in(backups)):
        assert stat.S_IMODE(path.stat().st_mode) == (0o750 if path.is_dir() else 0o640), path
