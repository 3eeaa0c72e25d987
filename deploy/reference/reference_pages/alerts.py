"""alerts.md, from the rules for Prometheus. They use little of YAML, so the generator needs no parser for it."""

import re

from . import markdown
from .sources import find, read

RULES = "deploy/helm/rallypoint/files/alerts.yaml"
INTRODUCTION = f"""\
These are the rules of [alerts.yaml](../../{RULES}). [Monitoring](../operations/monitoring.md#set-it-up) says how to load them, and
[Metrics](metrics.md) describes the series. An alert fires when its condition has held for its duration.
Each series in a condition also has the selector `job="rallypoint"`, which this page leaves out."""


def value_of(key: str, rule: str, name: str) -> str:
    """The value may be quoted, or folded over several lines."""
    value = find(rf"^( +){key}: ([^\n]*(?:\n\1 [^\n]*)*)", rule, f"the rule {name}")[2]
    return " ".join(value.removeprefix(">-").split()).removeprefix('"').removesuffix('"')


def message_text(template: str) -> str:
    """Shows the placeholders of a template in capitals, as a usage line does."""
    return markdown.prose(re.sub(r"\{\{ \$(?:labels\.)?(\w+).*?\}\}", lambda match: match[1].upper(), template))


def make_page(_binary: str) -> str:
    index, blocks = [], []
    for group in read(RULES).split("\n  - name: ")[1:]:
        heading, *rules = group.split("- alert: ")
        blocks.append(f"## Group {heading.split()[0]}")
        for rule in rules:
            name = rule.split()[0]
            severity = find(r"severity: (\w+)", rule, f"the rule {name}")[1]
            duration = value_of("for", rule, name) if " for: " in rule else ""
            summary = message_text(value_of("summary", rule, name))
            condition = re.sub(r'\{job="rallypoint"\}|job="rallypoint", ', "", value_of("expr", rule, name))
            index.append([markdown.link(name), severity, duration or "none", summary])
            blocks += [
                f"### {name}",
                summary,
                f"Its severity is `{severity}`. It fires {f'after {duration}' if duration else 'at once'} if:",
                markdown.code_block("promql", condition),
                "**What to do:** " + message_text(value_of("description", rule, name)),
            ]
    overview = markdown.table(["alert", "severity", "duration", "message"], index)
    return markdown.page("Alerts", RULES, [INTRODUCTION, overview, *blocks])
