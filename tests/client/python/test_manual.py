"""The manual's examples run outside the repository, and help() describes every public name."""

import inspect
import pathlib
import shutil
import sys

import rallypoint
from programs import PACKAGE, environment, manual_code, output_of
from rallypoint import aio


def test_the_examples_run(shared: rallypoint.Client, tmp_path: pathlib.Path) -> None:
    node = {"name": "host-7", "incarnation": 1, "local_world_size": 1}
    shared.call(
        "/rallypoint.v1.Rendezvous/Join", {"run": "r", "node": node, "config": {"min_nodes": 1, "max_nodes": 1}}
    )
    shutil.copytree(PACKAGE / "rallypoint", tmp_path / "rallypoint")
    (tmp_path / "program.py").write_text(manual_code() + "train_step(7)\n")
    variables = environment(shared.endpoints, PYTHONPATH="", RALLYPOINT_RUN="r", RANK="0")
    output_of([sys.executable, "-W", "error", "program.py"], cwd=tmp_path, env=variables)
    assert rallypoint.Job(shared, "r").workers()[0]["step"] == 7


def members_of(kind: object) -> dict[str, object]:
    found = inspect.getmembers(kind, lambda member: inspect.isfunction(member) or isinstance(member, property))
    return {name: member for name, member in found if not name.startswith("_")}


def test_both_kinds_of_client_have_the_same_methods_and_arguments() -> None:
    def arguments(function: object) -> list[inspect.Parameter]:
        return list(inspect.signature(function).parameters.values())

    for name in ("Client", "Election", "Job", "Lease", "Lock", "Params", "Watch"):
        blocking, asynchronous = (
            {
                method: arguments(member)
                for method, member in members_of(getattr(module, name)).items()
                if callable(member)
            }
            for module in (rallypoint, aio)
        )
        assert blocking == asynchronous, name


def test_every_public_name_has_a_docstring() -> None:
    for module in (rallypoint, aio, rallypoint.txn):
        for name in module.__all__:
            public = getattr(module, name)
            assert [part for part, member in {name: public, **members_of(public)}.items() if not member.__doc__] == []
