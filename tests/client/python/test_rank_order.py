"""Ranks follow the order of the installed c10d, unless rank_order chooses one."""

import random
import re
from typing import Any
from unittest import mock

import pytest
from rallypoint._agent import rank_order
from rallypoint._agent.rank_order import sort_name, topology_labels
from torch.distributed.elastic.rendezvous.dynamic_rendezvous import (
    _DistributedRendezvousOpExecutor,
    _NodeDesc,
    _RendezvousState,
)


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


def test_the_default_order_is_that_of_the_installed_c10d():
    hosts = ["gpu10", "gpu9", "gpu100", "a2b10", "a2b9"]
    nodes = sorted(_NodeDesc(host, 1, 0) for host in hosts)
    state = _RendezvousState()
    state.participants = dict.fromkeys(nodes, 0)
    executor = _DistributedRendezvousOpExecutor(nodes[0], None, mock.Mock())
    executor._state = state
    executor._mark_rendezvous_complete()
    of_c10d = [node.addr for node in sorted(nodes, key=state.participants.get)]
    assert sorted(hosts, key=lambda host: sort_name({}, host)) == of_c10d


@pytest.mark.parametrize(("is_numeric", "first"), [(True, "gpu9"), (False, "gpu10")])
def test_each_pytorch_gets_its_own_order_unless_one_is_chosen(is_numeric, first, monkeypatch):
    monkeypatch.setattr(rank_order, "sorts_hosts_by_number", lambda: is_numeric)
    assert min("gpu9", "gpu10", key=lambda host: sort_name({}, host)) == first
    assert sort_name({"rank_order": "text"}, "gpu9") == ""
