"""Parses a member's /metrics."""

import re

from cluster import Node


def series(node: Node) -> dict[str, list[tuple[dict[str, str], float]]]:
    """Returns the labels and the value of each series, by name."""
    found = {}
    for line in node.get("/metrics").body.decode().splitlines():
        if line.startswith("#"):
            continue
        name, labels, value = re.fullmatch(r"([a-zA-Z0-9_:]+)(?:\{(.*)\})? (\S+)", line).groups()
        found.setdefault(name, []).append((dict(re.findall(r'(\w+)="([^"]*)"', labels or "")), float(value)))
    return found


def value(node: Node, name: str, **labels: str) -> float:
    """Returns the sum of the series that have these labels."""
    return sum(number for own, number in series(node).get(name, []) if labels.items() <= own.items())
