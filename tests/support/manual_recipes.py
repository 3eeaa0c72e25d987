"""Reads the recipes of docs/operations and docs/reference.

A recipe is an sh block whose commands each end with a comment such as `# on a and b`. Tests ask for it by the heading
of its section.
"""

import dataclasses
import re
from collections.abc import Iterator

from cluster import REPOSITORY

FOLDERS = ("docs/operations", "docs/reference")
# A block is matched as a whole, so that a comment in it is not taken for a heading.
HEADING_OR_BLOCK = re.compile(r"^#+ ([^\n]+)|^ *```(\w*)\n(.*?)^ *```", re.DOTALL | re.MULTILINE)
MACHINES = re.compile(r"# on (all|[a-e](?:(?:, | and )[a-e]\b)*)(?:,.*)?$", re.MULTILINE)


@dataclasses.dataclass(frozen=True)
class Recipe:
    page: str
    title: str
    text: str


def read_recipes() -> Iterator[Recipe]:
    for path in sorted(path for folder in FOLDERS for path in (REPOSITORY / folder).glob("*.md")):
        title = ""
        for heading, language, text in HEADING_OR_BLOCK.findall(path.read_text()):
            title = heading or title
            if language == "sh" and MACHINES.search(text):
                yield Recipe(str(path.relative_to(REPOSITORY)), title, text)


RECIPES = list(read_recipes())


def commands_of(title: str) -> list[tuple[str, str]]:
    """Returns each command with the letters of its machines."""
    found = [recipe for recipe in RECIPES if recipe.title == title]
    assert len(found) == 1, f"{title!r} must head exactly one recipe, but has those of {[one.page for one in found]}"
    commands = []
    for line in found[0].text.replace("\\\n", " ").splitlines():
        on = MACHINES.search(line)
        assert on, f"{found[0].page}: this command of {title!r} names no machine: {line}"
        names = "abcde" if on[1] == "all" else "".join(re.findall(r"\b[a-e]\b", on[1]))
        commands.append((line[: on.start()].strip(), names))
    return commands
