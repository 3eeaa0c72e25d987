#!/usr/bin/python3
"""Makes tables and plots of the results of peers.py. `peers_report.py FOLDER [ROW...]` makes them again, with only
the named rows in the plots."""

import collections
import html
import json
import math
import pathlib
import statistics
import sys

OURS = "rallypoint"
UNITS = {
    "rate": "per second",
    "cpu": "µs of CPU per call",
    "p50": "median µs",
    "written": "KB written per put and member",
    "list": "seconds",
    "time": "seconds",
    "memory": "MiB resident",
    "bytes": "bytes each",
    "wait": "longest wait, ms",
    "delete": "seconds of the deletion",
}
METHOD = """Figures are medians. A ratio says how many times better Rallypoint is; the worst and best rounds follow it.
Values have 256 random bytes unless a row says otherwise. The stock client is grpc++, and also serves the single caller.
The other rows use our C++ channel, also against etcd. "Packed" means 256 callers on 8 connections.
ZooKeeper and Redis get a minimal client that costs less than both. ZooKeeper's gets are not linearizable.
Redis is one server without replicas, and does not rewrite its log. A call of a list is one page.
Large puts include the background work that follows them, but not the later flush of what is still in a memtable.
"""
ESTIMATES = """The last two columns are **estimates** for a leader with a machine of its own: the smaller of the cores divided by the
CPU time per call, and the rate at which its busiest single thread is full. Pools of threads count as at most 8 threads.
They ignore the disk, the network and locks, and that batches grow with the load.
"""
POOLS = ("net", "read", "rocksdb")
POOL_THREADS_MAX = 8


def number(value: float) -> str:
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 100 else f"{value:.3g}"


def median(rounds: list[dict], figure: str) -> float:
    return statistics.median(result[figure] for result in rounds)


def ratio(ours: list[dict], theirs: list[dict], figure: str) -> float:
    """Returns how many times better ours is, or NaN if a figure is missing or not positive."""
    if not ours or not theirs or min(median(ours, figure), median(theirs, figure)) <= 0:
        return math.nan
    return (median(ours, figure) / median(theirs, figure)) ** (1 if figure == "rate" else -1)


def ratio_cell(ours: list[dict], theirs: list[dict], figure: str) -> str:
    if math.isnan(middle := ratio(ours, theirs, figure)):
        return ""
    pairs = [ratio([one], [other], figure) for one, other in zip(ours, theirs, strict=False)]
    return f"**{number(middle)}**" + (f" ({number(min(pairs))} to {number(max(pairs))})" if len(pairs) > 1 else "")


def table(head: list[str], lines: list[list[str]]) -> str:
    return "".join(f"| {' | '.join(line)} |\n" for line in [head, ["---"] * len(head), *lines])


def comparison_table(rows: list[dict], peer: str | None) -> str:
    lines = []
    for row in rows:
        ours, theirs = row["rounds"].get(OURS, []), row["rounds"].get(peer, [])
        for index, figure in enumerate(row["figures"]):
            values = [number(median(rounds, figure)) if rounds else "" for rounds in (ours, theirs)]
            lines.append(["" if index else row["title"], UNITS[figure], *values, ratio_cell(ours, theirs, figure)])
    return table(["work", "figure", "Rallypoint", peer or "", "ratio"], lines)


def thread_times(rounds: list[dict]) -> dict[str, float]:
    """Returns the mean µs per call of each pool and each other thread."""
    times: dict[str, float] = collections.defaultdict(float)
    for result in rounds:
        for thread, spent in result["threads"].items():
            times[next((pool for pool in POOLS if thread.startswith(pool)), thread)] += spent / len(rounds)
    return times


def estimate(times: dict[str, float], cores: int) -> float:
    busiest = max(spent / (POOL_THREADS_MAX if thread in POOLS else 1) for thread, spent in times.items())
    return 1e6 / max(busiest, sum(times.values()) / cores)


def threads_table(rows: list[dict]) -> str:
    lines = []
    for row in rows:
        rounds = row["rounds"]
        shared = "threads-1" if "threads-1" in rounds else OURS
        for mode in (shared, "threads-8"):
            if not (times := thread_times(rounds.get(mode, []))):
                continue
            total = sum(times.values())
            busy = sorted(((spent, thread.partition("/")[0]) for thread, spent in times.items()), reverse=True)
            line = [row["title"], "shared"] if mode == shared else ["", "8"]
            line += [number(total), ", ".join(f"{name} {number(spent)}" for spent, name in busy if spent > total / 200)]
            node = sum(spent for spent, name in busy if name == "node")
            line.append(f"{100 * node / total:.1f} %" if node else "has no name")
            if mode == shared:
                line += [""] * 3
            else:
                line.append(number(ratio(rounds.get(shared, []), rounds[mode], "cpu")))
                line += [number(estimate(times, cores)) for cores in (8, 16)]
            lines.append(line)
    head = ["work", "threads", "leader's µs per call", "by thread", "node thread", "cluster's CPU against shared"]
    return table([*head, "per second, 8 cores", "16 cores"], lines)


def plot(rows: list[dict], peer: str, version: str) -> str:
    """Draws ratios as bars from 1 on a logarithmic axis. Its own background suits light and dark pages."""
    colors = {"rate, time or size": "#0969da", "server CPU per call": "#e8912d"}
    bars = []
    for row in rows:
        figures = [row["figures"][0], *(["cpu"] if "cpu" in row["figures"] else [])]
        values = [ratio(row["rounds"].get(OURS, []), row["rounds"][peer], figure) for figure in figures]
        if not any(map(math.isnan, values)):
            bars.append((row["title"] + (" (sampled)" if "Sampled" in str(row["notes"]) else ""), values))
    every = [1, *(value for _, values in bars for value in values)]
    low, high = min(every), max(2, *every)
    left, right, top, step = 390, 780, 64, 32
    bottom = top + step * len(bars)

    def x(value: float) -> float:
        return round(left + (right - left) * math.log(value / low) / math.log(high / low), 1)

    def text(at: float, y: float, content: str, style: str = "") -> str:
        return f'<text x="{at:g}" y="{y}" {style}>{html.escape(content)}</text>'

    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="840" height="{bottom + 32}" viewBox="0 0 840 {bottom + 32}"',
        ' font-family="Helvetica,Arial,sans-serif" font-size="13" fill="#1f2328">',
        f'<rect x=".5" y=".5" width="839" height="{bottom + 31}" rx="8" fill="#fff" stroke="#d0d7de"/>',
        text(16, 27, f"How many times better Rallypoint is than {version}", 'font-size="16" font-weight="bold"'),
        text(16, 50, "The axis is logarithmic. Below 1, the peer is better.", 'fill="#59636e"'),
    ]
    for index, (label, color) in enumerate(colors.items()):
        at = left + 160 * index
        parts += [f'<rect x="{at}" y="40" width="11" height="11" fill="{color}"/>', text(at + 16, 50, label)]
    for tick in (digit * 10.0**power for power in range(-3, 6) for digit in ((1, 2, 5) if high / low < 1000 else (1,))):
        if low <= tick <= high:
            parts.append(f'<path d="M{x(tick)} {top}V{bottom}" stroke="{"#59636e" if tick == 1 else "#e4e8ec"}"/>')
            parts.append(text(x(tick), bottom + 18, number(tick), 'text-anchor="middle" fill="#59636e"'))
    for index, (title, values) in enumerate(bars):
        middle = top + step * index + step // 2
        parts.append(text(left - 12, middle + 4, title, 'text-anchor="end"'))
        for place, (value, color) in enumerate(zip(values, colors.values(), strict=False)):
            y = middle - 6 * len(values) + 12 * place
            parts.append(f'<path d="M{x(1)} {y}H{x(value)}v11H{x(1)}z" fill="{color}"/>')
            parts.append(text(x(max(value, 1)) + 4, y + 10, number(value), 'font-size="11"'))
    return "\n".join([*parts, "</svg>\n"])


def write_report(results: dict, folder: pathlib.Path, plotted: list[str] | None = None) -> None:
    (folder / "peers.json").write_text(json.dumps(results, indent=1))
    rows = [row | {"name": name} for name, row in results["rows"].items()]
    parts = [f"# {results['peers'][OURS]} and its peers\n", "".join(f"- {run}\n" for run in results["runs"]), METHOD]
    for peer, version in results["peers"].items():
        measured = [row for row in rows if peer in row["rounds"]]
        if peer == OURS or not measured:
            continue
        if peer == "threads-8":
            parts += ["## Threads\n", ESTIMATES, threads_table(measured)]
            continue
        label = version if version.lower().startswith(peer.partition("-")[0]) else f"{peer} ({version})"
        parts += [f"## Beside {label}\n", comparison_table(measured, peer), f"![The ratios]({peer}.svg)\n"]
        shown = [row for row in measured if not plotted or row["name"] in plotted]
        (folder / f"{peer}.svg").write_text(plot(shown, peer, label))
    if alone := [row for row in rows if row["rounds"].keys() - {"threads-8"} == {OURS}]:
        parts += ["## Without a peer\n", comparison_table(alone, None)]
    if notes := [f"- {row['title']}: {' '.join(row['notes'])}\n" for row in rows if row["notes"]]:
        parts += ["## Notes\n", "".join(notes)]
    (folder / "peers.md").write_text("\n".join(parts))


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    write_report(
        json.loads(pathlib.Path(sys.argv[1], "peers.json").read_text()), pathlib.Path(sys.argv[1]), sys.argv[2:]
    )
