"""Configures a member's scheduled backups, and waits for their files."""

import re
from pathlib import Path

from cluster import Node, wait_for

NAME = re.compile(r"backup-\d{8}T\d{6}Z-([0-9a-f]+)-(\d+)\.db")


def often(folder: Path, keep: int = 2) -> list[str]:
    return ["--backup-dir", str(folder), "--backup-interval", "1s", "--backup-keep", str(keep)]


def backups(folder: Path, cluster_id: str | None = None) -> dict[int, Path]:
    found = ((NAME.fullmatch(path.name), path) for path in folder.glob("*"))
    return {int(match[2]): path for match, path in found if match and cluster_id in (None, match[1])}


def wait_for_more(folder: Path, count: int, cluster_id: str | None = None) -> None:
    wanted = max(backups(folder, cluster_id), default=0) + count
    wait_for(f"backup {wanted}", lambda: max(backups(folder, cluster_id), default=0) >= wanted, 60)


def age(node: Node) -> float:
    match = re.search(r"^rallypoint_backup_age_seconds (\S+)$", node.get("/metrics").body.decode(), re.MULTILINE)
    assert match
    return float(match[1])
