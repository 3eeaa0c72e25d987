"""Logins, tokens, the audit log and bad input. test_auth_matrix.py checks who may do what."""

import json
import pathlib
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import jwt
import pytest
from auth_clients import BAD_PASSWORD, BAD_TOKEN, DENIED, NO_USER, Grpc, Http, basic, error_of
from cluster import Node, free_ports, wait_for
from tcpstore import ADD, Closed, TcpStoreClient, number, text
from v3 import V3Error, encode

KEY = {"key": encode("/a/key")}
UNAVAILABLE = 14
ON_A = ("READWRITE", "/a/", "/a0")


def start(make_cluster: Any, *options: str) -> tuple[Node, Http]:
    """Returns a member with authentication and the user `team`, and root's client."""
    node = make_cluster(1, "--bcrypt-cost=4", *options).nodes[0]
    root = Http(node.client_port).enable_auth()
    root.add_user("team", ON_A)
    return node, root


def try_token(node: Node, token: str) -> str:
    return error_of(Grpc(node.client_port, token), "KV/Range", KEY)


def test_a_token_ends_with_its_password_its_user_or_authentication(make_cluster: Any) -> None:
    node, root = start(make_cluster)
    token = root.log_in("team")
    root.add_user("other", ON_A)
    node.kill()
    node.start().wait_healthy()
    root.connection.close()
    by_password = Http(node.client_port, basic("team", "team-password"))
    assert try_token(node, token) == try_token(node, "Bearer " + token) == error_of(by_password, "KV/Put", KEY) == ""
    root.call("Auth/UserChangePassword", {"name": "team", "password": "new: pässword"})
    assert (try_token(node, token), error_of(by_password, "KV/Put", KEY)) == (BAD_TOKEN, BAD_PASSWORD)
    assert try_token(node, basic("team", "new: pässword")) == ""
    token = root.log_in("team", "new: pässword")
    root.call("Auth/UserDelete", {"name": "team"})
    root.add_user("team")
    assert try_token(node, token) == BAD_TOKEN
    token = root.log_in("other")
    root.call("Auth/AuthDisable")
    assert try_token(node, token) == try_token(node, "nonsense") == try_token(node, basic("team", "wrong")) == ""
    root.call("Auth/AuthEnable")
    assert try_token(node, token) == BAD_TOKEN


def test_a_simple_token_lasts_while_it_is_used(make_cluster: Any) -> None:
    node, root = start(make_cluster, "--auth-token-ttl=5")
    used, unused, of_run = root.log_in("team"), root.log_in("root"), root.call("Rendezvous/Token", {"run": "r"})
    end = time.monotonic() + 5.4
    while time.monotonic() < end:
        assert try_token(node, used) == ""
        time.sleep(0.1)
    assert (try_token(node, unused), try_token(node, of_run["token"])) == (BAD_TOKEN, DENIED)


def test_enabling_ends_what_was_opened_before(make_cluster: Any) -> None:
    store_port, metrics_port = free_ports(2)
    ports = (
        f"--listen-tcpstore-urls=r=tcp://127.0.0.1:{store_port}",
        f"--listen-metrics-urls=http://127.0.0.1:{metrics_port}",
    )
    port = make_cluster(1, "--bcrypt-cost=4", *ports).nodes[0].client_port
    client, store, name = Grpc(port), TcpStoreClient(store_port), {"name": encode("/a/lock")}
    client.call("Lock/Lock", name)
    waits = {"run": "r", "operation": "STORE_GET", "keys": [encode("never")]}
    bodies = {"Watch/Watch": {"create_request": KEY}, "Election/Observe": name, "Lock/Lock": name, "Store/Call": waits}
    calls = {method: client.start(method, body) for method, body in bodies.items()}
    for method in ("Watch/Watch", "Election/Observe"):
        client.receive(method, calls[method])
    v2_client = Http(port)
    v2_watch = v2_client.start("GET", "/v2/keys/a?wait=true")
    assert store.add("n", 1) == 1

    root = Http(port).enable_auth()
    root.call("KV/Put", KEY)
    assert client.receive("Watch/Watch", calls.pop("Watch/Watch"))["cancel_reason"].endswith(NO_USER)
    for method, call in calls.items():
        with pytest.raises(V3Error, match=NO_USER):
            client.receive(method, call)
    assert json.loads(v2_watch.read())["errorCode"] == 110
    with pytest.raises((Closed, OSError)):
        store.add("n", 1)
    queue = {"key": encode("/a/lock/"), "range_end": encode("/a/lock0")}
    wait_for("the waiter has left the lock's queue", lambda: root.call("KV/Range", queue)["count"] == "1", 5)
    assert [Http(metrics_port).request("GET", path).status for path in ("/metrics", "/livez")] == [200, 200]
    assert Http(metrics_port, root.credentials).request("GET", "/metrics").status == 200


def test_a_watch_without_a_user_is_told_why(make_cluster: Any) -> None:
    node, _ = start(make_cluster)
    command = ["etcdctl", "--endpoints", node.client_url, "watch", "/a"]
    assert NO_USER in subprocess.run(command, capture_output=True, text=True, timeout=20, check=False).stderr


def test_a_follower_that_is_behind_accepts_new_users_and_tokens(make_cluster: Any) -> None:
    cluster = make_cluster(3, "--bcrypt-cost=4")
    leader, behind = cluster.leader(), cluster.followers()[0]
    root = Http(leader.client_port).enable_auth()
    client = Grpc(behind.client_port, root.credentials)
    client.call("KV/Put", KEY)
    behind.pause()
    root.add_user("team", ON_A)
    calls = []
    for client.credentials in (root.log_in("team"), basic("team", "team-password")):
        calls.append(client.start("KV/Put", KEY))
    behind.resume()
    for call in calls:
        client.receive("KV/Put", call)
    for node in cluster.others(behind):
        node.kill()
    # An operator can still log in and look at a member that has no quorum.
    assert Grpc(behind.client_port, Http(behind.client_port).log_in("root")).call("Maintenance/Status")["version"]


def test_a_member_without_a_leader_does_not_refuse_changes_that_it_has_missed(make_cluster: Any) -> None:
    cluster = make_cluster(3, "--bcrypt-cost=4")
    leader, behind = cluster.leader(), cluster.followers()[0]
    root = Http(leader.client_port).enable_auth()
    root.add_user("promoted", ON_A)
    token = root.log_in("promoted")
    Grpc(behind.client_port, token).call("KV/Put", KEY)
    behind.terminate()
    root.add_user("new", ON_A)
    root.call("Auth/UserGrantRole", {"user": "promoted", "role": "root"})
    for node in cluster.others(behind):
        node.kill()
    behind.start()

    def asks_for_a_login() -> bool:
        try:
            return error_of(Grpc(behind.client_port), "Maintenance/Status") == NO_USER
        except ConnectionError:
            return False

    wait_for("the member's own users", asks_for_a_login, 20)
    for credentials, method in (
        (basic("new", "new-password"), "Maintenance/Status"),
        (basic("promoted", "promoted-password"), "Maintenance/Defragment"),
        (token, "Maintenance/Defragment"),
    ):
        with pytest.raises(V3Error) as error:
            Grpc(behind.client_port, credentials).call(method)
        assert error.value.code == UNAVAILABLE, error.value


def test_failed_logins_delay_their_user_and_address(make_cluster: Any) -> None:
    node, root = start(make_cluster)
    root.log_in("team")
    for guess in range(4):
        began = time.monotonic()
        assert error_of(root, "Auth/Authenticate", {"name": "team", "password": str(guess)}) == BAD_PASSWORD
    # The remembered password waits too. tests/server/clients/auth/password_queue_test.cc shows that nobody else does.
    assert try_token(node, basic("team", "team-password")) == ""
    assert time.monotonic() - began > 0.45


def test_many_clients_log_in_at_once(make_cluster: Any) -> None:
    node, _ = start(make_cluster)
    client, login = Grpc(node.client_port), {"name": "team", "password": "team-password"}
    for call in [client.start("Auth/Authenticate", login) for _ in range(300)]:
        assert client.receive("Auth/Authenticate", call)["token"]


def test_bad_input_gets_a_clear_error(make_cluster: Any) -> None:
    node, root = start(make_cluster)
    long = "x" * 40_000
    for method, body, expected in [
        ("RoleGrantPermission", {"name": "team-0"}, "permission not given"),
        ("RoleGrantPermission", {"name": "team-0", "perm": {}}, "invalid auth management"),
        ("RoleAdd", {"name": long}, "40000 bytes"),
        ("RoleGet", {"role": long}, "role name not found"),
        ("UserAdd", {"name": long, "password": "p"}, "40000 bytes"),
        ("UserAdd", {"password": "p"}, NO_USER),
        ("UserAdd", {"name": "new"}, "password is empty"),
        ("UserAdd", {"name": "new", "password": long}, "at most 72"),
        ("UserAdd", {"name": "new", "password": "a\0b"}, "NUL"),
        ("UserAdd", {"name": "new", "hashedPassword": encode("$2b$31$" + "a" * 53)}, "cost of at most"),
        ("UserChangePassword", {"name": "team"}, "password is empty"),
        ("UserDelete", {"name": "root"}, "invalid auth management"),
        ("Authenticate", {"name": long, "password": long}, BAD_PASSWORD),
        ("Authenticate", {"name": "team", "password": "team-password\0more"}, BAD_PASSWORD),
        ("Authenticate", {}, BAD_PASSWORD),
    ]:
        for client in (root, Grpc(node.client_port, root.credentials)):
            assert expected in error_of(client, "Auth/" + method, body), method
    root.call("Auth/UserAdd", {"name": "certified", "password": "p", "options": {"no_password": True}})
    for credentials in (basic("certified", ""), basic("certified", "p"), "Basic !", "Basic " + encode("nobody")):
        assert try_token(node, credentials) == BAD_PASSWORD
    token, of_other_cluster = root.log_in("team"), start(make_cluster)[1].log_in("team")
    changed = [token[:i] + ("A" if token[i] != "A" else "B") + token[i + 1 :] for i in range(len(token))]
    for bad in [of_other_cluster, token[:-1], token + "A", "r" + token[1:], "r", "..", "x" * 10_000, *changed]:
        assert try_token(node, bad) == BAD_TOKEN, bad
    assert try_token(node, token) == ""


def test_a_page_of_another_site_cannot_use_a_saved_password(make_cluster: Any) -> None:
    for options, status in (([], 403), (["--cors=*"], 400), (["--cors=http://page"], 200)):
        _, root = start(make_cluster, *options)
        assert root.request("POST", "/v3/kv/put", KEY, Origin="http://page").status == status


def test_the_v2_api_manages_the_same_users(make_cluster: Any) -> None:
    node = make_cluster(1, "--bcrypt-cost=4").nodes[0]
    root = Http(node.client_port, basic("root", "secret"))
    for method, path, body, status in [
        ("PUT", "enable", None, 409),
        ("PUT", "users/root", {"user": "root", "password": "secret"}, 201),
        ("PUT", "enable", None, 200),
        ("PUT", "enable", None, 409),
        ("DELETE", "users/root", None, 403),
        ("PUT", "roles/r", {"role": "r", "permissions": {"kv": {"read": ["/a/*", "/k"], "write": ["/k"]}}}, 201),
        ("PUT", "roles/r", {"role": "r"}, 409),
        (
            "PUT",
            "roles/r",
            {"role": "r", "grant": {"kv": {"write": ["/a/*"]}}, "revoke": {"kv": {"write": ["/k"]}}},
            200,
        ),
        ("PUT", "users/a%20b", {"user": "a b", "password": "old", "roles": ["guest"]}, 201),
        ("PUT", "users/a%20b", {"user": "a b", "password": "new", "grant": ["r"], "revoke": ["guest"]}, 200),
        ("PUT", "users/c", {"user": "d", "password": "p"}, 400),
        ("PUT", "users/c", {"user": "c", "password": ""}, 400),
        ("PUT", "users/c", {"user": "c", "password": "p", "roles": [1]}, 400),
        ("PUT", "users/c", [], 400),
        ("GET", "users/c", None, 404),
        ("DELETE", "users/%ff", None, 404),
        ("GET", "users/%", None, 404),
        ("POST", "users", None, 405),
    ]:
        assert root.request(method, "/v2/auth/" + path, body).status == status, (method, path, body)
    assert root.request("GET", "/v2/auth/roles/r").json["permissions"]["kv"] == {
        "read": ["/a/*", "/k"],
        "write": ["/a/*"],
    }
    assert root.request("GET", "/v2/auth/users").json["users"][0] == {"user": "a b", "roles": [{"role": "r"}]}
    assert try_token(node, root.log_in("a b", "new")) == ""
    assert node.read("/a").json["errorCode"] == 110, "the role guest opens nothing"
    assert root.request("DELETE", "/v2/auth/enable").status == 200
    assert node.get("/v2/auth/enable").json == {"enabled": False}


def make_key(path: pathlib.Path, algorithm: str) -> tuple[str, str]:
    subprocess.run(["openssl", "genpkey", "-quiet", "-algorithm", *algorithm.split(), "-out", path], check=True)
    subprocess.run(["openssl", "pkey", "-in", path, "-pubout", "-out", f"{path}.pub"], check=True)
    return path.read_text(), pathlib.Path(f"{path}.pub").read_text()


KEY_TYPES = {"HS384": "", "RS256": "RSA", "PS256": "RSA", "ES512": "EC -pkeyopt group:P-521", "EdDSA": "ED25519"}


@pytest.mark.parametrize("method", KEY_TYPES)
def test_jwts_agree_with_another_library(make_cluster: Any, tmp_path: pathlib.Path, method: str) -> None:
    path = tmp_path / "key"
    private, public = make_key(path, KEY_TYPES[method]) if KEY_TYPES[method] else ("secret", "secret")
    path.write_bytes(private.replace("\n", "\r\n").encode())
    option = f"--auth-token=jwt,sign-method={method},priv-key={path},pub-key={path}.pub,ttl=10m"
    node, root = start(make_cluster, option)
    token = root.log_in("team")
    claims = jwt.decode(token, public, [method])
    assert claims["username"] == "team" and 500 < claims["exp"] - time.time() < 602
    login = claims.pop("login")
    external = jwt.encode(claims, private, method)
    assert try_token(node, token) == try_token(node, external) == ""
    changes = [{"exp": 1}, {"exp": "later"}, {"nbf": 2**40}, {"username": "missing"}, {"username": 1}]
    wrong = [jwt.encode({**claims, **change}, private, method) for change in changes]
    mixed = external.rpartition(".")[0] + "." + token.rpartition(".")[2]
    for bad in [*wrong, mixed, jwt.encode(claims, None, "none"), login, token[:-4]]:
        assert try_token(node, bad) == BAD_TOKEN, bad
    root.add_user("other")
    assert (try_token(node, token), try_token(node, external)) == ("", BAD_TOKEN)
    assert try_token(start(make_cluster, option)[0], token) == BAD_TOKEN


def test_bad_options_stop_the_start(make_cluster: Any, tmp_path: pathlib.Path) -> None:
    for name in "ab":
        make_key(tmp_path / name, "ED25519")
    for option, expected in [
        ("--auth-token=other", "neither simple nor jwt"),
        ("--auth-token=jwt,sign-method=none,priv-key=a", "is not one of"),
        ("--auth-token=jwt,sign-method=RS256,priv-key=a", "RS256 needs"),
        ("--auth-token=jwt,sign-method=EdDSA,priv-key=missing", "No such file"),
        ("--auth-token=jwt,sign-method=EdDSA,priv-key=a.pub", "no unencrypted private key"),
        ("--auth-token=jwt,sign-method=EdDSA,priv-key=a,pub-key=b.pub", "do not match"),
        ("--audit-log=missing/audit", "cannot write missing/audit"),
    ]:
        node = make_cluster(1, option, start=False).nodes[0].start(cwd=tmp_path)
        assert node.wait_ended_by_itself() in (1, 2) and expected in node.log_tail(), option


def test_the_audit_log_has_no_values_or_secrets(make_cluster: Any, tmp_path: pathlib.Path) -> None:
    path = tmp_path / "audit"
    node, root = start(make_cluster, f"--audit-log={path}", "--log-level=debug")
    token, odd = root.log_in("team"), 'line\n"break'
    wait_for("the login's line", lambda: "Authenticate" in path.read_text(), 5)
    rotated = path.rename(tmp_path / "rotated")
    team = Grpc(node.client_port, token)
    team.call("KV/Txn", {"success": [{"request_put": {**KEY, "value": encode("hidden")}}]})
    error_of(team, "KV/Range", {"key": encode(odd)})
    Http(node.client_port, basic(odd, "hidden"), source="127.0.0.2").request("PUT", "/v2/keys/a?value=hidden")
    team.call("Watch/Watch", {"create_request": KEY})
    node.terminate()

    lines = [list(json.loads(line).values())[1:] for line in path.read_text().splitlines()]
    assert lines[:4] == [
        ["127.0.0.1", "team", "/etcdserverpb.KV/Txn", "OK", [{"key": "/a/key"}]],
        ["127.0.0.1", "team", "/etcdserverpb.KV/Range", "PermissionDenied", [{"key": odd}]],
        ["127.0.0.2", odd, "PUT /v2/keys/a", "401"],
        ["127.0.0.1", "team", "/etcdserverpb.Watch/Watch", "Requested", [{"key": "/a/key"}]],
    ]
    logs = rotated.read_text() + path.read_text() + node.log_path.read_text()
    assert [secret for secret in ("hidden", "team-password", "$2b$", token) if secret in logs] == []
    files = [file for file in node.data_dir.rglob("*") if file.is_file() and not file.is_symlink()]
    assert not any(b"team-password" in file.read_bytes() for file in files)


def test_the_audit_log_counts_lines_that_it_could_not_write(make_cluster: Any, tmp_path: pathlib.Path) -> None:
    folder = tmp_path / "logs"
    folder.mkdir()
    node, root = start(make_cluster, f"--audit-log={folder}/audit")
    folder.rename(tmp_path / "gone")
    root.call("KV/Put", KEY)
    wait_for("a warning", lambda: "audit log has lost lines" in node.log_tail(), 5)
    folder.mkdir()
    node.terminate()
    assert json.loads((folder / "audit").read_text().split()[0])["lost"] >= 1


def test_a_wiped_member_treats_no_user_as_anonymous(make_cluster: Any) -> None:
    cluster = make_cluster(3, "--bcrypt-cost=4", tls=True, start=False)
    cluster.certificates.add_client("root")
    tls = cluster.certificates.context("root")
    wiped, *others = cluster.nodes
    store_port = free_ports(1)[0]
    wiped.more_arguments = [f"--listen-tcpstore-urls=job=tls://127.0.0.1:{store_port}"]
    Http(cluster.start().leader().client_port, tls=tls).enable_auth()
    wiped.kill()
    shutil.rmtree(wiped.data_dir)
    for node in others:
        node.pause()
    wiped.log_path.unlink()
    wiped.start().wait_logged("the ports are open")

    # The TLS handshake ends only when the member has joined.
    connecting = ThreadPoolExecutor().submit(TcpStoreClient, store_port, tls=tls)
    with pytest.raises(V3Error) as error:
        Grpc(wiped.client_port, tls=tls).call("Auth/Authenticate", {"name": "root", "password": "root-password"})
    assert error.value.code == UNAVAILABLE, error.value
    for node in others:
        node.resume()
    store = connecting.result()
    store.send(ADD, text("counter"), number(1))
    assert store.read_number() == 1
