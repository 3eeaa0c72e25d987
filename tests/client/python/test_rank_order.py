"""rank_order=numeric gives the order of the current c10d, and an embedded job says when it has another."""

import random
import re
from typing import Any

import pytest
from rallypoint._agent.rank_order import topology_labels, warn_if_unlike_c10d


def key_of_c10d(host: str) -> Any:
    """This is _natural_sort_key() of PyTorch 2.16."""
    chunks = filter(None, re.split(r"(\d+)", host))
    return [(0, int(chunk), "") if chunk.isdecimal() else (1, 0, chunk) for chunk in chunks], host


def test_the_labels_sort_as_c10d_sorts_the_hosts() -> None:
    choose = random.Random(1)
    hosts = ["".join(choose.choices("00119aZ-._:", k=choose.randint(1, 8))) for _ in range(3000)]
    by_label = sorted(hosts, key=lambda host: (topology_labels({"rank_order": "numeric"}, host), host))
    assert by_label == sorted(hosts, key=key_of_c10d)


def test_the_label_is_added_only_on_request_and_after_those_of_the_user() -> None:
    assert topology_labels({}, "gpu10") == topology_labels({"rank_order": "text"}, "gpu10") == []
    assert topology_labels({"topology": "a/b", "rank_order": "numeric"}, "gpu10") == ["a", "b", "gpu#_10"]


@pytest.mark.parametrize(
    ("hosts", "options", "warnings"),
    [
        ("a10 a9 b10 b9", {}, ["a10 has lower ranks than a9"]),
        ("gpu09 gpu10 gpu10", {}, []),
        ("a10 a9", {"rank_order": "text"}, []),
        ("a10 a9", {"topology": "rack"}, []),
    ],
)
def test_another_order_gets_one_warning_unless_it_was_chosen(
    hosts: str, options: dict[str, str], warnings: list[str], caplog: pytest.LogCaptureFixture
) -> None:
    seats = [{"node": {"address": host}} for host in hosts.split()]
    warn_if_unlike_c10d("job", options, lambda *_: {"newest": {"seats": seats}})
    assert re.findall(r"run job: (.*), unlike with c10d.*rank_order=numeric", caplog.text) == warnings
