"""The order of the ranks in a job's first round.

The cluster sorts the nodes by their topology labels and then by their names, as text. The current c10d compares the
numbers in the hosts' names by value. So each agent sends a text whose order is that of its own c10d.
"""

from __future__ import annotations

import re
import socket
from typing import Any

from .torch_adapter import sorts_hosts_by_number


def _numeric_label(host: str) -> str:
    """Returns gpu#9 for gpu9, and gpu#_10 for gpu10.

    "#" sorts before all characters of a host's name, as the end of a word does in c10d. "_" sorts after the digits, and
    stands for each further digit.
    """

    def sortable(match: re.Match[str]) -> str:
        number = str(int(match[0]))
        return "#" + "_" * (len(number) - 1) + number

    return re.sub(r"\d+", sortable, host)


def topology_labels(options: dict[str, Any], local_addr: str | None) -> list[str]:
    """`options` are the agent's own keys of --rdzv_conf."""
    labels = [label for label in str(options.get("topology", "")).split("/") if label]
    if options.get("rank_order") == "numeric":
        labels.append(_numeric_label(local_addr or socket.getfqdn()))
    return labels


def sort_name(options: dict[str, Any], local_addr: str | None) -> str:
    if "rank_order" in options:
        return ""
    name = str(options.get("node_name") or local_addr or socket.getfqdn())  # c10d sorts by the last two.
    return _numeric_label(name) if sorts_hosts_by_number() else name
