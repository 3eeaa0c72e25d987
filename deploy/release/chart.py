"""The Helm chart, as the archive that `helm package` would write. Debian has no Helm."""

from __future__ import annotations

import re
from pathlib import Path

from downloads import REPOSITORY

from .archives import File, compress, make_tar

CHART = REPOSITORY / "deploy" / "helm" / "rallypoint"


def chart_version() -> str:
    return str(re.findall(r"""(?m)^version: *["']?([\w.+-]+)""", (CHART / "Chart.yaml").read_text())[0])


def is_packed(path: Path) -> bool:
    """Leaves out the hidden files and the backups that editors make."""
    parts = path.relative_to(CHART).parts
    return path.is_file() and not any(part.startswith(".") or part.endswith("~") for part in parts)


def make_chart(time: int) -> bytes:
    paths = sorted(filter(is_packed, CHART.rglob("*")))
    return compress(make_tar({str(path.relative_to(CHART.parent)): File(path.read_bytes()) for path in paths}, time))
