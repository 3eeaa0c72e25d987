"""The body of tests/run: it installs and builds what the chosen checks need, calls CTest, and prints a summary."""

import contextlib
import dataclasses
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from needs import IS_CONDA, NEEDS, TOP
from passes import find_record, save_record
from results import LOGS, Result

CORES = str(len(os.sched_getaffinity(0)))
MAIN_PRESET = "conda" if IS_CONDA else "release"


@dataclasses.dataclass
class Check:
    """A row of tests/parts.cmake. Its first label is its part."""

    name: str
    preset: str
    labels: list[str]
    targets: list[str]
    needs: list[str]
    sources: list[str]
    command: list[str]

    def record(self) -> Path | None:
        return find_record(repr(self), self.sources) if "ci" in self.labels else None


def environment_of(preset: str) -> list[str]:
    return ["deploy/conda-env"] if preset == "conda" else []


def read_table() -> list[Check]:
    text = subprocess.check_output(["cmake", "-P", "tests/parts.cmake"], cwd=TOP, text=True)
    rows = [line.removeprefix("-- ").split("|", 6) for line in text.splitlines()]
    checks = [Check(row[0], row[1], *(column.replace(";", " ").split() for column in row[2:])) for row in rows]
    for check in checks:
        if check.preset == "release":
            check.preset = MAIN_PRESET
        elif check.preset != "conda":
            check.needs.append("debian")
    return checks


def choose(checks: Iterable[Check], labels: Sequence[str]) -> list[Check]:
    """Returns the checks that these arguments of tests/run ask for."""
    if "all" in labels:
        return [check for check in checks if "named" not in check.labels]
    return [check for check in checks if set(check.labels) & set(labels or ["default"])]


def distinct(lists: Iterable[Iterable[str]]) -> list[str]:
    return list(dict.fromkeys(item for items in lists for item in items))


def build_script(preset: str, targets: Sequence[str], configures: bool = True) -> str:
    cmake = [*environment_of(preset), "cmake"]
    commands = [[*cmake, "--preset", preset]] if configures else []
    if targets:
        commands.append([*cmake, "--build", f"build/{preset}", "-j", CORES, "--target", *targets])
    return " && ".join(map(shlex.join, commands))


def targets_of(checks: Iterable[Check], preset: str) -> list[str]:
    return distinct(check.targets for check in checks if check.preset == preset)


def presets_of(checks: Iterable[Check]) -> list[str]:
    return distinct([check.preset] for check in checks)


def ctest_command(checks: Sequence[Check], folder: str) -> list[str]:
    names = "|".join(check.name for check in checks)
    options = ["-C", "all", "-j", CORES, "--output-on-failure", "--no-label-summary", "-R", f"^({names})$"]
    return [*environment_of(checks[0].preset), "ctest", "--test-dir", folder, *options]


def background_script(checks: Sequence[Check], report: Path) -> str:
    """Its exit status does not count. The builds run again to report errors, and each check saves its own result."""
    lines = []
    for preset in presets_of(checks):
        # Another CTest reads the main build's files, so that is not configured again, and this one uses a subfolder.
        line = build_script(preset, targets_of(checks, preset), configures=preset != MAIN_PRESET)
        if chosen := [check for check in checks if check.preset == preset and "background" in check.labels]:
            line += (
                f" && {shlex.join(ctest_command(chosen, f'build/{preset}/tests'))} >>{shlex.quote(str(report))} 2>&1"
            )
        lines.append(line)
    return "\n".join(lines)


def heading(text: str) -> None:
    print(f"\n== {text} ({time.strftime('%H:%M:%S')})")


class Step:
    """An installation or a build, in a process group that ends with the `with` block."""

    def __init__(self, name: str, script: str, is_idle: bool = False) -> None:
        self.result = Result(name)
        if is_idle:
            # With autogroups, Linux first divides the CPU among sessions, and many tests start their own.
            # So the step needs a session of low priority too.
            script = (
                "echo 19 >/proc/self/autogroup; " + shlex.join(["chrt", "--idle", "0", "sh", "-c", script]) + " || true"
            )
        with self.result.log.open("w") as log:
            self.process = subprocess.Popen(
                script,
                shell=True,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=is_idle,
                process_group=None if is_idle else 0,
            )

    def __enter__(self) -> "Step":  # noqa: PYI034 (there is no subclass)
        return self

    def __exit__(self, *_: object) -> None:
        if self.process.returncode is None:
            os.killpg(self.process.pid, signal.SIGTERM)

    def wait(self) -> Result:
        """The result has all CPU time of the step, but only the seconds that the run has waited for it."""
        began = time.monotonic()
        _, status, usage = os.wait4(self.process.pid, 0)
        self.process.returncode = os.waitstatus_to_exitcode(status)
        self.result.seconds, self.result.cpu_seconds = time.monotonic() - began, usage.ru_utime + usage.ru_stime
        if status != 0:
            self.result.add_failure(str(self.process.args))
            print(*self.result.log.read_text(errors="replace").splitlines()[-40:], sep="\n")
        return self.result


class Run:
    def __init__(self) -> None:
        self.began = time.monotonic()
        self.results: dict[str, list[Result]] = {}  # The keys are the rows of the summary.
        self.ended_in_background: list[Check] = []
        self.records: dict[str, Path | None] = {}  # These belong to the sources at the start of the run.
        self.left_out: list[Check] = []

    def add(self, row: str, result: Result) -> bool:
        self.results.setdefault(row, []).append(result)
        return not result.failed

    def step(self, row: str, subject: str, script: str) -> bool:
        heading(f"{row}: {subject}")
        with Step(f"{row}-{subject}", script) as step:
            return self.add(row, step.wait())

    def leave_out_passed(self, checks: list[Check], labels: Sequence[str]) -> list[Check]:
        """Returns the others. A check also runs if another label than `ci` asks for it."""
        self.records = {check.name: check.record() for check in checks}
        for check in checks:
            record = self.records[check.name]
            if record and record.exists() and set(labels) & {"all", *check.labels} == {"ci"}:
                self.left_out.append(check)
        return [check for check in checks if check not in self.left_out]

    @contextlib.contextmanager
    def recording(self, checks: list[Check]) -> Iterator[None]:
        """Records the checks that pass during the block, even if it is interrupted."""
        for check in checks:
            Result.forget(check.name)
        try:
            yield
        finally:
            for check in checks:
                result, record = Result.load(check.name), self.records[check.name]
                # If a source has changed during the run, nobody knows which content has passed.
                if result.passed and not result.failed and record and record == check.record():
                    save_record(record)

    def skip_impossible(self, checks: list[Check]) -> list[Check]:
        """Returns the others. Nothing is installed or built for a check that this machine cannot run."""
        lacking = [need for need in distinct(check.needs for check in checks) if NEEDS[need].is_out_of_reach()]
        possible = []
        for check in checks:
            if missing := [need for need in check.needs if need in lacking]:
                result = Result(check.name)
                result.add_skip(check.name, f"it needs {NEEDS[missing[0]].text}")
                self.add(check.labels[0], result)
            else:
                possible.append(check)
        return possible

    def install_packages(self, checks: list[Check]) -> None:
        """A failure counts, but the run goes on, because each check looks for its needs itself."""
        if groups := distinct(NEEDS[need].groups for check in checks for need in check.needs):
            # It keeps the terminal, because sudo may ask for a password.
            result, before = Result("packages"), os.times()
            if subprocess.call(["deploy/install-packages", *groups]) != 0:
                result.add_failure(f"deploy/install-packages {' '.join(groups)}")
            result.seconds = os.times().elapsed - before.elapsed
            result.cpu_seconds = sum(os.times()[:4]) - sum(before[:4])
            self.add("install", result)

    def fetch(self, checks: list[Check]) -> None:
        for need in distinct(check.needs for check in checks):
            if NEEDS[need].fetch:
                self.step("install", need, shlex.join(NEEDS[need].fetch))

    def test(self, checks: list[Check], preset: str) -> None:
        """Adds the results of the preset's checks. It runs those that have not ended in the background."""
        checks = [check for check in checks if check.preset == preset]
        if remaining := [check for check in checks if check not in self.ended_in_background]:
            heading("test: " + " ".join(distinct(check.labels[:1] for check in remaining)))
            subprocess.call(ctest_command(remaining, f"build/{preset}"))
        for check in checks:
            self.add(check.labels[0], Result.load(check.name))

    @contextlib.contextmanager
    def background(self, checks: list[Check]) -> Iterator[None]:
        """Uses the idle time during the block to build for these checks, and to run those that allow it."""
        report = LOGS / "background-checks.log"
        report.write_text("")
        with Step("build-early", background_script(checks, report), is_idle=True) as step:
            yield
            if checks:
                heading("background: what has begun beside the tests")
            result = step.wait()
        print(report.read_text(errors="replace"), end="")
        self.ended_in_background = [check for check in checks if Result.exists(check.name)]
        result.cpu_seconds -= sum(Result.load(check.name).cpu_seconds for check in self.ended_in_background)
        self.add("build", result)

    def build_and_test(self, checks: list[Check]) -> None:
        first = [check for check in checks if check.targets == ["product"]]
        later = [check for check in checks if check not in first]
        if first or (not IS_CONDA and any("release" in check.needs for check in later)):
            targets = [] if os.environ.get("RALLYPOINT_BINARY") else ["product"]
            if not self.step("build", "product", build_script(MAIN_PRESET, targets)):
                return
        # Downloads and the tests of processes often wait.
        with self.background(later) if first else contextlib.nullcontext():
            self.fetch(checks)
            self.test(first, MAIN_PRESET)
        for preset in presets_of(later):
            if self.step("build", preset, build_script(preset, targets_of(later, preset))):
                self.test(later, preset)

    def summarize(self) -> int:
        """Returns the exit status."""
        minutes, seconds = divmod(round(time.monotonic() - self.began), 60)
        heading(f"summary, {minutes} min {seconds} s")
        results = [result for row in self.results.values() for result in row]
        print(f"   {'':22}{'passed':>7}{'seconds':>9}{'CPU seconds':>13}")
        for name, row in self.results.items():
            took, cpu = sum(result.seconds for result in row), sum(result.cpu_seconds for result in row)
            print(f"   {name:22}{sum(result.passed for result in row) or '':7}{took:9.0f}{cpu:13.0f}")
        for part in distinct(check.labels[:1] for check in self.left_out):
            names = " ".join(check.name for check in self.left_out if check.labels[0] == part)
            print(f"   {part}: not run, because they have passed on the same sources: {names}")
        for result in sorted(results, key=lambda result: result.failed > 0):
            for note in result.notes:
                print(f"   {result.name}: {note[:400]}")
            if result.failed and result.log.exists():
                print(f"   {result.name}: see {os.path.relpath(result.log)}")
        for result in results:
            for test in result.flaky:
                print(f"   {result.name}: flaky {test[:400]}")
        passed, failed = sum(result.passed for result in results), sum(result.failed for result in results)
        if passed + failed == 0 and not self.left_out:
            print("   nothing ran")
            failed = 1
        print(f"{passed} passed, {failed} failed, {sum(result.skipped for result in results)} skipped")
        return 1 if failed else 0


def main(labels: list[str]) -> int:
    LOGS.mkdir(parents=True, exist_ok=True)
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):  # The steps must end with the run.
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
    checks = choose(read_table(), labels)
    if "all" in labels:
        os.environ["RALLYPOINT_LONG_TESTS"] = "1"
    run = Run()
    checks = run.skip_impossible(run.leave_out_passed(checks, labels))
    run.install_packages(checks)
    with run.recording(checks):
        run.build_and_test(checks)
    return run.summarize()


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
