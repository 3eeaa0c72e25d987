"""run_tests.py notices what happens to processes, and excuses by a second run only a timeout."""

import os
import re
import subprocess
import sys

import pytest
from cluster import REPOSITORY, slowness

pytestmark = pytest.mark.alone  # Each job would run the fixture again.

FAILED = {  # test -> what its line says
    # A sanitizer turns the signal into an exit status.
    "test_a_member_crashes": ", which no test sent" if slowness() == 1 else "rallypoint[",
    "test_a_member_gives_up": "ended by itself with exit status 0",
    "test_a_program_crashes": "SIGABRT, which no test sent",
    "test_a_sanitizer_reports_in_a_grandchild": "a sanitizer's report: ==1==ERROR: AddressSanitizer: planted",
    "test_its_own_process_crashes": "crashed",
    "test_data_is_lost": "a planted loss",
    "test_an_assertion_fails": "planted: a wrong answer",
    "test_a_connection_is_refused": "planted: refused",
    "test_a_timeout_shows_a_fault": "it runs instead of refusing",
    "test_it_times_out_always": "planted: always",
}


@pytest.fixture(scope="module")
def output(tmp_path_factory):
    """Of a run of tests/support/planted.py."""
    folder = tmp_path_factory.mktemp("planted")
    command = [sys.executable, "tests/support/run_tests.py", "--jobs", "2", "tests/support/planted.py"]
    ended = subprocess.run(
        command,
        cwd=REPOSITORY,
        env={**os.environ, "RALLYPOINT_PLANTED": str(folder), "RALLYPOINT_THREADS": ""},
        capture_output=True,
        text=True,
        check=False,
    )
    print(ended.stdout, ended.stderr)
    assert ended.returncode == 1
    return ended.stdout


def listed(output, word):
    """{test: what its line says} of the lines that begin so."""
    return dict(re.findall(rf"^{word} +tests/support/planted\.py::(\w+): (.*)$", output, re.MULTILINE))


def test_other_failures_than_timeouts_fail_a_run_though_a_second_one_would_pass(output):
    failed = listed(output, "failed")
    assert set(failed) == set(FAILED)
    for name, words in FAILED.items():
        assert words in failed[name], failed[name]


def test_a_failure_names_its_thread_mode_and_both_modes_occur(output):
    modes = re.findall(r"\(RALLYPOINT_THREADS=(\d)\)", "".join(listed(output, "failed").values()))
    assert set(modes) == {"1", "4"}


def test_a_timeout_may_pass_the_second_time(output):
    assert set(listed(output, "flaky")) == {"test_time_was_short", "test_a_program_was_slow"}
    assert listed(output, "skipped") == {"test_it_is_skipped": "planted: not here"}
    assert output.splitlines()[-1] == f"4 passed, {len(FAILED)} failed, 1 skipped, 2 flaky"


def test_the_end_of_a_crashed_process_log_is_shown(output):
    assert "its last words" in output and "the ports are open" in output and "planted figure 7" in output
