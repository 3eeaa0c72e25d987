"""Writes Markdown as GitHub shows it. A page is a list of blocks with an empty line between them."""

import re
from collections.abc import Iterable, Sequence

OPTION = re.compile(r"(?<![\w-])--[a-z][\w-]*(?:=[\w:/=-]+)?")


def page(title: str, source: str, blocks: Iterable[str]) -> str:
    notice = f"<!-- deploy/reference/generate writes this page from {source}. Do not edit it. -->"
    return "\n\n".join([notice, f"# {title}", *filter(None, blocks)]) + "\n"


def prose(text: str) -> str:
    """Makes one line of plain text. Code in backquotes stays, and options become code."""
    parts = re.split(r"(`[^`]+`)", " ".join(text.split()))
    for index in range(0, len(parts), 2):
        escaped = re.sub(r"[\\*<\[~$]|(?<![^\W_])_", r"\\\g<0>", parts[index])
        parts[index] = OPTION.sub(r"`\g<0>`", escaped)
    return "".join(parts)


def code_block(language: str, text: str) -> str:
    return f"```{language}\n{text.rstrip()}\n```"


def table(columns: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Leaves out the columns that are empty in all rows."""
    used = [index for index in range(len(columns)) if any(row[index] for row in rows)]
    lines = ["| " + " | ".join(row[index].replace("|", r"\|") for index in used) + " |" for row in (columns, *rows)]
    return "\n".join([lines[0], "|---" * len(used) + "|", *lines[1:]]) if rows else ""


def anchor(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def link(heading: str, text: str = "") -> str:
    return f"[{text or heading}](#{anchor(heading)})"


def contents(headings: Iterable[str]) -> str:
    return "\n".join(f"- {link(heading)}" for heading in headings)


def target(name: str) -> str:
    """An anchor for a row of a table."""
    return f'<a name="{name}"></a>'
