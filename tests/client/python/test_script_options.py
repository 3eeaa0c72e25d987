"""torchrun starts our scripts with each of their options.

Its parser takes abbreviations. So with most versions of Python it refuses an option that is a prefix of several of its
own, even behind the name of the script.
"""

import re
import subprocess

import pytest
from cluster import REPOSITORY
from torch_job import PACKAGE, PYTHON, TRAIN

PRINT_OPTIONS = "from torch.distributed.run import get_args_parser as get; print(*get()._option_string_actions)"


def options_for_scripts() -> set[str]:
    """Those that our scripts declare, and those behind a script in the torchrun commands of the manuals."""
    found = set()
    for script in (TRAIN, *(PACKAGE / "examples").glob("*.py")):
        found.update(re.findall(r'add_argument\(\s*"(--[\w-]+)"', script.read_text()))
    manuals = (REPOSITORY / "docs").rglob("*.md")
    for path in (REPOSITORY / "README.md", REPOSITORY / "deploy" / "quickstart", *manuals):
        text = path.read_text().replace("\\\n", " ")
        for arguments in re.findall(r"(?:torchrun|torch\.distributed\.run) [^`\n]*?\.py\b([^`\n]*)", text):
            found.update(re.findall(r" (--[\w-]+)", arguments))
    return found


@pytest.mark.main
def test_no_option_of_a_script_abbreviates_one_of_torchrun() -> None:
    theirs = subprocess.check_output([PYTHON, "-c", PRINT_OPTIONS], text=True).split()
    ours = options_for_scripts()
    assert {"--steps", "--checkpoint"} <= ours and "--nnodes" in theirs
    assert not {(one, other) for one in ours for other in theirs if other.startswith(one) and other != one}
