"""Remembers the checks that have passed, so that `tests/run ci` need not repeat them on the same sources.

The records lie outside the checkout, because CI takes a fresh clone each time.
"""

import hashlib
import os
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from needs import TOP

FOLDER = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")) / "rallypoint/passed"


def find_record(definition: str, sources: Sequence[str]) -> Path | None:
    """Returns the file that stands for a pass on the present sources, if they are what the check tests."""
    if os.environ.get("RALLYPOINT_BINARY") or not (TOP / ".git").exists():
        return None
    # A source that names no file is an error, so that a move cannot silently take files away from a check.
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--error-unmatch", "--", *sources]
    paths = {TOP / os.fsdecode(name) for name in subprocess.check_output(command, cwd=TOP).split(b"\0")}
    # These variables choose another PyTorch or kind of test, or let a skipped test pass.
    variables = sorted(item for item in os.environ.items() if re.fullmatch("CI|(RALLY|PYTEST_|GTEST_).*", item[0]))
    digest = hashlib.sha256(repr((definition, variables)).encode())
    for path in sorted(filter(Path.is_file, paths)):
        content = hashlib.sha256(path.read_bytes()).hexdigest()
        digest.update(repr((path.relative_to(TOP).parts, os.access(path, os.X_OK), content)).encode())
    return FOLDER / digest.hexdigest()


def save_record(record: Path) -> None:
    FOLDER.mkdir(parents=True, exist_ok=True)
    record.touch()
