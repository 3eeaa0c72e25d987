"""The scenes with worker stores, v2 keys, and the views of v3 keys."""

from collections.abc import Iterable, Iterator
from typing import Any

import tcpstore
from cluster import wait_for
from job_scenes import JOB, join
from turn_client import Client
from turn_steps import Answered, Scene, Step, in_turn, many, one, v2
from v3 import encode

KILOBYTE = "x" * 1000


def store_call(operation: str, keys: Iterable[str] = (), values: Iterable[str] = (), **more: Any) -> dict[str, Any]:
    body = {"run": JOB, "operation": f"STORE_{operation}", **more}
    return {**body, "keys": [*map(encode, keys)], "values": [*map(encode, values)]}


def appends(size: int) -> list[Step]:
    ranks: list[tcpstore.TcpStoreClient] = []

    def connect(client: Client) -> None:
        for _ in range(size):
            ranks.append(tcpstore.TcpStoreClient(client.store_port))
            ranks[-1].ping()

    def append(_: Client) -> None:
        for rank in ranks:
            rank.send(tcpstore.APPEND, tcpstore.text("all"), tcpstore.text(KILOBYTE))
        # An append has no answer. The first get follows all appends, unless the member reorders them.
        wait_for("all appends", lambda: len(ranks[-1].get("all")) == size * len(KILOBYTE), 60)

    return [
        Step("TCPStore append", append, connect),
        many("Store/Call APPEND", [store_call("APPEND", ["other"], [KILOBYTE])] * size),
    ]


def many_ranks(size: int) -> list[Step]:
    def on_own_keys(operation: str, *values: str) -> Step:
        return many(f"Store/Call {operation}", (store_call(operation, [f"rank/{i}"], values) for i in range(size)))

    def on_one_key(operation: str, key: str, *values: str, answered: Answered = Answered.AT_ONCE, **more: int) -> Step:
        return many(f"Store/Call {operation}", [store_call(operation, [key], values, **more)] * size, answered)

    return [
        on_own_keys("SET", "a"),
        on_own_keys("COMPARE_SET", "a", "b"),
        one("Store/Call GET of all keys", **store_call("GET", (f"rank/{i}" for i in range(size)))),
        *map(on_own_keys, ("GET", "CHECK", "DELETE")),
        on_one_key("ADD", "sum", amount=1),
        on_one_key("BARRIER", "barrier", answered=Answered.TOGETHER, amount=size),
        on_one_key("WAIT", "go", answered=Answered.LATER),
        many("Store/Call SET for all that wait", [store_call("SET", ["go"], ["1"])], Answered.TOGETHER),
        on_one_key("QUEUE_POP", "queue", answered=Answered.LATER),
        many("Store/Call QUEUE_PUSH", [store_call("QUEUE_PUSH", ["queue"], ["1"] * size)], Answered.TOGETHER),
    ]


def large_store(size: int) -> list[Step]:
    def fill(attempt: int) -> Iterator[dict[str, Any]]:
        for first in range(0, size, 1000):
            keys = [f"/default_pg/0//cuda/{i}" for i in range(first, min(size, first + 1000))]
            yield {**store_call("SET", keys, attempt=attempt), "values": [encode("v" * 50)] * len(keys)}

    return [
        one("Rendezvous/Join", **join(0, 1)),
        in_turn("Store/Call SET", fill(0)),
        *(one(f"Store/Call {operation}", **store_call(operation)) for operation in ("COUNT", "LIST", "CLEAR")),
        in_turn("Store/Call SET in a round", fill(1)),
        one("Rendezvous/Close", run=JOB),
    ]


def v3_views(size: int) -> list[Step]:
    """Each lease has one key in each of 100 locks."""
    leases = range(1, size // 100 + 2)

    def puts(lease: int) -> list[dict[str, Any]]:
        return [{"request_put": {"key": encode(f"/locks/{i}/{lease:x}"), "lease": lease}} for i in range(100)]

    return [
        many("Lease/LeaseGrant", ({"ID": lease, "TTL": 3600} for lease in leases)),
        in_turn("KV/Txn", ({"success": puts(lease)} for lease in leases)),
        *(one(f"Inspect/{name}", prefix=encode("/locks/")) for name in ("Keys", "Space", "Locks")),
        one("Inspect/Leases"),
        one("Quotas/Set", prefix="/locks/", keys=size),
        one("Doctor/Examine"),
    ]


def v2_directory(size: int) -> list[Step]:
    path = "/torch/elastic/rendezvous"
    directory = f"keys{path}"
    keys = [f"{directory}/{i}" for i in range(size)]
    some = keys[: size // 10]
    old_index = size + 4 * len(some) - min(len(some), 900)  # The history has the last 1,000 events.
    return [
        v2("PUT", keys, "value=a&ttl=3600"),
        v2("PUT with a compare", some, "value=b&prevValue=a"),
        v2("PUT with refresh", some, "refresh=true&prevExist=true&ttl=3600"),
        v2("GET", some),
        v2("DELETE", some),
        v2("POST", [directory] * len(some), "value=a"),
        v2("GET of the directory", [f"{directory}?sorted=true&quorum=true"]),
        v2("GET of members and statistics", ["members", "machines", "stats/self", "stats/leader", "stats/store"]),
        *(one(f"Inspect/{name}", prefix=encode(path + "/"), v2=True) for name in ("Keys", "Space")),
        one("Inspect/TorchRuns"),
        v2("GET with wait", [f"{directory}?wait=true&recursive=true"] * len(some), answered=Answered.LATER),
        v2("PUT for all that wait", keys[:1], f"value={KILOBYTE}", Answered.TOGETHER),
        v2(
            "GET with waitIndex",
            (f"{key}?wait=true&waitIndex={old_index}" for key in keys[-len(some) :]),
            answered=Answered.LATER,
        ),
        v2("DELETE of the directory", [f"{directory}?recursive=true"], answered=Answered.TOGETHER),
    ]


def v2_tree(size: int) -> list[Step]:
    def leaves() -> Iterator[str]:
        return (f"keys/tree/{i}" + "/d" * 19 for i in range(max(size // 20, 1)))

    return [
        v2("PUT", leaves(), "value=a"),
        v2("GET of the tree", ["keys/tree?recursive=true"]),
        one("Quotas/Set", prefix="/tree/", keys=20 * size),
        v2("DELETE of the tree", ["keys/tree?recursive=true"]),
        v2("PUT again", leaves(), "value=a"),
        v2("GET with wait", ["keys/tree/0?wait=true"], answered=Answered.LATER),
        v2("PUT of a TTL that ends the tree", ["keys/tree"], "dir=true&prevExist=true&ttl=1", Answered.TOGETHER),
    ]


SCENES = [
    Scene("appends", "ranks append 1 kB to one key", 100, appends),
    Scene("ranks", "ranks at one worker store", 1000, many_ranks),
    Scene("store", "keys of one worker store", 100_000, large_store),
    Scene("views", "v3 keys", 50_000, v3_views),
    Scene("v2-directory", "v2 keys, and a tenth as many callers", 10_000, v2_directory),
    Scene("v2-tree", "v2 keys and directories", 100_000, v2_tree),
]
