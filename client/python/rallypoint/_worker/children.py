"""Extends the deferral of SIGTERM to the processes that a worker starts with multiprocessing, such as a DataLoader's.

They usually start before the first should_save(). So each gets a socket and a thread, which sleeps until that call.

Two helpers cannot run this code: the fork server and torch_shm_manager. They start with SIGTERM blocked. Both exit by
themselves when their last user has ended.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import os
import resource
import signal
import socket
import sys
import threading
import weakref
from collections.abc import Callable
from typing import Any

from .deferral import DEFERRAL, Child, Mode, has_green_threads, prepare_for_sigterm
from .sigterm_catcher import blocking
from .writers import answer_parent

_DESCRIPTOR_SHARE = 1 / 16  # of the limit; before the first should_save(), further children get no socket
_STATE_METHODS = ("__getstate__", "__setstate__", "__reduce__", "__reduce_ex__")

_starting = threading.local()  # `stays_blocked` is true while this thread starts a child that unblocks SIGTERM itself.
_children: weakref.WeakKeyDictionary[Any, Child] = weakref.WeakKeyDictionary()  # by multiprocessing's Popen


def _wrap(owner: Any, name: str, wrapper: Callable[..., Any], is_static: bool = False) -> None:
    """The wrapper gets the original as its first argument. Nothing happens if the name is missing."""
    original = getattr(owner, name, None)
    if original is None or hasattr(original, "_defers_sigterm"):
        return

    @functools.wraps(original)
    def wrapped(*arguments: Any, **named: Any) -> Any:
        return wrapper(original, *arguments, **named)

    vars(wrapped)["_defers_sigterm"] = True
    if owner in (os, signal):  # Pickle must find the wrapper, and not the original in its C module.
        wrapped.__module__ = owner.__name__
    setattr(owner, name, staticmethod(wrapped) if is_static else wrapped)


def include_children() -> None:
    """May be called repeatedly. It does not import torch."""
    _wrap(importlib.import_module("multiprocessing.process").BaseProcess, "start", _start)
    _wrap(importlib.import_module("multiprocessing.popen_fork").Popen, "terminate", _terminate)
    _wrap(sys.modules.get("torch.utils.data._utils.signal_handling"), "_set_worker_signal_handlers", _set_handlers)
    storage = getattr(sys.modules.get("torch.storage"), "UntypedStorage", None)
    _wrap(storage, "_share_filename_cpu_", _start_manager)
    _wrap(storage, "_new_using_filename_cpu", _start_manager, is_static=True)


def exempt_own_signals() -> None:
    """A SIGTERM that this process sends to itself or to a child is not deferred, because it may wait for the effect."""
    _wrap(os, "kill", _kill)
    _wrap(os, "killpg", _kill_group)
    _wrap(signal, "raise_signal", _raise_signal)


def _can_carry_run(kind: type, method: str) -> bool:
    """True if a process of this class takes _run() into the child, and the child can import it."""
    names = ("__setattr__", "__delattr__", "_bootstrap", *(() if method == "fork" else _STATE_METHODS))
    base = sys.modules["multiprocessing.process"].BaseProcess
    if any(getattr(kind, name, None) is not getattr(base, name, None) for name in names):
        return False
    if method == "fork":
        return True
    if os.fsdecode(importlib.import_module("multiprocessing.spawn").get_executable()) != sys.executable:
        return False
    package = __name__.partition(".")[0]
    return any(finder.find_spec(package, None) for finder in sys.meta_path if hasattr(finder, "find_spec"))


def _has_spare_descriptor() -> bool:
    for reference in _children.keyrefs():
        if (popen := reference()) and popen.returncode is not None:
            _children.pop(popen, None)
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return DEFERRAL.mode != Mode.OFF or len(_children) < _DESCRIPTOR_SHARE * limit


class _Unblock:
    """Unblocks SIGTERM in the process that unpickles it. That process needs only the standard library."""

    def __reduce__(self) -> tuple[Any, ...]:
        return signal.pthread_sigmask, (int(signal.SIG_UNBLOCK), [int(signal.SIGTERM)])


def _prepare(original: Callable[..., dict[str, Any]], *arguments: Any, **named: Any) -> dict[str, Any]:
    """Every child of the fork server inherits its blocked signal, also one that never reaches _run()."""
    data = original(*arguments, **named)
    return data if getattr(_starting, "stays_blocked", False) else {**data, "rallypoint": _Unblock()}


def _start(original: Callable[..., None], process: Any) -> None:
    if process._Popen.__module__ != "multiprocessing.context":  # Another library may be unable to pass a socket.
        return original(process)
    include_children()
    method = process._start_method or sys.modules["multiprocessing"].get_start_method()
    if has_green_threads() or not _can_carry_run(type(process), method) or not _has_spare_descriptor():
        return original(process)
    if method == "forkserver":
        _wrap(importlib.import_module("multiprocessing.spawn"), "get_preparation_data", _prepare)
    if method != "fork":  # Its start would unblock the signal.
        importlib.import_module("multiprocessing.resource_tracker").ensure_running()
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    child, own_run = Child(ours), vars(process).get("run")
    mode = DEFERRAL.add_child(child)
    child.is_loader = getattr(vars(process).get("_target"), "__name__", "") == "_worker_loop"
    was_blocked = signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, ())
    process.run = functools.partial(_run, process, own_run, theirs, mode, was_blocked)
    _starting.stays_blocked = was_blocked or mode in (Mode.READY, Mode.DEFERRING)  # until the child can catch it
    must_block = _starting.stays_blocked or method == "forkserver"
    try:
        with theirs, blocking(signal.SIGTERM) if must_block else contextlib.nullcontext():
            original(process)
            child.pid, _children[process._popen] = process.pid, child
    finally:
        _restore_run(process, own_run)
    return None


def _restore_run(process: Any, own_run: object) -> None:
    _starting.stays_blocked = False
    del process.run
    if own_run is not None:
        process.run = own_run


def _run(process: Any, own_run: object, parent: socket.socket, mode: Mode, was_blocked: bool) -> None:
    _restore_run(process, own_run)
    include_children()
    DEFERRAL.follow(parent, mode, answer_parent)
    if not was_blocked:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
    try:
        process.run()
    finally:
        DEFERRAL.finish()


def _terminate(original: Callable[..., None], popen: Any) -> None:
    _release_child(popen.pid)
    original(popen)


def _release_child(pid: int) -> None:
    for reference in _children.keyrefs():  # This is a copy, so other threads may start children meanwhile.
        if (popen := reference()) and popen.pid == pid and popen.returncode is None and (child := _children.get(popen)):
            child.tell(Mode.ENDING)
            prepare_for_sigterm([child])


def _kill(original: Callable[..., None], pid: int, number: int) -> None:
    if number == signal.SIGTERM and pid == os.getpid():
        DEFERRAL.stop_catching()
    elif number == signal.SIGTERM:
        _release_child(pid)
    original(pid, number)


def _kill_group(original: Callable[..., None], group: int, number: int) -> None:
    if number == signal.SIGTERM:
        _release_child(group)
    original(group, number)


def _raise_signal(original: Callable[..., None], number: int) -> None:
    if number == signal.SIGTERM:
        DEFERRAL.stop_catching()
    original(number)


def _set_handlers(original: Callable[..., None], *arguments: Any) -> None:
    """In a DataLoader's process, torch installs a handler in C that ends the process."""
    DEFERRAL.install_fatal_handler(lambda: original(*arguments))


def _start_manager(original: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
    """With the sharing strategy file_system, the first such call starts torch_shm_manager."""
    with blocking(signal.SIGTERM):
        return original(*arguments, **named)
