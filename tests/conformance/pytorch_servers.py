"""A pytest plug-in (-p pytorch_servers) that stops each server of PyTorch's own tests when their process ends.

One of those tests never stops its server. EtcdServer would do that at exit, but it never registers the handler.
"""

import atexit
from typing import Any

from torch.distributed.elastic.rendezvous.etcd_server import EtcdServer

_start = EtcdServer.start


def start(server: EtcdServer, *arguments: Any, **options: Any) -> None:
    _start(server, *arguments, **options)
    atexit.register(server.stop)


def pytest_configure() -> None:
    EtcdServer.start = start
