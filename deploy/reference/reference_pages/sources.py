"""Reads what the pages are made from: the files of the repository, and the help of the binary."""

import os
import re
import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]


class SourceError(Exception):
    """A source does not have the form that the generator knows."""


def read(path: str) -> str:
    return (REPOSITORY / path).read_text("utf-8")


def find(pattern: str, text: str, what: str) -> re.Match[str]:
    """In the pattern, ^ and $ match at each line, and a dot also matches a line break."""
    match = re.search(pattern, text, re.MULTILINE | re.DOTALL)
    if match is None:
        raise SourceError(f"{what} does not match {pattern}; correct it, or adapt deploy/reference/reference_pages")
    return match


def run(binary: str, *arguments: str) -> str:
    """Returns the output. The caller's variables must not change a page."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("RALLYPOINT_", "ETCD"))}
    return subprocess.check_output([binary, *arguments], env=environment, encoding="utf-8", stdin=subprocess.DEVNULL)
