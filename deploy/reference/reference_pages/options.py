"""options.md, from `--help-markdown`, which the binary prints from its table of options."""

import re

from . import markdown
from .sources import find, run

INTRODUCTION = """\
`rallypoint [OPTIONS]` starts a member. With [a command](commands.md), the program is a client.
[`--check-config`](../operations/doctor.md#check-a-configuration) checks options without a start."""
COLUMNS = "| option | default | meaning |\n|---|---|---|\n"


def option_row(line: str) -> list[str]:
    cells = find(r"^\| `(--([\w-]+).*?)` \| (.*?) \| (.*) \|$", line.replace(r"\|", "|"), line)
    usage, name, default, meaning = cells.groups()
    variable = "RALLYPOINT_" + name.upper().replace("-", "_")
    return [f"{markdown.target(name)}`{usage}`<br>`{variable}`", markdown.prose(default), markdown.prose(meaning)]


def command_line_table(binary: str) -> str:
    """The manual of the binary leaves out these flags."""
    text = find(r"^About:\n(.*?)\n\n", run(binary, "--help"), "the output of --help")[1]
    # A newer CLI11 wraps the meanings, and aligns the long names.
    lines = re.sub(r"(?<=-h,) +", "", re.sub(r"\s*\n {30,}", " ", text)).splitlines()
    flags = [line.strip().split(maxsplit=1) for line in lines]
    rows = [[f"`{flag.replace(',', ', ')}`", markdown.prose(meaning)] for flag, meaning in flags]
    return markdown.table(["flag", "meaning"], rows)


def make_page(binary: str) -> str:
    introduction, *parts = re.split(r"^## (.*)\n", run(binary, "--help-markdown"), flags=re.MULTILINE)
    sections = {"Command line only": command_line_table(binary)}
    for heading, text in zip(parts[::2], map(str.strip, parts[1::2]), strict=True):
        if text.startswith(COLUMNS):
            rows = [option_row(line) for line in text.removeprefix(COLUMNS).splitlines()]
            text = markdown.table(["option and variable", "default", "meaning"], rows)
        sections[heading] = text
    blocks = [
        INTRODUCTION,
        introduction.partition("\n")[2].strip(),
        markdown.contents(sections),
        *(f"## {heading}\n\n{text}" for heading, text in sections.items()),
    ]
    return markdown.page("Options of a member", "the help of the binary", blocks)
