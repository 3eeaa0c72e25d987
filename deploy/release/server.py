"""Compiles the static server, from libraries that have no pending update.

It omits profile-guided and link-time optimization, which would need two builds for a small gain.
"""

from __future__ import annotations

from pathlib import Path

from build_wheels import configure_server, server_root
from downloads import apt_options, run

from .libraries import Library, find_libraries, format_libraries, refuse_pending_updates


def build_program(folder: Path, libraries: list[Library]) -> Path:
    """Debian's files keep the dates of their packages, so Ninja alone would take an old binary for current."""
    stamp, wanted = folder / "linked-libraries.txt", format_libraries(libraries)
    if not stamp.exists() or stamp.read_text() != wanted:
        run("ninja", "-C", folder, "-t", "clean", "rallypoint")
        stamp.write_text(wanted)
    run("cmake", "--build", folder, "--target", "rallypoint")
    return folder / "rallypoint"


def build_server(architecture: str) -> tuple[Path, list[Library]]:
    # The C++ runtime is that of GCC 16, and not Debian's.
    libraries = [library for library in find_libraries(server_root(architecture)) if library.package != "libstdc++6"]
    refuse_pending_updates(libraries, apt_options(architecture, "deb"))
    return build_program(configure_server(architecture), libraries), libraries
