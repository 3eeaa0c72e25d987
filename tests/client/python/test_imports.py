"""The rules for imports in the Python package. They also hold under TYPE_CHECKING and inside functions."""

import ast
import graphlib
import importlib.util
import pathlib
import re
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


def import_graph(folder: pathlib.Path) -> dict[str, set[str]]:
    names = {}
    for path in folder.rglob("*.py"):
        parts = path.relative_to(folder.parent).with_suffix("").parts
        module = ".".join(parts).removesuffix(".__init__")
        names[module] = list(imported_names(path.read_text(), ".".join(parts[:-1])))
    assert folder.name in names, f"{folder} is not a package"
    return {module: {name if name in names else owner for name, owner in found} for module, found in names.items()}


def find_cycle(folder: pathlib.Path) -> list[str]:
    """Returns modules of which each imports the next, or an empty list."""
    try:
        graphlib.TopologicalSorter(import_graph(folder)).prepare()
    except graphlib.CycleError as error:
        return error.args[1][::-1]
    return []


def test_the_package_has_no_import_cycle() -> None:
    cycle = find_cycle(REPOSITORY / "client/python/rallypoint")
    assert not cycle, " imports ".join(cycle)


def may_import(module: str, imported: str) -> bool:
    """Takes names without the package's own."""
    if module.startswith("_worker._"):  # It is loaded outside of the package. The one import is for type checks.
        return (module, imported) == ("_worker._warm_worker", "_worker._warm_variables")
    if module.startswith("_worker"):
        return imported == "errors" or imported.startswith("_worker")
    if module.startswith("_agent") or module == "torchrun":
        return True
    return not imported.startswith(("_agent", "torchrun", "_worker._"))


def test_the_library_the_agent_and_the_workers_code_stay_apart() -> None:
    graph = import_graph(REPOSITORY / "client/python/rallypoint")
    pairs = [(module, name) for module, names in graph.items() for name in names if name in graph]
    assert ("rallypoint.torchrun", "rallypoint._agent.supervisor") in pairs
    assert [pair for pair in pairs if not may_import(*(name.partition(".")[2] for name in pair))] == []


def test_only_the_adapter_uses_private_names_of_other_objects() -> None:
    found = set()
    for path in (REPOSITORY / "client/python/rallypoint/_agent").glob("*.py"):
        text = path.read_text()
        nodes = [node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Attribute)]
        has_private = any(re.match("_[a-z]", node.attr) and ast.unparse(node.value) != "self" for node in nodes)
        if has_private or re.search(r'attr\([^,]+, "_[a-z]|torch\.distributed\.(elastic|launcher)', text):
            found.add(path.name)
    assert found == {"torch_adapter.py"}


def test_the_core_of_the_agent_uses_no_clock_thread_or_file() -> None:
    graph = import_graph(REPOSITORY / "client/python/rallypoint")
    used = {name for module, names in graph.items() if module.startswith("rallypoint._agent.core") for name in names}
    plain = {"__future__", "collections.abc", "copy", "dataclasses", "enum", "logging", "math", "typing"}
    own = {"rallypoint._agent.known_texts", "rallypoint._reports", "rallypoint._visible", "rallypoint.errors"}
    assert {name for name in used if not name.startswith("rallypoint._agent.core")} == plain | own


def test_no_module_writes_a_field_of_the_core_or_of_the_membership() -> None:
    package, found = REPOSITORY / "client/python/rallypoint", []
    owners = re.compile(
        r"(membership|core|state|outages|supervisor|ending|seat|workers|fence|outage|hosts|hold|outcome)$"
    )
    for path in [package / "torchrun.py", *(package / "_agent").rglob("*.py")]:
        nodes = [node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, ast.Attribute)]
        written = [node for node in nodes if isinstance(node.ctx, ast.Store)]
        found += [f"{path.name}: {ast.unparse(node)}" for node in written if owners.search(ast.unparse(node.value))]
    assert found == []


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
