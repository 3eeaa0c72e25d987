"""Misuse that `mypy --strict` must find. tests/lint checks this file, and an ignore without its error fails there."""

import rallypoint
from rallypoint import Txn, aio, txn


def blocking(client: rallypoint.Client, job: rallypoint.Job) -> None:
    client.put("k", 5, lease=client.lease(10))
    client.put("k", None)  # type: ignore[arg-type]
    client.put(5, "v")  # type: ignore[arg-type]
    client.get("k").decode()  # type: ignore[union-attr]
    client.range("k", sort_by="age")  # type: ignore[arg-type]
    client.range("k", sorted=True)  # type: ignore[call-arg]
    client.watch("k").subscribe(lambda event: event.name)  # type: ignore[attr-defined]
    client.lease(10, on_lost=len)  # type: ignore[arg-type]
    client.txn(Txn().when(txn.version("k") > "1"))  # type: ignore[operator]
    client.txn(Txn().then(txn.exists("k")))  # type: ignore[arg-type]
    print(job.show().status)  # type: ignore[attr-defined]
    with client.lock("l") as lock, rallypoint.Server() as server:
        print(server.get_endpoint() + lock.fence)  # type: ignore[operator]


async def asynchronous(client: aio.Client, job: aio.Job) -> None:
    await client.put("k", "v", lease=await client.lease(10))
    client.put("k", "v")  # type: ignore[unused-coroutine]
    await client.lock("l")  # type: ignore[misc]
    rallypoint.Lock(client, "l")  # type: ignore[arg-type]
    print(job.state)  # type: ignore[attr-defined]
    async for event in client.watch("k"):
        print(event.type == "put")  # type: ignore[comparison-overlap]
