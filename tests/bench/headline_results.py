"""Reads the saved results of headline.py. A figure that no run has is NaN, and is shown as such."""

import math
import statistics

from peers_report import OURS, number

PAIR = (OURS, "etcd")
EARLIER, DRAGONBOAT = "earlier", "dragonboat"  # The first is the last release.
RECOVERY = "seconds of recovery"
ANSWERED, FAILED = "answered writes/s", "failed writes, %"
# The rows of peers.py, each with its title and its figure.
CALLS = {
    "put-1": ("put, one caller", "p50"),
    "put-64": ("put, 64 callers", "rate"),
    "get-64": ("get, 64 callers", "rate"),
    "put-packed": ("packed put", "rate"),
    "get-packed": ("packed get", "rate"),
}


def percentile_ms(run: dict, percent: float) -> float:
    """Is infinite if the percentile falls among the failed writes."""
    return math.inf if run[FAILED] > 100 - percent else run[f"p{percent}, ms"]


def is_overloaded(run: dict) -> bool:
    return FAILED not in run or math.isinf(percentile_ms(run, 99))


def show(value: float) -> str:
    return "(no result)" if math.isnan(value) else "failed" if math.isinf(value) else number(value)


class Results:
    def __init__(self, saved: dict) -> None:
        self.setup, self.parts = saved["setup"], saved["parts"]
        self.versions, self.plan = self.setup["versions"], self.setup["plan"]

    def runs(self, server: str, row: str) -> list[dict]:
        """No two parts have a row of the same name."""
        every = (run for part in self.parts.values() for run in part["runs"])
        return [run for run in every if (run["server"], run["row"]) == (server, row)]

    def curve(self, server: str) -> list[dict]:
        """Returns the runs of the open loop that have figures, by rising load."""
        return [run for run in self.parts["latency"]["runs"] if run["server"] == server and FAILED in run]

    def values(self, server: str, row: str, figure: str) -> list[float]:
        return [run[figure] for run in self.runs(server, row) if figure in run]

    def median(self, server: str, row: str, figure: str) -> float:
        return statistics.median(self.values(server, row, figure) or [math.nan])

    def cell(self, server: str, row: str, figure: str) -> str:
        """Has the median and the range. It is empty if the server does not take part in the row."""
        if not self.runs(server, row):
            return ""
        values = self.values(server, row, figure)
        spread = f" ({show(min(values))} to {show(max(values))})" if len(set(map(show, values))) > 1 else ""
        return show(self.median(server, row, figure)) + spread

    def ratio(self, over: str, under: str, row: str, figure: str) -> float:
        return self.median(over, row, figure) / (self.median(under, row, figure) or math.nan)

    def times(self, row: str, figure: str, over: str = OURS, under: str = "etcd") -> str:
        ratio = self.ratio(over, under, row, figure)
        return show(ratio) if math.isnan(ratio) else f"{ratio:.1f}"
