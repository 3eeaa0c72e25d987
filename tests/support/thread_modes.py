"""A pytest plug-in that runs half of the tests with the loops of a member on one thread, and half on separate ones.

The name of a test decides, so it has the same mode in each run. Setting RALLYPOINT_THREADS forces one value.
The choice travels in that variable. So it reaches every server that a test starts, also through a script or
PyTorch, while etcd and older releases, which would refuse the flag, ignore it.
"""

import os
import re
import zlib
from collections.abc import Generator
from typing import Any

import pytest

VARIABLE = "RALLYPOINT_THREADS"
SHARED, SEPARATE = "1", "4"
FORCED = os.environ.get(VARIABLE)


def threads_of(item: Any) -> str:
    """The tests of a file that use a fixture of the module get one value, because they may share its cluster."""
    fixtures = item._fixtureinfo.name2fixturedefs.values()
    shares = any(definitions[-1].scope == "module" for definitions in fixtures)
    name = item.nodeid.partition("::")[0] if shares else item.nodeid
    name = re.sub(r"^tests/process/\w+/", "tests/process/", name)  # A test keeps its mode in another subject.
    return FORCED or (SHARED, SEPARATE)[zlib.crc32(name.removeprefix("tests/").encode()) % 2]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: Any) -> None:
    os.environ[VARIABLE] = threads_of(item)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: Any) -> Generator[None, Any, None]:
    report = (yield).get_result()
    report.thread_mode = f"{VARIABLE}={threads_of(item)}"
    report.sections.append(("thread mode", report.thread_mode))


def pytest_unconfigure() -> None:
    """run_tests.py calls pytest several times, and the next call must not take the last choice for a forced one."""
    if not FORCED:
        os.environ.pop(VARIABLE, None)
