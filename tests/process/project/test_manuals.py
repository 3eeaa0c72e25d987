"""The manuals stay true: their links lead somewhere, and the product has the messages that TROUBLESHOOTING.md quotes."""

import ast
import collections
import os
import pathlib
import re
import urllib.parse
from collections.abc import Iterator

from cluster import REPOSITORY

PRODUCT_FOLDERS = ("client", "raft", "rendezvous", "server", "storage")
GENERATED_FOLDERS = {"build", "dist", "node_modules", "__pycache__"}
CPP_STRING = r'"(?:\\.|[^"\\\n])*"'
# Comments and characters are matched too, so that a quote within them starts no string.
CPP_TOKEN = re.compile(rf"//[^\n]*|'(?:\\.|[^'\\\n])'|((?:{CPP_STRING}\s*)+)")
FENCED_CODE = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
LINK = re.compile(r'\]\(([^)\s]+)\)|\b(?:src|srcset|href)="([^"]+)"')


def find_files(root: pathlib.Path, *suffixes: str) -> Iterator[pathlib.Path]:
    for folder, children, names in os.walk(root):
        children[:] = [name for name in children if name not in GENERATED_FOLDERS and not name.startswith(".")]
        yield from (pathlib.Path(folder, name) for name in names if name.endswith(suffixes))


def read_strings(source: pathlib.Path) -> list[str]:
    """Returns the string literals of a source, with adjacent ones joined as the compiler joins them."""
    text = source.read_text()
    if source.suffix == ".py":
        values = (node.value for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Constant))
        return [value for value in values if isinstance(value, str)]
    runs = (re.findall(CPP_STRING, run) for run in CPP_TOKEN.findall(text))
    return ["".join(literal[1:-1] for literal in run).replace('\\"', '"') for run in runs]


def read_anchors(page: pathlib.Path) -> set[str]:
    """Returns the anchors that GitHub gives to the headings of a page, and the explicit ones."""
    text = FENCED_CODE.sub("", page.read_text())
    anchors = set(re.findall(r'<a (?:id|name)="([^"]+)"', text))
    seen: collections.Counter[str] = collections.Counter()
    for heading in re.findall(r"^#+ (.*)", text, re.MULTILINE):
        words = re.sub(r"\]\([^)]*\)", "", heading).strip().lower()
        anchor = re.sub(r"[^\w -]", "", words).replace(" ", "-")
        anchors.add(f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor)
        seen[anchor] += 1
    return anchors


def find_broken_links(root: pathlib.Path) -> list[str]:
    anchors = {page.resolve(): read_anchors(page) for page in find_files(root, ".md")}
    broken = []
    for page in sorted(anchors):
        prose = re.sub(r"`[^`\n]*`", "", FENCED_CODE.sub("", page.read_text()))
        for link in map("".join, LINK.findall(prose)):
            url = urllib.parse.urlsplit(link)
            if url.scheme:
                continue
            target = (page.parent / urllib.parse.unquote(url.path)).resolve() if url.path else page
            if not target.exists() or (url.fragment and target in anchors and url.fragment not in anchors[target]):
                broken.append(f"{page.relative_to(root.resolve())}: {link}")
    return broken


def test_the_product_has_each_message_that_troubleshooting_quotes() -> None:
    """A message is code in the first column of a table of messages. `…` separates the parts around a value."""
    page = (REPOSITORY / "deploy/TROUBLESHOOTING.md").read_text()
    tables = re.findall(r"^\| message \|.*\n\|[-|]+\n((?:\|.*\n)+)", page, re.MULTILINE)
    cells = [re.findall(r"`([^`]+)`", row.split("|")[1]) for table in tables for row in table.splitlines()]
    assert cells and all(cells)
    sources = (path for folder in PRODUCT_FOLDERS for path in find_files(REPOSITORY / folder, ".cc", ".h", ".py"))
    strings = ["\n".join(read_strings(source)) for source in sources]

    def exists(message: str) -> bool:
        parts = [part.strip() for part in message.split("…")]
        return any(all(part in of_one_source for part in parts) for of_one_source in strings)

    assert [message for cell in cells for message in cell if not exists(message)] == []


def test_all_relative_links_of_the_manuals_resolve() -> None:
    broken = find_broken_links(REPOSITORY)
    assert not broken, "\n".join(broken)


def test_a_missing_file_or_heading_is_a_broken_link(tmp_path: pathlib.Path) -> None:
    (tmp_path / "a.md").write_text("# The `job` list\n```sh\n# comment\n```\n")
    (tmp_path / "b.md").write_text("[1](a.md#the-job-list) [2](a.md#comment) [3](c.md) [4](#top) `[5](d.md)`\n")
    assert find_broken_links(tmp_path) == ["b.md: a.md#comment", "b.md: c.md", "b.md: #top"]
