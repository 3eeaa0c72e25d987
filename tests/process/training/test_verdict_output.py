"""What the command line says about hangs and failures whose evidence a test has scripted."""

import contextlib
import json
import re
from collections.abc import Callable

from cluster import Cluster, wait_for
from command_line import Cli
from rally import RallyError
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


def test_a_terminal_gets_the_verdict_on_a_hang_once(make_cluster: Callable[..., Cluster], binary: str) -> None:
    node = make_cluster(1).nodes[0]
    cli = Cli(binary, node.client_url)
    job = HangingJob(node, "train", workers=4, min_nodes=2)

    def verdicts_on_terminal(*options: str) -> int:
        with cli.on_terminal("job", "show", "train", *options, width=120) as terminal:
            page = terminal.finish()
        assert re.search(r"(?m)^verdict on the .*hang in round 1: rank 6 on node b", page)
        return " ".join(page.split()).count("rank 6 on node b")

    job.meet("a", "b")
    job.hang(6, LINE)
    assert cli.ok("job", "show", "train").count("rank 6 on node b") == 4
    assert verdicts_on_terminal("--compat=0.3") == 4
    assert verdicts_on_terminal() == 1
    job.raise_error("a", "rank 0: Timed out", is_consequence=True)
    assert verdicts_on_terminal() == 1
    job.meet("a", "b")
    assert verdicts_on_terminal() == 1


def test_a_stall_without_reports_is_lost_time(make_cluster: Callable[..., Cluster], binary: str) -> None:
    node = make_cluster(1).nodes[0]
    cli = Cli(binary, node.client_url)
    job = HangingJob(node, "train", workers=4, min_nodes=2, stall_ms=2000)
    job.meet("a", "b")

    def has_ended() -> bool:
        with contextlib.suppress(RallyError):  # The attempt is over.
            job.hang(6, LINE, sequence=1804289390, still_ms=60_000)  # PyTorch 1.13 counts from a random number.
            return False
        return True

    wait_for("the end of the round", has_ended, 60)
    job.meet("a", "b")
    page = cli.ok("job", "show", "train")
    assert "all_reduce of group 0" in page and re.search(r"lost at least [1-9].* in hangs and between rounds", page)
    assert '"detection_us":"2000000"' in cli.ok("job", "rounds", "train", "-w", "json").replace(" ", "")
