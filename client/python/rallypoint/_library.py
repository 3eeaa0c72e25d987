"""Loads the C++ client through its C interface (client/c/rallypoint_c.h), and manages the lifetime of its handles."""

from __future__ import annotations

import ctypes
import functools
import itertools
import os
import pathlib
import re
import threading
from collections.abc import Callable
from ctypes import c_char_p, c_double, c_int, c_int64, c_uint64, c_void_p
from typing import Any

from .errors import Cancelled, error_of

TIMEOUT, END = 200, 201

_OUT = ctypes.POINTER(c_void_p)
# Name -> the type of the result, then those of the arguments.
_SIGNATURES: dict[str, tuple[Any, ...]] = {
    "rp_free": (None, c_void_p),
    "rp_last_reason": (c_char_p,),
    "rp_open": (c_void_p, c_char_p, _OUT),
    "rp_shutdown": (None, c_void_p),
    "rp_close": (None, c_void_p),
    "rp_endpoint": (c_void_p, c_void_p),
    "rp_probe": (c_int, c_void_p, c_double, _OUT),
    "rp_call_start": (c_void_p, c_void_p, c_char_p, c_char_p, c_double, c_int, c_char_p, _OUT),
    "rp_watch_start": (c_void_p, c_void_p, c_char_p, _OUT),
    "rp_lease_keep": (c_void_p, c_void_p, c_int64, c_double, c_double, _OUT),
    "rp_lease_seconds_left": (c_double, c_void_p),
    "rp_stream_open": (c_void_p, c_void_p, c_char_p, c_char_p, _OUT),
    "rp_stream_wait": (c_int, c_void_p, c_double),
    "rp_stream_next": (c_int, c_void_p, c_double, _OUT),
    "rp_stream_read": (c_int, c_void_p, c_uint64, _OUT),
    "rp_stream_cancel": (None, c_void_p),
    "rp_stream_close": (None, c_void_p),
    "rp_poller_open": (c_void_p, _OUT),
    "rp_poller_descriptor": (c_int, c_void_p),
    "rp_poller_arm": (None, c_void_p, c_void_p, c_uint64),
    "rp_poller_take": (c_int, c_void_p, ctypes.POINTER(c_uint64), c_int),
    "rp_poller_close": (None, c_void_p),
    "rp_agent_open": (c_void_p, c_void_p, c_char_p, _OUT),
    "rp_agent_join": (None, c_void_p, c_double),
    "rp_agent_next": (c_int, c_void_p, c_double, _OUT),
    "rp_agent_do": (c_int, c_void_p, c_char_p, c_char_p, c_double, _OUT),
    "rp_agent_close": (None, c_void_p),
    "rp_store_open": (c_void_p, c_void_p, c_char_p, _OUT),
    "rp_store_port": (c_int, c_void_p),
    "rp_store_refusals": (c_void_p, c_void_p),
    "rp_store_use_bare_keys": (None, c_void_p),
    "rp_store_begin": (None, c_void_p, c_uint64),
    "rp_store_forward": (None, c_void_p, c_int),
    "rp_store_close": (None, c_void_p),
    "rp_lighthouse_open": (c_void_p, c_void_p, c_char_p, _OUT),
    "rp_lighthouse_port": (c_int, c_void_p),
    "rp_lighthouse_close": (None, c_void_p),
}


def packaged_path(variable: str, name: str) -> str:
    """Returns the path in the environment variable, or that of the file in this package."""
    return os.environ.get(variable) or str(pathlib.Path(__file__).parent / "_lib" / name)


def _refuse_second_protobuf(path: str) -> None:
    """Two shared protobufs from version 22 on use each other's tables, so the process would crash."""
    name = rb"libprotobuf\.so\.\d+\.\d+\.0\b"  # Earlier versions have names such as .so.32 and .so.32.0.12.
    try:
        with open(path, "rb") as file:
            needed = re.search(name, file.read(1 << 20))
        mapped = pathlib.Path("/proc/self/maps").read_bytes() if needed else b""
    except OSError:
        return
    if needed and b"/libabsl_" in mapped and (others := set(re.findall(name, mapped)) - {needed[0]}):
        raise OSError(
            f"{path} needs {needed[0].decode()}, but this process has loaded {min(others).decode()}, and the two do "
            "not work together; build it with that version, or install a portable wheel (docs/training/install.md)"
        )


def _load() -> ctypes.CDLL:
    path = packaged_path("RALLYPOINT_C_LIBRARY", "librallypoint_c.so")
    if not pathlib.Path(path).with_name("client-libraries").is_dir():  # Those have private names.
        _refuse_second_protobuf(path)
    try:
        return ctypes.CDLL(path)
    except OSError as error:
        runtime = pathlib.Path(path).parent / "runtime"
        if not runtime.is_dir():
            raise
        try:
            for name in ("libgcc_s.so.1", "libstdc++.so.6"):  # The machine may lack them.
                ctypes.CDLL(str(runtime / name), mode=ctypes.RTLD_GLOBAL)
            return ctypes.CDLL(path)
        except OSError:
            raise OSError(f"{error}; install a portable wheel (docs/training/install.md)") from None


@functools.cache
def lib() -> ctypes.CDLL:
    """Loading twice is harmless, so there is no lock that a forked child could inherit."""
    loaded = _load()
    for name, (result, *arguments) in _SIGNATURES.items():
        if (function := getattr(loaded, name, None)) is None:
            raise OSError(
                f"{loaded._name} is older than this package: it lacks {name}; use the library of the same release"
            )
        function.restype, function.argtypes = result, arguments
    return loaded


def take_text(address: int | None) -> str:
    """Returns text from the library and frees it."""
    if not address:
        return ""
    text = ctypes.string_at(address).decode("utf-8", "replace")
    lib().rp_free(address)
    return text


def invoke(function: Any, *arguments: Any) -> tuple[int, str]:
    """Calls a function whose last parameter is `char** out`. Returns its result and that text."""
    out = c_void_p()
    return function(*arguments, ctypes.byref(out)), take_text(out.value)


def checked(function: Any, *arguments: Any) -> str:
    """Like invoke(), for a function that returns a status code."""
    code, text = invoke(function, *arguments)
    if code:
        raise error_of(code, text, lib().rp_last_reason().decode())
    return text


class Handle:
    """An object of the library. `with handle as pointer` keeps it from being freed during a call.

    A forked child neither uses nor frees its parent's objects, because their thread does not exist in the child.
    """

    _numbers = itertools.count(1)
    _getpid = staticmethod(os.getpid)  # Finalizers may run after the interpreter has cleared the modules.

    def __init__(
        self,
        pointer: int,
        free: Callable[[int], object],
        wake: Callable[[int], object] | None = None,
        parent: Handle | None = None,
    ) -> None:
        """`wake` ends the calls that wait in the object. The caller has entered `parent`, and this handle exits it."""
        self.pointer, self.number, self.is_released = pointer, next(self._numbers), False
        self._free, self._wake, self._parent, self._pid = free, wake, parent, self._getpid()
        self._users = 1
        self._lock = threading.RLock()  # The garbage collector may release a child handle at any point.

    @property
    def is_inherited(self) -> bool:
        return self._pid != self._getpid()

    def __enter__(self) -> int:
        if self.is_inherited:
            raise Cancelled("it belongs to the process that made it")
        with self._lock:
            if self.is_released:
                raise Cancelled("it was closed")
            self._users += 1
        return self.pointer

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._users -= 1
            if self._users:
                return
        self._free(self.pointer)
        if self._parent is not None:
            self._parent.__exit__()

    def release(self) -> None:
        """Frees the object as soon as no call uses it."""
        if self.is_released or self.is_inherited:
            return
        with self._lock:
            if self.is_released:
                return
            self.is_released = True
        if self._wake is not None and self._users > 1:
            self._wake(self.pointer)
        self.__exit__()

    def __del__(self) -> None:
        self.release()
