"""What the command line says about hangs and failures whose evidence a test has scripted."""

import json
from collections.abc import Callable

from cluster import Cluster
from command_line import Cli
from scripted_hang import HangingJob

LINE = "data.py:41 in load"


def test_the_verdict_and_the_stacks_are_shown(make_cluster: Callable[..., Cluster], binary: str) -> None:
    node = make_cluster(1).nodes[0]
    cli = Cli(binary, node.client_url)
    job = HangingJob(node, "train", workers=4, min_nodes=2)
    job.meet("a", "b")
    job.hang(6, LINE + "\x1b[2J")
    page = cli.ok("job", "show", "train")
    assert f"verdict on the suspected hang in round 1: rank 6 on node b, at {LINE}" in page
    assert f"stack of rank 6:\n  {LINE}" in page and "stack of 7 ranks (0-5, 7):\n  torch/" in page
    assert "\x1b" not in page
    assert "stalled: no progress for" in cli.ok("job", "list")
    diagnosis = json.loads(cli.ok("job", "show", "train", "-w", "json"))["diagnosis"]
    assert (diagnosis["verdict"]["rank"], [stack["workers"] for stack in diagnosis["stacks"]]) == (6, [1, 7])

    job.raise_error("a", "rank 0: Timed out", is_consequence=True)
    job.meet("a", "b")
    page = cli.ok("job", "show", "train")
    assert "verdict on the hang in round 1: rank 6" in page and "stack of rank 6" in page

    job.raise_error("b", "rank 5: Connection reset by peer", rank=5, is_consequence=True)
    job.raise_error("a", "rank 0: KeyError: 'x'", rank=0, location="train.py:7 in main")
    job.meet("a", "b")
    assert "verdict on round 2: rank 0 on node a, at train.py:7 in main" in cli.ok("job", "show", "train")
    for command in (["job", "rounds", "train"], ["job", "incidents", "a"]):
        assert "rank 0: KeyError: 'x', at train.py:7 in main" in cli.ok(*command)
