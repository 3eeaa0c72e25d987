"""The order of the ranks in a job's first round.

The cluster sorts the nodes by their topology labels and then by their names, as text. The current c10d compares the
numbers in the hosts' names by value. With rank_order=numeric, a node gets one more label, whose order as text is that
of c10d. So the option works with a cluster of any release.
"""

from __future__ import annotations

import contextlib
import logging
import re
import socket
from collections.abc import Callable
from typing import Any

from .._visible import visible
from ..errors import RallypointError

log = logging.getLogger("rallypoint.torchrun")

Message = dict[str, Any]
_CALL_SECONDS = 2.0  # The workers start only after this call.


def _numeric_label(host: str) -> str:
    """Returns gpu#9 for gpu9, and gpu#_10 for gpu10.

    "#" sorts before all characters of a host's name, as the end of a word does in c10d. "_" sorts after the digits, and
    stands for each further digit.
    """

    def sortable(match: re.Match[str]) -> str:
        number = str(int(match[0]))
        return "#" + "_" * (len(number) - 1) + number

    return re.sub(r"\d+", sortable, host)


def topology_labels(options: Message, local_addr: str | None) -> list[str]:
    """`options` are the agent's own keys of --rdzv_conf."""
    labels = [label for label in str(options.get("topology", "")).split("/") if label]
    if options.get("rank_order") == "numeric":
        labels.append(_numeric_label(local_addr or socket.getfqdn()))  # c10d sorts by this name.
    return labels


def warn_if_unlike_c10d(run: str, options: Message, call: Callable[[str, Message, float], Message]) -> None:
    """Compares the seats of the newest round with the order of c10d, unless the user has chosen an order."""
    if "rank_order" in options or "topology" in options:
        return
    with contextlib.suppress(RallypointError):
        seats = call("Rendezvous/Describe", {"run": run}, _CALL_SECONDS).get("newest", {}).get("seats", [])
        hosts = [seat["node"]["address"] for seat in seats]
        for first, second in zip(hosts, hosts[1:]):
            if _numeric_label(first) > _numeric_label(second):
                text = (
                    "run %s: %s has lower ranks than %s, unlike with c10d. Add --rdzv_conf=rank_order=numeric on all "
                    "nodes for c10d's order, or rank_order=text to keep this one"
                )
                log.warning(text, run, visible(first), visible(second))
                return
