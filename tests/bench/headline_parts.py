"""The parts of headline.py, which drive the other benchmarks.

A part yields runs. A run has a "server", a "row" and its figures. One that has failed has an "error", and may lack figures.
"""

import dataclasses
import json
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from headline_results import CALLS, DRAGONBOAT, EARLIER, PAIR, RECOVERY, is_overloaded
from peers_faults import time_failover
from peers_report import OURS
from peers_servers import REPOSITORY, make_server

FOLDER = Path(__file__).resolve().parent
# A program that takes longer is ended, so that the other runs can go on.
SCALE_SECONDS_MAX, CALLS_SECONDS_MAX, RENDEZVOUS_SECONDS_MAX = 240, 720, 90
# The second of these rates shows whether an overloaded server keeps answering.
OVERLOADED_RATES = 2
RECOVERY_SECONDS_MAX = 20  # The load program waits no longer.
SMALL_CALLS = ("-n=10000", "-value=256")


@dataclasses.dataclass(frozen=True)
class Plan:
    rates: list[int]
    nodes: int = 1000  # Those of the mix.
    latency_seconds: float = 15
    mix_seconds: float = 45
    call_seconds: float = 10
    rounds: int = 2  # Those of the part "calls".
    trials: int = 3  # Those of all other parts but "latency".
    agents: int = 10_000
    watchers: int = 1_000_000
    overload_seconds: float = 20
    small_seconds: float = 5  # Those of each load in the parts "small" and "distant".
    stresses_etcd: bool = True  # It takes part in "watchers" and "overload", although their goals are no ratios.


FULL = Plan([500, *(rate << doublings for doublings in range(8) for rate in (1000, 1500))])
SHORT = dataclasses.replace(
    FULL, latency_seconds=6, mix_seconds=15, call_seconds=2, small_seconds=2, stresses_etcd=False
)
TRIAL = dataclasses.replace(
    Plan([500, 4000], nodes=20, latency_seconds=1, mix_seconds=1, call_seconds=0.2, rounds=1, trials=1),
    watchers=10_000,
    overload_seconds=1,
    small_seconds=0.3,
    stresses_etcd=False,
)


class Bench:
    def __init__(self, plan: Plan, etcd: Path, earlier: Path, dragonboat: Path) -> None:
        self.plan = plan
        self.peers = [f"etcd={etcd}", "zookeeper", "redis"]
        self.servers = {text.partition("=")[0]: make_server(text, "") for text in ["rallypoint", *self.peers]}
        self.binaries = {OURS: self.servers[OURS].binary, "etcd": etcd, EARLIER: earlier, DRAGONBOAT: dragonboat}


def execute(command: list, seconds_max: float) -> tuple[str, dict]:
    """Shows and returns the program's output. If it has failed, the second result has an "error"."""
    # With SIGTERM, the programs end their servers.
    limited = ["timeout", "--kill-after=20", *map(str, [seconds_max, *command])]
    output = ""
    with subprocess.Popen(limited, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
        try:
            for line in process.stdout:
                print(line, end="", flush=True)
                output += line
        except BaseException:
            process.terminate()
            raise
    if process.returncode == 0:
        return output, {}
    if process.returncode == 124:
        return output, {"error": f"it did not end in {seconds_max} s"}
    failed_calls = re.search(r"^\d+ calls have failed", output, re.MULTILINE)
    return output, {"error": failed_calls[0] if failed_calls else f"exit status {process.returncode}"}


def run_scale(bench: Bench, server: str, work: str, *flags: str) -> dict:
    print("--", server, work, *flags, flush=True)
    command = [REPOSITORY / "build/scale", work, bench.binaries[server], f"-n={bench.plan.nodes}", "-wait=1m"]
    output, error = execute([*command, *flags], SCALE_SECONDS_MAX)
    figures = {name: float(value) for name, value in re.findall(r"^= (.*): (\d\S*)$", output, re.MULTILINE)}
    return {"server": server, **figures, **error}


def measure_latency(bench: Bench) -> Iterator[dict]:
    overloads = dict.fromkeys(PAIR, 0)
    for rate in bench.plan.rates:
        for server in PAIR:
            if overloads[server] < OVERLOADED_RATES:
                run = run_scale(bench, server, "open", f"-rate={rate}", f"-time={bench.plan.latency_seconds}s")
                overloads[server] = overloads[server] + 1 if is_overloaded(run) else 0
                yield {"row": rate, **run}


def run_in_turn(bench: Bench, row: str, peers: list[str], work: str, *flags: str) -> Iterator[dict]:
    """The order is reversed each time, so that a drift of the machine's speed favours no server."""
    for number in range(bench.plan.trials):
        for server in [EARLIER, OURS, *peers][:: -1 if number % 2 else 1]:
            yield {"row": row, **run_scale(bench, server, work, *flags)}


def measure_mix(bench: Bench) -> Iterator[dict]:
    return run_in_turn(bench, "mix", ["etcd"], "mix", f"-time={bench.plan.mix_seconds}s")


def measure_watchers(bench: Bench) -> Iterator[dict]:
    peers = ["etcd"] if bench.plan.stresses_etcd else []
    return run_in_turn(bench, "watchers", peers, "watchers", f"-n={bench.plan.watchers}", "-wait=3m")


def measure_overload(bench: Bench) -> Iterator[dict]:
    peers = ["etcd"] if bench.plan.stresses_etcd else []
    flags = [f"-n={bench.plan.nodes // 5}", f"-time={bench.plan.overload_seconds}s"]
    for run in run_in_turn(bench, "overload", peers, "overload", *flags):
        yield run if "error" in run else {RECOVERY: RECOVERY_SECONDS_MAX} | run  # An infinite time is not parsed.


def measure_small(bench: Bench) -> Iterator[dict]:
    return run_in_turn(
        bench, "small", [DRAGONBOAT, "etcd"], "small", *SMALL_CALLS, f"-time={bench.plan.small_seconds}s"
    )


def measure_distant(bench: Bench) -> Iterator[dict]:
    flags = ["-rtt=500us", "-sync=2ms", "-calls=put:1,put@2000,put:64", f"-time={bench.plan.small_seconds}s"]
    return run_in_turn(bench, "distant", ["etcd"], "small", *SMALL_CALLS, *flags)


def measure_calls(bench: Bench) -> Iterator[dict]:
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, FOLDER / "peers.py", "--peers", ",".join(bench.peers), "--rows", ",".join(CALLS)]
        command += ["--seconds", bench.plan.call_seconds, "--rounds", bench.plan.rounds, "--output", folder]
        _, error = execute(command, CALLS_SECONDS_MAX)
        path = Path(folder, "peers.json")
        rows = json.loads(path.read_text())["rows"] if path.exists() else {}
    for name, row in rows.items():
        for server, rounds in row["rounds"].items():
            for result in rounds:
                figures = {figure: round(result[figure], 2) for figure in ("rate", "p50", "p99", "cpu")}
                yield {"row": name, "server": server, **figures}
        for server, reason in re.findall(r"^FAILED on (\w+): (.{,80})", "\n".join(row["notes"]), re.MULTILINE):
            yield {"row": name, "server": server, "error": reason}
    if error:
        yield {"row": "peers.py", "server": "all", **error}


def measure_failover(bench: Bench) -> Iterator[dict]:
    for fault in [signal.SIGKILL, signal.SIGSTOP] * bench.plan.trials:
        for server in (*PAIR, "zookeeper"):
            run: dict = {"row": fault.name, "server": server}
            try:
                run["seconds"] = round(time_failover(bench.servers[server], fault), 3)
            except (RuntimeError, AssertionError, OSError) as error:
                run["error"] = str(error).partition("\n")[0]
            print(run, flush=True)
            yield run


def measure_rendezvous(bench: Bench) -> Iterator[dict]:
    command = [sys.executable, FOLDER / "rendezvous_table.py", "--parts", "rounds", "--nodes", bench.plan.agents]
    for _ in range(bench.plan.trials):
        with tempfile.NamedTemporaryFile("r") as file:
            _, run = execute([*command, "--json", file.name], RENDEZVOUS_SECONDS_MAX)
            if "error" not in run:
                first, restart = json.load(file)["rows"]
                run = {"connect": first["connect"], "first": first["seconds"], "restart": restart["seconds"]}
                if restart["failures"]:
                    run["error"] = f"{restart['failures']} calls have failed"
        yield {"row": "rounds", "server": "rallypoint", **run}


GOAL_PARTS = {
    "watchers": measure_watchers,
    "overload": measure_overload,
    "mix": measure_mix,
    "small": measure_small,
    "distant": measure_distant,
}
PARTS = GOAL_PARTS | {
    "rendezvous": measure_rendezvous,
    "failover": measure_failover,
    "latency": measure_latency,
    "calls": measure_calls,
}
