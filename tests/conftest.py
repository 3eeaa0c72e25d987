"""Fixtures of all tests that drive real processes, and how a process that crashed fails its test. RALLYPOINT_BINARY chooses the
binary; Debian's etcd works too, as a check of the tests."""
import importlib.util
import os
import subprocess
import sys

import processes
import pytest
import thread_modes
from cluster import Cluster, WaitTimeout, find_binary, is_etcd

DEADLINE_EXCEEDED = 4


@pytest.fixture(scope="session")
def binary():
    return find_binary()


@pytest.fixture
def own(binary):
    """True on Rallypoint: what is promised beyond etcd is demanded only there."""
    return not is_etcd(binary)


@pytest.fixture
def no_foreign_variables(monkeypatch):
    """For tests that count warnings: a member warns of variables that name no option, such as those of tests/run."""
    for name in set(os.environ) - {"RALLYPOINT_BINARY", "RALLYPOINT_THREADS"}:
        if name.startswith(("RALLYPOINT_", "ETCD_")):
            monkeypatch.delenv(name)


@pytest.fixture
def figure(record_property):
    """figure("sentence with a number"): shown in the summary, passed or failed."""
    return lambda text: record_property("figure", text)


@pytest.fixture
def make_cluster(binary, request):
    """make_cluster(size, arguments...) starts one; everything is stopped at the end, logs shown if the test failed."""
    made = []

    def make(size=3, *arguments, start=True, **options):
        cluster = Cluster(size, binary=binary, arguments=arguments, **options)
        made.append(cluster)
        return cluster.start() if start else cluster

    yield make
    report = getattr(request.node, "call_report", None)
    for cluster in made:
        if report is not None and report.failed:
            for node in cluster.nodes:
                print(f"--- {node}, last lines of its log:\n{node.log_tail()}")
        cluster.stop()


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(3)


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
