"""Lets a blocking object show the attributes of the rallypoint.aio object that it wraps."""

from __future__ import annotations

from typing import Any


def forwarded(name: str, doc: str) -> Any:
    return property(lambda self: getattr(self._aio, name), lambda self, value: setattr(self._aio, name, value), doc=doc)
