"""The client for asyncio. It has the classes and methods of the blocking one, as coroutines.

    async with aio.Client("a:2379") as client:
        async with client.lease(10) as lease:
            await client.put("k", "v", lease=lease)
        async with client.watch("k") as watch:
            async for event in watch: ...

Calls, watches and leases need no threads of their own. A cancelled task gets no lock later and loses no event.
"""

from .client import Client
from .jobs import Job, Params
from .leases import Lease
from .locks import Election, Lock
from .watches import Watch

__all__ = ["Client", "Election", "Job", "Lease", "Lock", "Params", "Watch"]
