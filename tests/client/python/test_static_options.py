"""How the options of a static launch are read. tests/embedded/test_static.py has whole jobs."""

import contextlib
import sys
from typing import Any

import pytest
from rallypoint import InvalidArgument
from rallypoint._agent import torch_adapter
from rallypoint._agent.embedded.settings import Settings, read_settings
from rallypoint._agent.embedded.static import default_member_port
from rallypoint._agent.torch_adapter import StaticOptions
from torch.distributed import launch, run
from torch.distributed.elastic.rendezvous import RendezvousParameters


def options_of(monkeypatch: pytest.MonkeyPatch, command: str, launcher: Any = run, **set_by_wrapper: Any) -> Any:
    """Runs torch's own code up to the start of its agent."""
    found = []
    monkeypatch.setattr(sys, "argv", ["torchrun", *command.split()])
    monkeypatch.setattr(run, "elastic_launch", lambda **_: lambda *_: found.append(torch_adapter.static_options()))
    torch_adapter.repair_redirects()
    args = launcher.parse_args(None)
    vars(args).update(set_by_wrapper)
    run.run(args)
    return found[0]


@pytest.mark.parametrize("launcher", [run, launch])
@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("train.py", StaticOptions()),
        ("train.py --node_rank=0 --master_addr 127.0.0.1 --master_port=29500", StaticOptions()),
        ("--node_rank 0 train.py --rank 3", StaticOptions(node_rank=0)),
        ("--node_r=0 train.py", StaticOptions(node_rank=0)),
        ("--master_addr=127.0.0.1 --master_port 29500 train.py", StaticOptions(None, "127.0.0.1", 29500)),
        ("--node_rank=2 --master_addr=a --master_port=6000 --max_restarts=3 train.py", StaticOptions(2, "a", 6000, 3)),
    ],
)
def test_a_given_option_differs_from_its_default(
    monkeypatch: pytest.MonkeyPatch, launcher: Any, command: str, expected: StaticOptions
) -> None:
    assert options_of(monkeypatch, f"--nnodes=3 {command}", launcher) == expected


def test_variables_give_options_too(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"NODE_RANK": "0", "MASTER_ADDR": "127.0.0.1", "MASTER_PORT": "29500"}.items():
        monkeypatch.setenv(f"PET_{name}", value)
    assert options_of(monkeypatch, "--nnodes=2 train.py") == StaticOptions(0, "127.0.0.1", 29500)
    monkeypatch.setenv("RALLYPOINT_COMPAT", "0.4")
    assert options_of(monkeypatch, "--nnodes=2 train.py") == StaticOptions()


def test_a_wrapper_sets_options_without_a_command_line(monkeypatch: pytest.MonkeyPatch) -> None:
    address = b"127.0.0.1".decode()
    found = options_of(monkeypatch, "--nnodes=2 train.py", master_addr=address, master_port="6000")
    assert found == StaticOptions(None, "127.0.0.1", 6000)
    assert options_of(monkeypatch, "--nnodes=2 train.py", master_addr="None", master_port="29500") == StaticOptions()


def settings_of(given: StaticOptions, endpoint: str = "", nodes: tuple[int, int] = (3, 3), **conf: Any) -> Settings:
    with contextlib.ExitStack() as resources:
        params = RendezvousParameters("rallypoint-embedded", endpoint, "none", *nodes, **conf)
        return read_settings(params, given, resources)


def test_other_commands_are_no_static_launch() -> None:
    assert settings_of(StaticOptions(master_port=6000)).static is None
    assert settings_of(StaticOptions(1, "a", 6000), endpoint="a").static is None
    assert settings_of(StaticOptions(0, "a", 6000), nodes=(1, 1)).static is None


def test_node_0_serves_other_machines_whatever_it_calls_itself() -> None:
    settings = settings_of(StaticOptions(0, "localhost", 6000))
    assert settings.is_host and list(map(str, (settings.hosts[0], settings.hosts[0].listener))) == [
        "localhost:4987",
        "0.0.0.0:4987",
    ]
    assert settings_of(StaticOptions(1, "localhost", 6000)).is_host is False


def test_the_job_waits_for_as_many_nodes_and_as_long_as_plain_torchrun() -> None:
    assert settings_of(StaticOptions(0), nodes=(1, 3)).min_nodes == 3
    waits = [settings_of(StaticOptions(0), **conf) for conf in ({}, {"timeout": "3600"}, {"join_timeout": "5"})]
    assert [(one.join_seconds, one.has_join_timeout) for one in waits] == [(900, False), (3600, False), (5, True)]


def test_only_a_job_that_expects_no_restart_keeps_a_silent_node_for_long() -> None:
    jobs = [
        settings_of(StaticOptions(0)),
        settings_of(StaticOptions(0), heartbeat_timeout="20"),
        settings_of(StaticOptions(0), join_timeout="5"),
        settings_of(StaticOptions(0, max_restarts=1)),
    ]
    assert [one.conf.get("heartbeat_timeout") for one in jobs] == [900, "20", None, None]


def test_an_ipv6_address_loses_its_brackets() -> None:
    static = settings_of(StaticOptions(1, "[fd00::A]"), member_port="7000").static
    assert static and (static.master_addr, str(static.host)) == ("fd00::A", "[fd00::a]:7000")


def test_each_master_port_has_a_member_port_of_its_own() -> None:
    ports = range(1024, 65536)
    assert sorted(map(default_member_port, ports)) == list(ports)


@pytest.mark.parametrize(
    ("given", "conf", "cause"),
    [
        (StaticOptions(3), {}, "--node_rank=3: 3 nodes have the ranks 0 to 2"),
        (StaticOptions(-1), {}, "--node_rank=-1"),
        (StaticOptions(1, "a:6000"), {}, "a port goes into --master_port"),
        (StaticOptions(1, "a", 0), {}, "several nodes need a fixed port"),
        (StaticOptions(1, "a", 70000), {}, "--master_port=70000"),
        (StaticOptions(1, "a", 3392), {}, "port 2379, which is that of a cluster; set member_port"),
        (StaticOptions(1, "a", 6000), {"member_port": "6000"}, "which is that of --master_port"),
        (StaticOptions(1, "a"), {"member_port": "x"}, "member_port='x' is not a whole number"),
    ],
)
def test_a_mistake_is_named(given: StaticOptions, conf: dict[str, str], cause: str) -> None:
    with pytest.raises(InvalidArgument, match=cause):
        settings_of(given, **conf)
