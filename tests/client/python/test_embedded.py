"""The options of the backend rallypoint-embedded, and a job on one machine. tests/embedded has jobs on several."""

import contextlib
import pathlib
from typing import Any

import pytest
from rallypoint import InvalidArgument
from rallypoint._agent.embedded.hosts import parse_hosts
from rallypoint._agent.embedded.settings import Settings, read_settings
from rallypoint._agent.torch_adapter import StaticOptions
from torch.distributed.elastic.rendezvous import RendezvousParameters
from torch.distributed.elastic.rendezvous.utils import parse_rendezvous_endpoint
from training import Training


def settings_of(endpoint: str = "a", nodes: int = 2, static: StaticOptions | None = None, **conf: Any) -> Settings:
    params = RendezvousParameters("rallypoint-embedded", endpoint, "none", nodes, nodes, **conf)
    with contextlib.ExitStack() as resources:
        return read_settings(params, static or StaticOptions(), resources)


@pytest.mark.parametrize("text", ["node_1", " a.b-c:1 ", "10.0.0.1:65535", "[::1]", "[fd00::2]:7", "fd00::2:7", "a:0"])
def test_one_host_is_read_as_in_c10d(text: str) -> None:
    assert [(host.name, host.port) for host in parse_hosts(text)] == [parse_rendezvous_endpoint(text, 29400)]


@pytest.mark.parametrize("text", ["a,b,c", "A, b, c,", "a\r\nb\r\nc\r\n", "http://a/ b:29400 c"])
def test_a_list_may_be_typed_in_several_ways(text: str) -> None:
    assert list(map(str, parse_hosts(text))) == ["a:29400", "b:29400", "c:29400"]


@pytest.mark.parametrize(
    ("endpoint", "cause"),
    [
        ("a,b", "two would stop when either is lost"),
        ("a,b,c,d", "list one, three or five"),
        ("a:2379", "port 2379 is that of a cluster"),
        ("a,b,c:2378", "port 2379"),
        ("a,b,a", "a:29400 twice"),
        ("a:1,a:2,a:5", "needs the next port"),
        ("localhost,b,c", "mixes localhost"),
        ("a:0,b,c", "fixed port"),
        ("localhost:0", "cannot find a free port"),
        ("a:65536", "is not HOST"),
        (":29400", "is not HOST"),
        ("node[1-3]", "is not HOST"),
        ("https://a", "neither TLS nor logins"),
    ],
)
def test_a_wrong_endpoint_is_refused_with_its_cause(endpoint: str, cause: str) -> None:
    with pytest.raises(InvalidArgument, match=cause):
        settings_of(endpoint)


@pytest.mark.parametrize("key", ["user", "username", "password", "password_file", "ca_cert", "ssl_cert", "protocol"])
def test_security_options_are_refused(key: str) -> None:
    with pytest.raises(InvalidArgument, match=f"neither TLS nor logins.* {key}"):
        settings_of(**{key: "https"})


@pytest.mark.parametrize("name", ["RALLYPOINT_USER", "RALLYPOINT_CACERT", "TORCH_TCPSTORE_TLS_PSK"])
def test_security_variables_are_refused_without_showing_them(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(name, "secret")
    with pytest.raises(InvalidArgument, match=name) as raised:
        settings_of()
    assert "secret" not in str(raised.value)


def test_an_unknown_key_only_gets_a_warning_because_c10d_accepts_it(caplog: pytest.LogCaptureFixture) -> None:
    assert "cluster_color" not in settings_of(cluster_color="5").conf
    assert "'cluster_color' is unknown" in caplog.text


def test_a_key_that_resembles_a_known_one_is_refused():
    with pytest.raises(InvalidArgument, match="Did you mean join_timeout"):
        settings_of(join_timout="5")


@pytest.mark.sample
@pytest.mark.main
def test_a_job_needs_neither_a_cluster_nor_an_id(tmp_path: pathlib.Path) -> None:
    launcher = ["--rdzv_backend=rallypoint-embedded", "--nproc_per_node=2"]
    job = Training(tmp_path, "1", "", "none", steps=30, conf=f"member_dir={tmp_path}", launcher=launcher)
    try:
        job.start_agent()
        job.finish(120)
    finally:
        job.stop()
    assert job.worlds() == [2]
    assert "job default succeeded after 1 round; goodput: 100 %" in job.output()
    assert not list(tmp_path.glob("rallypoint-embedded-*"))
