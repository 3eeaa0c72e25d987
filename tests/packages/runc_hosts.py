"""Containers that runc runs on a bridge of their own. They have no route to this machine, so any port is free."""

from __future__ import annotations

import json
import subprocess
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from cluster import wait_for

SECONDS_MAX = 120


def output(*command: str | Path, **options: Any) -> str:
    """Returns all that a command has printed, and shows it if the command fails."""
    done = attempt(*command, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}"
    return done.stdout


def attempt(*command: str | Path, **options: Any) -> subprocess.CompletedProcess[str]:
    options.setdefault("input", "")
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, **options)


class NetworkNamespace:
    """It ends with the test's process at the latest, because that closes the pipe."""

    def __init__(self) -> None:
        command = ["unshare", "--net", "sh", "-c", "ip link set lo up && echo ready && exec cat"]
        self._holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._holder.stdout and self._holder.stdout.readline() == b"ready\n"
        self.pid = self._holder.pid
        self.path = f"/proc/{self.pid}/ns/net"

    def ip(self, *lines: str) -> None:
        output("nsenter", f"--net={self.path}", "ip", "-batch", "-", input="\n".join(lines))

    def close(self) -> None:
        self._holder.communicate()


class Container:
    def __init__(self, bundle: Path, specification: Mapping[str, Any]) -> None:
        bundle.mkdir()
        self.log, self._id = bundle / "log", bundle.name
        self._runc = ["runc", "--root", str(bundle / "state")]
        (bundle / "config.json").write_text(json.dumps(specification))
        with self.log.open("w") as log:
            command = [*self._runc, "run", "--no-new-keyring", "--bundle", str(bundle), self._id]
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_for("the container runs", self._has_started, SECONDS_MAX)

    def _has_started(self) -> bool:
        return self._process.poll() is not None or '"running"' in attempt(*self._runc, "state", self._id).stdout

    def attempt(self, *command: str) -> subprocess.CompletedProcess[str]:
        assert self._process.poll() is None, self.log.read_text()
        return attempt(*self._runc, "exec", self._id, *command)

    def run(self, *command: str) -> str:
        done = self.attempt(*command)
        assert done.returncode == 0, f"{command}: {done.stdout}"
        return done.stdout

    def await_success(self, *command: str) -> None:
        wait_for(f"{command} succeeds", lambda: self.attempt(*command).returncode == 0, SECONDS_MAX)

    def stop(self) -> int:
        """Stops it as `docker stop` does, and returns its exit status."""
        output(*self._runc, "kill", self._id, "TERM")
        return self.wait()

    def wait(self) -> int:
        return self._process.wait(SECONDS_MAX)

    def close(self) -> None:
        attempt(*self._runc, "delete", "--force", self._id)
        self._process.wait(SECONDS_MAX)


class Network:
    """Host number i has the name ni and the address 10.0.0.i."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self._folder, self._containers = folder, list[Container]()
        self.switch = NetworkNamespace()
        self.switch.ip("link add switch up type bridge", "address add 10.0.0.254/24 dev switch")
        self._hosts: dict[int, NetworkNamespace] = {}
        (folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"10.0.0.{i} n{i}\n" for i in (1, 2, 3)))

    def _host(self, number: int) -> NetworkNamespace:
        if number not in self._hosts:
            host = self._hosts[number] = NetworkNamespace()
            self.switch.ip(f"link add port{number} up master switch type veth peer name eth0 netns {host.pid}")
            host.ip(f"address add 10.0.0.{number}/24 dev eth0", "link set eth0 up")
        return self._hosts[number]

    def start(
        self,
        number: int,
        root: Path,
        process: Mapping[str, Any],
        mounts: Sequence[Mapping[str, Any]] = (),
        read_only: bool = True,
    ) -> Container:
        name = f"rallypoint-test-{uuid.uuid4().hex[:12]}"
        namespaces = [{"type": kind} for kind in ("pid", "ipc", "uts", "mount", "cgroup")]
        specification = {
            "ociVersion": "1.0.2",
            "hostname": f"n{number}",
            "root": {"path": str(root), "readonly": read_only},
            "process": process,
            "mounts": [
                mount("/proc", "proc"),
                mount("/dev", "tmpfs", "mode=755"),
                mount("/dev/pts", "devpts", "newinstance", "ptmxmode=0666"),
                mount("/sys", "sysfs", "ro"),
                bind(self._folder / "hosts", "/etc/hosts"),
                *mounts,
            ],
            "linux": {
                "namespaces": [*namespaces, {"type": "network", "path": self._host(number).path}],
                "cgroupsPath": name,  # A relative path stays within the limits of the tests' own cgroup.
                "readonlyPaths": ["/proc/sys", "/proc/sysrq-trigger"],
                "resources": {"devices": [{"allow": False, "access": "rwm"}]},
            },
        }
        self._containers.append(Container(self._folder / name, specification))
        return self._containers[-1]

    def close(self) -> None:
        for part in (*self._containers, *self._hosts.values(), self.switch):
            part.close()


def mount(destination: str, kind: str, *options: str) -> dict[str, Any]:
    return {"destination": destination, "type": kind, "source": kind, "options": options}


def bind(source: Path, destination: str) -> dict[str, Any]:
    return {"destination": destination, "type": "bind", "source": str(source), "options": ["bind"]}
