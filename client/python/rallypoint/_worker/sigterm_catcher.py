"""Catches a SIGTERM that would end this process, without a handler in Python.

Such a handler would not do: only the main thread can install or remove it, it does not run while that thread is in
native code, and libraries would take it for the script's own. An ignored or blocked signal would be inherited by programs.

So the handler is the C library's siginterrupt(). The kernel calls it with the signal and a pointer that is not null. It
then clears SA_RESTART in the signal's action, where any thread can see that. It uses only sigaction(), so it is safe there.
"""

from __future__ import annotations

import contextlib
import ctypes
import signal
from collections.abc import Iterator

_SA_SIGINFO, _SA_RESTART = 4, 0x10000000
_LIBC = ctypes.PyDLL(None)  # These calls are short, so they keep the GIL.


class _Action(ctypes.Structure):
    """The struct sigaction of glibc and musl on x86-64 and ARM64."""

    _fields_ = (
        ("handler", ctypes.c_size_t),
        ("mask", ctypes.c_char * 128),
        ("flags", ctypes.c_int),
        ("restorer", ctypes.c_size_t),
    )


_CATCHING = _Action(handler=ctypes.cast(_LIBC.siginterrupt, ctypes.c_void_p).value, flags=_SA_SIGINFO | _SA_RESTART)


def _exchange(action: _Action | None) -> _Action:
    """With None, it only reads."""
    before = _Action()
    _LIBC.sigaction(int(signal.SIGTERM), action and ctypes.byref(action), ctypes.byref(before))
    return before


class SigtermCatcher:
    """One thread may use it at a time. Others may install handlers at any time, and those stay."""

    def __init__(self) -> None:
        self.has_caught = False  # as of the last update()
        self._fatal_handlers = {int(signal.SIG_DFL)}
        self._replaced = _Action()

    def note_fatal_handler(self) -> None:
        """Says that the present handler only ends the process."""
        self._fatal_handlers |= {_exchange(None).handler} - {_CATCHING.handler}

    def update(self, should_catch: bool) -> bool:
        """Returns whether it catches the signal now."""
        seen = _exchange(None)
        is_catching = bool(seen.handler == _CATCHING.handler)
        if seen.handler in (self._fatal_handlers if should_catch else {_CATCHING.handler}):
            expected, seen = seen.handler, _exchange(_CATCHING if should_catch else self._replaced)
            if seen.handler != expected:  # The script has just installed its own.
                _exchange(seen)
                return False
            is_catching = should_catch
            if should_catch:
                self._replaced = seen
        if seen.handler == _CATCHING.handler and not seen.flags & _SA_RESTART:
            self.has_caught = True
        return is_catching


@contextlib.contextmanager
def keeping_action() -> Iterator[None]:
    """signal.signal() would remove a native handler that was installed over Python's, and the flag SA_RESTART."""
    action = _exchange(None)
    yield
    _exchange(action)


@contextlib.contextmanager
def blocking(*numbers: int) -> Iterator[None]:
    """Blocks the signals in this thread. Threads and processes that it starts meanwhile inherit that."""
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, numbers)  # It runs pending handlers, which may raise.
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
