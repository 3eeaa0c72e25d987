"""A TCPStore port that logs why it closed a client's connection. The protocol has no way to tell the client."""

from __future__ import annotations

import contextlib
import logging
import threading

from . import _native, _torch_versions
from .errors import Cancelled

log = logging.getLogger("rallypoint.store")

_POLL_SECONDS = 0.25


class LoggingPort(_native.StorePort):
    def __init__(
        self, native: _native.Native, run: str, port: int = 0, host: str = "", keep: bool = False, secret: str = ""
    ) -> None:
        """With a secret, it serves only machines that have knocked."""
        settings = {"run": run, "port": port, "host": host, "keep": keep, "knock_secret": secret}
        super().__init__(native, {**settings, **_torch_versions.store_tls()})
        self._run = run
        self._closed = threading.Event()
        self._poller = threading.Thread(target=self._poll, name="rallypoint-store", daemon=True)
        self._poller.start()

    def _poll(self) -> None:
        while not self._closed.wait(_POLL_SECONDS):
            self.log_errors()

    def log_errors(self) -> None:
        with contextlib.suppress(Cancelled):  # The port was closed.
            for line, reason in self.errors().items():
                level = logging.DEBUG if reason == "ATTEMPT_OVER" else logging.ERROR  # Each restart ends an attempt.
                log.log(level, "run %s: the store closed a connection: %s", self._run, line)

    def close(self) -> None:
        self._closed.set()
        if self._poller is not threading.current_thread():  # Its call would keep the port open for a moment.
            self._poller.join()
        self.log_errors()
        super().close()
