"""The portable Python wheel for glibc, from deploy/wheel, with the same server as the other packages."""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path

from build_wheels import build_wheel, unpack_openssl
from downloads import output_of, read_group, unpack_sources

from .binary import Binary
from .refusal import Refusal


def fetch_sources(architecture: str) -> str:
    """Returns the lines for the list of libraries. The wheel's client library is always made from the newest sources."""
    try:
        folder, openssl = unpack_sources("source-wheel"), unpack_openssl(architecture)
    except subprocess.CalledProcessError as error:
        raise Refusal(
            "the wheel needs packages that apt could not fetch, for the reason above; try again later or with "
            "another mirror, or leave the wheel out: deploy/package tar deb image chart"
        ) from error
    files = [name for name in (folder / ".inputs").read_text().split() if name.endswith(".dsc")]
    sources = [name.removesuffix(".dsc").replace("_", " ") for name in files]
    query = ["dpkg-query", f"--admindir={openssl}/var/lib/dpkg", "--show", "--showformat=${Package} ${Version}"]
    sources += [output_of(*query, name) for name in read_group("unpack-wheel")]
    sources += [name.replace("==", " ") for name in read_group("pypi-wheel") if name.startswith("ziglang")]
    return "\n# The wheel's client library has these packages, and Boost from above.\n" + "\n".join(sources) + "\n"


def make_wheel(binary: Binary, time: int) -> tuple[str, bytes]:
    os.environ["SOURCE_DATE_EPOCH"] = str(time)
    with tempfile.TemporaryDirectory() as scratch:
        build_wheel(f"{binary.architecture}-glibc", binary.path, Path(scratch))
        (wheel,) = Path(scratch).iterdir()
        return wheel.name, wheel.read_bytes()
