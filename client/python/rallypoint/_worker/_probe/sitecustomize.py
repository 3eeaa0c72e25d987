"""Arms a worker before its script starts, then runs the sitecustomize module that this one hides."""

import os
import sys


def _run() -> None:
    for name in ("_rallypoint_steps", "_rallypoint_probe"):
        try:
            __import__(name).arm()
        except Exception:  # noqa: BLE001, S110 (The worker may have any Python. It must start in any case.)
            pass
    folder = os.path.dirname(os.path.abspath(__file__))
    sys.path[:] = [entry for entry in sys.path if os.path.abspath(entry) != folder]
    this = sys.modules.pop(__name__)
    try:
        __import__(__name__)
    except ImportError as error:
        if error.name != __name__:
            raise
        sys.modules[__name__] = this  # The import that is in progress expects a module.


if __name__ == "sitecustomize":
    _run()
