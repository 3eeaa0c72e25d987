"""The results of the rows, and the table that shows them.

Each result is a file, so a row that is repeated replaces only its own line of the table.
"""

import dataclasses
import json
import pathlib

from cluster import REPOSITORY
from scenario_table import SCENARIOS

FOLDER = REPOSITORY / "build" / "test-logs" / "beside-c10d"
_BACKENDS = ("rallypoint", "rallypoint-embedded")
_SLOWER_SECONDS = 30


@dataclasses.dataclass(frozen=True)
class Result:
    kept: list[str]
    seconds: float  # from the fault until all agents had exited, or until the test gave up
    has_exited: bool

    @property
    def exit_text(self) -> str:
        return f"{'' if self.has_exited else 'over '}{self.seconds:.0f} s"

    def is_needlessly_slower_than(self, theirs: "Result") -> bool:
        """Agents that had not exited when the test gave up count as slower."""
        is_slower = not self.has_exited or self.seconds > theirs.seconds + _SLOWER_SECONDS
        return theirs.has_exited and is_slower and not set(self.kept) > set(theirs.kept)


def _path(row: str, backend: str) -> pathlib.Path:
    return FOLDER / f"{row}.{backend}.json"


def forget(row: str, backend: str) -> None:
    _path(row, backend).unlink(missing_ok=True)


def record(row: str, backend: str, result: Result) -> None:
    FOLDER.mkdir(parents=True, exist_ok=True)
    draft = _path(row, backend).with_suffix(".tmp")
    draft.write_text(json.dumps(dataclasses.asdict(result)))
    draft.rename(_path(row, backend))


def _read(row: str, backend: str) -> Result | None:
    path = _path(row, backend)
    return Result(**json.loads(path.read_text())) if path.exists() else None


def write_table() -> str:
    """Writes the table of all rows that have a result to FOLDER/table.md, and returns it."""
    columns = ("c10d or static", *_BACKENDS)
    lines = ["| row |" + "".join(f" {column} keeps | exits after |" for column in columns), "|---" * 7 + "|"]
    slower = []
    for row, control in ((scenario.name, scenario.control) for scenario in SCENARIOS):
        results = [_read(row, backend) for backend in (control, *_BACKENDS)]
        if any(results):
            cells = [f" {', '.join(one.kept) or 'nothing'} | {one.exit_text} |" if one else " | |" for one in results]
            lines.append(f"| {row} |{''.join(cells)}")
        theirs = results[0]
        for backend, ours in zip(_BACKENDS, results[1:]):
            if theirs and ours and ours.is_needlessly_slower_than(theirs):
                slower.append(f"- {row} with {backend}: {ours.exit_text}, and {theirs.exit_text} with {control}")
    heading = f"Rows in which the plug-in takes over {_SLOWER_SECONDS} s longer without keeping more work:"
    text = "\n".join([*lines, "", heading, "", *(slower or ["- none"]), ""])
    FOLDER.mkdir(parents=True, exist_ok=True)
    (FOLDER / "table.md").write_text(text)
    return text
