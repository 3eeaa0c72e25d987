#!/usr/bin/python3
"""Measures the headline figures on one machine and one commit, and writes them into the manuals.

    tests/bench/run headline --fresh          # all parts, in about 45 minutes on 2 idle cores
    tests/bench/run headline --fresh --short  # the same with shorter runs, in about half that time
    tests/bench/run goals                     # only the parts of the table of goals; it takes the same options
    tests/bench/run headline                  # the parts that are not saved yet
    tests/bench/run headline mix failover     # these parts again
    tests/bench/run headline --report         # only writes the tables and plots
    tests/bench/run headline --trial FOLDER   # very short runs that only check the set-up; with --short, of that length

The results are saved in tests/bench/headline.json after each part. If a run fails, the others go on, the page names it,
and the exit status is 1.
"""

import argparse
import hashlib
import json
import os
import platform
import re
import resource
import signal
import subprocess
import sys
import time
from pathlib import Path

from headline_goals import format_goals
from headline_pages import check_markers, create_empty_pages, write_pages
from headline_parts import FULL, GOAL_PARTS, PARTS, SHORT, TRIAL, Bench
from headline_results import DRAGONBOAT, EARLIER, Results
from peers_servers import REPOSITORY

RESULTS = "tests/bench/headline.json"
SERVER_FOLDERS = ("raft", "rendezvous", "server", "storage")


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", "-C", REPOSITORY, *arguments], text=True).rstrip()


def build_peer(name: str, package: str) -> Path:
    """Builds what the Go module of that name pins. Debian and conda-forge have only older versions of etcd."""
    binary = REPOSITORY / "build" / "bench" / name
    print(f"building {name}; the first time takes minutes", flush=True)
    command = ["go", "build", "-buildvcs=false", "-ldflags=-s", "-o", binary, package]
    environment = os.environ | {"CGO_ENABLED": "0", "GOWORK": "off"}
    subprocess.run(command, cwd=REPOSITORY / "tests" / "bench" / name, env=environment, check=True)
    return binary


def build_last_release() -> Path:
    return Path(subprocess.check_output([REPOSITORY / "tests/released/build-last-release"], text=True).strip())


def describe_versions(bench: Bench) -> dict[str, str]:
    last_release = (REPOSITORY / "tests/released/last_release.txt").read_text().strip()
    if os.environ.get("RALLYPOINT_RELEASED_BINARY"):
        last_release = "an unknown commit"
    return {name: server.version() for name, server in bench.servers.items()} | {
        DRAGONBOAT: subprocess.check_output([bench.binaries[DRAGONBOAT], "--version"], text=True).strip(),
        EARLIER: f"Rallypoint at {last_release}",
    }


def count_server_lines() -> int:
    sources = [f"{folder}/*.{suffix}" for folder in SERVER_FOLDERS for suffix in ("cc", "h")]
    return sum(map(int, git("grep", "-h", "--count", "", "HEAD", "--", *sources).split()))


def describe_setup(bench: Bench) -> dict:
    """Returns what all parts of one set of results must have in common."""
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return {
        "commit": git("rev-parse", "HEAD"),
        "lines": count_server_lines(),
        "host": hashlib.sha256(platform.node().encode()).hexdigest()[:8],  # The results are published.
        "cpu": re.sub(r"\((R|TM)\)", "", model[1]) if model else platform.machine(),
        "cores": len(os.sched_getaffinity(0)),
        "memory_gib": round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30),
        "linux": platform.release().partition("-")[0],
        "versions": describe_versions(bench),
        "plan": vars(bench.plan),
    }


def check_same_setup(saved: dict, present: dict) -> None:
    for name, value in present.items():
        if saved.get(name) != value:
            raise SystemExit(
                f"the saved results have {name} {saved.get(name)}, but this run has {value}; "
                "measure all parts again with --fresh"
            )


def check_binary_is_of_commit(binary: str) -> None:
    if Path(binary).resolve() != (REPOSITORY / "build/release/rallypoint").resolve():
        raise SystemExit(f"the commit of {binary} is unknown; unset RALLYPOINT_BINARY, or use --trial")
    if changes := git("status", "--short", "--", *SERVER_FOLDERS, "client", "CMake*", ":!*.md"):
        raise SystemExit(f"the product differs from its commit; commit these changes, or use --trial:\n{changes}")


def raise_file_limit(needed: int) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < needed:
        raise SystemExit(f"`ulimit -Hn` is {hard}; raise it to {needed} for the rendezvous")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def measure(options: argparse.Namespace, path: Path) -> None:
    plan = SHORT if options.short else TRIAL if options.trial else FULL
    etcd, dragonboat = build_peer("etcd", "go.etcd.io/etcd/server/v3"), build_peer(DRAGONBOAT, ".")
    bench = Bench(plan, etcd, build_last_release(), dragonboat)
    if not options.trial:
        check_binary_is_of_commit(bench.servers["rallypoint"].binary)
    raise_file_limit(bench.plan.agents + 200)
    setup = describe_setup(bench)
    results = json.loads(path.read_text()) if path.exists() and not options.fresh else {"setup": setup, "parts": {}}
    check_same_setup(results["setup"], setup)
    wanted = GOAL_PARTS if options.goals else PARTS
    for name in options.parts or [name for name in wanted if name not in results["parts"]]:
        print(f"\n== {name}", flush=True)
        os.sync()  # Files of the build or of the last part would compete for the disk.
        began, date = time.monotonic(), time.strftime("%F", time.gmtime())
        runs = list(PARTS[name](bench))
        seconds = round(time.monotonic() - began)
        results["parts"][name] = {"date": date, "seconds": seconds, "runs": runs}
        unfinished = path.with_suffix(".new")
        unfinished.write_text(json.dumps(results, indent=1, ensure_ascii=False) + "\n")
        unfinished.replace(path)
        print(f"== {name} took {seconds} s, and is saved", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    parser.add_argument("--fresh", action="store_true", help="discard the saved results")
    parser.add_argument("--short", action="store_true", help="make shorter runs; all parts need the same choice")
    parser.add_argument("--goals", action="store_true", help=f"measure only {', '.join(GOAL_PARTS)}")
    parser.add_argument("--report", action="store_true", help="measure nothing")
    parser.add_argument("--trial", type=Path, metavar="FOLDER", help="gets the results, tables and plots")
    options = parser.parse_intermixed_args()
    if unknown := set(options.parts) - PARTS.keys():
        parser.error(f"unknown parts: {', '.join(sorted(unknown))}; there are {', '.join(PARTS)}")
    if options.report and (options.fresh or options.parts):
        parser.error("--report measures nothing, so it takes neither parts nor --fresh")
    root = options.trial or REPOSITORY
    if options.trial:
        if root.resolve() == REPOSITORY:
            parser.error("the figures of a trial must not go into the manuals; name another folder")
        create_empty_pages(root)
    check_markers(root)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # The servers must end too.
    path = root / RESULTS
    if not options.report:
        measure(options, path)
    if not path.exists():
        raise SystemExit(f"{path} is missing; run without --report first")
    results = json.loads(path.read_text())
    if EARLIER in results["setup"]["versions"]:
        print(f"\n{format_goals(Results(results))}")
    if missing := [name for name in PARTS if name not in results["parts"]]:
        if GOAL_PARTS.keys().isdisjoint(missing):
            write_pages(results, root, only_goals=True)
            print(f"The goals are in {root}/tests/bench/README.md.")
        print(f"The headline figures are written when these parts are measured too: {' '.join(missing)}")
    else:
        write_pages(results, root)
        print(f"The figures are in {root}/README.md and {root}/tests/bench/README.md.")
    if failed := [name for name, part in results["parts"].items() if any("error" in run for run in part["runs"])]:
        print(f"Runs of these parts have FAILED: {' '.join(failed)}")
    return int(bool(failed or (missing and options.report)))


if __name__ == "__main__":
    sys.exit(main())
