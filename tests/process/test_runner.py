"""A check counts what its command reports, and in CI no skip passes unless it is permitted (tests/runner)."""

import json
import os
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
        ("clients", "this PyTorch lacks the feature", 0),
        ("clients", "another reason", 1),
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
    for skip in tomllib.loads((REPOSITORY / "tests/permitted_skips.toml").read_text())["skip"]:
        assert set(skip["checks"]) <= names and skip["why"]
