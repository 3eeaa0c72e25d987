"""A nested transaction is answered, or refused before it has any effect (docs/reference/limits.md)."""

from collections.abc import Callable
from typing import Any

import pytest
from cluster import Cluster, Node
from grpc_client import GrpcConnection, GrpcError, field, first
from v3 import V3, V3Error, encode

LEVELS_MAX = 50
INVALID_ARGUMENT = 3


@pytest.fixture
def node(make_cluster: Callable[..., Cluster], own: bool) -> Node:
    if not own:
        pytest.skip("etcd has other limits")
    return make_cluster(1).nodes[0]


def put_as_json(node: Node, key: str, levels: int, **how: Any) -> str:
    """Returns the previous value, which is the deepest part of the answer."""
    txn: Any = {"success": [{"request_put": {"key": encode(key), "value": encode("new"), "prev_kv": True}}]}
    for _ in range(levels - 1):
        txn = {"success": [{"request_txn": txn}]}
    answer = V3(node).post("/kv/txn", txn, **how)
    for _ in range(levels - 1):
        answer = answer["responses"][0]["response_txn"]
    return str(answer["responses"][0]["response_put"]["prev_kv"]["value"])


def put_with_grpc(node: Node, key: str, levels: int) -> str:
    txn = field(2, field(2, field(1, key.encode()) + field(2, b"new") + field(4, 1)))
    for _ in range(levels - 1):
        txn = field(2, field(4, txn))
    connection = GrpcConnection(node.client_port)
    try:
        answer = connection.unary("/etcdserverpb.KV/Txn", txn)
    finally:
        connection.close()
    for _ in range(levels - 1):
        answer = first(first(answer, 3), 4)
    return encode(first(first(first(first(answer, 3), 2), 2), 5))


@pytest.mark.parametrize("put", [put_as_json, put_with_grpc])
def test_each_depth_is_answered_or_has_no_effect(node: Node, put: Callable[..., str]) -> None:
    for levels in (1, 33, LEVELS_MAX - 1, LEVELS_MAX):
        V3(node).put("k", "old")
        assert put(node, "k", levels) == encode("old")
        assert V3(node).get("k") == "new"
    for levels in (LEVELS_MAX + 1, LEVELS_MAX + 2, 70, 100):
        with pytest.raises((V3Error, GrpcError), match=f"nested {LEVELS_MAX} levels deep") as refusal:
            put(node, "refused", levels)
        assert refusal.value.code == INVALID_ARGUMENT
    assert V3(node).get("refused") is None


def test_the_deepest_answer_is_kept_across_a_restart(node: Node) -> None:
    V3(node).put("k", "old")
    assert put_as_json(node, "k", LEVELS_MAX, idempotency_key="once") == encode("old")
    V3(node).post("/maintenance/defragment")
    node.kill()
    node.start().wait_healthy()
    assert put_as_json(node, "k", LEVELS_MAX, idempotency_key="once") == encode("old")
