"""Fixtures for jobs that run on a current PyTorch."""

import pathlib
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from processes import Process
from scenario_results import FOLDER, write_table
from training import PYTHON, python_environment


def pytest_terminal_summary(terminalreporter: Any) -> None:
    reports = [report for reports in terminalreporter.stats.values() for report in reports]
    if any(getattr(report, "when", "") == "call" and "test_no_work_is_lost" in report.nodeid for report in reports):
        terminalreporter.section(str(FOLDER / "table.md"))
        terminalreporter.write(write_table())


@pytest.fixture(scope="session", autouse=True)
def environment() -> Iterator[dict[str, str]]:
    """Changes the variables that all agents get."""
    variables = python_environment()
    with pytest.MonkeyPatch.context() as patch:
        # Without cached byte code, each import of torch takes three times as long.
        patch.delitem(variables, "PYTHONDONTWRITEBYTECODE", raising=False)
        patch.setitem(variables, "GLOO_SOCKET_IFNAME", "lo")
        yield variables


@pytest.fixture(scope="session")
def loads(environment: dict[str, str]) -> Iterator[Callable[[pathlib.Path], bool]]:
    """loads(path) tells whether a checkpoint is complete. One process answers for all tests, to import torch once."""
    command = [PYTHON, str(pathlib.Path(__file__).with_name("slow_checkpoints.py"))]
    with Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment) as loader:

        def ask(path: pathlib.Path) -> bool:
            print(path, file=loader.stdin, flush=True)
            return {"True\n": True, "False\n": False}[loader.stdout.readline()]

        assert not ask(pathlib.Path(__file__))  # This also waits until the byte code is cached.
        yield ask
