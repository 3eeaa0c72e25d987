"""How the torchrun plug-in logs in, and what its workers inherit: a token for their run, but no password."""

from __future__ import annotations

import dataclasses
import os
from typing import Any

from ..errors import InvalidArgument
from ..security import LOGIN_SETTINGS, TLS_SETTINGS, Security, Tls, environment_settings, variable_of

_SETTINGS = TLS_SETTINGS + LOGIN_SETTINGS


def agent_security(options: dict[str, Any], endpoints: list[str], run: str) -> Security:
    """Combines the checked keys of --rdzv_conf with the environment, over which they take precedence."""
    settings = environment_settings()
    if "cert" in options:
        settings.pop("key", None)  # It belongs to another certificate.
    settings.update({name: str(options[name]) for name in _SETTINGS if name in options})
    security = Security().completed(settings)
    if options.get("protocol") == "https":
        if any(endpoint.lower().startswith("http://") for endpoint in endpoints):
            raise InvalidArgument("--rdzv_conf has protocol=https, but --rdzv_endpoint has http://; remove one of them")
        security = dataclasses.replace(security, tls=security.tls or Tls())
    return dataclasses.replace(security, run=run)


def _set_variables(values: dict[str, Any]) -> None:
    for name in _SETTINGS:
        if values.get(name):
            os.environ[variable_of(name)] = str(values[name])
        else:
            os.environ.pop(variable_of(name), None)


class WorkerVariables:
    """Changes the agent's own environment, because torch copies it to the workers."""

    def __init__(self, tls: Tls | None) -> None:
        self._tls = dict(zip(TLS_SETTINGS, dataclasses.astuple(tls or Tls())))
        self._original = environment_settings()

    def export(self, token: str) -> None:
        _set_variables({**self._tls, "token": token})

    def restore(self) -> None:
        """A later launch in this process needs the password again."""
        _set_variables(self._original)
