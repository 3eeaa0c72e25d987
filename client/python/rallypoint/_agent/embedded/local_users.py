"""Hands the members' key to the job's own user on this node, who then needs no token (client/channel/local_agent.h).

That user can read the agent's command anyway. Each name of a member has its own socket, so that a client never sends
the key to another endpoint.
"""

from __future__ import annotations

import contextlib
import os
import selectors
import socket
import struct
import threading

from ... import node_name
from ..driver import start_thread
from ..knocks import machine_addresses
from .hosts import addresses_of
from .keeper import Keeper
from .settings import Settings

_CLAIM_SECONDS = 0.5  # Another agent of this machine may hold a name until it ends.
_OWN_ADDRESSES_MAX = 32
_CREDENTIALS = struct.Struct("3i")  # pid, user and group


class LocalUsers:
    def __init__(self, settings: Settings, keeper: Keeper) -> None:
        self._settings, self._keeper, self._is_closed = settings, keeper, threading.Event()
        start_thread("local-users", self._serve)

    def close(self) -> None:
        self._is_closed.set()

    def _serve(self) -> None:
        hosts, own_names = self._settings.hosts, {"localhost", socket.gethostname().lower()}
        own_names.update(sorted(machine_addresses())[:_OWN_ADDRESSES_MAX])
        wanted = {(name, host.port) for host in hosts for name in (host.name, *addresses_of(host.name))}
        held: set[tuple[str, int]] = set()
        with selectors.DefaultSelector() as selector, contextlib.ExitStack() as listeners:
            while not self._is_closed.is_set():
                if own := self._keeper.own:
                    wanted.update((name, own.port) for name in own_names)
                for name, port in wanted - held:
                    if listener := node_name.claim(f"member-key/{os.geteuid()}/{name}/{port}", socket.SOCK_STREAM):
                        listeners.enter_context(listener).listen()
                        selector.register(listener, selectors.EVENT_READ, listener)
                        held.add((name, port))
                for key, _ in selector.select(_CLAIM_SECONDS):
                    self._answer(key.data)

    def _answer(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError), listener.accept()[0] as client:
            _, user, _ = _CREDENTIALS.unpack(
                client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            )
            if user == os.geteuid():
                client.send(self._settings.key.encode(), socket.MSG_NOSIGNAL)
