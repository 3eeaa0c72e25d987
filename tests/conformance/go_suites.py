#!/usr/bin/python3
"""Runs etcd's tests and Kubernetes' storage tests, unmodified, against the binary, and compares with go/expected.txt.

    tests/conformance/go_suites.py                          all of them
    tests/conformance/go_suites.py e2e cacher               suites: common, e2e, etcd3, cacher and delegator
    tests/conformance/go_suites.py TestKVGet 'e2e/TestCurl*'    single tests

It needs root and Go 1.27. The modules that go/*/go.mod pin are fetched and built in
build/conformance. Each test has a network of its own with only loopback, and writes its output, with that of the
servers, to build/test-logs/conformance/SUITE/TEST.log. A test that times out unexpectedly runs once more, alone.
RALLYPOINT_BINARY=path names the server. With an etcd, the list's failures and skips do not apply.
"""

import argparse
import collections
import dataclasses
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from fnmatch import fnmatchcase
from pathlib import Path

import foreign
from go_expectations import Entry, Outcome, differences, innermost_results, parse_entries

TOP = Path(__file__).resolve().parents[2]
MODULES = TOP / "tests" / "conformance" / "go"
BUILD = TOP / "build" / "conformance"
LOGS = TOP / "build" / "test-logs" / "conformance"
TEST_SECONDS_MAX = 600  # Go then ends the test and prints its stacks.
# A test also gets a process table of its own, so that all its processes end with it.
UNSHARE = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
TIMEOUT = re.compile(r"deadline ?exceeded|timed out|case timeout|took too long|over allowed threshold", re.IGNORECASE)
# Compiling takes longer than optimized tests would save. Only the standard library, which does the TLS, is optimized.
BUILD_FLAGS = ["-gcflags=all=-N -l -dwarf=false", "-gcflags=std=-dwarf=false"]


@dataclasses.dataclass(frozen=True)
class Suite:
    module: str  # A folder in MODULES.
    package: str
    files: tuple[str, ...] = ("*",)  # Most tests in the other files of Kubernetes start no server.


SUITES = {
    "common": Suite("etcd", "go.etcd.io/etcd/tests/v3/common"),
    "e2e": Suite("etcd", "go.etcd.io/etcd/tests/v3/e2e"),
    "etcd3": Suite(
        "kubernetes",
        "k8s.io/apiserver/pkg/storage/etcd3",
        ("compact", "corrupt_obj_deleter", "linearized_read", "store", "watcher"),
    ),
    "cacher": Suite("kubernetes", "k8s.io/apiserver/pkg/storage/cacher", ("delegator", "lister_watcher", "watcher")),
    "delegator": Suite("kubernetes", "k8s.io/apiserver/pkg/storage/cacher/delegator"),
}


@dataclasses.dataclass(frozen=True)
class Run:
    test: str
    results: dict[str, Outcome]
    differences: list[str]
    timed_out: bool
    seconds: float

    @property
    def verdict(self) -> str:
        if self.differences:
            return "FAILED"
        if Outcome.FAILED in self.results.values():
            return "known"
        return "passed" if Outcome.PASSED in self.results.values() else "skipped"


def go(module: str, *arguments: str) -> str:
    """Runs Go in a folder of MODULES, and returns its output."""
    environment = os.environ | {
        "GOMODCACHE": str(BUILD / "modules"),
        "GOCACHE": str(BUILD / "go-cache"),
        "GOFLAGS": "-modcacherw -buildvcs=false -trimpath",
        "GOWORK": "off",
        "CGO_ENABLED": "0",
    }
    done = subprocess.run(
        ["go", *arguments], cwd=MODULES / module, env=environment, stdout=subprocess.PIPE, check=False
    )
    if done.returncode != 0:
        raise SystemExit(f"`go {' '.join(arguments)}` failed in {MODULES / module}")
    return done.stdout.decode().strip()


def list_tests(name: str) -> list[str]:
    """Reads the names from the source, so that a suite is built only if one of its tests is chosen."""
    suite = SUITES[name]
    template = '{{.Dir}}\n{{join .TestGoFiles "\\n"}}\n{{join .XTestGoFiles "\\n"}}'
    folder, *files = go(suite.module, "list", "-tags=e2e", "-f", template, suite.package).splitlines()
    tests = []
    for pattern in suite.files:
        chosen = [Path(folder, file) for file in files if fnmatchcase(file, f"{pattern}_test.go")]
        if not chosen:
            raise SystemExit(f"{suite.package} has no {pattern}_test.go; correct SUITES in {__file__}")
        for file in chosen:
            tests += re.findall(r"^func (Test\w+)\(\w+ \*testing\.T\)", file.read_text(), re.MULTILINE)
    return [f"{name}/{test}" for test in tests]


def build_suite(name: str, binary: str) -> None:
    suite = SUITES[name]
    foreign.say(f"building {suite.package}; the first time takes minutes")
    link_flags = "-ldflags=-s"
    if suite.module == "etcd":
        for tool in ("etcdctl", "etcdutl"):
            go("etcd", "build", *BUILD_FLAGS, link_flags, "-o", str(BUILD / tool), f"go.etcd.io/etcd/{tool}/v3")
        # The tests expect the server to report their own version.
        link_flags += f" -X go.etcd.io/etcd/api/v3/version.Version={foreign.etcd_version(binary)}"
    program = str(BUILD / f"{name}.test")
    go(suite.module, "test", "-c", "-vet=off", "-tags=e2e", *BUILD_FLAGS, link_flags, "-o", program, suite.package)


class Runner:
    """Runs tests of suites that are built. Several threads may call `run` at once."""

    def __init__(self, binary: str, entries: list[Entry]):
        self.binary, self.entries = binary, entries
        go("etcd", "mod", "download", "go.etcd.io/etcd/v3")
        folders = go("etcd", "list", "-m", "-f", "{{.Dir}}", "go.etcd.io/etcd/v3", "go.etcd.io/etcd/tests/v3")
        root, tests = folders.splitlines()
        # etcd's tests run in tests/e2e of its repository, and find these by relative paths.
        self.links = {
            "bin/etcd": Path(binary),
            "bin/etcdctl": BUILD / "etcdctl",
            "bin/etcdutl": BUILD / "etcdutl",
            "etcd.conf.yml.sample": Path(root, "etcd.conf.yml.sample"),
            "tests/fixtures": Path(tests, "fixtures"),
        }

    def run(self, test: str) -> Run:
        log, began = LOGS / f"{test}.log", time.monotonic()
        log.parent.mkdir(parents=True, exist_ok=True)
        # The folder is not in build/, because the paths of Unix sockets must be short.
        with tempfile.TemporaryDirectory(prefix="go-") as folder, log.open("wb") as file:
            self.run_isolated(test, Path(folder), file.fileno())
        output = log.read_text(errors="replace")
        results, found = innermost_results(test, output), differences(test, output, self.entries)
        return Run(test, results, found, bool(TIMEOUT.search(output)), time.monotonic() - began)

    def run_isolated(self, test: str, folder: Path, log: int) -> None:
        suite, name = test.split("/")
        for inner in ("bin", "tests/e2e"):
            (folder / inner).mkdir(parents=True)
        for link, target in self.links.items():
            (folder / link).symlink_to(target)
        environment = {
            "PATH": os.environ["PATH"],
            "TMPDIR": str(folder),
            "RALLYPOINT_BINARY": self.binary,  # For go/kubernetes/server.
            "ETCD_LOG_FORMAT": "json",  # It is etcd's default, and some tests parse the log.
            "EXPECT_DEBUG": "1",  # etcd's tests then print the output of the programs that they start.
        }
        isolation = [*UNSHARE, "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
        command = [str(BUILD / f"{suite}.test"), "-test.v", f"-test.run=^{name}$", f"-test.timeout={TEST_SECONDS_MAX}s"]
        subprocess.run(
            isolation + command,
            cwd=folder / "tests/e2e",
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            check=False,
        )


def run_all(runner: Runner, tests: list[str], jobs: int) -> list[Run]:
    runs = {}
    pool = ThreadPoolExecutor(jobs)
    try:
        for future in as_completed([pool.submit(runner.run, test) for test in tests]):
            run = future.result()
            runs[run.test] = run
            foreign.say(f"{len(runs):4}/{len(tests)} {run.verdict:8}{run.seconds:4.0f} s  {run.test}")
    finally:
        pool.shutdown(cancel_futures=True)  # After Ctrl-C, no further test starts.
    for test in tests:
        if runs[test].differences and runs[test].timed_out:
            (LOGS / f"{test}.log").replace(LOGS / f"{test}.first.log")
            run = runs[test] = runner.run(test)
            foreign.say(f"   again {run.verdict:8}{run.seconds:4.0f} s  {test}")
            if not run.differences:
                foreign.say(f"flaky   {test}: it timed out; see {LOGS / test}.first.log")
    return [runs[test] for test in tests]


def report(runs: list[Run], not_run: list[str]) -> int:
    """Prints the differences and the counts, and returns the exit status."""
    for run in runs:
        if run.differences:
            foreign.say("\n    ".join([f"FAILED {run.test}: see {LOGS / run.test}.log", *run.differences]))
    for suite in SUITES:
        own = [run for run in runs if run.test.startswith(f"{suite}/")]
        if not own:
            continue
        tests = collections.Counter(run.verdict for run in own)
        inner = collections.Counter(outcome for run in own for outcome in run.results.values())
        foreign.say(
            f"{suite}: {tests['passed']} tests passed, {tests['known']} failed as listed, {tests['FAILED']} differ, "
            f"{tests['skipped']} skipped, {sum(test.startswith(f'{suite}/') for test in not_run)} not run; innermost: "
            f"{inner[Outcome.PASSED]} passed, {inner[Outcome.FAILED]} failed, {inner[Outcome.SKIPPED]} skipped"
        )
    total = collections.Counter(run.verdict for run in runs)
    foreign.say(f"{total['passed']} passed, {total['FAILED']} failed, {total['known'] + total['skipped']} skipped")
    return 1 if total["FAILED"] else 0


def choose(tests: list[str], patterns: list[str]) -> list[str]:
    chosen = set()
    for pattern in patterns:
        matching = {test for test in tests if any(fnmatchcase(name, pattern) for name in [test, *test.split("/")])}
        if not matching:
            raise SystemExit(f"'{pattern}' is no test and no suite ({', '.join(SUITES)})")
        chosen |= matching
    return [test for test in tests if test in chosen]


def read_entries(tests: list[str]) -> list[Entry]:
    path = MODULES / "expected.txt"
    try:
        entries = parse_entries(path.read_text())
    except ValueError as error:
        raise SystemExit(f"{path}: {error}") from None
    if unknown := [entry.test for entry in entries if entry.test not in tests]:
        raise SystemExit(f"{path} lists tests that do not exist: {' '.join(unknown)}")
    return [entry for entry in entries if not entry.outcomes] if foreign.is_baseline() else entries


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", default=["*"], metavar="NAME", help="a suite or a test; * is a wildcard")
    parser.add_argument("--jobs", type=int, default=len(os.sched_getaffinity(0)) + 1, help="tests at a time")
    options = parser.parse_args()
    if not shutil.which("go") or subprocess.call([*UNSHARE, "true"]) != 0:
        raise SystemExit("these tests need root for their namespaces, and Go 1.27")
    binary = foreign.find_binary()
    tests = [test for suite in SUITES for test in list_tests(suite)]
    entries = read_entries(tests)
    chosen = choose(tests, options.names)
    not_run = [entry.test for entry in entries if not entry.outcomes and entry.test in chosen]
    chosen = [test for test in chosen if test not in not_run]
    if not chosen:
        raise SystemExit(f"no test ran: {MODULES / 'expected.txt'} says why these are not run")
    for suite in dict.fromkeys(test.partition("/")[0] for test in chosen):
        build_suite(suite, binary)
    return report(run_all(Runner(binary, entries), chosen, options.jobs), not_run)


if __name__ == "__main__":
    sys.exit(main())
