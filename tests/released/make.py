#!/usr/bin/python3
"""Writes tests/released/RELEASE/ with a binary of that release:

tests/released/make.py BINARY RELEASE

log.tar.xz       a data directory whose state is all in the log: a member applies every entry again
state.tar.xz     one whose state is in the engine, with the end of the log behind it
snapshot.xz      a saved snapshot
answers.json.xz  what that release answers to tests/released/content.py when it is started on each of them
"""

import argparse
import json
import lzma
import pathlib
import re
import subprocess
import sys
import tarfile
import tempfile
import time
from typing import Any

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parent / "support")]
import content
from cluster import Cluster, Node
from upgrade import cluster_version

MARK_SECONDS = 10.5  # the leader logs the digest of the state every 10 s


def pack(directory: pathlib.Path, archive: pathlib.Path) -> None:
    """Without what only people read, and always in the same order."""
    with tarfile.open(archive, "w:xz", preset=9) as tar:
        for path in sorted(directory.rglob("*")):
            if path.is_file() and not path.name.startswith("LOG"):
                tar.add(path, str(path.relative_to(directory)))


def unpack(archive: pathlib.Path, node: Node) -> None:
    """Makes the member's data directory from any of the files; a snapshot is restored by the member's own binary."""
    if archive.name.endswith(".tar.xz"):
        with tarfile.open(archive) as tar:
            tar.extractall(node.data_dir)
        return
    with tempfile.NamedTemporaryFile() as saved:
        saved.write(lzma.decompress(archive.read_bytes()))
        saved.flush()
        subprocess.run(
            [
                node.cluster.binary,
                "snapshot",
                "restore",
                saved.name,
                "--data-dir",
                str(node.data_dir),
                "--name",
                node.name,
                "--initial-advertise-peer-urls",
                "http://127.0.0.1:1",
            ],
            check=True,
            capture_output=True,
            timeout=60,
        )


def without_jump(value: Any, before: int, after: int) -> Any:
    """The answers of a restored member, as if its revision had not jumped from `before` to `after`."""
    if isinstance(value, list):
        return [without_jump(part, before, after) for part in value]
    if not isinstance(value, dict):
        return value
    return {
        key: str(int(part) - after + before)
        if key.endswith("revision") and int(part) >= after
        else without_jump(part, before, after)
        for key, part in value.items()
    }


def without_jumped_numbers(answers: dict[str, Any]) -> dict[str, Any]:
    """A restore raises the v2 index and the number of the next attempt."""
    answers["GET /keys/gone/a"]["body"].pop("index")
    return {
        question: answer for question, answer in answers.items() if question not in ("next attempt", "next v2 index")
    }


def answers_of(binary: str | None, archive: pathlib.Path) -> tuple[dict[str, Any], str]:
    """What the binary answers when it is started on that data, and its log."""
    cluster = Cluster(1, binary=binary)
    node = cluster.nodes[0]
    try:
        unpack(archive, node)
        node.start()
        cluster.leader()  # it is not healthy: there is an alarm
        answers, log = content.ask(node), node.log_path.read_text(errors="replace")
        if jump := re.search(r"the revision jumps.*saved_revision=(\d+) revision=(\d+)", log):
            answers = without_jump(answers, int(jump[1]), int(jump[2]))
        return answers, log
    finally:
        cluster.stop()


def archives(release: pathlib.Path) -> list[pathlib.Path]:
    return [release / name for name in ("log.tar.xz", "state.tar.xz", "snapshot.xz")]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary")
    parser.add_argument("release", help="name of the folder, e.g. 0.1.0")
    options = parser.parse_args()
    release = HERE / options.release
    release.mkdir(exist_ok=True)
    log, state, snapshot = archives(release)

    cluster = Cluster(1, binary=options.binary)
    node = cluster.nodes[0]
    try:
        node.start().wait_healthy()
        time.sleep(2)  # A new cluster raises its version just after its start.
        content.write(node, cluster_version(node))
        for number in range(
            7
        ):  # a mark tells the digest at the one before it, and leases get checkpoints after a minute
            time.sleep(MARK_SECONDS)
            node.put("/mark", str(number))
        saved = cluster.base / "saved"
        subprocess.run(
            [options.binary, "snapshot", "save", str(saved), "--endpoints", node.client_url], check=True, timeout=60
        )
        snapshot.write_bytes(lzma.compress(saved.read_bytes(), preset=9))
        node.kill()
        pack(node.data_dir, log)

        node.more_arguments = ["--snapshot-count", "10"]  # the state goes to the engine, and the log is cut behind it
        node.start()
        cluster.leader()
        time.sleep(5)
        node.kill()
        pack(node.data_dir, state)
    finally:
        cluster.stop()

    answers = {archive.name: answers_of(options.binary, archive)[0] for archive in archives(release)}
    (release / "answers.json.xz").write_bytes(
        lzma.compress(json.dumps(answers, indent=1, sort_keys=True).encode(), preset=9)
    )
    for path in sorted(release.iterdir()):
        print(f"{path.name}: {path.stat().st_size} bytes")


if __name__ == "__main__":
    main()
