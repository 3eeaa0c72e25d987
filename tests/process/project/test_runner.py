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
        ("clients", "RALLYPOINT_TORCH_PYTHON has no torchft", 0),
        ("clients", "another reason", 1),
        ("clients-main", "RALLYPOINT_TORCH_PYTHON has no torchft", 1),
    ],
)
def test_a_skip_is_permitted_only_in_its_check_and_for_its_reason(
    tmp_path: Path, name: str, reason: str, status: int
) -> None:
    line = f"skipped tests/client/python/test_torchft.py::test_a[x]: {reason}"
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
    for labels in ([], ["gate"], ["ci"], ["all"], ["process"], ["dev"]):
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


GATE_TABLE = f"""{TABLE_HEAD}
rally_part(example "" TARGETS simulation)
rally_check(first default 1 COMMAND sh check.sh first)
rally_check(second gate 1 COMMAND sh check.sh second)
rally_check(third ci 2 SOURCES third COMMAND sh check.sh third)
rally_check(fourth ci 1 SOURCES fourth COMMAND sh check.sh fourth)
"""
STEPS = ["lint", "first", "second", "third", "fourth"]


class Gate:
    """A clone with our gate. Each of its STEPS runs the script `run` in the folder of that name."""

    def __init__(self, folder: Path, cache: Path) -> None:
        self.folder, self.cache = folder, cache
        files = {
            ".ci/run": (REPOSITORY / ".ci/run").read_text(),
            "tests/run": f'#!/bin/sh\nexec {sys.executable} -u tests/runner/main.py "$@"',
            "tests/lint": "#!/bin/sh\nsh check.sh lint",
            "tests/parts.cmake": GATE_TABLE,
            "check.sh": "echo $1 >>ran; sh $1/run",
        }
        create_project(folder, files | {f"{step}/run": "" for step in STEPS})
        for name in ("run", "lint"):
            (folder / "tests" / name).chmod(0o755)
        subprocess.run(["git", "init", "--quiet", folder], check=True)

    def write(self, name: str, text: str) -> None:
        (self.folder / name).write_text(text)

    def run(self, *arguments: str, **variables: str) -> tuple[int, set[str]]:
        """Returns the exit status, and the steps that have run."""
        self.write("ran", "")
        environment = {"PATH": os.environ["PATH"], "XDG_CACHE_HOME": str(self.cache), **variables}
        command = ["bash", ".ci/run", *arguments]
        done = subprocess.run(command, cwd=self.folder, env=environment, stdout=subprocess.PIPE, text=True, check=False)
        self.lines = done.stdout.splitlines()
        return done.returncode, set((self.folder / "ran").read_text().split())


@pytest.fixture
def gate(tmp_path: Path) -> Gate:
    return Gate(tmp_path / "clone", tmp_path / "cache")


@pytest.mark.parametrize("step", STEPS[:3])
def test_the_gate_stops_at_the_first_step_that_fails(gate: Gate, step: str) -> None:
    gate.write(f"{step}/run", "false")
    assert gate.run() == (1, set(STEPS[: STEPS.index(step) + 1]))
    assert gate.lines[-1].endswith(" 1 failed, 0 skipped")
    assert (gate.folder / "build").exists() == (step != "lint")


def test_a_pass_holds_in_each_clone_with_the_same_sources_and_is_not_counted_again(gate: Gate, tmp_path: Path) -> None:
    assert gate.run() == (0, set(STEPS)) and gate.lines[-1] == "4 passed, 0 failed, 0 skipped"
    other = Gate(tmp_path / "other", gate.cache)
    assert other.run() == (0, set(STEPS[:3]))
    assert other.lines[-2:] == [
        "   example: not run, because they have passed on the same sources: third fourth",
        "2 passed, 0 failed, 0 skipped",
    ]
    assert other.run("example") == (0, set(STEPS[1:]))


@pytest.mark.slow
def test_a_check_runs_again_after_any_change_that_concerns_it(gate: Gate) -> None:
    assert gate.run("ci") == (0, {"third", "fourth"})
    gate.write("third/new", "")
    assert gate.run("ci") == (0, {"third"})
    gate.write("third/new", "text")
    assert gate.run("ci") == (0, {"third"})
    (gate.folder / "third/new").rename(gate.folder / "third/moved")
    assert gate.run("ci") == (0, {"third"})
    gate.write("tests/parts.cmake", GATE_TABLE.replace("sh fourth", "sh fourth --more"))
    assert gate.run("ci") == (0, {"fourth"})
    assert gate.run("ci", RALLYPOINT_THREADS="8") == (0, {"third", "fourth"})
    for _ in range(2):
        assert gate.run("ci", RALLYPOINT_BINARY="of/unknown/sources") == (0, {"third", "fourth"})
    shutil.rmtree(gate.folder / "third")
    assert gate.run("ci") == (1, set()), "a source that names no file must be an error"


def test_a_failure_is_not_remembered_and_neither_is_a_pass_during_a_change(gate: Gate) -> None:
    gate.write("third/run", "false")
    gate.write("fourth/run", "touch fourth/edited")
    for _ in range(2):
        assert gate.run("ci") == (1, {"third", "fourth"})
        (gate.folder / "fourth/edited").unlink()


def test_an_interrupted_run_keeps_its_passes(gate: Gate) -> None:
    gate.write("tests/run", f'#!/bin/sh\necho $$ >pid; exec {sys.executable} tests/runner/main.py "$@"')
    wait_for_third = "until [ -s build/test-logs/third.json ]; do sleep 0.1; done"
    gate.write("fourth/run", f"{wait_for_third}; kill $(cat pid)")
    assert gate.run("ci") == (130, {"third", "fourth"})
    gate.write("fourth/run", "")
    assert gate.run("ci") == (0, {"fourth"})


@pytest.mark.parametrize("failures", [0, 40])
def test_the_last_lines_of_ci_name_each_test_that_failed_and_then_passed(gate: Gate, failures: int) -> None:
    """test_harness.py shows that run_tests.py prints such lines."""
    first, third = "tests/test_a.py::test_a[x y]: too slow", "tests/test_b.py::test_b: too late"
    failed = "failed  tests/test_c.py::test_c: wrong\n" * failures
    gate.write("first/run", f"echo 'flaky   {first}\n2 passed, 0 failed, 0 skipped, 1 flaky'")
    gate.write("third/run", f"echo '{failed}flaky   {third}\n1 passed, {failures} failed, 0 skipped, 1 flaky'")
    assert gate.run()[0] == int(failures > 0)
    expected = [f"   first: flaky {first}", f"   third: flaky {third}", f"5 passed, {failures} failed, 0 skipped"]
    assert gate.lines[-3:] == expected
