"""Starts a server that must refuse to run, and checks its message."""

import subprocess
from pathlib import Path
from typing import Any

from cluster import free_ports


def single(binary: str, directory: Path, *arguments: str, name: str = "default") -> list[str]:
    """Returns the command line of a single member on free ports."""
    client, peer = free_ports(2)
    return [
        binary,
        "--name",
        name,
        "--data-dir",
        str(directory),
        "--enable-v2",
        "--listen-client-urls",
        f"http://127.0.0.1:{client}",
        "--advertise-client-urls",
        f"http://127.0.0.1:{client}",
        "--listen-peer-urls",
        f"http://127.0.0.1:{peer}",
        *arguments,
    ]


def run_to_end(command: list[str], seconds: float = 10.0, **options: Any) -> tuple[int, str]:
    """Starts a process that should refuse to; returns (exit status, what it said). Still running = AssertionError."""
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=seconds, stdin=subprocess.DEVNULL, **options
        )
    except subprocess.TimeoutExpired as error:
        said = (error.stdout or b"") + (error.stderr or b"")
        raise AssertionError(f"it runs instead of refusing: {' '.join(command)}\n{said[-2000:]}") from None
    return done.returncode, done.stdout + done.stderr


def check_refused(command: list[str], *words: str) -> None:
    """Non-zero, quickly, and the message names each of the words."""
    status, said = run_to_end(command)
    assert status not in (0, -6, -11), f"ended with {status}: {said[-1000:]}"
    for word in words:
        assert word.lower() in said.lower(), f"the error does not name {word!r}:\n{said[-2000:]}"
