"""RALLYPOINT_COMPAT names the release whose behaviour a job relies on, as in raft/base/compat.h."""

from __future__ import annotations

import enum
import os

from ..errors import InvalidArgument


class Compat(enum.IntEnum):
    """An older release includes the later ones."""

    V0_2 = 2
    V0_3 = 3
    V0_4 = 4
    NONE = 100


def read_compat(is_strict: bool = False) -> Compat:
    """An unknown value is an error only with `is_strict`, because most jobs of 0.4.0 did not read the variable."""
    text = os.environ.get("RALLYPOINT_COMPAT", "").strip()
    for compat in (Compat.V0_2, Compat.V0_3, Compat.V0_4):
        if text.lower().removeprefix("v") in (f"0.{compat.value}", f"0.{compat.value}.0"):
            return compat
    if is_strict and text.lower() not in ("", "none"):
        raise InvalidArgument(f"RALLYPOINT_COMPAT={text!r} is not one of 0.2, 0.3, 0.4, none")
    return Compat.NONE
