"""Makes the reference pages. Each module makes one page, and raises an error if its source has an unknown form.

A page must be the same on each machine and in each run, so it has no address, time or version of a member.
"""

from collections.abc import Callable

from . import alerts, checks, commands, metrics, options, python_types, rpcs

# Each function takes the path of the binary.
PAGES: dict[str, Callable[[str], str]] = {
    "OPTIONS.md": options.make_page,
    "COMMANDS.md": commands.make_page,
    "METRICS.md": metrics.make_page,
    "ALERTS.md": alerts.make_page,
    "CHECKS.md": checks.make_page,
    "RPCS.md": rpcs.make_page,
}
FILES = {**PAGES, python_types.PATH: python_types.make_page}
