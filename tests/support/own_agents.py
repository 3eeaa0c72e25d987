"""Agents as processes of their own: tests/client/agent.cc, which is the client library and little else."""
import json
import os
import pathlib
import signal
import subprocess
import threading
import time

from cluster import find_binary, wait_for
from processes import Process


def find_program():
    program = pathlib.Path(os.environ.get("RALLYPOINT_AGENT") or pathlib.Path(find_binary()).parent / "tests" / "test_agent")
    if not program.exists():
        raise SystemExit(f"{program} is not there: build the target test_agent, or set RALLYPOINT_AGENT")
    return str(program)


class OwnAgent:
    """One agent. `said`: what it was told so far, each with the time at which it said so."""

    def __init__(self, nodes, run, name, min_nodes=1, max_nodes=8, *arguments):
        endpoints = ",".join(f"127.0.0.1:{node.client_port}" for node in nodes)
        self.name, self.said, self.lines = name, [], threading.Condition()
        self.process = Process([find_program(), "--endpoints", endpoints, "--run", run, "--name", name, "--min", str(min_nodes),
                                "--max", str(max_nodes), *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self):
        for line in self.process.stdout:
            self.said.append((time.monotonic(), json.loads(line)))

    def order(self, text):
        self.process.stdin.write(text + "\n")
        self.process.stdin.flush()

    def told(self, what):
        return [said for _, said in list(self.said) if said["what"] == what]

    def when(self, what, number=-1):
        return [at for at, said in list(self.said) if said["what"] == what][number]

    def wait(self, what, count=1, seconds=15):
        wait_for(f"{self.name}: {what} for the {count}. time", lambda: len(self.told(what)) >= count, seconds)
        return self.told(what)[count - 1]

    @property
    def port(self):
        return self.wait("ready")["port"]

    @property
    def round(self):
        joined = self.told("joined")
        return joined[-1] if joined else None

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def kill(self):
        self.process.kill()
        self.process.wait()


def in_one_round(agents):
    """All of them are, each with a rank of its own, and no one else."""
    rounds = [agent.round for agent in agents]
    return all(rounds) and len({round["round"] for round in rounds}) == 1 and sorted(round["rank"] for round in rounds) == list(range(len(agents)))
