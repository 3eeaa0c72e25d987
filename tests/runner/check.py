"""Runs one check of tests/parts.cmake for CTest, and saves its output and its result in build/test-logs."""

import argparse
import ctypes
import os
import subprocess
import sys
import time
from collections.abc import Sequence

from needs import NEEDS, TOP
from results import LOGS, Result

SKIP_STATUS = 77
PR_SET_CHILD_SUBREAPER = 36
SHOWN_LINES = 60


def run(command: Sequence[str], result: Result) -> int:
    """Returns the exit status. This process adopts orphans, such as workers of a killed agent, to count their CPU time."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    with result.log.open("w") as log:
        child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    while child.returncode is None:
        pid, status = os.wait()
        if pid == child.pid:
            child.returncode = os.waitstatus_to_exitcode(status)
    return child.returncode


def set_variables(options: argparse.Namespace) -> None:
    # Some containers set it, and hundreds of processes would each compile the same modules.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    # A proxy for the downloads cannot reach this machine's loopback.
    os.environ["no_proxy"] = "127.0.0.1,localhost," + os.environ.get("no_proxy", os.environ.get("NO_PROXY", ""))
    for name, _, value in (setting.partition("=") for setting in options.env):
        os.environ[name] = os.environ.get(name) or value
    for need in options.need:
        os.environ.update(NEEDS[need].variables())
    if binary := options.binary or os.environ.get("RALLYPOINT_BINARY"):
        os.environ["RALLYPOINT_BINARY"] = os.path.abspath(binary)


def run_check(options: argparse.Namespace, result: Result) -> None:
    if missing := [NEEDS[need].text for need in options.need if not NEEDS[need].is_met()]:
        result.add_skip(options.name, f"it needs {missing[0]}")
        return
    set_variables(options)
    command = options.command
    if options.pytest:
        python = os.environ.pop("RALLYPOINT_PYTEST_PYTHON", sys.executable)
        long = ["--long"] if os.environ.pop("RALLYPOINT_LONG_TESTS", "") else []
        command = [python, str(TOP / "tests/support/run_tests.py"), *long, *command]
    status = run(command, result)
    output = result.log.read_text(errors="replace")
    result.add_output(output, status)
    print(*(line[:400] for line in output.splitlines()[-SHOWN_LINES:]), sep="\n")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--need", action="append", default=[], choices=NEEDS)
    parser.add_argument("--env", action="append", default=[], help="NAME=VALUE, unless the user has set NAME")
    parser.add_argument("--binary", help="the server to test, whatever RALLYPOINT_BINARY says")
    parser.add_argument("--pytest", action="store_true", help="the command consists of arguments of run_tests.py")
    parser.add_argument("name")
    parser.add_argument("command", nargs="+")
    options = parser.parse_args()
    LOGS.mkdir(parents=True, exist_ok=True)
    result, began = Result(options.name), time.monotonic()
    result.log.write_text("")
    try:
        run_check(options, result)
    except (OSError, subprocess.CalledProcessError) as error:
        result.add_failure(f"it could not start; is everything built? {error}")
    result.seconds, result.cpu_seconds = time.monotonic() - began, sum(os.times()[:4])
    result.save()
    print(*result.notes, f"The whole output is in {result.log}.", sep="\n")
    return 1 if result.failed else 0 if result.passed else SKIP_STATUS


if __name__ == "__main__":
    sys.exit(main())
