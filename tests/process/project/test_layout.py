"""Each process test has a subject, tests share code only through support modules, and plain pytest finds its imports."""

import ast
import collections
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import REPOSITORY

TESTS = REPOSITORY / "tests"
SUBJECTS = re.findall(r"^rally_subject\((\w+) ", (TESTS / "parts.cmake").read_text(), re.MULTILINE)
TEST_FILE = re.compile(r"test_\w+|\w+_test")  # pytest collects files with such a stem.
# These modules belong to other groups of deploy/packages.txt than `build`, `test` and `torch`.
FURTHER_MODULES = ("selenium", "PIL", "yaml", "fusepy")


def parse_sources(root: Path) -> Iterator[tuple[str, ast.Module]]:
    for path in sorted(root.rglob("*.py")):
        yield str(path.relative_to(root)), ast.parse(path.read_text())


def find_tests_without_subject(root: Path) -> list[str]:
    tests = (path.relative_to(root) for path in sorted(root.rglob("*.py")) if TEST_FILE.fullmatch(path.stem))
    return [str(path) for path in tests if str(path.parent) not in SUBJECTS]


def find_imports_of_tests(root: Path) -> list[str]:
    stems = {path.stem for path in root.rglob("*.py") if TEST_FILE.fullmatch(path.stem)}
    found = []
    for name, tree in parse_sources(root):
        for node in ast.walk(tree):
            if isinstance(node, (ast.Import, ast.ImportFrom)) and stems & set(re.findall(r"\w+", ast.unparse(node))):
                found.append(f"{name}:{node.lineno}")
    return found


def find_copied_fixtures(root: Path) -> list[list[str]]:
    """Returns the groups of fixtures that differ only in their names, types, docstrings and reasons for a skip."""
    places = collections.defaultdict(list)
    for name, tree in parse_sources(root):
        for node in ast.walk(tree):
            if isinstance(node, ast.FunctionDef) and any("fixture" in ast.unparse(it) for it in node.decorator_list):
                body = "\n".join(map(ast.unparse, node.body[1:] if ast.get_docstring(node) else node.body))
                body = re.sub(r"(?m)^( *\w+): [^=\n]+ = ", r"\1 = ", body)
                places[re.sub(r"pytest\.skip\(.*", "skip", body)].append(f"{name}:{node.name}")
    return [group for group in places.values() if len(group) > 1]


def test_each_process_test_lies_in_a_subject_and_each_subject_has_tests() -> None:
    assert find_tests_without_subject(TESTS / "process") == [], "move them to a subject of tests/parts.cmake"
    assert {path.parent.name for path in TESTS.glob("process/*/test_*.py")} == set(SUBJECTS)


def test_no_file_imports_a_test() -> None:
    assert find_imports_of_tests(TESTS) == [], "move the shared code to tests/support"


def test_no_fixture_is_a_copy() -> None:
    assert find_copied_fixtures(TESTS) == [], "define each once, in tests/support"


def test_planted_mistakes_are_found(tmp_path: Path) -> None:
    files = {
        "api/test_a.py": "@pytest.fixture\ndef a(own):\n    if not own:\n        pytest.skip('one reason')",
        "other/test_b.py": "@fixture(autouse=True)\ndef b(own: bool):\n    'Text.'\n    if not own: pytest.skip('')",
        "test_c.py": "import test_a\nfrom test_a import a\nfrom tests.api import test_a\nfrom cluster import Node",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert find_tests_without_subject(tmp_path) == ["other/test_b.py", "test_c.py"]
    assert find_imports_of_tests(tmp_path) == ["test_c.py:1", "test_c.py:2", "test_c.py:3"]
    assert find_copied_fixtures(tmp_path) == [["api/test_a.py:a", "other/test_b.py:b"]]


@pytest.mark.slow
def test_plain_pytest_needs_only_the_packages_that_the_manual_names() -> None:
    program = f"import sys, pytest; sys.modules.update(dict.fromkeys({FURTHER_MODULES})); sys.exit(pytest.main())"
    command = [sys.executable, "-c", program, "--collect-only", "-q", "-p", "no:cacheprovider"]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr
    for folder in ("client/cpp", "released", *(f"process/{subject}" for subject in SUBJECTS)):
        assert f"tests/{folder}/test_" in done.stdout
