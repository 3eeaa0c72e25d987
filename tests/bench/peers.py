#!/usr/bin/python3
"""Measures Rallypoint beside etcd, ZooKeeper and Redis, and writes peers.md, peers.json and plots.

    tests/bench/run peers
    tests/bench/run peers --peers etcd=/opt/etcd-3.7/etcd,valkey=/usr/bin/valkey-server --rows small
    tests/bench/run peers --peers old=/opt/old/rallypoint --rows put-64,list --rounds 5
    tests/bench/run peers --peers etcd --rows sized --scale 10 --rounds 1

Each cluster has three members on this machine, except for the single Redis. One program (v3_bench) sends all load, to
the leader. CPU time is that of all members. The rows of most groups share their clusters, and the servers take turns in
each round. Only data sets above 1 GB run on one server after the other, to save memory and disk.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator

from peers_report import write_report
from peers_servers import REPOSITORY, Server, counter, make_server

SIDE_BY_SIDE_BYTES_MAX = 10**9
# Loading ends early when less than this is free, or when the servers use more disk than this.
FREE_MEMORY_BYTES_MIN = 4 << 30
FREE_DISK_BYTES_MIN = 8 << 30
DISK_BYTES_MAX = 36 * 10**9
LOAD_STEP_KEYS = 100_000
PACKED = "--client own --outstanding 256"
LARGE = "put --client own --value-bytes"
ALL = "zookeeper redis threads"


@dataclasses.dataclass(frozen=True)
class Row:
    group: str
    title: str
    work: str  # The arguments of v3_bench, or a work of this script.
    also: str = ""  # The peers that run it besides etcd and Rallypoint.
    figures: str = "rate cpu"  # The first is the main one.
    keys: int = 10_000
    value_bytes: int = 256


LIST = Row("keys", "list of {keys} keys in pages of 500", "list --client own", "", "list cpu", 100_000)
RESTART = Row("keys", "kill -9 to the first write, {keys} keys", "restart", "", "time", 100_000)
# In a group, reads come first, because etcd's are cheapest then. The number of keys only grows.
ROWS = {
    "get-64": Row("small", "linearizable get, stock client, 64 callers", "range", "zookeeper threads"),
    "get-packed": Row("small", "linearizable get, packed", f"range {PACKED}", ALL),
    "put-1": Row("small", "put, one caller", "put --outstanding 1 --connections 1", "zookeeper redis", "p50 cpu"),
    "put-64": Row("small", "put, stock client, 64 callers", "put", "zookeeper threads"),
    "put-256": Row("small", "put, stock client, 256 callers", "put --outstanding 256"),
    "put-connections": Row("small", "put, 64 connections", "put --client own --connections 64", "redis"),
    "put-packed": Row("small", "put, packed", f"put {PACKED}", ALL),
    "put-once": Row("small", "put, packed, with idempotency keys", f"put {PACKED} --once 1"),
    "put-10k": Row("large", "put of 10 KB, 64 callers", f"{LARGE} 10000", "", "rate cpu written"),
    "put-64k": Row("large", "put of 64 KB, 16 callers", f"{LARGE} 64000 --outstanding 16", "", "rate cpu written"),
    "put-64k-stock": Row("large", "put of 64 KB, stock client", "put --value-bytes 64000 --outstanding 16"),
    "list": LIST,
    "restart": RESTART,
    "list-1m": dataclasses.replace(LIST, keys=1_000_000),
    "memory": Row("keys", "largest member with {keys} keys", "memory", "zookeeper redis", "memory", 1_000_000),
    "restart-1m": dataclasses.replace(RESTART, keys=1_000_000),
    "delete": Row("keys", "serializable get while {deleted} keys are deleted", "delete", "", "wait delete", 1_000_000),
    "range": Row(
        "values",
        "range of 500 values of 4 KB among {keys}",
        "large-range --client own --outstanding 4",
        "threads",
        keys=100_000,
        value_bytes=4000,
    ),
    "torchrun-empty": Row("v2", "torchrun's start, empty v2 tree", "torchrun", "", "time", 0),
    "torchrun": Row("v2", "torchrun's start, {keys} old v2 keys", "torchrun", "", "time", 100_000, 32),
    "idle-watchers": Row("extra", "20,000 idle watchers", "idle-watchers --watchers 20000 --streams 100", "", "bytes"),
    "get-serializable": Row("extra", "serializable get, stock client, 64 callers", "range-serializable"),
    "txn": Row("extra", "compare-and-set, stock client, 64 callers", "txn"),
    "keepalive": Row("extra", "lease keepalive, 64 on 8 streams", "keepalive"),
    "watch": Row("extra", "events for 10,000 watchers", "watch --streams 100"),
}
GROUPS = {row.group: [name for name in ROWS if ROWS[name].group == row.group] for row in ROWS.values()}
SETS = {**GROUPS, "sized": GROUPS["keys"] + GROUPS["values"], "table": [n for n in ROWS if n not in GROUPS["extra"]]}
# These change or only read what the load has left, so further rounds would tell nothing.
SINGLE_ROUND = ("memory", "delete", "idle-watchers")
DELETED_KEYS_MAX = 1_000_000


def takes_part(server: Server, row: Row) -> bool:
    if server.kind == "etcd":
        return (server.name == "etcd-v2") == (row.group == "v2")
    kind = "threads" if server.name.startswith("threads-") else server.kind
    return kind == "rallypoint" or kind in row.also.split()


class Comparison:
    def __init__(self, options: argparse.Namespace, servers: list[Server]) -> None:
        self.options = options
        # etcd comes first, because the first server decides how many keys can be loaded within the limit.
        self.servers = sorted(servers, key=lambda server: server.kind != "etcd")
        self.began = time.monotonic()
        self.loaded: dict[tuple[str, int], int] = {}  # The keys that a group got for those it wanted.
        self.has_failed = False
        free = shutil.disk_usage(tempfile.gettempdir()).free
        self.free_disk_bytes_min = max(FREE_DISK_BYTES_MIN, free - DISK_BYTES_MAX)
        path = options.output / "peers.json"
        self.results = json.loads(path.read_text()) if options.update else {"runs": [], "peers": {}, "rows": {}}
        self.results["peers"] |= {server.name: server.version() for server in servers}
        self.results["runs"].append(
            f"{time.strftime('%F %R')}, {len(os.sched_getaffinity(0))} cores, load average {os.getloadavg()[0]:.1f}: "
            f"`--rows {options.rows} --scale {options.scale:g} --rounds {options.rounds} --seconds {options.seconds:g}`"
        )

    def log(self, text: str) -> None:
        print(f"{time.monotonic() - self.began:5.0f} s  {text}", flush=True)

    def note(self, name: str, text: str) -> None:
        if text not in (notes := self.results["rows"][name]["notes"]):
            notes.append(text)
            self.log(f"{name}: {text}")

    def wanted_keys(self, row: Row) -> int:
        # With more v2 keys, torchrun would need minutes to parse the listings.
        scale = min(1, self.options.scale) if row.group == "v2" else self.options.scale
        return row.keys and max(1, round(row.keys * scale))

    def load(self, server: Server, name: str) -> None:
        row = ROWS[name]
        wanted = self.wanted_keys(row)
        decided = self.loaded.get((row.group, wanted))
        target, before = wanted if decided is None else decided, server.keys
        deadline = time.monotonic() + self.options.load_limit
        fill = ["fill", "--client", "own", "--value-bytes", row.value_bytes, "--outstanding", 32]
        if row.group == "v2":
            fill += [
                "--protocol",
                "v2",
                "--prefix",
                "torch/elastic/store/old",
                "--connections",
                "256",
                "--outstanding",
                "256",
            ]
        while server.keys < target:
            step = min(target, server.keys + LOAD_STEP_KEYS)
            server.run(*fill, "--first-key", server.keys, "--keys", step, "--seed", step)
            server.keys = step
            is_full = counter("/proc/meminfo", "MemAvailable") * 1024 < FREE_MEMORY_BYTES_MIN
            is_full |= shutil.disk_usage(server.cluster.base).free < self.free_disk_bytes_min
            if decided is None and (is_full or time.monotonic() > deadline):
                break
            if is_full and step < target:
                raise RuntimeError(f"memory or disk is short after {step:,} keys")
        self.loaded[row.group, wanted] = server.keys
        self.set_title(name, server.keys)
        if server.keys < wanted:
            self.note(name, f"Only {server.keys:,} of {wanted:,} keys fit the limits of time, memory and disk.")
        if server.keys > before:
            if server.kind == "zookeeper":  # Java compiles its code while it runs.
                for work, share in (("put", 20), ("range", 10)):
                    seconds = share * min(1, self.options.seconds)
                    server.run(work, *PACKED.split(), "--keys", server.keys, "--warm-up", 0, "--seconds", seconds)
            server.settle(15)
            self.log(f"{server.name} has {server.keys:,} keys")

    def set_title(self, name: str, keys: int) -> None:
        title = ROWS[name].title.format(keys=f"{keys:,}", deleted=f"{min(keys, DELETED_KEYS_MAX):,}")
        self.results["rows"][name]["title"] = title

    def measure(self, server: Server, name: str, seed: int) -> dict:
        row, seconds = ROWS[name], self.options.seconds
        if row.work == "restart":
            result = {"time": server.time_restart()}
            for node in server.nodes:
                node.wait_healthy(120)
            return result
        if row.work == "torchrun":
            return {"time": server.time_torchrun()}
        if row.work == "memory":
            return {"memory": max(server.counters("status", "VmRSS")) / 1024}
        if row.work == "delete":
            raw = server.run(
                "delete", "--client", "own", "--keys", min(server.keys, DELETED_KEYS_MAX), "--seconds", seconds
            )
            return {"wait": raw["max_us"] / 1000, "delete": raw["delete_seconds"]}

        work, *rest = row.work.split()
        common = ["--keys", server.keys, "--value-bytes", row.value_bytes, "--seed", seed]
        common += ["--seconds", seconds, "--warm-up", min(1, seconds / 4), "--limit", self.options.limit]
        if work in ("list", "large-range") and seed == 1:
            self.read_once(server, name)
        cpu_before, written_before = (server.cpu_seconds(), sum(server.counters("io", "write_bytes")))
        raw = server.run(work, *common, *rest)
        count = raw["count"]
        if work == "idle-watchers":
            return {"bytes": (raw["bytes_after"] - raw["bytes_before"]) / count}
        result = {"rate": count / raw["seconds"], "p50": raw["p50_us"], "p99": raw["p99_us"]}
        result |= {figure: raw[figure] / count * 1e6 for figure in ("cpu", "client_cpu")}
        if server.kind == "rallypoint":
            result["threads"] = {thread: spent / count * 1e6 for thread, spent in raw["threads"].items()}
        if work == "list":
            result |= {"list": -(-server.keys // 500) / result["rate"], "stride": raw["stride"]}
            if raw["stride"] > 1:
                self.note(name, f"Sampled on {server.name}: the time is extrapolated from evenly spaced pages.")
        if "written" in row.figures:  # The flushes and compactions that follow count too.
            server.settle(10)
            written = sum(server.counters("io", "write_bytes")) - written_before
            result["written"] = written / server.members / raw["total"] / 1000
            result["cpu"] = (server.cpu_seconds() - cpu_before) / raw["total"] * 1e6
        return result

    def read_once(self, server: Server, name: str) -> None:
        """Fills our cache, which writes do not do. etcd has only the page cache, which the load has filled."""
        if server.kind == "rallypoint":
            size = ["--keys", server.keys, "--value-bytes", ROWS[name].value_bytes]
            raw = server.run("list", "--client", "own", *size, "--warm-up", 0, "--seconds", 0.001, "--limit", 60)
            cost = raw["cpu"] / raw["count"] * 1e6
            self.note(name, f"A first list filled the cache of {server.name}, for {cost:,.0f} µs of CPU per page.")

    @contextlib.contextmanager
    def attempt(self, name: str, server: Server, working: list[Server]) -> Iterator[None]:
        """A server that fails leaves the row, and the others go on."""
        try:
            yield
        except (RuntimeError, AssertionError, OSError) as error:
            self.has_failed = True
            working.remove(server)
            self.note(name, f"FAILED on {server.name}: {' '.join(str(error).split())[:600]}")

    def run_row(self, name: str, servers: list[Server], rounds: int) -> None:
        row = ROWS[name]
        working = [server for server in servers if takes_part(server, row)]
        for server in list(working):
            with self.attempt(name, server, working):
                self.load(server, name)
        for number in range(rounds):
            for server in working[:: -1 if number % 2 else 1]:
                with self.attempt(name, server, working):
                    result = self.measure(server, name, number + 1)
                    self.results["rows"][name]["rounds"].setdefault(server.name, []).append(result)
                    shown = [figure for figure in (*row.figures.split(), "client_cpu") if figure in result]
                    self.log(f"{name:16} {server.name:11}" + "".join(f"  {f} {result[f]:,.2f}" for f in shown))
                    server.settle()
        write_report(self.results, self.options.output)

    def run_rows(self, names: list[str], servers: list[Server], rounds: int) -> None:
        with contextlib.ExitStack() as stack:
            for server in servers:
                stack.enter_context(server)
            for name in names:
                self.run_row(name, servers, 1 if name in SINGLE_ROUND else rounds)

    def run_group(self, names: list[str]) -> None:
        rows = [ROWS[name] for name in names]
        for name, row in zip(names, rows, strict=True):
            self.results["rows"][name] = {"figures": row.figures.split(), "rounds": {}, "notes": []}
            self.set_title(name, self.wanted_keys(row))
        servers = [server for server in self.servers if any(takes_part(server, row) for row in rows)]
        if rows[0].group == "v2":
            # PyTorch 1.13 would read the keys of an earlier run as its own, so each run needs a fresh cluster.
            for name in names * self.options.torchrun_rounds:
                self.run_rows([name], servers, 1)
        elif rows[0].group == "large":
            # A round writes gigabytes, so all rounds together would fill the disk.
            for name in names * self.options.rounds:
                self.run_rows([name], servers, 1)
        elif max(self.wanted_keys(row) * row.value_bytes for row in rows) <= SIDE_BY_SIDE_BYTES_MAX:
            self.run_rows(names, servers, self.options.rounds)
        else:
            for name in names:
                self.note(name, "The servers ran one after the other.")
            for server in servers:
                self.run_rows(names, [server], self.options.rounds)


def main() -> int:
    sets = "\n".join(f"  {group}: {', '.join(names)}" for group, names in GROUPS.items())
    epilog = f"groups and their rows:\n{sets}\n  sized: keys and values\n  table: all but extra"
    parser = argparse.ArgumentParser(description=__doc__, epilog=epilog, formatter_class=argparse.RawTextHelpFormatter)
    peers = "etcd,etcd-v2,zookeeper,redis,threads-8" + (",threads-1" if len(os.sched_getaffinity(0)) > 2 else "")
    for flag, default, text in (
        ("--rows", "table", "rows and groups"),
        ("--peers", peers, "each NAME or NAME=BINARY; etcd-v2 serves torchrun; threads-N is ours with --threads N"),
        ("--seconds", 10.0, "of one run; shorter ones miss the background work"),
        ("--rounds", 3, "runs of each row and server"),
        ("--torchrun-rounds", 1, "the same for the group v2"),
        ("--scale", 1.0, "multiplies the numbers of keys; those of v2 only shrink"),
        ("--limit", 2.0, "a list that would take more seconds is sampled"),
        ("--load-limit", 60.0, "loading ends after about this many seconds, and all servers get the same keys"),
        ("--output", REPOSITORY / "build" / "bench", "the folder of the results"),
        ("--program", REPOSITORY / "build" / "release" / "tests" / "v3_bench", "the load generator"),
    ):
        parser.add_argument(flag, type=type(default), default=default, help=f"{text} [%(default)s]")
    parser.add_argument("--update", action="store_true", help="keep the other rows of the results in the folder")
    options = parser.parse_args()
    asked = {name for part in options.rows.split(",") for name in SETS.get(part, [part])}
    if unknown := asked - ROWS.keys():
        parser.error(f"unknown rows: {', '.join(sorted(unknown))}; --help lists them")
    texts = {text.partition("=")[0]: text for text in ["rallypoint", *options.peers.split(",")] if text}
    options.output.mkdir(parents=True, exist_ok=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # The servers must end too.
    comparison = Comparison(options, [make_server(text, options.program) for text in texts.values()])
    for names in GROUPS.values():
        if chosen := [name for name in names if name in asked]:
            comparison.run_group(chosen)
    print(f"\n{(options.output / 'peers.md').read_text()}\nThe results are in {options.output}.")
    return int(comparison.has_failed)


if __name__ == "__main__":
    sys.exit(main())
