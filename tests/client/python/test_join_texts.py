"""What an agent and the cluster tell the user about a join."""

# ruff: noqa: F811 (The fixture `handler_of` is imported.)

import concurrent.futures
import urllib.parse
import urllib.request
from collections.abc import Callable
from typing import Any

import pytest
import rallypoint
from cluster import Cluster, wait_for
from rallypoint._agent.join_notices import console_url
from rendezvous_handlers import handler_of, joined  # noqa: F401 (fixture)
from torch.distributed.elastic.rendezvous import RendezvousTimeoutError

HandlerOf = Callable[..., Any]


def waiting_for(client: rallypoint.Client) -> str:
    try:
        return str(client._call("/rallypoint.v1.Rendezvous/Describe", {"run": "run"})["waiting_for"])
    except KeyError:
        return ""


@pytest.mark.parametrize(
    ("urls", "origin"),
    [
        (["a:2379", "b:2379"], "http://a:2379"),
        (["", "HTTPS://a:443"], "https://a:443"),
        (["https://[::1]:2379"], "https://[::1]:2379"),
        (["[fe80::1%eth0]:2379"], "http://[fe80::1%25eth0]:2379"),
        ([":2379"], "http://localhost:2379"),
        (["unix:///run/r:1", "b:2379"], "http://b:2379"),
        (["unixs:///run/r", "unix:r"], ""),
    ],
)
def test_the_console_is_at_the_first_endpoint_that_a_browser_can_open(urls: list[str], origin: str) -> None:
    assert console_url(urls, "team/a b+c&d#é") == (origin and origin + "/console/#/job?id=team/a%20b%2Bc%26d%23%C3%A9")


def test_an_agent_gives_the_console_of_a_member_that_answers_once(
    handler_of: HandlerOf, cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    cluster.nodes[0].kill()
    handler = handler_of("a", 1, 1)
    assert [joined(handler)[0][1:] for _ in range(2)] == [(0, 1), (0, 1)]
    [record] = [record for record in caplog.records if "console" in record.getMessage()]
    assert record.levelname == "WARNING", "torchrun shows no lower level"
    url = record.getMessage().split()[-1]
    assert urllib.parse.urlsplit(url).fragment == "/job?id=run"
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as page:
        assert page.headers.get_content_type() == "text/html"


def test_a_job_that_lacks_nodes_says_how_many_it_needs(handler_of: HandlerOf, client: rallypoint.Client) -> None:
    handler = handler_of("a", 2, join_timeout="0.5")
    text = (
        'node "a" of run "run" waited 0.5 s (join_timeout) and gave up: 1 node is ready, but the job needs at least 2'
    )
    try:
        raise joined(handler)[0]
    except RendezvousTimeoutError:
        handler.shutdown()
    assert rallypoint.Job(client, "run").wait(30).cause == text


def test_the_last_call_and_a_cancellation_are_explained(handler_of: HandlerOf, client: rallypoint.Client) -> None:
    with concurrent.futures.ThreadPoolExecutor() as threads:
        waiting = threads.submit(joined, handler_of("a", last_call_timeout="5h"))
        text = wait_for("it waits", lambda: waiting_for(client), 30)
        rallypoint.Job(client, "run").cancel()
    assert text == (
        "1 node is ready, which is enough; the job waits another 5 h in case more nodes join (last_call_timeout)"
    )
    for error in (waiting.result()[0], joined(handler_of("b"))[0]):
        assert str(error) == "job run was cancelled; to run it again, add --rdzv_conf=reopen=true"


def test_a_drained_agent_is_not_called_a_spare(
    handler_of: HandlerOf, client: rallypoint.Client, caplog: pytest.LogCaptureFixture
) -> None:
    client._call("/rallypoint.v1.Drains/Set", {"nodes": ["b"], "drained": True})
    joined(handler_of("a", 1, 1))
    with concurrent.futures.ThreadPoolExecutor() as threads:
        threads.submit(joined, handler_of("b", 1, 1))
        wait_for("it says why it waits", lambda: "this node is" in caplog.text, 30)
        rallypoint.Job(client, "run").cancel()
    assert "run run: this node is drained" in caplog.text and "spare" not in caplog.text
