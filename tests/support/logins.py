"""Enables authentication with the users root and ann, and makes calls as one of them."""

from typing import Any

from cluster import Node
from v3 import V3, V3Error, encode, post_json

RALLY = "/rallypoint/v1"
PREFIXES = ("/a/", "/rallypoint/jobs/a-")


class Login:
    def __init__(self, node: Node, name: str, password: str = "") -> None:
        self.port = node.client_port
        self.token = V3(node).post("/auth/authenticate", {"name": name, "password": password or name})["token"]

    def post(self, path: str, **body: Any) -> Any:
        return post_json(self.port, path, body, {"Authorization": self.token}, 15, V3Error)


def enable_authentication(node: Node) -> None:
    store = V3(node)
    for name in ("root", "ann"):
        store.post("/auth/user/add", {"name": name, "password": name})
        store.post("/auth/role/add", {"name": name})
        store.post("/auth/user/grant", {"user": name, "role": name})
    for prefix in PREFIXES:
        end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        permission = {"permType": "READWRITE", "key": encode(prefix), "range_end": encode(end)}
        store.post("/auth/role/grant", {"name": "ann", "perm": permission})
    store.post("/auth/enable")
