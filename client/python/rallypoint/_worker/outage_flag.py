"""Tells workers that their agent gets no answer from the cluster, so that they need not wait for one themselves.

The flag is an abstract socket that exists during the outage. It needs no disk, and it ends with the agent.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import socket

VARIABLE = "RALLYPOINT_OUTAGE_FLAG"  # the socket's name; only with on_lost=peers or on_lost=continue


class OutageFlag:
    """The agent's side. One thread uses it."""

    def __init__(self) -> None:
        self.name = "rallypoint-outage-" + secrets.token_hex(8)
        self._socket: socket.socket | None = None

    def set(self, is_away: bool) -> None:
        if is_away and self._socket is None:
            with contextlib.suppress(OSError):  # The workers then notice the outage by themselves.
                self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
                self._socket.bind("\0" + self.name)
        elif not is_away and self._socket is not None:
            self._socket.close()
            self._socket = None


def is_cluster_away() -> bool:
    if name := os.environ.get(VARIABLE):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
            return probe.connect_ex("\0" + name) == 0
    return False
