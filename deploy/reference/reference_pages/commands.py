"""commands.md, from the help that the binary prints from its table of commands (client/cli/help.cc)."""

import re
import textwrap

from . import markdown
from .sources import SourceError, find, run

SHARED_OPTIONS = "Options of all commands"
INTRODUCTION = f"""\
With a command, `rallypoint` is a client. Without one, it starts a member, which has [its own options](options.md).
`rallypoint COMMAND --help` prints the same texts as this page. Each command that calls a cluster also takes the
{markdown.link(SHARED_OPTIONS, "options of all commands")}, such as `--endpoints`.
[The guide to the command line](../clients/command-line.md) has examples, and [another page](cli-output.md) has the output formats and exit codes."""


def entries_of(text: str) -> dict[str, str]:
    """Parses a list of terms and their wrapped descriptions. A long term has a line of its own."""
    entries = {}
    for entry in re.split(r"\n(?=  \S)", text.strip("\n")):
        term, description = find(r"\A  (\S+(?: \S+)*)\s\s+(.+)", entry, entry).groups()
        entries[term] = " ".join(description.split())
    return entries


def lists_of(text: str) -> dict[str, str]:
    """The indented lines below each heading, such as "Options:"."""
    return dict(re.findall(r"^(\w[\w ]*):\n((?:  .*\n)+)", text, re.MULTILINE))


def options_table(text: str) -> str:
    rows = []
    for term, description in entries_of(text).items():
        if term != "-h, --help":
            meaning, default = find(r"\A(.*?)(?: \[([^\]]*)\])?\Z", description, term).groups("")
            rows.append([f"`{term}`", markdown.prose(default), markdown.prose(meaning)])
    return markdown.table(["option", "default", "meaning"], rows)


def command_blocks(name: str, summary: str, text: str) -> list[str]:
    blocks = [f"### {name}", markdown.prose(summary)]
    if text.startswith("usage:"):  # The commands that work on files print their help themselves.
        return [*blocks, markdown.code_block("text", text)]
    usage, details, rest = find(r"^Usage: (.*?)\n\n(.*?)^(Examples:\n.*)", text, f"the help of {name}").groups()
    blocks.append(markdown.code_block("text", " ".join(usage.split())))
    if re.search(r"^ ", details, re.MULTILINE):  # Its indentation has a meaning.
        blocks.append(markdown.code_block("text", details))
    else:
        blocks += map(markdown.prose, details.split("\n\n"))
    lists = lists_of(rest)
    examples = textwrap.dedent(lists.pop("Examples"))
    blocks += (options_table(lines) for heading, lines in lists.items() if heading != SHARED_OPTIONS)
    return [*blocks, "Examples:" if examples.count("\n") > 1 else "Example:", markdown.code_block("sh", examples)]


def make_page(binary: str) -> str:
    groups = {heading: entries_of(lines) for heading, lines in lists_of(run(binary, "help")).items()}
    if not groups:
        raise SourceError("`rallypoint help` lists no commands")
    index = [[f"**{heading}**", ", ".join(map(markdown.link, commands))] for heading, commands in groups.items()]
    shared = lists_of(run(binary, "options"))[SHARED_OPTIONS]
    blocks = [INTRODUCTION, markdown.table(["subject", "commands"], index), f"## {SHARED_OPTIONS}"]
    blocks.append(options_table(shared))
    for heading, commands in groups.items():
        blocks.append(f"## Commands: {heading}")  # "Locks" alone would take the anchor of the command `locks`.
        for name, summary in commands.items():
            blocks += command_blocks(name, summary, run(binary, *name.split(), "--help"))
    return markdown.page("Commands", "the help of the binary", blocks)
