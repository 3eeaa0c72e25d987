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

from headline_results import CALLS, PAIR, is_overloaded
from peers_faults import time_failover
from peers_servers import REPOSITORY, make_server

FOLDER = Path(__file__).resolve().parent
# A program that takes longer is ended, so that the other runs can go on.
SCALE_SECONDS_MAX, CALLS_SECONDS_MAX, RENDEZVOUS_SECONDS_MAX = 240, 720, 90
# The second of these rates shows whether an overloaded server keeps answering.
OVERLOADED_RATES = 2


@dataclasses.dataclass(frozen=True)
class Plan:
    rates: list[int]
    nodes: int = 1000  # Those of the mix.
    latency_seconds: float = 15
    mix_seconds: float = 45
    call_seconds: float = 10
    rounds: int = 2  # Those of the mix and of the small calls.
    trials: int = 3  # Those of each fault and of the rendezvous.
    agents: int = 10_000


FULL = Plan([500, *(rate << doublings for doublings in range(8) for rate in (1000, 1500))])
TRIAL = Plan([500, 4000], nodes=20, latency_seconds=1, mix_seconds=1, call_seconds=0.2, rounds=1, trials=1)


class Bench:
    def __init__(self, plan: Plan, etcd: Path) -> None:
        self.plan = plan
        self.peers = [f"etcd={etcd}", "zookeeper", "redis"]
        self.servers = {text.partition("=")[0]: make_server(text, "") for text in ["rallypoint", *self.peers]}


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
    command = [REPOSITORY / "build/scale", work, bench.servers[server].binary, f"-n={bench.plan.nodes}", "-wait=1m"]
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


def measure_mix(bench: Bench) -> Iterator[dict]:
    for number in range(bench.plan.rounds):
        for server in PAIR[:: -1 if number % 2 else 1]:
            yield {"row": "mix", **run_scale(bench, server, "mix", f"-time={bench.plan.mix_seconds}s")}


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


PARTS = {
    "rendezvous": measure_rendezvous,
    "failover": measure_failover,
    "latency": measure_latency,
    "mix": measure_mix,
    "calls": measure_calls,
}
