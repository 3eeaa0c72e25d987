"""The constructor and the attributes that the blocking client and the one for asyncio share."""

from __future__ import annotations

import os
from typing import Any

from ._native import Endpoints, Native, endpoints_of
from .security import EtcdClientCredentials, Security, Tls, environment_settings


def _is_cluster_of_environment(endpoints: list[str]) -> bool:
    """If the environment names a cluster, its secrets must not go to another one."""
    named = {endpoint.rpartition("://")[2] for endpoint in endpoints_of()}
    return not os.environ.get("RALLYPOINT_ENDPOINTS") or any(url.rpartition("://")[2] in named for url in endpoints)


class ClientBase:
    def __init__(
        self,
        endpoints: Endpoints = None,
        *,
        host: str | None = None,
        port: int | None = None,
        members: Endpoints = None,
        credentials: EtcdClientCredentials | None = None,
        timeout: float = 10.0,
        tls: Tls | None = None,
        token: str | None = None,
        use_environment: bool = True,
    ) -> None:
        """Names a cluster. The first call connects to it.

        endpoints, members: "a:2379,b:2379" or a list. `host` and `port` name one member instead.
            The default is RALLYPOINT_ENDPOINTS, or 127.0.0.1:2379.
        timeout: the seconds that a call may take, retries included. 0 means no limit.
        credentials, token: a user and password, or a token that was issued earlier.
        tls: certificates. An https:// endpoint uses TLS without them too.
        use_environment: takes what is not given from RALLYPOINT_CACERT, RALLYPOINT_USER and the like.
        """
        if tls is not None and not isinstance(tls, Tls):
            raise TypeError(f"tls must be rallypoint.Tls(...), not {type(tls).__name__}")
        if credentials is not None and not hasattr(credentials, "password"):
            raise TypeError(
                f"credentials must be rallypoint.EtcdClientCredentials(...), not {type(credentials).__name__}"
            )
        self.endpoints: list[str] = endpoints_of(host, port, members, endpoints)
        self.timeout, self.credentials = timeout, credentials
        security = Security(tls, credentials, token)
        if use_environment and _is_cluster_of_environment(self.endpoints):
            security = security.completed(environment_settings())
        self._attach(Native(self.endpoints, call_timeout=timeout, security=security))

    def _attach(self, native: Native) -> None:
        self._native = native

    def _on_new_watch(self, watch: Any) -> None:
        """A blocking client has nothing to do, because its watches start in their constructor."""

    def __repr__(self) -> str:
        return f"{type(self).__name__}({','.join(self.endpoints)!r})"
