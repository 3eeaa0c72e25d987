"""No example of client/python/examples is missing from the manual or from the tests."""

import re

from cluster import REPOSITORY
from programs import MANUAL

PACKAGE = REPOSITORY / "client" / "python"
NAMES = {path.name for path in (PACKAGE / "examples").glob("*.py")}


def test_the_manual_links_each_example() -> None:
    assert NAMES and set(re.findall(r"/client/python/examples/(\w+\.py)\)", MANUAL.read_text())) == NAMES


def test_a_test_names_each_example() -> None:
    """The tests lie with their subjects. The tutorial's test starts the scripts that its page names."""
    files = [*(REPOSITORY / "tests").rglob("*.py"), *(REPOSITORY / "docs").glob("tutorial.md")]
    text = "".join(path.read_text() for path in files)
    assert not [name for name in NAMES if name not in text]
