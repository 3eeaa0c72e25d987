"""Uses the installed package and its server from several threads, then prints what it ran on."""

import asyncio
import importlib
import os
import pkgutil
import sys
from concurrent.futures import ThreadPoolExecutor

import rallypoint
import rallypoint.aio

for module in pkgutil.walk_packages(rallypoint.__path__, "rallypoint."):
    try:
        importlib.import_module(module.name)
    except ModuleNotFoundError as error:
        assert error.name in ("torch", "pytorch_lightning", "transformers"), error


def count(number: int) -> None:
    client.put(f"größe/{number}", bytes([255 - number]) * 100_000)
    assert client.get(f"größe/{number}") == bytes([255 - number]) * 100_000
    with rallypoint.Lock(client, "lock"):
        client.put("count", str(int(client.get("count")) + 1))


async def read_count() -> bytes:
    async with rallypoint.aio.Client(client.endpoints) as asynchronous:
        return await asynchronous.get("count")


with rallypoint.Server(run_id="portable") as server:
    client = server.get_client()
    client.put("count", "0")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(count, range(24)))
    assert asyncio.run(read_count()) == b"24"
    server.job.params["lr"] = 0.5
    assert server.job.params["lr"] == 0.5

threads = "with the GIL" if getattr(sys, "_is_gil_enabled", lambda: True)() else "free-threaded"
print(f"Python {sys.version.split()[0]} {threads}, {os.confstr('CS_GNU_LIBC_VERSION')}, {os.uname().machine}")
