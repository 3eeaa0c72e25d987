"""Starts members on loopback, and calls their JSON gateway."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from typing import Any

from cluster import Cluster, wait_for, wait_for_newest_version

WAIT_SECONDS = 60
UNAVAILABLE = 14
# The pages show the default address of a member.
EXAMPLE_URL = "http://127.0.0.1:2379"


@contextlib.contextmanager
def started(binary: str, size: int, *options: str) -> Iterator[Any]:
    with Cluster(size, binary=binary, arguments=options) as cluster:
        for member in cluster.nodes:
            wait_for_newest_version(member)
        yield cluster


def curl_line(path: str, body: dict[str, Any]) -> str:
    return f"curl {EXAMPLE_URL}{path} -d '{json.dumps(body)}'"


def run_curl(line: str, url: str) -> Any:
    """Runs a line of a page against the member at `url`, and returns the JSON of the answer."""
    command = f"{line.replace(EXAMPLE_URL, url)} --silent --show-error --noproxy '*' --max-time {WAIT_SECONDS}"
    return json.loads(subprocess.check_output(["sh", "-c", command]))


def call(url: str, path: str, body: dict[str, Any]) -> Any:
    """The request is repeated during an election, which a busy machine can cause."""
    answers = []

    def is_answered() -> bool:
        answers.append(run_curl(curl_line(path, body), url))
        return bool(answers[-1].get("code") != UNAVAILABLE)

    wait_for(f"an answer to {path}", is_answered, WAIT_SECONDS)
    if "error" in answers[-1]:
        raise RuntimeError(f"{path} has failed: {answers[-1]}")
    return answers[-1]
