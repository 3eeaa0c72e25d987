"""The audit log says what happened: to watches, to writes whose client has gone, and to users and roles."""

import json
import pathlib
import socket
import struct
from typing import Any

import pytest
from auth_clients import Grpc, Http
from cluster import wait_for
from v3 import encode


class Audited:
    """A member with an audit log. The user `team` has the prefix /a/ and the job `a`."""

    def __init__(self, make_cluster: Any, path: pathlib.Path) -> None:
        self.path = path
        self.node = make_cluster(1, "--bcrypt-cost=4", f"--audit-log={path}").nodes[0]
        self.root = Http(self.node.client_port).enable_auth()
        self.root.add_user("team", ("READWRITE", "/a/", "/a0"), ("READWRITE", "/rallypoint/jobs/a", ""))
        self.token = self.root.log_in("team")

    def lines(self, action: str, count: int) -> list[Any]:
        """Waits for this many lines whose action contains the text."""

        def read() -> list[Any]:
            lines = [json.loads(line) for line in self.path.read_text().split("\n")[:-1]]
            found = [line for line in lines if action in line["action"]]
            return found if len(found) >= count else []

        return list(wait_for(f"{count} lines of {action}", read, 30))

    def send_and_leave(self, method: str, path: str, body: str) -> None:
        head = (
            f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {self.token}\r\nContent-Length: {len(body)}"
        )
        with socket.create_connection(("127.0.0.1", self.node.client_port)) as link:
            link.sendall(f"{head}\r\n\r\n{body}".encode())
            link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


@pytest.fixture
def audited(make_cluster: Any, tmp_path: pathlib.Path) -> Audited:
    return Audited(make_cluster, tmp_path / "audit")


def test_each_watch_of_a_stream_has_its_result(audited: Audited) -> None:
    keys = ["/a/1", "/b/1", "/a/2"]
    body = "".join(json.dumps({"create_request": {"key": encode(key)}}) for key in keys)
    team = Http(audited.node.client_port).connection
    team.request("POST", "/v3/watch", body, {"Authorization": audited.token})
    answers = [line for line in audited.lines("Watch", 6) if line["result"] != "Requested"]
    expected = [("/a/1", "OK"), ("/b/1", "PermissionDenied"), ("/a/2", "OK")]
    assert [(line["objects"][0]["key"], line["result"]) for line in answers] == expected


def test_a_write_whose_client_has_gone_has_its_true_result(audited: Audited) -> None:
    names = [f"/{owner}/{number}" for owner in "ab" for number in range(10)]
    audited.root.call("Jobs/Submit", {"job": "a"})
    for name in names:
        audited.send_and_leave("POST", "/v3/kv/put", json.dumps({"key": encode(name)}))
        audited.send_and_leave("PUT", f"/v2/keys{name}?value=v", "")
        audited.send_and_leave("POST", "/rallypoint/v1/jobs/param/set", json.dumps({"job": name[1], "name": name}))
    audited.node.terminate()
    lines = [json.loads(line) for line in audited.path.read_text().splitlines()]
    audited.node.start().wait_healthy()
    root = Http(audited.node.client_port, audited.root.credentials)
    params = {param["name"] for param in root.call("Jobs/ListParams", {"job": "a"}).get("params", [])}
    # A request that was never read has no line, and the stop may leave an outcome unknown.
    for line in (line for line in lines if line.get("user") == "team" and line["result"] != "Unknown"):
        if line["action"].startswith("PUT /v2"):
            is_written = root.request("GET", line["action"].removeprefix("PUT ")).status == 200
        elif line["action"].endswith("/Put"):
            is_written = "kvs" in root.call("KV/Range", {"key": encode(line["objects"][0]["key"])})
        else:
            is_written = line["objects"][1]["name"] in params
        assert is_written == (line["result"] in ("OK", "201")), line


def test_no_key_hides_behind_a_long_list(audited: Audited) -> None:
    puts = [{"request_put": {"key": encode(f"/a/{number:0900}")}} for number in range(100)]
    nested: Any = {"request_delete_range": {"key": encode("/a/hidden\u202e")}}
    for _ in range(10):
        nested = {"request_txn": {"success": [nested]}}
    Grpc(audited.node.client_port, audited.token).call("KV/Txn", {"success": [*puts, nested]})
    Http(audited.node.client_port).request("POST", "/v3/kv/txn", {"success": puts})
    admitted, anonymous = sorted(audited.lines("Txn", 2), key=lambda line: "user" not in line)
    assert len(admitted["objects"]) == 101 and admitted["objects"][-1] == {"key": "/a/hidden\u202e"}
    assert len(anonymous["objects"]) < 30 and anonymous["objects"][-1] == {"incomplete": "true"}
    assert "\u202e" not in audited.path.read_text()


def test_a_field_that_is_sent_many_times_makes_a_short_line(audited: Audited) -> None:
    message = b"\x0a\x04/a/1" * 20_000 + b"\x12\x00" * 20_000 + b"\x0a\x04/a/2"
    connection = Grpc(audited.node.client_port).connection
    connection.start("/etcdserverpb.KV/Range", message, metadata=[("token", audited.token)])
    connection.flush()
    assert audited.lines("KV/Range", 1)[0]["objects"] == [{"key": "/a/1"}, {"key": "/a/2"}]


def test_changes_through_the_v2_api_name_their_rights(audited: Audited) -> None:
    for path, body in [
        ("roles/r", {"role": "r", "permissions": {"kv": {"write": ["/x/*"]}}}),
        ("roles/r", {"role": "r", "grant": {"kv": {"read": ["/y"]}}, "revoke": {"kv": {"write": ["/x/*"]}}}),
        ("users/u", {"user": "u", "password": "hidden", "roles": ["r"]}),
        ("users/u", {"user": "u", "grant": ["root"], "revoke": ["r"]}),
    ]:
        assert audited.root.request("PUT", f"/v2/auth/{path}", body).status < 300
    assert [line["objects"] for line in audited.lines("/v2/auth", 4)] == [
        [{"grant_write": "/x/*"}],
        [{"grant_read": "/y"}, {"revoke_write": "/x/*"}],
        [{"password": "(set)"}, {"grant_role": "r"}],
        [{"grant_role": "root"}, {"revoke_role": "r"}],
    ]


def test_passwords_from_files_are_recorded(audited: Audited, tmp_path: pathlib.Path) -> None:
    audited.node.terminate()
    for path in (audited.node.data_dir / "new-root-password", tmp_path / "metrics"):
        path.write_text("hidden\n")
    audited.node.more_arguments = [f"--metrics-password-file={tmp_path}/metrics"]
    audited.node.start()
    for action, user in (("new-root-password", "root"), ("--metrics-password-file", "metrics")):
        wait_for(action, lambda action=action: audited.lines(action, 1)[-1]["result"] == "OK", 30)
        assert audited.lines(action, 1)[-1]["objects"] == [{"name": user}]
    assert "hidden" not in audited.path.read_text()
