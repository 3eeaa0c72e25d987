"""A c10d Store on the worker store of a run: torch's own interface, replicated, fenced by the attempt.

Needs torch. Everything that gloo, NCCL, the agents and users call is here, under both its Python and its C++ name.
"""
import atexit
import datetime
import functools
import os
import time
from typing import Any, Iterable, List, Optional, Tuple, Union

import torch.distributed as dist

from . import _native, _torch_versions
from ._store_port import LoggingPort
from ._waiting import run as _run
from .client import Client
from .errors import DeadlineExceeded, FailedPrecondition, InvalidArgument, error_of
from .keys import Text, Value, decode, encode_key, encode_value
from .security import Security

Timeout = Union[float, datetime.timedelta, None]
_TorchStoreError = getattr(dist, "DistStoreError", RuntimeError)
_NEW_CLUSTER_SECONDS = 2.0  # A cluster that was just founded answers a moment before it has raised its version.
# Torch can't call a Python object that was freed, and does not say when it has stopped using one.
_subclass_instances: List["_SubclassBase"] = []


class StoreTimeout(DeadlineExceeded, _TorchStoreError):
    """Keys did not appear in time. It is both torch's error for that and a TimeoutError."""


class QueueEmpty(IndexError, getattr(dist, "QueueEmptyError", _TorchStoreError)):
    """A pop without waiting found nothing. It is both torch's error for that and an IndexError."""


def agent_store(timeout: float = 300.0) -> dist.TCPStore:
    """In a worker: a TCPStore connected to this node's agent. It has the same keys as MASTER_ADDR:MASTER_PORT."""
    port = os.environ.get("RALLYPOINT_STORE_PORT")
    if not port:
        raise InvalidArgument("RALLYPOINT_STORE_PORT is not set: this process was not started through torchrun --rdzv_backend=rallypoint")
    return _torch_versions.connect(int(port), _seconds(timeout))


@functools.lru_cache(maxsize=None)
def _port(pid: int, endpoints: Tuple[str, ...], security: Security, run: str, attempt: int, keep: bool) -> LoggingPort:
    """The port lasts as long as the process `pid`, because torch uses and clones a store after its Python object is gone."""
    port = LoggingPort(_native.Native(list(endpoints), security=security), run, keep=keep)
    port.use_bare_keys()
    port.begin(attempt)
    atexit.register(port.log_errors)
    return port


def _torch_timeout(timeout: Timeout) -> datetime.timedelta:
    """For torch, zero means no limit."""
    return datetime.timedelta(seconds=0 if timeout is None else max(_seconds(timeout), 0.001))


def _seconds(timeout: Timeout) -> Optional[float]:
    if timeout is None:
        return None
    return timeout.total_seconds() if isinstance(timeout, datetime.timedelta) else float(timeout)


class _Operations:
    """The Python methods of a Store. They call the cluster directly: so they all exist in each version of PyTorch, work in forked
    children, and raise errors that name their cause.
    """

    def __init__(self, client: Client, run: str, attempt: int = 0, timeout: Timeout = 300.0, *, keep: bool = False):
        if keep and attempt:
            raise InvalidArgument(f"keep: the keys of attempt {attempt} end with it; only those of attempt 0 can be kept")
        self._client, self.run, self.attempt, self._keep = client, run, attempt, bool(keep)
        if keep:
            self._check_keep()
        if isinstance(self, dist.TCPStore):
            dist.TCPStore.__init__(self, "127.0.0.1", self._loopback_port(), None, False, **_torch_versions.client_options())
        else:
            dist.Store.__init__(self)
            _subclass_instances.append(self)
        dist.Store.set_timeout(self, _torch_timeout(timeout))

    def _loopback_port(self) -> int:
        client = self._client
        return _port(os.getpid(), tuple(client.endpoints), client._native.security, self.run, self.attempt or 0, self._keep).port

    def _check_keep(self) -> None:
        """Raises FailedPrecondition if the cluster can't keep keys."""
        deadline = time.monotonic() + _NEW_CLUSTER_SECONDS
        while True:
            try:
                self._ask("COUNT")
                return
            except FailedPrecondition:
                if time.monotonic() >= deadline:
                    raise
            time.sleep(0.1)

    def _request(self, operation: str, keys: Iterable[Text]) -> _native.Message:
        return {"run": self.run, "attempt": self.attempt, "operation": "STORE_" + operation, "keys": [encode_key(key) for key in keys], "keep": self._keep}

    def _checked(self, answer: _native.Message) -> _native.Message:
        if self._keep and not answer["kept"]:
            message = "keep needs cluster version 5.0, and this cluster has ignored it; upgrade all members"
            raise error_of(FailedPrecondition.code, message, "CLUSTER_VERSION_TOO_LOW")
        return answer

    def _ask(self, operation: str, keys: Iterable[Text] = (), values: Iterable[Value] = (), timeout: Optional[float] = None, **more: Any) -> Any:
        request = {**self._request(operation, keys), "values": [encode_value(value) for value in values], **more}
        return self._checked(self._client._call("/rallypoint.v1.Store/Call", request, timeout=timeout, key=True))

    def _wait(self, operation: str, keys: Iterable[Text], timeout: Timeout, **how: Any) -> Any:
        keys, seconds = list(keys), self._seconds if timeout is None else _seconds(timeout)
        try:
            return _run(self._client._native.hold("/rallypoint.v1.Store/Call", self._request(operation, keys), seconds, **how))
        except DeadlineExceeded as late:
            raise StoreTimeout(f"after {seconds or 0:g} s not all are there: {', '.join(map(str, keys[:8]))}; {late}") from None

    @property
    def _seconds(self) -> Optional[float]:
        return self.timeout.total_seconds() or None

    def set_timeout(self, timeout: Timeout) -> None:
        """Sets how long get(), wait() and queue_pop() wait. None means no limit."""
        dist.Store.set_timeout(self, _torch_timeout(timeout))

    def set(self, key: Text, value: Value) -> None:
        """Writes the key."""
        self._ask("SET", [key], [value])

    def get(self, key: Text) -> bytes:
        """Waits for the key and returns its value."""
        return decode(self._wait("GET", [key], None)["values"][0])

    def add(self, key: Text, amount: int) -> int:
        """Adds to a counter and returns the sum."""
        return int(self._ask("ADD", [key], amount=int(amount))["number"])

    def compare_set(self, key: Text, expected: Value, desired: Value) -> bytes:
        """Writes the key if it has the expected value. The result is that of torch's TCPStore."""
        return decode(self._ask("COMPARE_SET", [key], [expected, desired])["values"][0])

    def wait(self, keys: Iterable[Text], timeout: Timeout = None) -> None:
        """Waits until all keys exist, or raises StoreTimeout."""
        self._wait("WAIT", keys, timeout)

    def check(self, keys: Iterable[Text]) -> bool:
        """Returns whether all keys exist."""
        return bool(self._ask("CHECK", keys)["found"])

    def delete_key(self, key: Text) -> bool:
        """Deletes the key and returns whether it existed."""
        return bool(self._ask("DELETE", [key])["found"])

    deleteKey = delete_key

    def num_keys(self) -> int:
        """Returns the number of keys."""
        return int(self._ask("COUNT")["number"])

    getNumKeys = num_keys

    def append(self, key: Text, value: Value) -> None:
        """Appends to the key's value."""
        self._ask("APPEND", [key], [value])

    def multi_get(self, keys: Iterable[Text]) -> List[bytes]:
        """Waits for all keys and returns their values."""
        return [decode(value) for value in self._wait("GET", keys, None)["values"]]

    def multi_set(self, keys: Iterable[Text], values: Iterable[Value]) -> None:
        """Writes several keys at once."""
        self._ask("SET", keys, values)

    def has_extended_api(self) -> bool:
        """Tells torch that append(), multi_get() and multi_set() exist."""
        return True

    def list_keys(self) -> List[str]:
        """Returns all keys."""
        return [decode(key).decode() for key in self._ask("LIST")["values"]]

    def queue_push(self, key: Text, value: Value) -> None:
        """Adds a value to the end of a queue."""
        self._ask("QUEUE_PUSH", [key], [value])

    def queue_pop(self, key: Text, block: bool = True) -> bytes:
        """Takes the first value of a queue. Without `block`, an empty queue raises QueueEmpty."""
        if block:
            # What is taken must not be taken twice: the key makes a repeated call the same one.
            return decode(self._wait("QUEUE_POP", [key], None, key=True)["values"][0])
        answer = self._ask("QUEUE_POP", [key], no_wait=True)
        if not answer["found"]:
            raise QueueEmpty(f"queue {key} is empty")
        return decode(answer["values"][0])

    def queue_len(self, key: Text) -> int:
        """Returns the length of a queue."""
        return int(self._ask("QUEUE_LENGTH", [key])["number"])

    def clone(self) -> "Store":
        """Returns another store with the same keys."""
        if isinstance(self, dist.TCPStore):
            return Store(self._client, self.run, self.attempt, self._seconds, keep=self._keep)
        # The constructor of a subclass is unknown. Torch calls the clone in place of the original, so they share their attributes.
        clone = dist.Store.__new__(type(self))
        dist.Store.__init__(clone)
        dist.Store.set_timeout(clone, self.timeout)
        clone.__dict__ = self.__dict__
        _subclass_instances.append(clone)
        return clone


class _StoreType(type(dist.Store)):
    """Torch's C++ code calls Python methods only if the nearest C++ class is dist.Store. So a subclass of Store gets _SubclassBase
    in place of Store, and still counts as a Store.
    """

    def __new__(kind, name: str, bases: Tuple[type, ...], namespace: dict, **options: Any) -> type:
        bases = tuple(_SubclassBase if isinstance(base, _StoreType) and base is Store else base for base in bases)
        return super().__new__(kind, name, bases, namespace, **options)

    def __subclasscheck__(cls, other: type) -> bool:
        return type.__subclasscheck__(cls, other) or (cls is Store and issubclass(other, _SubclassBase))

    def __instancecheck__(cls, instance: object) -> bool:
        return type.__instancecheck__(cls, instance) or (cls is Store and isinstance(instance, _SubclassBase))


class _SubclassBase(_Operations, dist.Store):
    host = "127.0.0.1"
    port = functools.cached_property(_Operations._loopback_port)

    def __init_subclass__(cls, **options: Any) -> None:
        """Torch looks two methods up by their C++ names."""
        super().__init_subclass__(**options)
        for name, cpp_name in (("delete_key", "deleteKey"), ("num_keys", "getNumKeys")):
            nearest = next(vars(base) for base in cls.__mro__ if name in vars(base) or cpp_name in vars(base))
            if cpp_name not in nearest:
                setattr(cls, cpp_name, nearest[name])


class Store(_Operations, dist.TCPStore, metaclass=_StoreType):
    """The keys of one attempt of a run. Attempt 0 has those of the run itself.

    When the job of that name has ended, they can be read until it is launched again or forgotten. They also end with the last
    client of a member's TCPStore port. With `keep`, what this store writes stays until it is deleted or cleared; a cluster that
    can't promise that raises FailedPrecondition.

    For torch's C++ code it is a real TCPStore, connected to a loopback port of this process. A subclass is a plain dist.Store
    instead, so that torch calls its Python methods.
    """
