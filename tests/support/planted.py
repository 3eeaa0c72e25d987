"""Tests with planted failures, for tests/process/project/test_harness.py: what run_tests.py makes of them."""

import os
import pathlib
import signal
import subprocess
import sys

import pytest
from cluster import wait_for
from load import about_data


def first_time(name):
    """True once in all processes that share the folder RALLYPOINT_PLANTED."""
    try:
        pathlib.Path(os.environ["RALLYPOINT_PLANTED"], name).touch(exist_ok=False)
        return True
    except FileExistsError:
        return False


def test_a_member_crashes(make_cluster):
    cluster = make_cluster(1)
    if first_time("crash"):
        os.kill(cluster.nodes[0].process.pid, signal.SIGSEGV)  # past the harness, as if it were the member's own doing
        cluster.nodes[0].process.wait(10)


def test_a_member_gives_up(make_cluster):
    cluster = make_cluster(1)
    if first_time("gives up"):
        os.kill(cluster.nodes[0].process.pid, signal.SIGTERM)
        cluster.nodes[0].process.wait(10)


def test_a_member_is_killed(make_cluster):
    make_cluster(1).nodes[0].kill()


def test_a_program_crashes():
    if first_time("program"):
        subprocess.run(
            [sys.executable, "-c", "import os; print('its last words', flush=True); os.abort()"],
            capture_output=True,
            check=False,
        )


def test_a_sanitizer_reports_in_a_grandchild():
    if first_time("sanitizer"):
        log = os.environ["ASAN_OPTIONS"].rpartition("log_path=")[2]
        subprocess.run(f"(echo ==1==ERROR: AddressSanitizer: planted > {log}.1) & wait", shell=True, check=True)


def test_its_own_process_crashes():
    if first_time("own process"):
        os.abort()


def test_data_is_lost():
    if first_time("data"):
        with about_data():
            wait_for("a planted loss", lambda: False, 0)


def test_an_assertion_fails():
    assert not first_time("assertion"), "planted: a wrong answer"


def test_a_connection_is_refused():
    if first_time("refused"):
        raise ConnectionRefusedError("planted: refused")


def test_a_timeout_shows_a_fault():
    if first_time("runs"):
        try:
            subprocess.run(["sleep", "60"], timeout=0, check=False)
        except subprocess.TimeoutExpired as error:
            raise AssertionError("planted: it runs instead of refusing") from error


def test_time_was_short():
    if first_time("time"):
        wait_for("planted", lambda: False, 0)


def test_a_program_was_slow():
    if first_time("slow"):
        subprocess.run(["sleep", "60"], timeout=0, check=False)


def test_it_times_out_always():
    wait_for("planted: always", lambda: False, 0)


def test_it_is_skipped():
    pytest.skip("planted: not here")


@pytest.mark.alone
def test_it_runs_alone(figure):
    figure("planted figure 7")
