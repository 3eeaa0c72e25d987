"""The manuals stay true: links lead somewhere, also those that programs print, and quoted messages exist."""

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
# A path from the top folder, or from the packages' copy of docs/. It is not part of a longer path.
NAMED_PAGE = re.compile(
    r"(?:(?<![\w./-])(?=(?:client|deploy|docs|raft|rendezvous|server|storage|tests)/)|(?=manual/))([\w./-]+\.md)(?:#([\w-]+))?"
)
# The first names pages of other projects, and the second has examples of wrong names.
FILES_WITH_OTHER_PAGES = ("tests/beside_c10d/public_table.py", "tests/process/project/test_manuals.py")
# Programs and alerts of earlier releases name these.
FORWARDING_PAGES = (
    "client/python/INSTALL.md",
    "deploy/DISASTERS.md",
    "deploy/QUOTAS.md",
    "deploy/TLS.md",
    "deploy/UPGRADES.md",
    "deploy/reference/CHECKS.md",
)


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


def find_wrong_names(root: pathlib.Path) -> list[str]:
    """Returns the pages that messages, alerts, scripts and comments name, if they are missing or only forward."""
    wrong = []
    for source in sorted(find_files(root, "")):
        name = str(source.relative_to(root))
        if source.suffix == ".md" or name in FILES_WITH_OTHER_PAGES or not source.is_file():
            continue
        content = source.read_bytes()
        for path, anchor in NAMED_PAGE.findall(content.decode(errors="replace") if b".md" in content else ""):
            page = root / re.sub("^manual/", "docs/", path)
            if path in FORWARDING_PAGES or not page.is_file() or (anchor and anchor not in read_anchors(page)):
                wrong.append(f"{name}: {path}#{anchor}".removesuffix("#"))
    return wrong


def test_the_product_has_each_message_that_the_manual_quotes() -> None:
    """A message is code in the first column of a table of messages. `…` separates the parts around a value."""
    page = (REPOSITORY / "docs/reference/messages.md").read_text()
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


def test_each_page_that_a_program_names_exists() -> None:
    wrong = find_wrong_names(REPOSITORY)
    assert not wrong, "\n".join(wrong)


def test_a_missing_or_forwarding_page_is_a_wrong_name(tmp_path: pathlib.Path) -> None:
    for page in ("docs/a.md", "deploy/TLS.md"):
        (tmp_path / page).parent.mkdir()
        (tmp_path / page).write_text("# Top\n")
    (tmp_path / "script").write_text("See docs/a.md#top, docs/a.md#end, /usr/manual/a.md, manual/b.md, deploy/TLS.md.")
    assert find_wrong_names(tmp_path) == ["script: docs/a.md#end", "script: manual/b.md", "script: deploy/TLS.md"]


def test_the_pages_that_earlier_releases_name_forward_to_the_manual() -> None:
    for page in FORWARDING_PAGES:
        assert re.search(r"\]\((\.\./)+docs/", (REPOSITORY / page).read_text()), page


def test_the_index_links_to_each_page() -> None:
    docs = REPOSITORY / "docs"
    linked = {docs / link for link, _ in LINK.findall((docs / "README.md").read_text())}
    assert set(find_files(docs, ".md")) - linked == {docs / "README.md"}


def test_a_missing_file_or_heading_is_a_broken_link(tmp_path: pathlib.Path) -> None:
    (tmp_path / "a.md").write_text("# The `job` list\n```sh\n# comment\n```\n")
    (tmp_path / "b.md").write_text("[1](a.md#the-job-list) [2](a.md#comment) [3](c.md) [4](#top) `[5](d.md)`\n")
    assert find_broken_links(tmp_path) == ["b.md: a.md#comment", "b.md: c.md", "b.md: #top"]
