"""Rallypoint: a replicated rendezvous and job-state service for distributed training, and the key-value store under it.

Client, Txn, Lease, Watch, Lock, Election: keys. Job, Params: what a run's workers share. Server, EtcdServer: a node, or a job to wait for.
rallypoint.torchrun: the plug-in. rallypoint.store.Store: a c10d Store. rallypoint.aio: all of it for asyncio.
rallypoint.lightning, rallypoint.huggingface: callbacks for planned moves.
"""

import importlib
from typing import TYPE_CHECKING

from . import _visible, aio, txn
from .client import Client, Lease, Watch
from .errors import (
    Aborted,
    AlreadyExists,
    Cancelled,
    DeadlineExceeded,
    FailedPrecondition,
    InvalidArgument,
    LockLost,
    NotFound,
    OutOfRange,
    PermissionDenied,
    RallypointError,
    ResourceExhausted,
    Unauthenticated,
    Unavailable,
)
from .jobs import Job, JobInfo, Params
from .keys import Event, KeyValue, KeyValues
from .locks import Election, Lock
from .security import EtcdClientCredentials, Tls
from .server import EtcdServer, Server
from .txn import Txn, TxnResult

if TYPE_CHECKING:
    from . import huggingface as huggingface
    from . import lightning as lightning
else:

    def __getattr__(name: str) -> object:
        """These modules import their frameworks, so they are loaded at their first use."""
        if name in ("huggingface", "lightning"):
            return importlib.import_module(f"{__name__}.{name}")
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


_visible.guard_loggers()

__version__ = "0.5.0"
__all__ = [
    "Aborted",
    "AlreadyExists",
    "Cancelled",
    "Client",
    "DeadlineExceeded",
    "Election",
    "EtcdClientCredentials",
    "EtcdServer",
    "Event",
    "FailedPrecondition",
    "InvalidArgument",
    "Job",
    "JobInfo",
    "KeyValue",
    "KeyValues",
    "Lease",
    "Lock",
    "LockLost",
    "NotFound",
    "OutOfRange",
    "Params",
    "PermissionDenied",
    "RallypointError",
    "ResourceExhausted",
    "Server",
    "Tls",
    "Txn",
    "TxnResult",
    "Unauthenticated",
    "Unavailable",
    "Watch",
    "aio",
    "txn",
]
