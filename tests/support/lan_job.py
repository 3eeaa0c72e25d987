"""Agents of torchrun on hosts that have their own name, address and /dev/shm. It needs root.

The hosts are named a, b and so on. The first letter of an agent's name is its host.
"""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
from collections.abc import Iterable, Sequence
from typing import Any

from cluster import find_binary, wait_for
from processes import Process
from shared_torch import start_agent
from training import TORCHRUN, command_line, python_environment

# It adds a line to the file `starts`, and runs the code that appears in the file PID.code. It imports no torch.
WORKER = """
import json, os, pathlib, signal, sys, time
code = pathlib.Path(f"{os.getpid()}.code")
with open("starts", "a") as file:
    file.write(json.dumps({**os.environ, "pid": os.getpid(), "time": time.time()}) + "\\n")
while not os.path.exists("finish"):
    if code.exists():
        text = code.read_text()
        code.unlink()
        exec(text)
    time.sleep(0.05)
"""
SAVE_UNTIL_TOLD = """
with open("checkpoint.pt", "wb", buffering=0) as file:
    while not os.path.exists("enough"):
        file.write(bytes(1000))
        time.sleep(0.1)
pathlib.Path("saved").touch()
"""


class LanJob:
    def __init__(self, folder: pathlib.Path, hosts: str = "abc") -> None:
        self.folder = folder
        self.agents: dict[str, Process] = {}
        self.launcher = [TORCHRUN]
        self.environment = {**python_environment(), "RALLYPOINT_BINARY": find_binary(), "LOGLEVEL": "WARNING"}
        self._holders: dict[str, Process] = {}
        self._seen_starts = 0
        (folder / "worker.py").write_text(WORKER)
        (folder / "starts").touch()
        addresses = {"localhost": "127.0.0.1", **{host: f"10.9.0.{ord(host)}" for host in hosts}}
        # Torch looks up the IPv6 form of each client's address, and warns if it has no name.
        (folder / "hosts").write_text("".join(f"{ip} {name}\n::ffff:{ip} {name}-6\n" for name, ip in addresses.items()))
        self._hold("switch", "ip link add lan up type bridge")
        for host in hosts:
            self._add_host(host)

    def _hold(self, name: str, script: str) -> None:
        command = ["unshare", "--net", "--uts", "--mount", "sh", "-ec", f"{script}; echo; exec cat"]
        holder = self._holders[name] = Process(command, cwd=self.folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert holder.stdout.readline(), f"cannot make the namespaces of {name}"

    def _add_host(self, host: str) -> None:
        (self.folder / host).mkdir()
        mounts = "mount --bind hosts /etc/hosts; mount -t tmpfs -o size=2g shm /dev/shm"
        self._hold(host, f"{mounts}; hostname {host}; ip link set lo up")
        self.run("switch", f"ip link add to-{host} up master lan type veth peer eth0 netns {self._holders[host].pid}")
        self.run(host, f"ip addr add 10.9.0.{ord(host)}/24 dev eth0; ip link set eth0 up")

    def on(self, host: str) -> list[str]:
        """Returns the beginning of a command that runs there."""
        return ["nsenter", "-t", str(self._holders[host].pid), "-n", "-u", "-m", "env", "-C", str(self.folder)]

    def run(self, host: str, script: str) -> str:
        return subprocess.check_output([*self.on(host), "sh", "-ec", script], text=True, timeout=60)

    def close(self) -> None:
        self.send(self._holders, signal.SIGKILL)
        for agent in self.agents.values():
            agent.wait()
        for holder in self._holders.values():
            holder.communicate()

    # ---- agents ----

    def start(self, names: Iterable[str], *options: str, script: Sequence[str] = ("worker.py",), **more: str) -> None:
        for name in names:
            own = {"AGENT": name, "GLOO_SOCKET_IFNAME": "eth0", "TMPDIR": str(self.folder / name[0]), **more}
            command = [
                *self.launcher,
                "--rdzv_backend=rallypoint-embedded",
                "--monitor_interval=0.1",
                *options,
                *script,
            ]
            with open(self.folder / f"{name}.log", "ab") as log:
                self.agents[name] = start_agent(command, self.environment | own, log, self._holders[name[0]].pid)

    def output(self, name: str = "*") -> str:
        return "".join(path.read_text(errors="replace") for path in sorted(self.folder.glob(f"{name}.log")))

    def wait_for_output(self, text: str, name: str = "*") -> None:
        wait_for(text, lambda: text in self.output(name), 90)

    def exit_codes(self) -> list[int]:
        return [agent.wait(120) for agent in self.agents.values()]

    # ---- workers ----

    def next_workers(self, count: int) -> dict[str, dict[str, Any]]:
        """Waits for so many further starts of a worker. Returns their environments by agent."""

        def new_lines() -> list[str]:
            return (self.folder / "starts").read_text().split("\n")[self._seen_starts : -1]

        wait_for(f"{count} new workers", lambda: len(new_lines()) >= count, 120)
        workers = {worker["AGENT"]: worker for worker in map(json.loads, new_lines()[:count])}
        self._seen_starts += count
        return workers

    def execute(self, worker: dict[str, Any], code: str) -> None:
        """Returns when the worker has begun to run the code."""
        (self.folder / "draft").write_text(code)
        path = (self.folder / "draft").rename(self.folder / f"{worker['pid']}.code")
        wait_for("the worker takes its code", lambda: not path.exists(), 60)

    def finish(self) -> None:
        """Lets the workers end, and checks that all agents succeed and leave nothing behind."""
        (self.folder / "finish").touch()
        assert set(self.exit_codes()) == {0}, self.output()
        self.wait_until_clean({name[0] for name in self.agents})

    # ---- hosts ----

    def processes(self, host: str) -> list[int]:
        holder, found = self._holders[host].pid, []
        network = os.readlink(f"/proc/{holder}/ns/net")
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with contextlib.suppress(OSError):
                if pid != holder and os.readlink(f"/proc/{pid}/ns/net") == network:
                    found.append(pid)
        return found

    def members(self, host: str) -> list[int]:
        return [pid for pid in self.processes(host) if b"\0--embedded\0" in command_line(pid)]

    def member_folders(self, host: str) -> list[pathlib.Path]:
        places = pathlib.Path(f"/proc/{self._holders[host].pid}/root/dev/shm"), self.folder / host
        return [folder for place in places for folder in place.glob("rallypoint-embedded-*")]

    def wait_until_clean(self, hosts: Iterable[str]) -> None:
        for host in hosts:
            wait_for(f"{host} has no process", lambda host=host: not self.processes(host), 30)
            wait_for(f"{host} has no folder of a member", lambda host=host: not self.member_folders(host), 1)

    def send(self, hosts: Iterable[str], number: int) -> None:
        """Signals every process of these hosts."""
        pids = [pid for host in hosts for pid in self.processes(host)]
        for agent in self.agents.values():
            if agent.pid in pids:
                agent.signals_sent.add(number)
        for pid in sorted(pids, reverse=True):  # A member must not have the time to notice the death of its agent.
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def lose(self, hosts: str, is_silent: bool = False) -> None:
        self.send(hosts, signal.SIGSTOP)
        for host in hosts if is_silent else "":
            self.run("switch", f"ip link set to-{host} down")
        self.send(hosts, signal.SIGKILL)
        for host in hosts:
            self.agents.pop(host).wait()
