"""Leased keys by which the agents tell each other who uses the members, and who runs one.

A closed run no longer lists its agents. But a member must stay until each of them has heard of that end.
"""

from __future__ import annotations

import contextlib
import secrets
import threading
from collections.abc import Callable

from ... import txn
from ...client import Client, Lease
from ...errors import RallypointError
from .rank_claim import RankClaim

_HOSTS, _AGENTS = "rallypoint/embedded/hosts/", "rallypoint/embedded/agents/"
_LEASE_SECONDS = 20  # An agent that dies just before the job's end delays the hosts' exit by this time.
_CHECK_SECONDS = 1.0


def count_agents(client: Client) -> int:
    return client.count(_AGENTS, prefix=True)


def count_staying_hosts(client: Client) -> int:
    names = [item.key.rpartition(b"/")[2] for prefix in (_HOSTS, _AGENTS) for item in client.range(prefix, prefix=True)]
    return len(names) - len(set(names))


class Presence:
    """The keys of one agent. Its thread writes them again if the members have lost them."""

    def __init__(self, client: Client, is_host: Callable[[], bool], claim: RankClaim | None) -> None:
        self._client, self._is_host, self._claim = client, is_host, claim
        self._name = secrets.token_hex(8)
        self._lock = threading.Lock()  # protects the next three fields
        self._lease: Lease | None = None
        self._written: set[str] = set()
        self._has_left = False
        self._is_closed = threading.Event()
        self._write()
        threading.Thread(target=self._keep, name="rallypoint-presence", daemon=True).start()

    def leave(self) -> None:
        """This agent needs the members no longer. It may still run one."""
        keys = [_AGENTS + self._name]
        if self._claim is not None:
            self._claim.close()
            if not self._is_host():  # A host's successor must wait until it can start a member of its own.
                keys.append(self._claim.key)
        with self._lock, contextlib.suppress(RallypointError):
            self._has_left = True
            self._client.txn(txn.Txn().then(*map(txn.delete, keys)))

    def close(self) -> None:
        self._is_closed.set()

    def _keep(self) -> None:
        while not self._is_closed.wait(_CHECK_SECONDS):
            self._write()
            if self._claim is not None:
                self._claim.publish()

    def _write(self) -> None:
        with self._lock, contextlib.suppress(RallypointError):
            if self._lease is None or self._lease.lost:
                self._lease, self._written = self._client.lease(_LEASE_SECONDS), set()
            wanted = {_AGENTS: not self._has_left, _HOSTS: self._is_host()}
            for prefix in {prefix for prefix in wanted if wanted[prefix]} - self._written:
                self._client.put(prefix + self._name, "", self._lease)
                self._written.add(prefix)
