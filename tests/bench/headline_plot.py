"""Draws latency and answered writes against the offered load. The plot's own background suits light and dark pages."""

import dataclasses
import html
import math

from headline_results import ANSWERED, FAILED, PAIR, Results, percentile_ms

COLORS = dict(zip(PAIR, ("#0969da", "#c75c00"), strict=True))
GRAY, GRID, RED = "#59636e", "#e4e8ec", "#cf222e"
DASHED, DOTTED = 'stroke-dasharray="5 4"', 'stroke-dasharray="1 4"'
TOP, BOTTOM = 90, 330
FAILED_HEIGHT = 24  # Of the band above the timeout.
TIMEOUT_MS = 5000

Point = tuple[float, float]


@dataclasses.dataclass(frozen=True)
class Axis:
    low: float
    high: float
    start: int
    end: int

    def place(self, value: float) -> float:
        return round(self.start + (self.end - self.start) * (value - self.low) / (self.high - self.low), 1)

    def ticks(self) -> range:
        steps = (digit * 10**power for power in range(9) for digit in (1, 2, 5))
        return range(0, int(self.high) + 1, next(step for step in steps if self.high / step < 7))


def text(x: float, y: float, content: str, anchor: str = "start", color: str = GRAY, style: str = "") -> str:
    return f'<text x="{x:g}" y="{y:g}" text-anchor="{anchor}" fill="{color}" {style}>{html.escape(content)}</text>'


def title(x: float, y: float, content: str, size: int = 13) -> str:
    return text(x, y, content, color="#1f2328", style=f'font-weight="bold" font-size="{size}"')


def line(points: list[Point], color: str, width: float = 1, style: str = "") -> str:
    listed = " ".join(f"{x},{y}" for x, y in points)
    return f'<polyline points="{listed}" fill="none" stroke="{color}" stroke-width="{width}" {style}/>'


def marker(point: Point, color: str, has_failures: bool) -> str:
    fill = "#fff" if has_failures else color
    return f'<circle cx="{point[0]}" cy="{point[1]}" r="3.5" fill="{fill}" stroke="{color}" stroke-width="1.5"/>'


def draw_curve(points: list[Point], runs: list[dict], color: str) -> list[str]:
    markers = [marker(point, color, run[FAILED] > 0) for point, run in zip(points, runs, strict=True)]
    return [line(points, color, 2.5), *markers]


def draw_grid(heading: str, x: Axis, levels: dict[float, str]) -> list[str]:
    parts = [title(x.start, TOP - 10, heading)]
    parts.append(text((x.start + x.end) / 2, BOTTOM + 38, "offered writes a second", "middle"))
    for tick in x.ticks():
        at = x.place(tick)
        parts += [line([(at, TOP), (at, BOTTOM)], GRID), text(at, BOTTOM + 19, f"{tick:,}", "middle")]
    for y, label in levels.items():
        parts += [line([(x.start, y), (x.end, y)], GRID), text(x.start - 7, y + 4, label, "end")]
    return parts


def draw_latencies(curves: dict[str, list[dict]], x: Axis) -> list[str]:
    lowest = math.floor(math.log10(min([1, *(run["p50, ms"] for runs in curves.values() for run in runs)])))
    y = Axis(lowest, math.log10(TIMEOUT_MS), BOTTOM, TOP + FAILED_HEIGHT)
    failed_y = TOP + FAILED_HEIGHT / 2

    def point(run: dict, percent: int) -> Point:
        taken = percentile_ms(run, percent)
        return x.place(run["row"]), failed_y if math.isinf(taken) else y.place(math.log10(taken))

    parts = draw_grid("Latency, ms", x, {y.place(power): f"{10**power:,g}" for power in range(lowest, 4)})
    parts.append(f'<rect x="{x.start}" y="{TOP}" width="{x.end - x.start}" height="{FAILED_HEIGHT}" fill="#ffebe9"/>')
    parts.append(text(x.start - 7, failed_y + 4, "failed", "end", RED))
    for server, runs in curves.items():
        parts.append(line([point(run, 50) for run in runs], COLORS[server], 1.5, DASHED))
        parts += draw_curve([point(run, 99) for run in runs], runs, COLORS[server])
    for at, label, width, style in ((x.end - 160, "p99", 2.5, ""), (x.end - 85, "median", 1.5, DASHED)):
        parts += [line([(at, TOP - 14), (at + 24, TOP - 14)], GRAY, width, style), text(at + 30, TOP - 10, label)]
    return parts


def draw_answers(curves: dict[str, list[dict]], x: Axis) -> list[str]:
    y = Axis(0, 1.15 * max([1, *(run[ANSWERED] for runs in curves.values() for run in runs)]), BOTTOM, TOP)
    parts = draw_grid("Writes a second that succeed within 5 s", x, {y.place(tick): f"{tick:,}" for tick in y.ticks()})
    parts.append(line([(x.place(rate), y.place(rate)) for rate in (0, min(x.high, y.high))], GRAY, 1, DOTTED))
    for server, runs in curves.items():
        parts += draw_curve([(x.place(run["row"]), y.place(run[ANSWERED])) for run in runs], runs, COLORS[server])
    return parts


def plot_latency(results: Results) -> str:
    curves = {server: results.curve(server) for server in PAIR}
    rate_max = 1.03 * max(run["row"] for run in results.parts["latency"]["runs"])
    parts = [
        '<svg xmlns="http://www.w3.org/2000/svg" width="840" height="384" viewBox="0 0 840 384"',
        ' font-family="Helvetica,Arial,sans-serif" font-size="13">',
        '<rect x=".5" y=".5" width="839" height="383" rx="8" fill="#fff" stroke="#d0d7de"/>',
        title(16, 27, f"A model of Kubernetes' load on three members that share {results.setup['cores']} cores", 16),
    ]
    for at, server in zip((21, 171), PAIR, strict=True):
        color = COLORS[server]
        parts += [marker((at, 47), color, False), text(at + 10, 51, results.versions[server], color=color)]
    parts += [marker((281, 47), GRAY, True), text(291, 51, "some writes were refused or took over 5 s")]
    parts += draw_latencies(curves, Axis(0, rate_max, 60, 410))
    parts += draw_answers(curves, Axis(0, rate_max, 484, 816))
    return "\n".join([*parts, "</svg>\n"])
