"""Runs a member if this agent is on a listed host, and no other agent there does."""

from __future__ import annotations

import os
import socket
import threading
import time
from collections.abc import Callable

from ... import node_name
from ...errors import RallypointError
from ..membership import log
from .folders import Folder
from .hosts import Host, hosts_here
from .member import Member, check_ports
from .settings import Settings

_PAUSE_SECONDS_MIN, _PAUSE_SECONDS_MAX = 0.1, 5.0
_STABLE_SECONDS = 30.0  # A member that ends sooner has failed to start.
_STARTS_WITH_DATA = 3  # After so many failed starts, the data may be the cause.


class Keeper:
    """Its thread starts at once. `may_claim` says whether this agent may still become a host."""

    def __init__(self, settings: Settings, may_claim: Callable[[], bool]) -> None:
        self.own: Host | None = None  # set when this agent has become a host
        self.is_listed = False  # This machine is a listed host.
        self.failure = ""  # set when several starts in a row have failed
        self._settings, self._may_claim = settings, may_claim
        self._is_stopped = threading.Event()
        self._lock = threading.Lock()  # protects the next three fields
        self._claim: socket.socket | None = None
        self._folder: Folder | None = None
        self._member: Member | None = None
        if settings.is_host is not False:
            threading.Thread(target=self._run, name="rallypoint-member", daemon=True).start()

    def stop(self) -> None:
        """Ends the member, and removes its files."""
        self._is_stopped.set()
        with self._lock:
            if self._member is not None:
                self._member.kill()
            self._remove_folder()
            if self._claim is not None:
                self._claim.close()

    def _run(self) -> None:
        settings, began, pause = self._settings, time.monotonic(), 0.0
        candidates = settings.hosts if settings.is_host else []
        while not self._is_stopped.wait(pause):
            waited = time.monotonic() - began
            if not candidates:
                if waited > settings.arrival_seconds:
                    return
                candidates = hosts_here(settings.hosts)  # The name of a new pod is known only after some time.
            self.is_listed = bool(candidates)
            if self._may_claim() and any(map(self._claim_host, candidates)):
                self._keep_running()
            pause = min(_PAUSE_SECONDS_MIN + waited / 10, _PAUSE_SECONDS_MAX)

    def _claim_host(self, host: Host) -> bool:
        # The agents of one machine may have different names for it.
        place = host.listener if len(self._settings.hosts) > 1 else host.port
        with self._lock:
            if not self._is_stopped.is_set():
                self._claim = node_name.claim(f"member/{place}")
                self.own = host if self._claim else None
        return self.own is not None

    def _keep_running(self) -> None:
        failed_starts = 0
        while not self._is_stopped.wait(min(_PAUSE_SECONDS_MIN * failed_starts**2, _PAUSE_SECONDS_MAX)):
            began = time.monotonic()
            try:
                member = self._start(keeps_data=failed_starts <= _STARTS_WITH_DATA)
                cause = f"the embedded member has ended {member.wait()}" if member else ""
            except (RallypointError, OSError) as error:
                cause = str(error)
            failed_starts = failed_starts + 1 if time.monotonic() - began < _STABLE_SECONDS else 0
            if failed_starts > _STARTS_WITH_DATA:
                self.failure = cause
            if failed_starts <= 1 and not self._is_stopped.is_set():
                log.warning("run %s: %s; this agent tries again", self._settings.run, cause)

    def _start(self, keeps_data: bool) -> Member | None:
        assert self.own is not None and self._claim is not None
        with self._lock:
            if self._is_stopped.is_set():
                return None
            check_ports(self.own, self._settings.hosts, self._settings.port_option)
            if self._folder is None or not keeps_data or not os.path.exists(self._folder.data_dir):
                self._remove_folder()
                self._folder = Folder(self._settings.member_dir)
            self._member = Member(
                self.own, self._settings.hosts, self._settings.key, self._folder.data_dir, self._claim
            )
            return self._member

    def _remove_folder(self) -> None:
        folder, self._folder = self._folder, None
        if folder is not None:
            folder.remove()
