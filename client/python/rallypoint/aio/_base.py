"""What the classes of rallypoint.aio have in common."""

from __future__ import annotations

from typing import TYPE_CHECKING

CLEANUP_SECONDS = 0.5  # After a timeout or an interruption, a caller waits only this long for a release.


def is_interruption(error: object) -> bool:
    """True for Ctrl-C, sys.exit() and the cancellation of a task."""
    return isinstance(error, BaseException) and not isinstance(error, Exception)


class Ready:
    """Programs may await such an object, which has no effect. Type checkers report it: `await lock` does not lock."""

    if not TYPE_CHECKING:

        def __await__(self):
            yield from ()
            return self
