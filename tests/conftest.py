"""Registers the fixtures of support/cluster_fixtures.py, and fails a test whose process crashed."""
import importlib.util
import subprocess
import sys

import cluster_fixtures
import processes
import pytest
import shared_torch
import thread_modes
from cluster import WaitTimeout, find_binary

DEADLINE_EXCEEDED = 4


def pytest_configure(config):
    # Either mistake would otherwise show as an error in each file.
    if not importlib.util.find_spec("h2"):
        raise pytest.UsageError(f"{sys.executable} lacks modules that the tests import, such as h2; "
                                "run `deploy/install-packages test torch`, and use `/usr/bin/python3 -m pytest`")
    try:
        if not config.option.file_or_dir:  # Some folders need no binary.
            find_binary()
    except SystemExit as error:
        raise pytest.UsageError(str(error)) from None
    processes.watch_all()
    shared_torch.is_enabled = True
    config.pluginmanager.register(cluster_fixtures)
    config.pluginmanager.register(thread_modes)


def is_timeout(error):
    """Only the error itself counts, not its cause: a test may conclude from a timeout that a server runs which should have refused to."""
    if hasattr(error, "code") and (error.code == DEADLINE_EXCEEDED or "request timed out" in str(error)):
        return True  # a server's answer
    if isinstance(error, pytest.fail.Exception):
        return str(error).startswith(("Timeout >", "Timeout (>"))  # of pytest-timeout
    return isinstance(error, (WaitTimeout, TimeoutError, subprocess.TimeoutExpired))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    """A process that ended unexpectedly fails the phase in which it was noticed. `final`: no second run excuses the failure."""
    report = (yield).get_result()
    if call.when == "call":
        item.call_report = report
    report.final = call.excinfo is None or not is_timeout(call.excinfo.value)
    if ends := processes.take_unexpected_ends():
        text = "\n\n".join(ends)
        report.final = True
        if report.failed:
            report.sections.append(("processes that ended unexpectedly", text))
        else:
            report.outcome, report.longrepr = "failed", text


def pytest_terminal_summary(terminalreporter):
    figures = [f"{report.nodeid.rsplit('::', 1)[-1]}: {value}" for reports in terminalreporter.stats.values() for report in reports
               if getattr(report, "when", None) == "teardown" for name, value in report.user_properties if name == "figure"]
    if figures:
        terminalreporter.section("figures")
        for line in figures:
            terminalreporter.write_line(line)
