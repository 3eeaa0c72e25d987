"""A real member on a FaultyDisk, which remembers the writes that it has acknowledged."""

import base64
import contextlib
import hashlib
import http.client
import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from faulty_disk import FaultyDisk

PATIENCE_SECONDS = 60  # It only separates a member that hangs from a slow machine.
ATTEMPT_SECONDS = 5  # A request that can be repeated waits only so long.

# The size of each value, or None after a delete. No key is put twice. Those of v2 begin with a slash.
Writes = dict[str, int | None]


class Failure(Exception):
    """The member has broken a rule."""


class Exited(Failure):
    """The member has ended by itself."""


class Refused(Failure):
    """A request has failed, and its outcome is unknown."""


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def value_of(key: str, size: int) -> str:
    """It does not compress, because the stages need files of a certain size."""
    return hashlib.shake_128(key.encode()).hexdigest(size // 2 + 1)[:size]


def peer_url(name: str) -> str:
    """This socket lies in the working directory, so copies of one cluster can run side by side."""
    return f"unix://peer-{name}:1"


class Member:
    def __init__(self, binary: str, directory: Path, port: int) -> None:
        self.binary, self.name, self.port = binary, directory.name, port
        self.disk = FaultyDisk(directory)
        self.log = directory.with_suffix(".log")
        self.options: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None
        self.acknowledged: Writes = {}
        self._timeout = PATIENCE_SECONDS

    def start(self, *options: str) -> None:
        command = [self.binary, f"--name={self.name}", f"--data-dir={self.disk.directory}", "--memory-bytes=1GiB"]
        command += [f"--listen-client-urls=http://127.0.0.1:{self.port}", f"--listen-peer-urls={peer_url(self.name)}"]
        self.process = self.disk.launch([*command, *self.options, *options], self.log)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def check_running(self) -> None:
        if self.process and self.process.poll() is not None:
            raise Exited(f"member {self.name} has ended with status {self.process.returncode}")

    def has_logged(self, text: str) -> bool:
        return text in self.log.read_text(errors="replace")

    def retry(self, action: Callable[[], object], seconds: float = PATIENCE_SECONDS) -> None:
        deadline, pause = time.monotonic() + seconds, 0.02
        while True:
            self.check_running()
            self._timeout = ATTEMPT_SECONDS
            try:
                action()
                return
            except Refused as error:
                if time.monotonic() > deadline:
                    raise Failure(f"member {self.name} still fails after {seconds:g} s: {error}") from None
            finally:
                self._timeout = PATIENCE_SECONDS
            time.sleep(pause)
            pause = min(1.5 * pause, 0.25)

    def request(self, method: str, path: str, body: str = "") -> Any:
        headers = {"Content-Type": "application/x-www-form-urlencoded"} if method == "PUT" else {}
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, self._timeout)) as connection:
            try:
                connection.request(method, path, body, headers)
                answer = connection.getresponse()
                text = answer.read()
            except (OSError, http.client.HTTPException) as error:
                raise Refused(f"{path}: {error!r}") from None
        if answer.status not in (200, 201):
            raise Refused(f"{path}: {answer.status} {text[:300]!r}")
        return json.loads(text)

    def call(self, method: str, **fields: object) -> Any:
        return self.request("POST", f"/v3/{method}", json.dumps(fields))

    def put(self, size: int = 20, count: int = 1, prefix: str = "key") -> None:
        keys = [f"{prefix}/{time.monotonic_ns()}-{number}" for number in range(count)]
        puts = [{"request_put": {"key": encode(key), "value": encode(value_of(key, size))}} for key in keys]
        self.call("kv/txn", success=puts)
        self.acknowledged.update(dict.fromkeys(keys, size))

    def put_v2(self, size: int = 20) -> None:
        key = f"/v2/{time.monotonic_ns()}"
        self.request("PUT", f"/v2/keys{key}", f"value={value_of(key, size)}")
        self.acknowledged[key] = size

    def delete(self, prefix: str) -> None:
        keys = [key for key in self.acknowledged if key.startswith(f"{prefix}/")]
        for key in keys:
            del self.acknowledged[key]  # Without an answer, both outcomes are right.
        self.call("kv/deleterange", key=encode(f"{prefix}/"), range_end=encode(f"{prefix}0"))
        self.acknowledged.update(dict.fromkeys(keys))

    def check_version_raised(self) -> None:
        """A new cluster cannot send snapshots of files before this."""
        if not self.has_logged("the cluster version has changed"):
            raise Refused("the cluster still has its first version")

    def check_data(self) -> None:
        """Compares the data with all acknowledged writes."""
        found = self._read_v3(is_local=False)
        for node in self.request("GET", "/v2/keys/v2")["node"].get("nodes", []):
            found[node["key"]] = encode(node["value"])
        self._compare(found, self.acknowledged)

    def check_local_data(self, writes: Writes) -> None:
        """Needs no leader, so it leaves out v2."""
        self._compare(self._read_v3(is_local=True), {key: size for key, size in writes.items() if key[0] != "/"})

    def _read_v3(self, is_local: bool) -> dict[str, str]:
        answer = self.call("kv/range", key=encode("\0"), range_end=encode("\0"), serializable=is_local)
        return {base64.b64decode(pair["key"]).decode(): pair.get("value", "") for pair in answer.get("kvs", [])}

    def _compare(self, found: dict[str, str], writes: Writes) -> None:
        for key, size in writes.items():
            if found.get(key) != (None if size is None else encode(value_of(key, size))):
                raise Failure(f"member {self.name} has lost the acknowledged write of {key}")
