"""Runs command-line clients, with pipes or on a terminal."""

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import termios
from typing import Any


class Cli:
    """Our client or etcdctl. `variables` are added to its environment."""

    def __init__(self, program: str, endpoints: str, **variables: str) -> None:
        self.program, self.endpoints = program, endpoints
        self.environment = dict(os.environ, ETCDCTL_API="3", ETCDCTL_ENDPOINTS=endpoints, **variables)

    def start(self, *arguments: str) -> "subprocess.Popen[str]":
        pipe = subprocess.PIPE
        return subprocess.Popen(
            [self.program, *arguments],
            stdin=pipe,
            stdout=pipe,
            stderr=pipe,
            text=True,
            errors="backslashreplace",
            env=self.environment,
        )

    def __call__(self, *arguments: str, stdin: str = "", timeout: float = 30) -> tuple[int, str, str]:
        """Returns the exit code, the output, and the errors without etcdctl's log."""
        process = self.start(*arguments)
        try:
            out, err = process.communicate(stdin, timeout)
        finally:
            process.kill()
        return process.returncode, out, "".join(line for line in err.splitlines(True) if not line.startswith("{"))

    def ok(self, *arguments: str, **options: Any) -> str:
        code, out, err = self(*arguments, **options)
        assert code == 0, f"{arguments}: {err}"
        return out

    def on_terminal(self, *arguments: str, lines: int = 24, width: int = 80) -> "Terminal":
        return Terminal([self.program, *arguments], self.environment, lines, width)


class Terminal:
    """A program on its own controlling terminal. Leaving the `with` block kills it."""

    def __init__(self, command: list[str], environment: dict[str, str], lines: int = 24, width: int = 80) -> None:
        self.master, self.slave = pty.openpty()
        self.resize(lines, width)
        self.unread = b""
        self.process = subprocess.Popen(
            ["setsid", "--ctty", *command], stdin=self.slave, stdout=self.slave, stderr=self.slave, env=environment
        )

    def resize(self, lines: int, width: int) -> None:
        fcntl.ioctl(self.master, termios.TIOCSWINSZ, struct.pack("4H", lines, width, 0, 0))

    def type(self, text: str) -> None:
        os.write(self.master, text.encode())

    def expect(self, pattern: str) -> str:
        """Returns the new output up to the end of the first match, without carriage returns."""
        while not (match := re.search(pattern.encode(), self.unread, re.DOTALL)):
            if not select.select([self.master], [], [], 20)[0]:
                raise TimeoutError(f"no {pattern!r} in {self.unread!r}")
            self.unread += os.read(self.master, 65536).replace(b"\r", b"")
        seen, self.unread = self.unread[: match.end()], self.unread[match.end() :]
        return seen.decode()

    def finish(self) -> str:
        """Waits for the end of the program and returns the rest of its output."""
        self.process.wait(20)
        os.write(self.slave, b"<end>")
        return self.expect("<end>").removesuffix("<end>")

    def echoes(self) -> bool:
        return bool(termios.tcgetattr(self.master)[3] & termios.ECHO)

    def __enter__(self) -> "Terminal":  # noqa: PYI034 (Python 3.10 has no Self)
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self.master)
        os.close(self.slave)
