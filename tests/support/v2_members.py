"""Lists, adds and removes members through /v2/members."""

import http.client
import json
from typing import Any

from cluster import Answer, Cluster, Node, wait_for


def members_call(node: Node, method: str, path: str = "", body: object = None, timeout: float = 15.0) -> Answer:
    connection = http.client.HTTPConnection("127.0.0.1", node.client_port, timeout=timeout)
    try:
        connection.request(
            method,
            "/v2/members" + path,
            body=json.dumps(body) if body is not None else None,
            headers={"Content-Type": "application/json"} if body is not None else {},
        )
        answer = connection.getresponse()
        return Answer(answer.status, answer.headers, answer.read())
    finally:
        connection.close()


def change(node: Node, method: str, path: str = "", body: object = None) -> Answer:
    """A membership change; etcd refuses them (500) until all connections are 5 s old, so it is asked again."""

    def answered() -> Answer | None:
        answer = members_call(node, method, path, body)
        return answer if answer.status < 500 else None

    return wait_for(f"{method} /v2/members{path} below 500", answered, 30)


def member_list(node: Node) -> list[dict[str, Any]]:
    return members_call(node, "GET").json["members"]


def id_of(node: Node, through: Node) -> str:
    return next(member["id"] for member in member_list(through) if node.peer_url in member["peerURLs"])


def remove(node: Node, through: Node) -> None:
    """It ends by itself."""
    if node.process is not None:
        node.process.may_end = True
    answer = change(through, "DELETE", "/" + id_of(node, through))
    assert answer.status == 204, f"removing {node}: {answer}"


def add(cluster: Cluster) -> Node:
    """Adds and starts one member, as an operator would: first the call, then the process."""
    through = cluster.leader()
    node = cluster.prepare_node()
    answer = change(through, "POST", body={"peerURLs": [node.peer_url]})
    assert answer.status == 201, f"adding a member: {answer}"
    node.start().wait_healthy(30)
    return node
