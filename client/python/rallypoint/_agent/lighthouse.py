"""The agent's port for torchft (client/lighthouse/lighthouse_port.h)."""

from __future__ import annotations

import dataclasses
import json
import math
import os
from typing import Any

from .. import _native
from .._library import Handle, lib
from .._times import parse_seconds
from ..conf import _LIGHTHOUSE_KEYS
from ..errors import DeadlineExceeded, InvalidArgument, RallypointError, Unavailable, error_of
from ..security import Security
from .core.values import UNIMPLEMENTED

_VARIABLE = "TORCHFT_LIGHTHOUSE"
_HEARTBEAT = "/rallypoint.v1.Lighthouse/Heartbeat"
_CALL_SECONDS = 2.0
_REPLICAS_MAX = 1024
_SECONDS_MAX = 24 * 3600


def _number(options: dict[str, Any], key: str, least: float, most: float) -> float:
    try:
        number = parse_seconds(options[key]) if key.endswith("_timeout") else float(options[key])
    except (TypeError, ValueError):
        number = math.nan
    if not least <= number <= most:
        raise InvalidArgument(f"--rdzv_conf: {key}={options[key]!r} is not a number from {least:g} to {most:g}")
    return number


def _settings_of(options: dict[str, Any]) -> _native.Message | None:
    """Returns the settings for rp_lighthouse_open, or None if the agent has no Lighthouse."""
    given = [key for key in _LIGHTHOUSE_KEYS if key in options]
    if not given:
        return None
    name = str(options.get("lighthouse", "")).strip()
    for key in ("lighthouse", "lighthouse_min_replicas"):
        if key not in options or not name:
            raise InvalidArgument(
                f"--rdzv_conf has {given[0]}, so it also needs a value for {key}: {_LIGHTHOUSE_KEYS[key]}"
            )
    if "://" in name:
        raise InvalidArgument(f"--rdzv_conf: lighthouse={name} is a URL; give a name, such as that of the whole job")
    replicas = _number(options, "lighthouse_min_replicas", 1, _REPLICAS_MAX)
    if not replicas.is_integer():
        raise InvalidArgument(f"--rdzv_conf: lighthouse_min_replicas={replicas:g} is not a whole number")
    settings = {"min_replicas": int(replicas), "knocks": True}
    for field, least in (("join_timeout", 0.0), ("heartbeat_timeout", 0.001)):
        if (key := f"lighthouse_{field}") in options:
            settings[f"{field}_ms"] = round(1000 * _number(options, key, least, _SECONDS_MAX))
    return {"job": name, "settings": settings}


class AgentLighthouse:
    """Does nothing unless --rdzv_conf names a Lighthouse. The port stays the same over all rounds."""

    def __init__(self, options: dict[str, Any], endpoints: list[str], security: Security) -> None:
        self._settings = _settings_of(options)
        # A token for the agent's own run would not cover a Lighthouse with another name.
        self._native = _native.Native(endpoints, for_agents=True, security=dataclasses.replace(security, run=""))
        self._port: Handle | None = None
        self._original: str | None = None

    @property
    def is_used(self) -> bool:
        return self._settings is not None

    def exchange_store_ports(self, own: str, known: int) -> _native.Message:
        """Returns a HeartbeatResponse."""
        request = {**(self._settings or {}), "store_port": own, "known_store_ports": known}
        answer: _native.Message = self._native.call(_HEARTBEAT, request, _CALL_SECONDS, repeatable=True)
        return answer

    def open(self) -> None:
        """Call this before the first join, so that an agent without the permission takes no seat."""
        if self._settings is None or self._port is not None:
            return
        self._check(self._settings)
        settings = json.dumps(self._settings).encode()
        self._port = self._native.open(
            lib().rp_lighthouse_open, settings, free=lib().rp_lighthouse_close, error=Unavailable
        )
        self._original = os.environ.get(_VARIABLE)
        os.environ[_VARIABLE] = f"http://127.0.0.1:{lib().rp_lighthouse_port(self._port.pointer)}"

    def _check(self, settings: _native.Message) -> None:
        try:
            self._native.call(_HEARTBEAT, settings, repeatable=True)
        except (Unavailable, DeadlineExceeded):
            pass  # The join waits for the cluster, and says why it is not there.
        except RallypointError as error:
            cause = str(error)
            if error.code == UNIMPLEMENTED:
                cause = "this cluster has no Lighthouse; upgrade all members"
            elif error.reason == "PERMISSION_DENIED":
                cause += "; the agent needs the rights on a job of that name, which a token for another run lacks"
            raise error_of(error.code, f"--rdzv_conf: lighthouse={settings['job']}: {cause}", error.reason) from None

    def close(self) -> None:
        if self._port is None:
            return
        self._port.release()
        self._port = None
        self._native.close()
        if self._original is None:
            os.environ.pop(_VARIABLE, None)
        else:
            os.environ[_VARIABLE] = self._original
