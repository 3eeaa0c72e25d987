"""Drives rallypoint_cluster_sim, whose commands cluster.cc describes. Times are in seconds here."""

from __future__ import annotations

import json
import subprocess
import tempfile
from typing import Any

Message = dict[str, Any]  # a protobuf message as JSON


def _ms(seconds: float) -> int:
    return round(1000 * min(seconds, 1e9))


class SimCluster:
    def __init__(self, program: str) -> None:
        self._log = tempfile.TemporaryFile("w+", errors="replace")  # noqa: SIM115 - close() closes it.
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": self._log}
        self._process = subprocess.Popen([program], text=True, **pipes)

    def close(self) -> None:
        self._process.communicate()
        self._log.close()

    def send(self, *words: object) -> None:
        self._process.stdin.write(" ".join(map(str, words)) + "\n")

    def open(self, agent: int, is_fenced: bool, join: Message) -> None:
        self.send("open", agent, int(is_fenced), json.dumps(join))

    def call(self, agent: int, number: int, method: str, request: Message, timeout: float, key: str) -> None:
        self.send("call", agent, number, method, max(1, _ms(timeout)), key or "-", json.dumps(request))

    def cut(self, agent: int, until: float) -> None:
        self.send("cut", agent, _ms(until))

    def pause(self, agent: int, until: float) -> None:
        self.send("pause", agent, _ms(until))

    def run(self, until: float) -> tuple[float, list[Message]]:
        """Returns the time, which is earlier than `until` if there are events."""
        self.send("run", _ms(until))
        self._process.stdin.flush()
        if not (line := self._process.stdout.readline()):
            status = self._process.wait()
            self._log.seek(0)
            raise ChildProcessError(f"the simulated cluster has ended with {status}: {self._log.read()[-2000:]}")
        answer = json.loads(line)
        return answer["now"] / 1000, answer["events"]
