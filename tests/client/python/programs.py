"""Runs short Python programs that use the package, in processes of their own."""

import os
import pathlib
import re
import subprocess
import sys
import textwrap
import threading
from typing import Any

import rallypoint
from cluster import REPOSITORY

PACKAGE = pathlib.Path(rallypoint.__file__).parents[1]
MANUAL = REPOSITORY / "docs" / "clients" / "python.md"
_PRELUDE = "import os, signal, sys, threading, time, rallypoint\nclient = rallypoint.Client(timeout=60)\n"


def environment(endpoints: list[str], **more: str) -> dict[str, str]:
    return {**os.environ, "PYTHONPATH": str(PACKAGE), "RALLYPOINT_ENDPOINTS": ",".join(endpoints), **more}


def output_of(command: list[str], **options: Any) -> str:
    ended = subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=120, check=False, **options
    )
    assert ended.returncode == 0, ended.stdout
    return ended.stdout


def run_program(code: str, endpoints: list[str], **variables: str) -> str:
    """Returns the output of the code, which finds a `client` and the usual modules."""
    return output_of([sys.executable, "-c", _PRELUDE + textwrap.dedent(code)], env=environment(endpoints, **variables))


def start_forked(child: Any) -> None:
    """Starts a process of multiprocessing's context `fork`.

    At times pytest-xdist runs the tests on a thread that `threading` has not made. In Python 3.11, a child that such a
    thread has forked always exits with 1.
    """
    thread = threading.Thread(target=child.start)
    thread.start()
    thread.join()


def manual_code() -> str:
    """Returns all examples of the manual as one program."""
    return "\n".join(re.findall(r"```python\n(.*?)```", MANUAL.read_text(), re.DOTALL))
