"""The result of a check: what its output says about its tests, and which of its skips CI permits."""

import dataclasses
import fnmatch
import json
import os
import re
import tomllib
from pathlib import Path

from needs import TOP

LOGS = Path(os.environ.get("RALLYPOINT_TEST_LOGS") or TOP / "build/test-logs")
PERMITTED_SKIPS = "tests/permitted_skips.toml"

# These find a skipped test in the output of run_tests.py, GoogleTest and `go test -v`.
SKIPS = (
    r"^skipped (?P<test>\S+?\.py(::\w+)*(\[.*?\])?): (?P<reason>.*)",
    r"(: Skipped\n(?P<reason>.*)\n+)?^\[  SKIPPED \] (?P<test>\S+) \(",
    r"(\.go:\d+: (?P<reason>.*)\n)?^ *--- SKIP: (?P<test>\S+)",
)
# The fault tests end with a verdict for each server. Only ours counts, because etcd lacks some APIs.
OUR_VERDICT = r"^Rallypoint .*: \d+ faults during .*\n(?:.+\n)*"
SKIPPED_FAULT = r"^  skipped +(?P<test>\S+): (?P<reason>.*)"
# The summary repeats these lines. Of a run elsewhere, the summary may be all that one gets to see.
NOTEWORTHY = (
    r"^(?:failed +tests/|\[  FAILED  \] \S+ \(|FAILED\b|--- FAIL|SUMMARY: |  replay: |\|.*NOT FOUND"
    r"|\w+: \d+ tests passed|\d+ recorded seeds).*"
)
NOTES_MAX = 30
# run_tests.py and go_suites.py print this line for a test that failed and then passed.
FLAKY = r"^flaky   (.+)"


@dataclasses.dataclass
class Result:
    name: str
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    seconds: float = 0
    cpu_seconds: float = 0
    notes: list[str] = dataclasses.field(default_factory=list)
    flaky: list[str] = dataclasses.field(default_factory=list)  # Each is a test's name with its first error.

    @property
    def log(self) -> Path:
        return LOGS / f"{self.name}.log"

    def add_failure(self, text: str) -> None:
        self.failed += 1
        self.notes.append(f"failed: {text}")

    def add_skip(self, test: str, reason: str) -> None:
        if is_ci() and not is_permitted(self.name, test, reason):
            self.add_failure(f"{test} was skipped, which {PERMITTED_SKIPS} does not permit: {reason}")
        else:
            self.skipped += 1
            self.notes.append(f"skipped {test}: {reason}")

    def add_output(self, output: str, status: int) -> None:
        """A run of run_tests.py counts as its tests, and any other command as one test."""
        verdict = "".join(re.findall(OUR_VERDICT, output, re.MULTILINE))
        self.notes += re.findall(NOTEWORTHY, output, re.MULTILINE)[:NOTES_MAX]
        self.flaky += re.findall(FLAKY, output, re.MULTILINE)
        if counts := re.search(r"^(\d+) passed, (\d+) failed, \d+ skipped, \d+ flaky\n\Z", output, re.MULTILINE):
            self.passed, self.failed = int(counts[1]), int(counts[2])
        elif "[  PASSED  ] 0 tests" in output and status == 0:
            self.add_failure("it ran no test")
        else:
            self.passed = int(status == 0)
        if status != 0 and not self.failed:
            self.add_failure(f"it ended with status {status}")
            self.notes += [line for line in verdict.splitlines() if not line.startswith("  ok")][:NOTES_MAX]
        for pattern, text in [*((pattern, output) for pattern in SKIPS), (SKIPPED_FAULT, verdict)]:
            for skip in re.finditer(pattern, text, re.MULTILINE):
                self.add_skip(skip["test"], skip["reason"] or "it gave no reason")

    def save(self) -> None:
        self.log.with_suffix(".json").write_text(json.dumps(dataclasses.asdict(self)))

    @classmethod
    def load(cls, name: str) -> "Result":
        try:
            return cls(**json.loads((LOGS / f"{name}.json").read_text()))
        except FileNotFoundError:
            return cls(name, failed=1, notes=["failed: it did not start, or did not end in time"])

    @staticmethod
    def exists(name: str) -> bool:
        return (LOGS / f"{name}.json").exists()

    @staticmethod
    def forget(name: str) -> None:
        (LOGS / f"{name}.json").unlink(missing_ok=True)


def is_ci() -> bool:
    return os.environ.get("CI", "").lower() not in ("", "0", "false")


def is_permitted(check: str, test: str, reason: str) -> bool:
    return any(
        check in row["checks"] and fnmatch.fnmatchcase(test, row["test"]) and reason == row["reason"] and row["why"]
        for row in tomllib.loads((TOP / PERMITTED_SKIPS).read_text())["skip"]
    )
