"""Writes the results of headline.py into the manuals, between `<!-- begin: NAME -->` and `<!-- end: NAME -->`."""

import itertools
import re
from pathlib import Path

from headline_goals import GOAL_PAGES, LONE_PUT, PACED_PUT, PUTS_OF_64, PUTS_OF_256
from headline_plot import plot_latency
from headline_results import ANSWERED, CALLS, DRAGONBOAT, EARLIER, FAILED, PAIR, Results, percentile_ms, show
from peers_report import OURS, UNITS, plot, table

P99_MS_MAX = 100  # The summary names the load up to which each server stays below this.
MIX_FIGURES = (
    "writes/s",
    "p99, ms",
    "µs of CPU per write",
    "p99 of gets, ms",
    "bytes written per byte",
    "mean disk, MB",
    "mean disk without the log, MB",
    "peak disk over peak data in use",
    "peak heap, MB",
    "elections",
)


def describe_fast_loads(results: Results, server: str) -> str:
    runs = [run for run in results.parts["latency"]["runs"] if run["server"] == server]
    fast = list(itertools.takewhile(lambda run: FAILED in run and percentile_ms(run, 99) < P99_MS_MAX, runs))
    if not fast:
        return f"is not below {P99_MS_MAX} ms even at {results.plan['rates'][0]:,} writes a second"
    return f"stays below {P99_MS_MAX} ms up to {fast[-1]['row']:,} writes a second"


def describe_results(results: Results) -> dict[str, str]:
    """Returns a few sentences for each main result."""

    def median(server: str, row: str, figure: str) -> str:
        return show(results.median(server, row, figure))

    def seconds(server: str, row: str, figure: str = "seconds") -> str:
        return show(float(f"{results.median(server, row, figure):.2g}")) + " s"

    times = results.times
    return {
        "mix": f"Under a model of Kubernetes' load, with watches and compactions, Rallypoint takes "
        f"{times('mix', 'writes/s')} times as many writes as {results.versions['etcd']}: "
        f"{median(OURS, 'mix', 'writes/s')} a second with a p99 of {median(OURS, 'mix', 'p99, ms')} ms, "
        f"against {median('etcd', 'mix', 'writes/s')} with {median('etcd', 'mix', 'p99, ms')} ms.",
        "latency": f"As the offered load rises, its p99 {describe_fast_loads(results, OURS)}. "
        f"etcd's {describe_fast_loads(results, 'etcd')}.",
        "calls": f"It serves {times('put-64', 'rate')} times as many small puts as etcd, and {times('get-64', 'rate')} "
        f"times as many gets. When the client batches them, the ratios are {times('put-packed', 'rate')} "
        f"and {times('get-packed', 'rate')}.",
        "distant": f"With simulated round trips of 0.5 ms and syncs of 2 ms, it serves {times('distant', PUTS_OF_64)} "
        f"times as many small puts as etcd. etcd's median put takes {times('distant', PACED_PUT, 'etcd', OURS)} times "
        f"as long at 2,000 puts a second, and {times('distant', LONE_PUT, 'etcd', OURS)} times as long for a single "
        "caller.",
        "small": f"With 256 callers, it serves {times('small', PUTS_OF_256, under=DRAGONBOAT)} times as many small puts "
        "as a bare store on the Raft library dragonboat, which has no history and no watches.",
        "rendezvous": f"{results.plan['agents']:,} simulated nodes complete their first round of the rendezvous in "
        f"{seconds(OURS, 'rounds', 'first')}, and a restart in {seconds(OURS, 'rounds', 'restart')}.",
        "failover": f"Writes go on {seconds(OURS, 'SIGKILL')} after the leader is killed, and "
        f"{seconds(OURS, 'SIGSTOP')} after it freezes. etcd takes {seconds('etcd', 'SIGKILL')} and "
        f"{seconds('etcd', 'SIGSTOP')}.",
    }


def format_summary(results: Results) -> str:
    return "".join(f"- {text}\n" for text in describe_results(results).values())


def format_short_summary(results: Results) -> str:
    texts = describe_results(results)
    return "".join(f"- {texts[part]}\n" for part in ("mix", "failover", "rendezvous"))


def format_setup(results: Results) -> str:
    setup, parts = results.setup, results.parts
    dates = " and ".join(sorted({part["date"] for part in parts.values()}))
    failures = [
        f"{name}, {run['row']}, {run['server']}: {run['error'].replace('|', '/')}"
        for name, part in parts.items()
        for run in part["runs"]
        if "error" in run
    ]
    lines = [
        ["server", f"{results.versions[OURS]}, commit {setup['commit'][:8]}"],
        ["peers", ", ".join(version for name, version in results.versions.items() if name != OURS)],
        ["machine", f"{setup['cpu']}, {setup['cores']} cores, {setup['memory_gib']} GiB, Linux {setup['linux']}"],
        ["date", f"{dates}, for {sum(part['seconds'] for part in parts.values()) / 60:.0f} minutes"],
        *(["run with an error", failure] for failure in failures),
    ]
    return table(["set-up", ""], lines)


def format_latency(results: Results) -> str:
    lines = []
    for run in sorted(results.parts["latency"]["runs"], key=lambda run: PAIR.index(run["server"])):
        cells = ["(no result)"] * 5
        if FAILED in run:
            times = [percentile_ms(run, percent) for percent in (50, 99, 99.9)]
            cells = [show(value) for value in (run[ANSWERED], run[FAILED], *times)]
        lines.append([results.versions[run["server"]], f"{run['row']:,}", *cells])
    head = ["server", "offered writes/s", ANSWERED, FAILED, "p50, ms", "p99, ms", "p99.9, ms"]
    return f"Each line is one run of {results.plan['latency_seconds']} s.\n\n{table(head, lines)}"


def format_mix(results: Results) -> str:
    servers = (*PAIR, EARLIER)
    lines = [[figure, *(results.cell(server, "mix", figure) for server in servers)] for figure in MIX_FIGURES]
    title = f"{results.plan['trials']} runs of at least {results.plan['mix_seconds']} s"
    return table([title, *(results.versions[server] for server in servers)], lines)


def format_calls(results: Results) -> str:
    servers = (*PAIR, "zookeeper", "redis")
    lines = [
        [label, UNITS[figure], *(results.cell(server, row, figure) for server in servers)]
        for row, (title, main_figure) in CALLS.items()
        for label, figure in ((title, main_figure), ("", "cpu"))
    ]
    title = f"{results.plan['rounds']} rounds of {results.plan['call_seconds']} s"
    return table([title, "figure", *(results.versions[server] for server in servers)], lines)


def format_failover(results: Results) -> str:
    servers = (*PAIR, "zookeeper")
    faults = {"SIGKILL": "The leader is killed.", "SIGSTOP": "The leader freezes."}
    lines = [[title, *(results.cell(server, row, "seconds") for server in servers)] for row, title in faults.items()]
    return table([f"seconds, {results.plan['trials']} trials", *(results.versions[name] for name in servers)], lines)


def format_rendezvous(results: Results) -> str:
    steps = {"connect": "all connect", "first": "first round", "restart": "restart"}
    lines = [[title, results.cell(OURS, "rounds", figure)] for figure, title in steps.items()]
    return table([f"{results.plan['agents']:,} nodes, {results.plan['trials']} trials", "seconds"], lines)


def format_lines(results: Results) -> str:
    return f"Rallypoint's server has {round(results.setup['lines'], -3):,} lines of C++.\n"


def plot_calls(results: Results) -> str:
    rows = []
    for row, (title, figure) in CALLS.items():
        rounds = {server: [run for run in results.runs(server, row) if figure in run] for server in PAIR}
        rows.append({"title": title, "figures": [figure, "cpu"], "rounds": rounds, "notes": []})
    return plot(rows, "etcd", results.versions["etcd"])


PAGES = {
    "README.md": {"figures": format_short_summary},
    "tests/bench/README.md": {
        "figures": format_summary,
        "setup": format_setup,
        "latency": format_latency,
        "mix": format_mix,
        "calls": format_calls,
        "failover": format_failover,
        "rendezvous": format_rendezvous,
        "lines": format_lines,
        **GOAL_PAGES["tests/bench/README.md"],
    },
    "tests/bench/OVERLOAD.md": GOAL_PAGES["tests/bench/OVERLOAD.md"],
}
PLOTS = {"tests/bench/latency.svg": plot_latency, "tests/bench/etcd.svg": plot_calls}


def mark(name: str, content: str) -> str:
    return f"<!-- begin: {name} -->{content}<!-- end: {name} -->"


def check_markers(root: Path) -> None:
    for page, sections in PAGES.items():
        for name in sections:
            if len(re.findall(mark(name, ".*?"), (root / page).read_text(), re.DOTALL)) != 1:
                raise SystemExit(f"{root / page} must have {mark(name, ' and ')} once")


def create_empty_pages(root: Path) -> None:
    """Leaves existing pages as they are."""
    for page, sections in PAGES.items():
        if not (path := root / page).exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text("".join(mark(name, "\n") + "\n" for name in sections))


def write_pages(saved: dict, root: Path, only_goals: bool = False) -> None:
    check_markers(root)
    results = Results(saved)
    texts = {} if only_goals else {path: draw(results) for path, draw in PLOTS.items()}
    for page, sections in (GOAL_PAGES if only_goals else PAGES).items():
        texts[page] = (root / page).read_text()
        for name, format_section in sections.items():
            before, after = re.split(mark(name, ".*?"), texts[page], flags=re.DOTALL)
            texts[page] = before + mark(name, f"\n\n{format_section(results)}\n") + after
    for path, text in texts.items():
        (root / path).write_text(text)
