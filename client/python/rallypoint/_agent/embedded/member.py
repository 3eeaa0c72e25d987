"""The process of one embedded member."""

from __future__ import annotations

import contextlib
import errno
import json
import os
import signal
import socket
import subprocess
from collections.abc import Iterable
from typing import Any

from ... import _native
from ..._visible import visible
from ...errors import FailedPrecondition
from ..membership import log
from .hosts import Host

_OPTIONS = (
    "--embedded",
    "--enable-v2=false",
    "--quota-backend-bytes=256MiB",
    "--auto-compaction-retention=10m",
    "--threads=2",
    "--snapshot-count=2000",  # The log is in memory.
    "--election-timeout=1s",  # The default replaces a silent leader sooner, but this one shares busy cores.
    "--log-format=json",
)
# The loader and the resolver read these. Any other variable might be an option of a member.
_VARIABLES = ("LD_LIBRARY_PATH", "LOCALDOMAIN", "RES_OPTIONS", "HOSTALIASES")
_KILL_SECONDS = 5.0  # A stalled disk can delay even SIGKILL.


def check_ports(own: Host, hosts: list[Host], option: str) -> None:
    """Raises FailedPrecondition if the member could not listen. `option` is where the user sets the port."""
    for host in (own, own.peer) if len(hosts) > 1 else (own,):
        try:
            with socket.socket(socket.AF_INET6 if ":" in host.listener.name else socket.AF_INET) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind((host.listener.name, host.port))
        except OSError as error:
            cause = "another program uses it (see 'ss -ltnp')" if error.errno == errno.EADDRINUSE else error.strerror
            role = "" if host == own else f", which the member at {own} needs for its peers"
            raise FailedPrecondition(
                f"{option}: this host cannot open port {host.port}{role}: {cause}; give all nodes another port"
            ) from None


def _command(own: Host, hosts: list[Host], data_dir: str) -> list[str]:
    # The members use TLS with the job's key among themselves. A single one has no peer port.
    peers = [
        f"--listen-peer-urls=https://{own.peer.listener}",
        "--initial-cluster=" + ",".join(f"{host.member_name}=https://{host.peer}" for host in hosts),
    ]
    return [
        _native.binary_path(),
        *_OPTIONS,
        f"--name={own.member_name}",
        f"--data-dir={data_dir}",
        f"--listen-client-urls=http://{own.listener}",
        f"--advertise-client-urls=http://{own}",
        *(peers if len(hosts) > 1 else ["--listen-peer-urls="]),
    ]


def start_binary(
    command: list[str], secret: dict[str, str], blocked: Iterable[int], **options: Any
) -> subprocess.Popen[bytes]:
    """It gets the variables in `secret`, and inherits the `blocked` signals. Its output and errors share a pipe."""
    environment = {**{name: os.environ[name] for name in _VARIABLES if name in os.environ}, **secret}
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, blocked)
    try:
        return subprocess.Popen(
            command,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            **options,
        )
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


class Member:
    def __init__(self, own: Host, hosts: list[Host], key: str, data_dir: str, claim: socket.socket) -> None:
        """Starts the process. It shares the `claim` on its port, so that no other agent starts before it has ended."""
        command, secret = _command(own, hosts, data_dir), {"EMBEDDED_JOB_KEY": key}
        # No signal ends it before it can ignore them.
        self._process = start_binary(
            command, secret, signal.valid_signals(), stdin=subprocess.PIPE, pass_fds=[claim.fileno()]
        )

    def wait(self) -> str:
        """Passes the member's log on until it has ended. Returns how it ended."""
        last_error = ""
        with self._process:
            for line in self._process.stdout or ():
                is_error, text = _read_line(line.decode(errors="replace"))
                last_error = text if is_error else last_error
                (log.warning if is_error else log.debug)("the embedded member: %s", text)
        code = self._process.returncode
        return f"by signal {-code}" if code < 0 else f"with exit code {code}" + (last_error and f": {last_error}")

    def kill(self) -> None:
        self._process.kill()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(_KILL_SECONDS)


def _read_line(line: str) -> tuple[bool, str]:
    """Returns whether it is an error, and its text."""
    with contextlib.suppress(ValueError, TypeError, KeyError):
        entry = json.loads(line)
        return entry["level"] == "error", visible(": ".join(filter(None, (entry["msg"], entry.get("error")))))
    return True, visible(line.strip())
