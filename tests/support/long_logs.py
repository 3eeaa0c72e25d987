"""Writes more than a leader's log holds, so that a follower must catch up from its disk or its files."""

import os

from cluster import Node, wait_for
from v3 import V3

SMALL_MEMORY = "--memory-bytes=67108864"  # The log in memory then has at most 4 MiB.
STEADY_LEADER = "--election-timeout=5000"  # The tests read the files of one leader, also on a busy machine.
VALUE_BYTES = 500_000


def write(node: Node, prefix: str, count: int) -> dict[str, str]:
    values = {f"{prefix}{number}": os.urandom(VALUE_BYTES // 2).hex() for number in range(count)}
    for key, value in values.items():
        V3(node).put(key, value)
    return values


def expect_values(node: Node, values: dict[str, str]) -> None:
    node.wait_healthy()
    for key, value in values.items():
        assert V3(node).get(key) == value, key


def cut_log(leader: Node) -> None:
    """Writes until the leader has deleted the start of its log."""

    def is_cut() -> bool:
        write(leader, "filler", 1)
        return not list(leader.data_dir.glob("wal/**/0000000000000002.log"))

    wait_for("the end of the first log segments", is_cut, 60)
