"""Extends the deferral of SIGTERM to the processes that a worker starts with multiprocessing, such as a DataLoader's.

They usually start before the first should_save(). So each gets a socket and a thread, which sleeps until that call.

Two helpers cannot run this code: the fork server and torch_shm_manager. They start with SIGTERM blocked. Both exit by
themselves when their last user has ended.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import signal
import socket
import sys
import weakref
from collections.abc import Callable
from typing import Any

from .deferral import DEFERRAL, Child, Mode, prepare_for_sigterm
from .sigterm_catcher import blocking

_children: weakref.WeakKeyDictionary[Any, Child] = weakref.WeakKeyDictionary()  # by multiprocessing's Popen
_loaders: list[weakref.ref[Child]] = []  # those that belong to a DataLoader


def loader_pids() -> set[int]:
    return {child.pid for reference in list(_loaders) if (child := reference())}


def _wrap(owner: Any, name: str, wrapper: Callable[..., Any], is_static: bool = False) -> None:
    """The wrapper gets the original as its first argument. Nothing happens if the name is missing."""
    original = getattr(owner, name, None)
    if original is None or hasattr(original, "_defers_sigterm"):
        return

    @functools.wraps(original)
    def wrapped(*arguments: Any, **named: Any) -> Any:
        return wrapper(original, *arguments, **named)

    vars(wrapped)["_defers_sigterm"] = True
    setattr(owner, name, staticmethod(wrapped) if is_static else wrapped)


def include_children() -> None:
    """May be called repeatedly. It does not import torch."""
    _wrap(importlib.import_module("multiprocessing.process").BaseProcess, "start", _start)
    _wrap(importlib.import_module("multiprocessing.popen_fork").Popen, "terminate", _terminate)
    _wrap(sys.modules.get("torch.utils.data._utils.signal_handling"), "_set_worker_signal_handlers", _set_handlers)
    storage = getattr(sys.modules.get("torch.storage"), "UntypedStorage", None)
    _wrap(storage, "_share_filename_cpu_", _start_manager)
    _wrap(storage, "_new_using_filename_cpu", _start_manager, is_static=True)


def _start(original: Callable[..., None], process: Any) -> None:
    if process._Popen.__module__ != "multiprocessing.context":  # Another library may be unable to pass a socket.
        return original(process)
    include_children()
    method = process._start_method or sys.modules["multiprocessing"].get_start_method()
    if method != "fork":  # Its start would unblock the signal.
        importlib.import_module("multiprocessing.resource_tracker").ensure_running()
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    child, own_run = Child(ours), vars(process).get("run")
    mode = DEFERRAL.add_child(child)
    if getattr(vars(process).get("_target"), "__name__", "") == "_worker_loop":
        _loaders.append(weakref.ref(child, _loaders.remove))
    was_blocked = signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, ())
    process.run = functools.partial(_run, process, own_run, theirs, mode, was_blocked)
    must_block = mode in (Mode.READY, Mode.DEFERRING) or method == "forkserver"  # until the child can catch it
    try:
        with theirs, blocking(signal.SIGTERM) if must_block else contextlib.nullcontext():
            original(process)
            child.pid, _children[process._popen] = process.pid, child
    finally:
        _restore_run(process, own_run)
    return None


def _restore_run(process: Any, own_run: object) -> None:
    del process.run
    if own_run is not None:
        process.run = own_run


def _run(process: Any, own_run: object, parent: socket.socket, mode: Mode, was_blocked: bool) -> None:
    _restore_run(process, own_run)
    include_children()
    DEFERRAL.follow(parent, mode)
    if not was_blocked:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
    try:
        process.run()
    finally:
        DEFERRAL.finish()


def _terminate(original: Callable[..., None], popen: Any) -> None:
    if popen.returncode is None and (child := _children.get(popen)):
        child.tell(Mode.ENDING)
        prepare_for_sigterm([child])
    original(popen)


def _set_handlers(original: Callable[..., None], *arguments: Any) -> None:
    """In a DataLoader's process, torch installs a handler in C that ends the process."""
    DEFERRAL.install_fatal_handler(lambda: original(*arguments))


def _start_manager(original: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
    """With the sharing strategy file_system, the first such call starts torch_shm_manager."""
    with blocking(signal.SIGTERM):
        return original(*arguments, **named)
