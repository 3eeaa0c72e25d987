"""Reads the recipes of the manuals in deploy/."""

import re

from cluster import REPOSITORY

PAGES = ("OPERATIONS", "BACKUPS", "MIGRATION", "DISASTERS")
MANUAL = "".join((REPOSITORY / f"deploy/{name}.md").read_text() for name in PAGES)
RECIPES = dict(re.findall(r"^#+ ([^\n]+)\n(?:(?!^#).)*?```sh\n(.*?)```", MANUAL, re.DOTALL | re.MULTILINE))


def commands_of(title: str) -> list[tuple[str, str]]:
    """Returns each command with the letters of its machines."""
    lines = RECIPES[title].replace("\\\n", " ").splitlines()
    steps = [line.rsplit("# on ", 1) for line in lines]
    return [(text.strip(), "abcde" if on == "all" else "".join(re.findall(r"\b[a-e]\b", on))) for text, on in steps]
