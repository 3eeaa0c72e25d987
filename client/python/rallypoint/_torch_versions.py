"""The differences between the versions of PyTorch, from 1.13 on, as far as the plug-in meets them.

Functions import torch when they are called, because torch loads the plug-in while it is being imported itself.
"""

from __future__ import annotations

import datetime
import functools
import os
import socket
import warnings
from typing import Any

from .errors import InvalidArgument

BACKEND = "rallypoint"
EMBEDDED_BACKEND = "rallypoint-embedded"

# Without these switches, the exchange of gloo's addresses takes many times as long in a large group.
# Switch -> the world size from which it is set. Small groups gain nothing and keep PyTorch's defaults.
# Versions of PyTorch that lack a switch ignore its variable.
GLOO_SWITCHES = {
    "GLOO_ENABLE_STORE_V2_API": 2,  # a rank reads the keys of many others with one request
    "GLOO_ENABLE_RANK_AS_SEQUENCE_NUMBER": 256,  # a rank's key no longer grows with the size of the group
    "TORCH_GLOO_LAZY_INIT": 1024,  # a rank reads the key of another rank only when it talks to that rank
}


def rendezvous_api() -> Any:
    from torch.distributed.elastic.rendezvous import api

    return api


def version() -> str:
    import torch

    return str(torch.__version__)


class _AlsoStatic(str):
    """Up to 2.3, workers use the handler's store only if the name of its backend equals "static"."""

    def __eq__(self, other: object) -> bool:
        return other in (str(self), "static")

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = str.__hash__


def backend_name(is_embedded: bool = False) -> str:
    name = EMBEDDED_BACKEND if is_embedded else BACKEND
    return name if hasattr(rendezvous_api(), "RendezvousInfo") else _AlsoStatic(name)


@functools.cache
def lacks_libuv() -> bool:
    """Debian 13 builds PyTorch without libuv. Each TCPStore then fails by default, even a client, which needs none."""
    import torch.distributed as dist

    if "debian" not in version() or "use_libuv" not in (dist.TCPStore.__init__.__doc__ or ""):
        return False
    try:  # Torch can't be asked. This store fails in any case, and opens no port.
        dist.TCPStore("127.0.0.1", 0, None, True, wait_for_workers=False, master_listen_fd=-1)
    except RuntimeError as error:
        return "use_libuv" in str(error)
    return False


def client_options() -> dict[str, Any]:
    """Returns the keyword arguments of a TCPStore that connects to one of our ports."""
    return {"wait_for_workers": False, **({"use_libuv": False} if lacks_libuv() else {})}


def connect(port: int, seconds: float = 300.0, host: str = "127.0.0.1") -> Any:
    """Returns torch's client of a TCPStore port."""
    import torch.distributed as dist

    return dist.TCPStore(host, port, None, False, datetime.timedelta(seconds=seconds), **client_options())


def serve(is_private: bool) -> Any:
    """Returns torch's own TCPStore on a free port. Before 2.1, even a private one listens on all addresses."""
    import torch.distributed as dist

    port, options = 0, client_options()
    if is_private and "master_listen_fd" in (dist.TCPStore.__init__.__doc__ or ""):
        listener = socket.create_server(("127.0.0.1", 0), backlog=socket.SOMAXCONN)
        port, options["master_listen_fd"] = listener.getsockname()[1], listener.detach()
    return dist.TCPStore("127.0.0.1", port, None, True, datetime.timedelta(seconds=30), **options)


def rendezvous_result(own_port: int, rank: int, nodes: int, master: tuple[str, int]) -> Any:
    """Returns what torch expects from next_rendezvous(). `master` becomes MASTER_ADDR and MASTER_PORT."""
    import torch.distributed as dist

    api, store = rendezvous_api(), dist.PrefixStore("agents", connect(own_port))
    if hasattr(api, "RendezvousInfo"):
        return api.RendezvousInfo(store, rank, nodes, api.RendezvousStoreInfo(*master))
    return _store_with_master()(store, master), rank, nodes


@functools.cache
def _store_with_master() -> Any:
    """Up to 2.3, agents read MASTER_ADDR and MASTER_PORT from their store.

    The class must not refer to a store. Only the garbage collector frees classes, and until then a TCPStore of 1.13
    whose connection was closed keeps a thread spinning.
    """
    import torch.distributed as dist

    class StoreWithMaster(dist.Store):  # type: ignore[misc]
        def __init__(self, store: Any, master: tuple[str, int]) -> None:
            super().__init__()
            self._store = store
            self._master = {"MASTER_ADDR": master[0].encode(), "MASTER_PORT": str(master[1]).encode()}

        def get(self, key: str) -> Any:
            return self._master.get(key.rpartition("/")[2]) or self._store.get(key)

        def set(self, key: str, value: Any) -> None:
            self._store.set(key, value)

        def add(self, key: str, amount: int) -> Any:
            return self._store.add(key, amount)

        def wait(self, keys: list[str], timeout: Any = None) -> Any:
            return self._store.wait(keys) if timeout is None else self._store.wait(keys, timeout)

        def set_timeout(self, timeout: Any) -> None:
            self._store.set_timeout(timeout)

        def delete_key(self, key: str) -> Any:
            return self._store.delete_key(key)

    return StoreWithMaster


def has_store_tls() -> bool:
    import torch.distributed as dist

    return "tls_cert" in (dist.TCPStore.__init__.__doc__ or "")


def store_tls() -> dict[str, str]:
    """Returns the settings for rp_store_open that match what each TCPStore takes from the environment (since 2.16)."""
    prefix = "TORCH_TCPSTORE_TLS_"
    settings = {"CERT": "cert_file", "KEY": "key_file", "CA": "ca_file", "PSK": "psk", "PSK_FILE": "psk_file"}
    given = [name for name in settings if os.environ.get(prefix + name)]
    if not given and os.environ.get(prefix + "REQUIRE") != "1":
        return {}
    if not has_store_tls():
        warnings.warn(f"PyTorch {version()} ignores {prefix}*, so the store has no TLS; it needs 2.16", stacklevel=1)
        return {}
    if given not in (["CERT", "KEY", "CA"], ["PSK"], ["PSK_FILE"]):
        found = ", ".join(given) or "REQUIRE"
        raise InvalidArgument(
            f"{prefix}*: the environment has {found}; set either CERT, KEY and CA, or PSK_FILE, or PSK"
        )
    return {settings[name]: os.environ[prefix + name] for name in given}
