"""checks.md, from the comments in the doctor's table of checks and the constants that they name in braces."""

import math
import re

from . import markdown
from .sources import REPOSITORY, SourceError, find, read

TABLE = "server/doctor/findings.cc"
INTRODUCTION = """\
[`rallypoint doctor`](../operations/doctor.md) runs these checks in this order. The names do not change, so scripts and `--ignore` can use them.
An error means that something does not work. A warning means that the cluster works, but is at risk. A note may be intended."""
# The end of a constant's name, or a function of Duration, gives its unit.
SECONDS_PER_UNIT = {"Seconds": 1, "Us": 1e-6, "Duration::seconds": 1, "Duration::millis": 1e-3}


def number_of(expression: str) -> float:
    """Evaluates a product of literals, or a shift."""
    base, _, shift = re.sub(r"'|\w+\{|\}", "", expression).partition("<<")
    return math.prod(map(float, base.split("*"))) * (1 << int(shift or 0))


def quantity_text(number: float, units: dict[str, float]) -> str:
    """Uses the first unit that gives a whole number."""
    for unit, size in units.items():
        if math.isclose(number / size, round(number / size)):
            return f"{round(number / size):,} {unit}"
    raise SourceError(f"{number} is no whole number of {', '.join(units)}")


def constant_text(name: str, sources: str) -> str:
    value = find(rf"constexpr [^;=]* {name}(?:\[\])? = (.*?);", sources, f"the constant {name} of the doctor")[1]
    if words := re.findall(r'"(.*?)"', value):
        return ", ".join(f"`{word}`" for word in words[:-1]) + f" or `{words[-1]}`"
    for unit, seconds in SECONDS_PER_UNIT.items():
        if name.endswith(unit) or value.startswith(unit):
            number = number_of(value.removeprefix(unit).strip("()")) * seconds
            return quantity_text(number, {"days": 86400, "min": 60, "s": 1, "ms": 1e-3})
    number = number_of(value)
    if name.endswith("Bytes"):
        return quantity_text(number, {"GB": 1e9, "MiB": 2**20, "bytes": 1})
    return f"{number:.0%}" if number < 1 else f"{number:,.0f}"


def make_page(_binary: str) -> str:
    sources = "".join(path.read_text("utf-8") for path in sorted((REPOSITORY / "server/doctor").glob("*.[ch]*")))
    index, blocks = [], []
    for comment, name in re.findall(r'^( *// Checks: .*\n(?: *//.*\n)*).*?"(\w+)"', read(TABLE), re.MULTILINE):
        comment = re.sub(r"\{(\w+)\}", lambda match: constant_text(match[1], sources), comment.replace("//", ""))
        _, _, purpose, *results = re.split(r"\b(Checks|Error|Warning|Note): ", comment)
        rows = [
            [result.lower(), markdown.prose(text)] for result, text in zip(results[::2], results[1::2], strict=True)
        ]
        index.append([markdown.link(name, f"`{name}`"), markdown.prose(purpose)])
        blocks += [f"## {name}", markdown.prose(purpose), markdown.table(["result", "condition"], rows)]
    overview = markdown.table(["check", "what it expects"], index)
    return markdown.page("The checks of the doctor", TABLE, [INTRODUCTION, overview, *blocks])
