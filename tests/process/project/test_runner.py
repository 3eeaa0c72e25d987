"""A check counts what its command reports, and in CI no skip passes unless it is permitted (tests/runner)."""

import json
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest
from cluster import REPOSITORY

SKIPPING_OUTPUTS = {
    "pytest": "skipped tests/test_a.py::test_b[x: y]: not here\n1 passed, 0 failed, 1 skipped, 0 flaky",
    "googletest": "[ RUN      ] A.B\na.cc:3: Skipped\nnot here\n[  SKIPPED ] A.B (0 ms)\n[  SKIPPED ] A.B",
    "go": "=== RUN   TestA\n    a_test.go:3: not here\n--- SKIP: TestA (0.00s)",
    "faults": "Rallypoint 1 passed: 3 faults during 1 s\n  skipped    clock: not here\n\n"
    "etcd 3 passed: 3 faults during 1 s\n  skipped    rendezvous: it needs the API",
}


def check(folder: Path, *arguments: str, **variables: str) -> tuple[int, dict[str, Any]]:
    environment = {**os.environ, "CI": "", "RALLYPOINT_TEST_LOGS": str(folder), **variables}
    environment.pop("RALLY_CONDA_TEST", None)  # It would change the needs.
    status = subprocess.call([sys.executable, "tests/runner/check.py", *arguments], cwd=REPOSITORY, env=environment)
    (result,) = folder.glob("*.json")
    return status, json.loads(result.read_text())


@pytest.mark.parametrize("kind", SKIPPING_OUTPUTS)
def test_a_skip_is_shown_and_fails_in_ci(tmp_path: Path, kind: str) -> None:
    for ci, expected in (("", (0, 0, 1)), ("true", (1, 1, 0))):
        status, result = check(tmp_path, "example", "--", "echo", SKIPPING_OUTPUTS[kind], CI=ci)
        assert (status, result["failed"], result["skipped"]) == expected
        assert result["notes"][0].endswith(": not here")


def test_a_file_that_skips_itself_fails_in_ci(tmp_path: Path) -> None:
    (tmp_path / "test_a.py").write_text("import pytest\npytest.importorskip('no_such_module')\n")
    (tmp_path / "test_b.py").write_text("def test_b(): pass\n")
    status, result = check(tmp_path, "--pytest", "example", "--", str(tmp_path), "--jobs=1", CI="true")
    assert (status, result["passed"], result["failed"]) == (1, 1, 1)
    assert "no_such_module" in result["notes"][0]


def test_a_missing_need_skips_the_check_and_fails_in_ci(tmp_path: Path) -> None:
    arguments = ("--need=last-release", "example", "--", "true")
    assert check(tmp_path, *arguments, RALLYPOINT_RELEASED_BINARY=sys.executable)[0] == 0
    assert check(tmp_path, *arguments, RALLYPOINT_RELEASED_BINARY="missing")[0] == 77
    assert check(tmp_path, *arguments, RALLYPOINT_RELEASED_BINARY="missing", CI="true")[0] == 1


@pytest.mark.parametrize(
    ("name", "reason", "status"),
    [
        ("clients-variants", "this PyTorch lacks the feature", 0),
        ("clients-variants", "another reason", 1),
        ("current-torch-main", "this PyTorch lacks the feature", 1),
    ],
)
def test_a_skip_is_permitted_only_in_its_check_and_for_its_reason(
    tmp_path: Path, name: str, reason: str, status: int
) -> None:
    line = f"skipped tests/client/python/test_counted_steps.py::test_ten_steps_with[x]: {reason}"
    assert check(tmp_path, name, "--", "echo", line, CI="true")[0] == status


@pytest.mark.parametrize(
    "script",
    ["exit 77", "kill -9 $$", "echo '3 passed, 0 failed, 0 skipped, 0 flaky'; exit 1", "echo '[  PASSED  ] 0 tests.'"],
)
def test_a_command_that_ends_badly_or_runs_nothing_fails(tmp_path: Path, script: str) -> None:
    status, result = check(tmp_path, "example", "--", "sh", "-c", script)
    assert (status, result["failed"]) == (1, 1)


def test_the_table_names_known_needs_and_the_permitted_skips_name_its_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(REPOSITORY / "tests/runner")
    from main import read_table
    from needs import NEEDS

    table = read_table()
    names = {row.name for row in table}
    assert len(names) == len(table)
    assert {need for row in table for need in row.needs} == set(NEEDS)
    assert not [need for row in table if "background" in row.labels for need in row.needs if NEEDS[need].fetch]
    for skip in tomllib.loads((REPOSITORY / "tests/permitted_skips.toml").read_text())["skip"]:
        assert set(skip["checks"]) <= names and skip["why"]


def test_a_subject_runs_in_the_preset_dev_and_only_if_it_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(REPOSITORY / "tests/runner")
    from main import choose, read_table

    table = read_table()
    (subject,) = choose(table, ["process:recovery"])
    assert (subject.name, subject.preset) == ("process-recovery", "dev")
    for labels in ([], ["ci"], ["all"], ["process"], ["dev"]):
        assert subject not in choose(table, labels)
    assert "\n  process:recovery " in subprocess.check_output([REPOSITORY / "tests/run", "--help"], text=True)


PROJECT = """
cmake_minimum_required(VERSION 3.25)
project(example NONE)
enable_testing()
add_custom_target(product)
add_custom_target(simulation COMMAND test ! -e ../../broken)
add_subdirectory(tests)
"""
# The system's own Python may be too old for the runner.
TABLE_HEAD = f'include(${{CMAKE_CURRENT_LIST_DIR}}/runner/table.cmake)\nset(python "{sys.executable}")'
TABLE = f"""{TABLE_HEAD}
rally_part(first "" TARGETS product)
rally_check(first default 1 COMMAND true)
rally_part(second "" TARGETS simulation BACKGROUND)
rally_check(second default 1 COMMAND sh second.sh)
"""


def create_project(folder: Path, files: dict[str, str]) -> None:
    """Creates a project with our runner and these files, of which one is its table."""
    shutil.copytree(REPOSITORY / "tests/runner", folder / "tests/runner", ignore=shutil.ignore_patterns("__*"))
    common = {
        "CMakeLists.txt": PROJECT,
        "CMakePresets.json": (REPOSITORY / "CMakePresets.json").read_text(),
        "tests/CMakeLists.txt": "set(RALLY_PRESET release)\ninclude(parts.cmake)",
        "tests/released/last_release.txt": "",
    }
    for name, text in (common | files).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


@pytest.mark.slow
@pytest.mark.alone  # Other tests would leave it no idle time.
@pytest.mark.parametrize(
    ("script", "is_broken", "runs", "counts"),
    [
        ("true", False, 1, "2 passed, 0 failed"),
        ("false", False, 1, "1 passed, 1 failed"),
        ("[ $(wc -l <runs) = 2 ] || kill -9 $PPID", False, 2, "2 passed, 0 failed"),
        ("kill -9 $PPID", False, 2, "1 passed, 1 failed"),
        ("true", True, 0, "1 passed, 1 failed"),
    ],
)
def test_a_check_in_the_background_counts_and_runs_again_only_without_a_result(
    tmp_path: Path, script: str, is_broken: bool, runs: int, counts: str
) -> None:
    files = {
        "tests/parts.cmake": TABLE,
        "build/test-logs/second.json": json.dumps({"name": "second", "passed": 7}),  # An earlier run has left this.
        "second.sh": f"chrt -p $$ | grep -o 'SCHED_.*' >>runs; {script}",
        "runs": "",
    }
    create_project(tmp_path, files | ({"broken": ""} if is_broken else {}))
    environment = {"PATH": os.environ["PATH"]}
    command = [sys.executable, "tests/runner/main.py"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    assert done.stdout.splitlines()[-1] == f"{counts}, 0 skipped"
    assert done.returncode == int("1 failed" in counts)
    assert (tmp_path / "runs").read_text().split() == ["SCHED_IDLE", "SCHED_OTHER"][:runs]


FLAKY_TABLE = f"""{TABLE_HEAD}
rally_part(example "" TARGETS simulation)
rally_check(first default 1 COMMAND cat first.txt)
rally_check(second ci 1 COMMAND cat second.txt)
rally_check(third ci 1 COMMAND echo "7 recorded seeds are outdated")
"""


@pytest.mark.parametrize("failures", [0, 40])
def test_the_last_lines_of_ci_name_each_test_that_failed_and_then_passed(tmp_path: Path, failures: int) -> None:
    """test_harness.py shows that run_tests.py prints such lines."""
    first, second = "tests/test_a.py::test_a[x y]: too slow", "tests/test_b.py::test_b: too late"
    failed = "failed  tests/test_c.py::test_c: wrong\n" * failures
    files = {
        ".ci/run": (REPOSITORY / ".ci/run").read_text(),
        "tests/run": f'#!/bin/sh\nexec {sys.executable} -u tests/runner/main.py "$@"',
        "tests/parts.cmake": FLAKY_TABLE,
        "first.txt": f"flaky   {first}\n2 passed, 0 failed, 0 skipped, 1 flaky\n",
        "second.txt": f"{failed}flaky   {second}\n1 passed, {failures} failed, 0 skipped, 1 flaky\n",
    }
    create_project(tmp_path, files)
    (tmp_path / "tests/run").chmod(0o755)
    environment = {"PATH": os.environ["PATH"]}
    for arguments, expected in (
        ([], [f"   first: flaky {first}", f"   second: flaky {second}", f"4 passed, {failures} failed, 0 skipped"]),
        (["ci"], [f"   second: flaky {second}", f"2 passed, {failures} failed, 0 skipped"]),
    ):
        command = ["bash", ".ci/run", *arguments]
        done = subprocess.run(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True, check=False)
        assert done.stdout.splitlines()[-len(expected) :] == expected
        assert done.returncode == int(failures > 0)
