#!/usr/bin/python3
"""Runs tests of real processes: several at a time, and each that timed out once more, alone.

    tests/support/run_tests.py tests/process tests/client/python     all but the tests that are marked `long`
    tests/support/run_tests.py tests/process/api/test_v3.py -k watch     what is not known here goes to pytest
    --long       the `long` ones too
    -m MARKS     only those with these marks, as in pytest
    --jobs N     how many at a time; the default is for machines where most tests wait most of their time

A test that passes the second time counts as passed, and is listed as flaky with its first error. That is a fault of the
test or of the product, so tests/run and CI name it in their last lines. Only a timeout earns a second
run (`is_timeout` in tests/conftest.py), and only if no process crashed and few tests failed. The output ends
with a line for each test that was skipped, was flaky or failed, and one with the numbers, in which `flaky` are some of `passed`:

    skipped tests/process/api/test_x.py::test_name: the reason
    flaky   tests/process/api/test_x.py::test_name: the first line of its error (RALLYPOINT_THREADS=1)
    failed  tests/process/api/test_x.py::test_name: the first line of its error (RALLYPOINT_THREADS=4)
    207 passed, 1 failed, 1 skipped, 1 flaky

Rules for writing such a test:

- A test fails if a member stops by itself, unless the test calls `Node.wait_ended_by_itself()`.
- Put checks of acknowledged data inside `with about_data():`, where a timeout earns no second run.
- Times are reported with the fixture `figure`, not asserted. A limit only separates what works from what hangs.
- Take ports from `free_ports()`, because tests run in parallel.
"""

import argparse
import dataclasses
import os
import pathlib
import sys
import time
from typing import Any

import pytest

TOP = pathlib.Path(__file__).resolve().parents[2]
JOBS_MAX = 16  # Each job holds blocks of ports, and all share one disk.
SECOND_RUNS_MAX = 12  # more than so many failures have one cause, and it is not time
ERROR_CHARACTERS_MAX = 300
USUAL = ["-v", "--tb=short", "-rN", "--durations=10", "--durations-min=5", "-p", "no:cacheprovider"]


@dataclasses.dataclass
class Result:
    """Of one test, over its setup, call and teardown."""

    error: str | None = None
    final: bool = False  # no second run excuses the error
    skipped: str | None = None


class Recorder:
    """A pytest plug-in."""

    def __init__(self) -> None:
        self.results: dict[str, Result] = {}

    def pytest_runtest_logreport(self, report: Any) -> None:
        result = self.results.setdefault(report.nodeid, Result())
        if report.skipped:
            result.skipped = skip_reason(report)
        elif report.failed and not result.final:
            result.error = first_line(report)
            if mode := getattr(report, "thread_mode", None):
                result.error += f" ({mode})"
            result.final = getattr(
                report, "final", True
            )  # a report without it tells that the test's own process crashed

    def pytest_collectreport(self, report: Any) -> None:
        if report.failed:
            self.results[report.nodeid] = Result(error=first_line(report), final=True)
        elif report.skipped:
            self.results[report.nodeid] = Result(skipped=skip_reason(report))


def skip_reason(report: Any) -> str:
    return report.longrepr[2].removeprefix("Skipped: ") or "it gave no reason"


def first_line(report: Any) -> str:
    crash = getattr(report.longrepr, "reprcrash", None)
    text = crash.message if crash else str(report.longrepr)
    return text.strip().partition("\n")[0][:ERROR_CHARACTERS_MAX]


def run(jobs: int, arguments: list[str]) -> dict[str, Result]:
    """Always in processes of its own, so that a test that crashes its process ends no other."""
    recorder = Recorder()
    status = pytest.main(["-n", str(jobs), *USUAL, *arguments], plugins=[recorder])
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED, pytest.ExitCode.NO_TESTS_COLLECTED):
        recorder.results["pytest"] = Result(error=f"ended with {status!r}", final=True)
    return recorder.results


def path(name: str) -> str:
    """pytest names tests relative to the folder of its .pytest.ini."""
    return os.path.relpath(TOP / name)


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=min(len(os.sched_getaffinity(0)) + 1, JOBS_MAX))
    parser.add_argument("--long", action="store_true")
    parser.add_argument("-m", dest="marks")
    options, rest = parser.parse_known_args(arguments)
    began = time.monotonic()
    usual = "" if options.long else "not long and "
    if options.marks:
        usual += f"({options.marks}) and "
    results = run(options.jobs, ["-m", usual + "not alone", *rest])
    results |= run(1, ["-m", usual + "alone", *rest])
    failed = [name for name, result in results.items() if result.error and not result.final]
    flaky = {}
    if 0 < len(failed) <= SECOND_RUNS_MAX:
        print("\nonce more, alone:", *map(path, failed), sep="\n  ", flush=True)
        for name, again in run(1, [path(name) for name in failed]).items():
            if again.error is None and name in results:
                flaky[name] = results[name].error
                results[name].error = None
            else:
                results[name] = again
    print()
    for name, result in results.items():
        if result.skipped:
            print(f"skipped {path(name)}: {result.skipped}")
    for name, error in flaky.items():
        print(f"flaky   {path(name)}: {error}")
    errors = {name: result.error for name, result in results.items() if result.error}
    for name, error in errors.items():
        print(f"failed  {path(name)}: {error}")
    skipped = sum(result.skipped is not None and result.error is None for result in results.values())
    passed = len(results) - len(errors) - skipped
    print(f"in {time.monotonic() - began:.0f} s")
    print(f"{passed} passed, {len(errors)} failed, {skipped} skipped, {len(flaky)} flaky")
    return 1 if errors or not passed else 0


if __name__ == "__main__":
    sys.exit(main())
