"""The keys that presence.py writes, and what they tell."""

from __future__ import annotations

from ...client import Client

HOSTS = "rallypoint/embedded/hosts/"
_AGENTS = "rallypoint/embedded/agents/"


def agents_of(run: str) -> str:
    return f"{_AGENTS}{run}\0"


def count_agents(client: Client, run: str) -> int:
    return client.count(agents_of(run), prefix=True)


def count_staying_hosts(client: Client, run: str) -> int:
    names = [item.key.decode().removeprefix(HOSTS) for item in client.range(HOSTS, prefix=True)]
    return sum(client.exists(agents_of(run) + name) for name in names)


def hosting_runs(client: Client) -> frozenset[str]:
    """As with c10d, jobs with different ids may share an endpoint."""
    items = client.range(HOSTS, prefix=True, serializable=True)
    return frozenset(item.value.decode(errors="replace") for item in items)


def has_guests(client: Client, run: str) -> bool:
    """Returns whether another job uses members that would end with this one."""
    return run in hosting_runs(client) and client.count(_AGENTS, prefix=True) > count_agents(client, run)
