"""Reads times in the forms that the server and the command line take (raft/base/quantity.h)."""

from __future__ import annotations

import re
from typing import Any

_UNITS = {
    "w week weeks": 604_800.0,
    "d day days": 86_400.0,
    "h hr hrs hour hours": 3600.0,
    "m min mins minute minutes": 60.0,
    "s sec secs second seconds": 1.0,
    "ms": 1e-3,
    "us \u00b5s \u03bcs": 1e-6,
    "ns": 1e-9,
}
_UNIT_SECONDS = {name: seconds for names, seconds in _UNITS.items() for name in names.split()}
_PART = re.compile(r"(\d+(?:_\d+)*(?:\.\d*)?|\.\d+)\s*([^\W\d_]+)\s*")
_SECONDS_MAX = 9e12


def parse_seconds(value: Any) -> float:
    """Takes a number of seconds, or a time such as 10m or 1d12h. Raises ValueError or TypeError.

    Unlike the server, it takes M for minutes, because launch scripts may rely on that.
    """
    text = str(value).strip().lower()
    unsigned = text[1:] if text.startswith(("+", "-")) else text
    parts = _PART.findall(unsigned)
    if not parts or _PART.sub("", unsigned) or any(unit not in _UNIT_SECONDS for _, unit in parts):
        return float(value)
    seconds = sum(float(number) * _UNIT_SECONDS[unit] for number, unit in parts)
    if seconds > _SECONDS_MAX:
        raise ValueError(f"{value!r} is too long a time")
    return -seconds if text.startswith("-") else seconds
