"""The Debian package. Its scripts and its configuration file are in the folder debian/."""

from __future__ import annotations

import hashlib
import re
import tempfile
from pathlib import Path

from downloads import DEBIAN_ARCHITECTURES, REPOSITORY, output_of

from .archives import File, with_folders
from .binary import Binary
from .tarball import read_documents

SOURCES = Path(__file__).resolve().parent / "debian"
CONFIGURATION = "etc/rallypoint/rallypoint.yaml"
UNIT_SETTINGS = f"""\
ExecStart=/usr/bin/rallypoint --config-file /{CONFIGURATION}
User=rallypoint
Group=rallypoint
"""


def make_unit() -> str:
    """Returns deploy/rallypoint.service with the package's paths and user, so that both have the same restrictions."""
    unit = (REPOSITORY / "deploy" / "rallypoint.service").read_text()
    unit, count = re.subn(r"(?ms)^# The Debian package replaces this paragraph\.\n.*?\n(?=\n)", UNIT_SETTINGS, unit)
    assert count == 1
    return f"# The options of the member are in /{CONFIGURATION}.\n{unit[unit.index('[Unit]') :]}"


def list_files(binary: Binary, library_list: str) -> dict[str, File]:
    return {
        CONFIGURATION: File((SOURCES / "rallypoint.yaml").read_bytes()),
        "usr/bin/rallypoint": File(binary.path.read_bytes(), 0o755),
        "usr/lib/systemd/system/rallypoint.service": File(make_unit().encode()),
        "usr/share/bash-completion/completions/rallypoint": File(binary.completion("bash")),
        "usr/share/zsh/vendor-completions/_rallypoint": File(binary.completion("zsh")),
        "usr/share/fish/vendor_completions.d/rallypoint.fish": File(binary.completion("fish")),
        "usr/share/doc/rallypoint/copyright": File((SOURCES / "copyright").read_bytes()),
        **{f"usr/share/doc/rallypoint/{path}": file for path, file in read_documents(library_list).items()},
    }


def list_control_files(binary: Binary, files: dict[str, File]) -> dict[str, File]:
    control = (SOURCES / "control").read_text()
    control = control.format(
        version=binary.version,
        architecture=DEBIAN_ARCHITECTURES[binary.architecture],
        kilobytes=sum(len(file.content) // 1024 + 1 for file in files.values()),
    )
    sums = (
        f"{hashlib.md5(file.content, usedforsecurity=False).hexdigest()}  {path}\n"
        for path, file in sorted(files.items())
        if path != CONFIGURATION
    )
    texts = {"control": control, "conffiles": f"/{CONFIGURATION}\n", "md5sums": "".join(sums)}
    return {
        **{f"DEBIAN/{name}": File(text.encode()) for name, text in texts.items()},
        **{f"DEBIAN/{name}": File((SOURCES / name).read_bytes(), 0o755) for name in ("postinst", "prerm", "postrm")},
    }


def make_deb(binary: Binary, library_list: str, time: int) -> bytes:
    files = list_files(binary, library_list)
    with tempfile.TemporaryDirectory() as scratch:
        root, package = Path(scratch) / "root", Path(scratch) / "package.deb"
        root.mkdir()
        root.chmod(0o755)
        for name, entry in with_folders({**files, **list_control_files(binary, files)}).items():
            if isinstance(entry, File):
                (root / name).write_bytes(entry.content)
            else:
                (root / name).mkdir()
            (root / name).chmod(entry.mode)
        build = ["dpkg-deb", "--root-owner-group", "-Zgzip", "-z6", "--build"]
        output_of("env", f"SOURCE_DATE_EPOCH={time}", *build, root, package)
        return package.read_bytes()
