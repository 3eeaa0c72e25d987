"""Notes which environment variables a waiting interpreter uses before its round, beginning with its start-up code.

Python runs .pth files, sitecustomize and usercustomize before any script. Only a module that the option -W names is
imported earlier, so this file is loaded that way. (With -S and site.main(), multiprocessing would pass -S to the
script's children.) It imports little, because the start-up code should find the interpreter as in a cold worker.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType
    from typing import Any

NAME = "_warm_variables"  # of this module in a waiting interpreter
OPTION = f"-Wignore::{NAME}.UnusedWarning"
_FOLDER = os.path.dirname(os.path.abspath(__file__))
_HOOKED: list[tuple[object, str]] = [(type(os.environ), name) for name in ("__getitem__", "__iter__", "keys")]
_HOOKED += [(os, "putenv"), (os, "unsetenv")]  # os.environ calls these.


class UnusedWarning(Warning):
    """The option must name a category."""


def search_path(before: str | None) -> str:
    """Returns a PYTHONPATH with which Python finds this module."""
    return _FOLDER + os.pathsep + before if before else _FOLDER


class Uses:
    """The variables that Python code uses from now until stop()."""

    def __init__(self) -> None:
        self.before = dict(os.environ)
        self.read: dict[str, set[str]] = {}  # variable -> the functions that read it before it was written
        self.written: set[str] = set()  # or removed
        self.has_listed = False  # The code has gone through all variables, and may have looked for any.
        self._copier: tuple[object, int] | None = None  # the instruction that has last asked for the keys
        kind = type(os.environ)
        self._originals: tuple[Any, ...] = kind.__getitem__, kind.__iter__, kind.keys, os.putenv, os.unsetenv
        read, iterate, keys, put, unset = self._originals

        def noting_read(environment: Any, key: Any) -> Any:
            if self._originals:
                self._note_read(os.fsdecode(key), sys._getframe(1))
            return read(environment, key)

        def noting_iterate(environment: Any) -> Any:
            self.has_listed = True
            return iterate(environment)

        def noting_keys(environment: Any) -> Any:
            self._copier = sys._getframe(1).f_code, sys._getframe(1).f_lasti
            return keys(environment)

        def putenv(key: Any, value: Any, /) -> None:
            put(key, value)
            self.written.add(os.fsdecode(key))

        def unsetenv(key: Any, /) -> None:
            unset(key)
            self.written.add(os.fsdecode(key))

        self._hooks = noting_read, noting_iterate, noting_keys, putenv, unsetenv
        for (owner, name), hook in zip(_HOOKED, self._hooks):
            setattr(owner, name, hook)

    def _note_read(self, variable: str, frame: FrameType) -> None:
        # A pass over the whole environment, such as a copy for a child process, uses no single variable.
        is_pass = frame.f_code.co_name == "__iter__" or (frame.f_code, frame.f_lasti) == self._copier
        if not is_pass and variable not in self.written:
            while frame.f_back and frame.f_globals.get("__name__") in ("os", "collections.abc"):
                frame = frame.f_back
            self.read.setdefault(variable, set()).add(frame.f_code.co_name)

    def stop(self) -> None:
        for (owner, name), hook, original in zip(_HOOKED, self._hooks, self._originals):
            if getattr(owner, name) is hook:  # The code may have installed a hook of its own.
                setattr(owner, name, original)
        self._originals = ()


if __name__ == NAME and "site" not in sys.modules:
    sys.warnoptions.remove(OPTION[2:])
    del sys.path[0]
    if _rest := os.environ.pop("PYTHONPATH")[len(_FOLDER) + 1 :]:
        os.environ["PYTHONPATH"] = _rest
    START_UP = Uses()
