#!/usr/bin/python3
"""Fails the file operations of a real member, one in each case. tests/README.md has the rules.

A run without faults first records the operations of each stage. The cases then try each kind of operation once, then
each kind with every error, and then all other operations. A case is named STAGE:THREAD:CALL:FILE:NUMBER:ERROR:DURATION.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import itertools
import multiprocessing
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

from checked_member import Failure
from cluster import REPOSITORY, find_binary, free_ports
from faulty_disk import DISK_BYTES, Fault, Kind, errors_of
from life import NAMES, STAGES, Life

# Every sample has this case. RocksDB before 9.6 answers it by deleting its live manifest.
LOST_MANIFEST = "reclaim-rows:reclaimer:write:state/state-N-N/MANIFEST-N:1:{}:once"
PROGRESS_SECONDS = 15
RECORDINGS_MAX = 3  # The engine's threads may take another path. The run fails if a stage never happens.

worker_ports: list[int] = []


class Case(NamedTuple):
    stage: str
    fault: Fault | None = None

    def __str__(self) -> str:
        if not self.fault:
            return self.stage
        kind, number, error, is_lasting = self.fault
        return ":".join([self.stage, *kind, str(number), error, "lasting" if is_lasting else "once"])


class Outcome(NamedTuple):
    case: Case
    counts: dict[Kind, int]
    has_fired: bool
    has_failed: bool


def parse_case(name: str) -> Case:
    if name in STAGES:
        return Case(name)
    stage, thread, call, file, number, error, duration = name.split(":")
    if stage not in STAGES or error not in errors_of(call) or duration not in ("once", "lasting"):
        raise ValueError(name)
    return Case(stage, Fault(Kind(thread, call, file), int(number), error, duration == "lasting"))


def take_ports(queue: "multiprocessing.SimpleQueue[list[int]]") -> None:
    worker_ports.extend(queue.get())


def report(options: argparse.Namespace, case: Case, life: Life, error: Exception) -> None:
    kept = options.logs / re.sub("[:/]", "_", str(case))
    kept.mkdir(parents=True, exist_ok=True)
    for log in life.folder.glob("*.log"):
        shutil.copy(log, kept)
    (kept / "operations.txt").write_text("".join(life.disk.trace))
    lines = [f"FAILED {case}: {error}", *life.member.log.read_text(errors="replace").splitlines()[-2:]]
    repeat = shlex.join([sys.argv[0], "--binary", options.binary, "--case", str(case)])
    print("\n    ".join([*lines, f"logs: {kept}", f"repeat: {repeat}"]), flush=True)


def prepare(options: argparse.Namespace, root: Path, stage: str) -> None:
    folder = root / STAGES[stage].prepare.__name__
    folder.mkdir()
    with contextlib.closing(Life(STAGES[stage], options.binary, folder, worker_ports)) as life:
        try:
            life.prepare()
        except Failure as error:
            report(options, Case(stage), life, error)
            raise


def run_case(options: argparse.Namespace, root: Path, case: Case, attempt: int = 1) -> Outcome:
    stage, has_failed = STAGES[case.stage], False
    with (
        tempfile.TemporaryDirectory(dir=root) as folder,
        contextlib.closing(Life(stage, options.binary, Path(folder), worker_ports)) as life,
    ):
        life.load(root / stage.prepare.__name__)
        life.disk.fault = case.fault
        try:
            life.run(options.recovery_seconds)
            if not case.fault and life.missing_proof():
                if attempt == RECORDINGS_MAX:
                    raise Failure(f"the stage lacks the operations {life.missing_proof()}")
                life.close()
                return run_case(options, root, case, attempt + 1)
        except (Failure, subprocess.TimeoutExpired) as error:
            report(options, case, life, error)
            has_failed = True
    return Outcome(case, dict(life.disk.counts), life.disk.fired_at is not None, has_failed)


def plan(recordings: list[Outcome], seed: int) -> list[Case]:
    """Returns all cases. The kinds take turns. Each has its own seed, because recordings differ a little."""
    ranked = []
    for recording in recordings:
        stage = recording.case.stage
        for kind, count in recording.counts.items():
            chance = random.Random(f"{seed} {stage} {kind}")
            place = chance.random()
            variants = list(itertools.product(errors_of(kind.call), (False, True)))
            chance.shuffle(variants)
            for column, variant in enumerate(variants):
                for row, number in enumerate(chance.sample(range(1, count + 1), count)):
                    ranked.append((row, column, place, Case(stage, Fault(kind, number, *variant))))
    first = [parse_case(LOST_MANIFEST.format(error)) for error in ("ENOSPC", "EIO")]
    stages = {recording.case.stage for recording in recordings}
    return list(dict.fromkeys([case for case in first if case.stage in stages] + [row[-1] for row in sorted(ranked)]))


def run_cases(
    options: argparse.Namespace, root: Path, pool: concurrent.futures.Executor, cases: list[Case], seconds: float
) -> Iterator[Outcome]:
    waiting, deadline = collections.deque(cases), time.monotonic() + seconds
    running: set[concurrent.futures.Future[Outcome]] = set()
    while True:
        while waiting and len(running) < options.jobs and time.monotonic() < deadline:
            running.add(pool.submit(run_case, options, root, waiting.popleft()))
        if not running:
            return
        done, running = concurrent.futures.wait(running, return_when=concurrent.futures.FIRST_COMPLETED)
        yield from (future.result() for future in done)


def kinds_of(cases: list[Case]) -> set[tuple[str, Kind]]:
    return {(case.stage, case.fault.kind) for case in cases if case.fault}


def summarize(cases: list[Case], outcomes: list[Outcome]) -> str:
    fired = [outcome.case for outcome in outcomes if outcome.has_fired]
    return (
        f"{len(outcomes)} of {len(cases)} cases, {len(fired)} faults fired, {len(kinds_of(fired))} of "
        f"{len(kinds_of(cases))} kinds covered, {sum(outcome.has_failed for outcome in outcomes)} failed"
    )


def sweep(options: argparse.Namespace, root: Path, pool: concurrent.futures.Executor) -> bool:
    cases: list[Case] = options.case or [Case(stage) for stage in options.stage or STAGES]
    stages = {STAGES[case.stage].prepare: case.stage for case in cases}.values()
    for future in [pool.submit(prepare, options, root, stage) for stage in stages]:
        future.result()
    if not options.case:
        recordings = list(run_cases(options, root, pool, cases, float("inf")))
        for case, counts, *_ in recordings:
            print(f"{case}: {sum(counts.values())} operations of {len(counts)} kinds", flush=True)
            for kind in sorted(counts) if options.list else []:
                print(f"{counts[kind]:8} {case}:{':'.join(kind)}")
        has_failed = any(recording.has_failed for recording in recordings)
        if has_failed or options.list:
            return not has_failed
        cases = [case for case in plan(recordings, options.seed) if re.search(options.match, str(case))]
    outcomes, printed_at = [], time.monotonic()
    for outcome in run_cases(options, root, pool, cases[: options.cases], options.seconds):
        outcomes.append(outcome)
        if time.monotonic() > printed_at + PROGRESS_SECONDS:
            printed_at = time.monotonic()
            print(summarize(cases, outcomes), flush=True)
    print(summarize(cases, outcomes))
    if 2 * sum(outcome.has_fired or not outcome.case.fault for outcome in outcomes) <= len(outcomes):
        print("FAILED: at most half of the faults have fired, so this run proves too little")
        return False
    return not any(outcome.has_failed for outcome in outcomes)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--binary", help="the server [RALLYPOINT_BINARY, or the newest build]")
    add("--seconds", type=float, default=30, help="starts cases for so long [30]")
    add("--cases", type=int, help="runs at most so many cases")
    add("--jobs", type=int, default=12, help="the number of cases that run at once; they mostly wait [12]")
    add("--seed", type=int, default=1, help="chooses the order of the cases [1]")
    add("--stage", action="append", choices=STAGES, help="runs only this stage; may be repeated")
    add("--match", default="", help="runs only the cases whose names match this regular expression")
    add("--case", action="append", type=parse_case, help="runs only this case; may be repeated")
    add("--list", action="store_true", help="prints the recorded kinds, and fails no operation")
    add("--recovery-seconds", type=float, default=15, help="a member must serve so soon after a fault [15]")
    add("--logs", type=Path, default=REPOSITORY / "build/test-logs/file-faults", help="takes the logs of failed cases")
    options = parser.parse_args()
    options.binary = os.path.abspath(options.binary or find_binary())
    return options


def main() -> int:
    options = parse_options()
    fits_memory = (
        os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free > (options.jobs + 2) * DISK_BYTES
    )
    ports: multiprocessing.SimpleQueue[list[int]] = multiprocessing.SimpleQueue()
    for _ in range(options.jobs):
        ports.put(free_ports(len(NAMES)))
    with (
        tempfile.TemporaryDirectory(prefix="rallypoint-test-", dir="/dev/shm" if fits_memory else None) as root,
        concurrent.futures.ProcessPoolExecutor(options.jobs, initializer=take_ports, initargs=(ports,)) as pool,
    ):
        return 0 if sweep(options, Path(root).resolve(), pool) else 1


if __name__ == "__main__":
    sys.exit(main())
