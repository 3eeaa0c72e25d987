#!/usr/bin/python3
"""etcd's own load generators against a Rallypoint cluster: `etcdctl check perf`, `check datascale`, and the `benchmark` tool.

They come as modules of the Go module proxy (Go 1.27 is needed). A run passes if the tool ends with 0 and counts no
failed request. The figures are the tools' own; `check perf` also judges them. Other settings: see foreign.py.
"""
import re
import subprocess
import sys
import time

import foreign

CHECKS = [["check", "perf", "--load=s"], ["check", "perf", "--load=s", "--prefix=/again/", "--auto-compact", "--auto-defrag"],
          ["check", "datascale", "--load=s"]]
BENCHMARKS = [
    ["put", "--total=20000", "--val-size=256", "--clients=64", "--conns=8"],
    ["put", "--total=20000", "--val-size=256", "--clients=64", "--conns=8", "--target-leader", "--sequential-keys", "--key-space-size=20000"],
    ["range", "foo", "--total=20000", "--consistency=l", "--clients=64", "--conns=8"],
    ["range", "foo", "--total=20000", "--consistency=s", "--clients=64", "--conns=8"],
    ["txn-put", "--total=5000", "--txn-ops=4", "--key-space-size=1000", "--clients=32", "--conns=8"],
    ["txn-mixed", "foo", "--total=5000", "--clients=32", "--conns=8"],
    ["stm", "--total=2000", "--keys=20", "--keys-per-txn=2", "--clients=16", "--conns=8", "--isolation=r"],
    ["stm", "--total=2000", "--keys=20", "--keys-per-txn=2", "--clients=16", "--conns=8", "--isolation=s", "--stm-locker=lock-client"],
    ["lease-keepalive", "--total=20000", "--clients=64", "--conns=8"],
    ["watch", "--streams=10", "--watch-per-stream=100", "--watched-key-total=100", "--put-total=1000", "--put-rate=1000"],
    ["watch-get", "--watchers=1000", "--streams=4", "--events=8"],
    ["watch-latency", "--put-total=500", "--put-rate=500", "--streams=4", "--watchers-per-stream=10"],
]
SECONDS_MAX = 300
BENCHMARK_VERSION = "v3.6.8"  # the newest that this module has


def main():
    binary = foreign.find_binary()
    etcdctl = foreign.go_program("go.etcd.io/etcd/etcdctl/v3", "go.etcd.io/etcd/etcdctl/v3")
    benchmark = foreign.go_program("go.etcd.io/etcd/v3/tools/benchmark", "go.etcd.io/etcd/v3", BENCHMARK_VERSION)
    foreign.isolate()
    began, results = time.monotonic(), foreign.Results()
    with foreign.Servers(binary) as servers:
        for command in [[etcdctl, *check] for check in CHECKS] + [[benchmark, *run] for run in BENCHMARKS]:
            name = " ".join([command[0].rsplit("/", 1)[-1], *command[1:]])
            done = subprocess.run([*command, f"--endpoints={servers.endpoints}"], capture_output=True, text=True, timeout=SECONDS_MAX)
            output = done.stdout + done.stderr
            failed = done.returncode != 0 or re.search(r"Error distribution:|^FAIL|panic:", output, re.M)
            results.add(name, "failed" if failed else "passed", output[-600:])
            speed = re.search(r"Requests/sec:\s*([\d.]+)", output) or re.search(r"Throughput is ([\d.]+)", output)
            foreign.say(f"   {'FAILED' if failed else 'ok    '}  {name}" + (f": {float(speed.group(1)):.0f}/s" if speed else ""))
        if not servers.alive():
            results.add("all servers live", "failed")
    return results.finish(began)


if __name__ == "__main__":
    sys.exit(main())
