"""Real agents on a PyTorch in whose sources one private name is another."""

# ruff: noqa: F811 (The fixture `start` is imported.)

import os
import sys
from typing import Any
from unittest import mock

import pytest
from obedient_workers import Nodes, Start, start  # noqa: F401 (fixture)
from rallypoint._agent.torch_adapter import Feature, TorchAgent

LAUNCHER = r"""
import importlib.machinery, os, re
get_code = importlib.machinery.SourceFileLoader.get_code
def get_renamed_code(loader, module):
    if not module.startswith(("torch.distributed.elastic", "torch.distributed.launcher", "torch.distributed.run")):
        return get_code(loader, module)
    return compile(re.sub(rf"\b{os.environ['RENAMED']}\b", r"\g<0>_new", loader.get_source(module)), loader.path, "exec")
importlib.machinery.SourceFileLoader.get_code = get_renamed_code
from torch.distributed.run import main
main()
"""


def start_renamed(start: Start, name: str, conf: str = "") -> Nodes:
    nodes = start("1", "", conf, restarts=1)
    (nodes.directory / "renaming_launcher.py").write_text(LAUNCHER)
    nodes.torchrun = [sys.executable, nodes.directory / "renaming_launcher.py"]
    nodes.start_agent("a", RENAMED=name)
    return nodes


@pytest.mark.parametrize(
    ("name", "conf"),
    [
        pytest.param("no_such_name", "warm_restarts=true", marks=pytest.mark.main),
        ("_monitor_workers", ""),
        ("SignalException", ""),
        *[
            pytest.param(name, "", marks=pytest.mark.variant)
            for name in (
                "_rendezvous",
                "_remaining_restarts",
                "_stop_workers",
                "_shutdown",
                "_exit_barrier",
                "_exit_barrier_timeout",
                "_pcontext",
            )
        ],
        ("_popen", "warm_restarts=true"),
        ("_stdout", "warm_restarts=true"),
        ("_start_workers", "on_lost=continue"),
        ("SimpleElasticAgent", "on_lost=continue"),
    ],
)
def test_a_job_restarts_and_succeeds_with_one_warning(start: Start, name: str, conf: str) -> None:
    nodes = start_renamed(start, name, conf)
    nodes.execute("a", "sys.exit(1)")
    nodes.execute("a", "sys.exit(0)", 2)
    assert nodes.agents["a"].wait(60) == 0 and nodes.job.state == "SUCCEEDED"
    warnings = [line for line in nodes.output().splitlines() if "upgrade Rallypoint" in line]
    assert [name in line for line in warnings] == ([] if name == "no_such_name" else [True])


@pytest.mark.parametrize("name", ["_start_workers", "SimpleElasticAgent"])
def test_the_start_is_refused_if_workers_could_not_be_frozen(start: Start, name: str) -> None:
    nodes = start_renamed(start, name)
    assert nodes.agents["a"].wait(60) == 1 and "accept that with --rdzv_conf=on_lost=continue" in nodes.output()
    assert nodes.members(nodes.job._client) == {}


def test_a_shutdown_timeout_of_the_user_is_recognized_also_with_the_default_value() -> None:
    def is_chosen(**fields: Any) -> bool:
        return TorchAgent(mock.Mock(["get_worker_group"], **fields), False, set(Feature)).has_shutdown_timeout()

    assert not is_chosen() and not is_chosen(_shutdown_timeout=30) and is_chosen(_shutdown_timeout=120)
    with mock.patch.object(sys, "argv", ["torchrun", "--shutdown-timeout=30"]):
        assert is_chosen(_shutdown_timeout=30)
    with mock.patch.dict(os.environ, TORCH_ELASTIC_SHUTDOWN_TIMEOUT="30"):
        assert is_chosen(_shutdown_timeout=30)
