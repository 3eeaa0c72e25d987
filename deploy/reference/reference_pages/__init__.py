"""Makes the reference pages. Each module makes one page, and raises an error if its source has an unknown form.

A page must be the same on each machine and in each run, so it has no address, time or version of a member.
"""

from collections.abc import Callable

from . import alerts, checks, commands, metrics, options, python_types, rdzv_conf, rpcs
from .sources import REPOSITORY

# The names in PAGES and FILES are relative to this folder.
FOLDER = REPOSITORY / "docs/reference"
# Each function takes the path of the binary.
PAGES: dict[str, Callable[[str], str]] = {
    "options.md": options.make_page,
    "commands.md": commands.make_page,
    "metrics.md": metrics.make_page,
    "alerts.md": alerts.make_page,
    "checks.md": checks.make_page,
    "rpcs.md": rpcs.make_page,
    "rdzv-conf.md": rdzv_conf.make_page,
}
FILES = {**PAGES, python_types.PATH: python_types.make_page}
