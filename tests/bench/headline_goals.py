"""The tables of headline.py that compare with the last release and with dragonboat, and that of the goals."""

import dataclasses
import math

from headline_results import DRAGONBOAT, EARLIER, RECOVERY, Results, show
from peers_report import OURS, table

CREATION, CLOSING = (f"longest wait of a put during {phase}, ms" for phase in ("creation", "closing"))
IN_TIME, QUIET_P99 = "answered in time, % of the capacity", "p99 of quiet clients, ms"
LONE_PUT, PACED_PUT = "put from 1, median ms", "put at 2000 a second, median ms"
PUTS_OF_64, PUTS_OF_256 = "put from 64, calls/s", "put from 256, calls/s"


@dataclasses.dataclass(frozen=True)
class Goal:
    """With a peer, the figure is a ratio of medians."""

    title: str
    row: str
    figure: str
    bound: float
    is_upper_bound: bool = False
    peer: str = ""
    is_inverted: bool = False  # The peer's figure is divided by ours.

    def value(self, results: Results, server: str) -> float:
        if not self.peer:
            # One election in three runs must not vanish in a median.
            if self.figure == "elections":
                return sum(results.values(server, self.row, self.figure) or [math.nan])
            return results.median(server, self.row, self.figure)
        over, under = (self.peer, server) if self.is_inverted else (server, self.peer)
        return results.ratio(over, under, self.row, self.figure)

    def verdict(self, results: Results) -> str:
        value = self.value(results, OURS)
        runs = results.runs(OURS, self.row) + results.runs(self.peer, self.row)
        if math.isnan(value) or any("error" in run for run in runs):
            return "unknown"
        return "met" if (value <= self.bound if self.is_upper_bound else value >= self.bound) else "missed"


GOALS = (
    Goal("Watchers are created: longest wait of a put, ms", "watchers", CREATION, 100, is_upper_bound=True),
    Goal("They are closed: the same", "watchers", CLOSING, 100, is_upper_bound=True),
    Goal("Elections meanwhile, in all runs", "watchers", "elections", 0, is_upper_bound=True),
    Goal("Three times the capacity: answered in time, %", "overload", IN_TIME, 70),
    Goal("The same: p99 of quiet clients, ms", "overload", QUIET_P99, 250, is_upper_bound=True),
    Goal("The same: recovery, s", "overload", RECOVERY, 1, is_upper_bound=True),
    Goal("Disk for the mix, over the last release's", "mix", "mean disk, MB", 0.6, is_upper_bound=True, peer=EARLIER),
    Goal("Rate of the mix, over etcd's", "mix", "writes/s", 3.6, peer="etcd"),
    Goal("etcd's CPU time for the mix, over ours", "mix", "µs of CPU per write", 4.5, peer="etcd", is_inverted=True),
    Goal("Small puts of 256 callers, over dragonboat's", "small", PUTS_OF_256, 1, peer=DRAGONBOAT),
    Goal("Syncs of 2 ms: etcd's median at 2,000 puts/s, over ours", "distant", PACED_PUT, 1.6, False, "etcd", True),
    Goal("The same: rate of 64 callers, over etcd's", "distant", PUTS_OF_64, 2.5, peer="etcd"),
)


def format_goals(results: Results) -> str:
    lines = [
        [
            goal.title,
            *(show(goal.value(results, server)) for server in (OURS, EARLIER)),
            f"at {'most' if goal.is_upper_bound else 'least'} {goal.bound}",
            goal.verdict(results),
        ]
        for goal in GOALS
    ]
    setup, plan = results.setup, results.plan
    return (
        f"These are medians of {plan['trials']} runs on {setup['cores']} cores ({setup['cpu']}), "
        f"with {plan['watchers']:,} watchers and {plan['overload_seconds']} s of overload.\n\n"
    ) + table(["figure", f"commit {setup['commit'][:8]}", results.versions[EARLIER], "goal", ""], lines)


def compare(results: Results, row: str, seconds: str, figures: dict[str, str]) -> str:
    """`figures` has their titles. The servers that take part in the row are the columns."""
    servers = [server for server in results.versions if results.runs(server, row)]
    lines = [[title, *(results.cell(server, row, figure) for server in servers)] for figure, title in figures.items()]
    title = f"{results.plan['trials']} runs" + (f" of {results.plan[seconds]} s" if seconds else "")
    return table([title, *(results.versions[server] for server in servers)], lines)


def untitled(*figures: str) -> dict[str, str]:
    return {figure: figure for figure in figures}


def format_watchers(results: Results) -> str:
    figures = untitled(CREATION, CLOSING, "elections", "seconds of creation", "seconds of closing")
    return compare(results, "watchers", "", figures)


def format_overload(results: Results) -> str:
    figures = untitled(
        "capacity, writes/s",
        IN_TIME,
        "failed compares, % of the capacity",
        "applied writes that were answered too late, %",
        QUIET_P99,
        "failures of quiet clients",
        "longest renewal, ms",
        "lost leases",
        "cancelled watchers",
        "elections",
        RECOVERY,
        "p99 of the load program's lateness, ms",
    )
    return compare(results, "overload", "overload_seconds", figures)


def format_small(results: Results) -> str:
    figures = {LONE_PUT: "put, one caller: median ms", "put from 1, µs of CPU": "µs of CPU per call"}
    for call, callers in (("put", 64), ("put", 256), ("get", 64)):
        figures[f"{call} from {callers}, calls/s"] = f"{call}, {callers} callers: per second"
        figures[f"{call} from {callers}, µs of CPU"] = "µs of CPU per call"
    return compare(results, "small", "small_seconds", figures)


def format_distant(results: Results) -> str:
    figures = {
        LONE_PUT: "one caller: median ms",
        PACED_PUT: "2,000 puts/s: median ms",
        PUTS_OF_64: "64 callers: puts/s",
    }
    figures |= untitled("median of the simulated round trips, ms", "median of the simulated syncs, ms")
    return compare(results, "distant", "small_seconds", figures)


GOAL_PAGES = {
    "tests/bench/README.md": {
        "goals": format_goals,
        "watchers": format_watchers,
        "small": format_small,
        "distant": format_distant,
    },
    "tests/bench/OVERLOAD.md": {"overload": format_overload},
}
