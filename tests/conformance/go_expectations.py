"""Reads the results of Go tests, and compares them with go/expected.txt, whose head describes its format."""

import dataclasses
import enum
import re
from fnmatch import fnmatchcase


class Outcome(enum.Enum):
    PASSED = "passes"
    FAILED = "fails"
    SKIPPED = "skips"


@dataclasses.dataclass(frozen=True)
class Entry:
    """A line that names a test or subtests. With an empty `outcomes`, the test is not run."""

    pattern: str
    outcomes: frozenset[Outcome]
    output: str  # The test must print this text, which shows that it fails for the listed reason.

    @property
    def test(self) -> str:
        return "/".join(self.pattern.split("/")[:2])

    def matches(self, name: str) -> bool:
        return fnmatchcase(name, self.pattern.replace("[", "[[]"))  # Names of subtests contain brackets.


KINDS = {
    "fails": frozenset({Outcome.FAILED}),
    "may fail": frozenset({Outcome.FAILED, Outcome.PASSED}),
    "skips": frozenset({Outcome.SKIPPED}),
    "not run": frozenset(),
}
OUTCOMES = {"PASS": Outcome.PASSED, "FAIL": Outcome.FAILED, "SKIP": Outcome.SKIPPED}


def parse_entries(text: str) -> list[Entry]:
    """Raises ValueError for a line that has none of the known forms."""
    entries, outcomes = [], None
    for number, line in enumerate(text.splitlines(), 1):
        kind, _, reason = line.partition(": ")
        named = re.fullmatch(r" +(\w+/Test\w+(/\S+)?)(?: +(\S.*))?", line)
        if kind in KINDS and reason:
            outcomes = KINDS[kind]
        elif named and outcomes is not None and (outcomes or not named[2]):
            entries.append(Entry(named[1], outcomes, named[3] or ""))
        elif line and not line.startswith("#"):
            raise ValueError(
                f"line {number} must be 'KIND: reason', or name a test below one ('not run' takes no subtests): {line}"
            )
    return entries


def innermost_results(test: str, output: str) -> dict[str, Outcome]:
    """The results in the verbose output of `test` (suite/TestName), without those that only sum up subtests."""
    suite = test.partition("/")[0]
    lines = re.findall(r"--- (PASS|FAIL|SKIP): (Test\S+) \(", output)
    found = {f"{suite}/{name}": OUTCOMES[word] for word, name in lines}
    results = {}
    for name, outcome in found.items():
        inner = {found[other] for other in found if other.startswith(name + "/")}
        if not inner or (outcome is Outcome.FAILED and outcome not in inner):
            results[name] = outcome
    # A panic or a timeout ends the program, so the remaining subtests have not run.
    if test not in found or re.search(r"^panic: ", output, re.MULTILINE):
        results[test] = Outcome.FAILED
    return results


def differences(test: str, output: str, entries: list[Entry]) -> list[str]:
    """Returns a sentence for each way in which the output of `test` differs from the entries."""
    results = innermost_results(test, output)
    own = [entry for entry in entries if entry.test == test]
    found = []
    for name, outcome in results.items():
        entry = next((entry for entry in own if entry.matches(name)), None)
        if entry is None:
            if outcome is not Outcome.PASSED:
                found.append(f"{name} {outcome.value}, but is not listed")
        elif outcome not in entry.outcomes:
            found.append(f"{name} {outcome.value}, but is listed otherwise")
        elif outcome is not Outcome.PASSED and entry.output not in output:
            found.append(f"{name} {outcome.value} without the listed output '{entry.output}'")
    unused = [entry for entry in own if not any(map(entry.matches, results))]
    return found + [f"{entry.pattern} is listed, but is no innermost test" for entry in unused]
