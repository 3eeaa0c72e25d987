#!/usr/bin/python3
"""Runs the simulation of agents; see README.md."""

from __future__ import annotations

import argparse
import collections
import contextlib
import os
import pathlib
import sys
import traceback

HERE = pathlib.Path(__file__).resolve().parent
TOP = HERE.parents[2]
sys.path.insert(0, str(TOP / "client/python"))

from sim_bugs import BUGS
from sim_cluster import SimCluster
from sim_world import Violation, World

_KNOWN_SEEDS = HERE / "known_seeds.txt"
# From so many seeds on, a run fails if it has never reached one of these situations.
_FULL_RUN_SEEDS = 150
_SITUATIONS = (
    "freezes by the fence",
    "freezes by the hold",
    "saves completed after a freeze by the hold",
    "foreign SIGCONTs",
    "moves that must lose no step",
    "reruns after an exit with 0",
    "new launches",
    "jobs that end as JOB_SUCCEEDED",
    "jobs that end as JOB_FAILED",
    "jobs that end as JOB_CANCELLED",
)
_SEEDS_MAX = 3000  # The search for a bug fails after so many.


def run_seed(cluster: SimCluster, seed: int, bug: str = "") -> tuple[World, Violation | None]:
    world = World(cluster, seed)
    with BUGS[bug]() if bug else contextlib.nullcontext():
        try:
            world.run()
        except Violation as violation:
            return world, violation
        except ChildProcessError as error:
            raise SystemExit(f"FAILED seed {seed}: {error}") from None
        except Exception:  # noqa: BLE001 - The report must name the seed.
            return world, Violation("no exception", traceback.format_exc())
    return world, None


def replay(cluster: SimCluster, seed: int, bug: str) -> bool:
    world, violation = run_seed(cluster, seed, bug)
    print(*world.trace, f"FAILED {violation}" if violation else "ok", sep="\n")
    return violation is None


def run_seeds(cluster: SimCluster, seeds: range) -> bool:
    counts: collections.Counter[str] = collections.Counter()
    failures, seconds = 0, 0.0
    for seed in seeds:
        world, violation = run_seed(cluster, seed)
        counts, seconds = counts + world.counts, seconds + world.clock.now
        if violation:
            failures += 1
            print(f"FAILED seed {seed}: {violation}; replay it with --seed {seed}", flush=True)
    if run_seed(cluster, seeds[-1])[0].trace != world.trace:
        failures += 1
        print(f"FAILED seed {seeds[-1]}: a second run has another trace")
    for situation in _SITUATIONS if len(seeds) >= _FULL_RUN_SEEDS else ():
        if not counts[situation]:
            failures += 1
            print(f"FAILED there were no {situation}")
    print(*(f"{count:7} {situation}" for situation, count in sorted(counts.items())), sep="\n")
    print(f"{len(seeds)} seeds, {seconds:.0f} simulated seconds, {failures} failures")
    return not failures


def find_bug(cluster: SimCluster, bug: str, known_seed: int) -> int:
    """Returns a seed that fails only with the bug, or 0."""
    for seed in filter(None, [known_seed, *range(1, _SEEDS_MAX + 1)]):
        violation = run_seed(cluster, seed, bug)[1]
        if violation and violation.check == "no exception":
            print(f"FAILED {bug} no longer fits the core, at seed {seed}: {violation}")
            return 0
        if violation and not run_seed(cluster, seed)[1]:
            remark = "" if seed == known_seed else " (known_seeds.txt is outdated)"
            print(f"  ok {bug}: seed {seed}{remark}: {violation}", flush=True)
            return seed
    print(f"FAILED {bug} was not found in {_SEEDS_MAX} seeds")
    return 0


def find_bugs(cluster: SimCluster, bugs: list[str]) -> bool:
    seeds = {bug: int(seed) for bug, seed in map(str.split, _KNOWN_SEEDS.read_text().splitlines())}
    seeds.update({bug: find_bug(cluster, bug, seeds.get(bug, 0)) for bug in bugs})
    if os.environ.get("RALLY_RECORD_SEEDS"):
        _KNOWN_SEEDS.write_text("".join(f"{bug} {seeds[bug]}\n" for bug in BUGS if seeds.get(bug)))
    return all(seeds[bug] for bug in bugs)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cluster", default=str(TOP / "build/release/tests/rallypoint_cluster_sim"), metavar="PATH")
    parser.add_argument("--bugs", choices=["all", *BUGS], metavar="NAME", help="plant one bug, or each with `all`")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--seed", type=int, help="replay one seed, and print its trace")
    choice.add_argument("--seeds", default="1:100", metavar="FROM:COUNT")
    options = parser.parse_args()
    if options.seed is not None and options.bugs == "all":
        parser.error("--seed takes only one bug")
    with contextlib.closing(SimCluster(options.cluster)) as cluster:
        if options.seed is not None:
            return int(not replay(cluster, options.seed, options.bugs))
        if options.bugs:
            return int(not find_bugs(cluster, list(BUGS) if options.bugs == "all" else [options.bugs]))
        first, count = map(int, options.seeds.split(":"))
        return int(not run_seeds(cluster, range(first, first + count)))


if __name__ == "__main__":
    sys.exit(main())
