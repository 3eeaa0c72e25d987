"""The Python client and the plug-in with one name for all members."""

import os
from collections.abc import Callable

import pytest
from cluster import Cluster
from shared_name import SharedName
from training import PYTHON, python_environment

CLIENT = """
import sys, rallypoint
for _ in range(3):
    with rallypoint.Client(sys.argv[1], timeout=5) as client:
        client.put("k", "v")
"""

AGENT = """
import sys
from torch.distributed.elastic.rendezvous import RendezvousParameters
from rallypoint import torchrun
parameters = RendezvousParameters("rallypoint", sys.argv[1], "run", 1, 1, join_timeout="20", last_call_timeout="0")
handler = torchrun.create_handler(parameters)
handler.next_rendezvous()
handler.shutdown()
"""


@pytest.mark.parametrize("program", [CLIENT, AGENT], ids=["client", "agent"])
@pytest.mark.parametrize("fault", ["frozen", "silent"])
def test_bad_addresses_are_passed_over(make_cluster: Callable[..., Cluster], fault: str, program: str) -> None:
    cluster = make_cluster(1, start=False)
    name = SharedName(cluster)
    os.environ.update(python_environment())
    with name.bad_addresses(fault) as bad:
        name.resolve_to(*bad, name.address(cluster.nodes[0]))
        done = name.run(PYTHON, "-c", program, name.endpoint)
    assert done.returncode == 0, done.stderr
