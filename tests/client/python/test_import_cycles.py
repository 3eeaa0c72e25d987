"""No modules of the Python package import each other, not even under TYPE_CHECKING or inside a function."""

import ast
import graphlib
import importlib.util
import pathlib
from collections.abc import Iterator

import pytest
from cluster import REPOSITORY


def imported_names(source: str, package: str) -> Iterator[tuple[str, str]]:
    """Yields each name of an import statement, and the module that has it unless the name is itself a module."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from ((alias.name, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            module = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
            yield from ((f"{module}.{alias.name}", module) for alias in node.names)


def find_cycle(folder: pathlib.Path) -> list[str]:
    """Returns modules of which each imports the next, or an empty list."""
    names = {}
    for path in folder.rglob("*.py"):
        parts = path.relative_to(folder.parent).with_suffix("").parts
        module = ".".join(parts).removesuffix(".__init__")
        names[module] = list(imported_names(path.read_text(), ".".join(parts[:-1])))
    assert folder.name in names, f"{folder} is not a package"
    graph = {module: {name if name in names else owner for name, owner in found} for module, found in names.items()}
    try:
        graphlib.TopologicalSorter(graph).prepare()
    except graphlib.CycleError as error:
        return error.args[1][::-1]
    return []


def test_the_package_has_no_import_cycle() -> None:
    cycle = find_cycle(REPOSITORY / "client/python/rallypoint")
    assert not cycle, " imports ".join(cycle)


@pytest.mark.parametrize(
    "statement",
    [
        "from .. import a",
        "import package.a",
        "if TYPE_CHECKING:\n    from ..a import A",
        "def late():\n    from package.a import A",
    ],
)
def test_each_form_of_import_counts(tmp_path: pathlib.Path, statement: str) -> None:
    folder = tmp_path / "package"
    (folder / "b").mkdir(parents=True)
    (folder / "__init__.py").touch()
    (folder / "a.py").write_text("from .b import B")
    (folder / "b/__init__.py").write_text(statement)
    assert set(find_cycle(folder)) == {"package.a", "package.b"}
