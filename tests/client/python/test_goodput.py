"""The cluster's account of a real job with known faults agrees with the logs of its workers."""

import itertools
import json
import pathlib
from collections.abc import Callable

import pytest
from cluster import Cluster, wait_for
from rally import call
from training import Training

HANG_SECONDS = 8


def step_times(directory: pathlib.Path) -> list[dict[int, float]]:
    """For each attempt, when a worker first had each step."""
    lines = [json.loads(line) for path in directory.glob("steps-*.jsonl") for line in path.read_text().splitlines()]
    attempts: dict[int, dict[int, float]] = {}
    for line in sorted(lines, key=lambda line: line["time"]):
        attempts.setdefault(line["attempt"], {}).setdefault(line["step"], line["time"])
    return list(attempts.values())


@pytest.mark.alone  # A report that is late by a few tenths of a second exceeds the tolerance.
def test_the_account_agrees_with_the_logs_of_the_workers(
    make_cluster: Callable[..., Cluster], tmp_path: pathlib.Path, figure: Callable[[str], None]
) -> None:
    node = make_cluster(1).nodes[0]
    script = [str(pathlib.Path(__file__).with_name("goodput_worker.py")), str(tmp_path)]
    training = Training(
        tmp_path, "2", f"127.0.0.1:{node.client_port}", conf=f"hang_timeout={HANG_SECONDS}", script=script
    )
    try:
        for name in ("good", "bad"):
            training.start_agent(name)
        wait_for("the third fault", (tmp_path / "vanish").exists, 600)
        training.kill_agent("bad")
        training.start_agent("new")
        assert [agent.wait(600) for agent in training.agents.values()] == [0, 0], training.log_tail()
    finally:
        training.stop()

    attempts = step_times(tmp_path)
    assert [(min(steps), max(steps)) for steps in attempts] == [(1, 15), (1, 35), (21, 55), (41, 80)]
    idle = [min(after.values()) - max(before.values()) for before, after in itertools.pairwise(attempts)]
    repeated = [after[max(before)] - min(after.values()) for before, after in itertools.pairwise(attempts)]
    lost = sum(idle) + sum(repeated)

    summary = call(node, "/jobs/detail", {"job": "training"})["summary"]
    parts = {name.removesuffix("_us"): int(value) / 1e6 for name, value in summary["lost"].items()}
    figure(f"lost by the logs: {lost:.2f} s, of which {sum(repeated):.2f} s repeated; by the cluster: {parts}")
    assert parts["total"] == pytest.approx(lost, rel=0.05)
    assert parts["repeated"] == pytest.approx(sum(repeated), rel=0.05)
    assert parts["detection"] + parts["rendezvous"] + parts["startup"] == pytest.approx(sum(idle), rel=0.05)
    # The job also ran while its workers exited, which they cannot log.
    rounds = call(node, "/jobs/rounds", {"job": "training"})["rounds"]
    exit_seconds = (int(rounds[0]["ended_us"]) - int(rounds[0]["last_progress_us"])) / 1e6
    elapsed = max(attempts[-1].values()) - min(attempts[0].values()) + exit_seconds
    assert summary["goodput"] == pytest.approx(1 - lost / elapsed, rel=0.05)

    ends = [(record["end"], record.get("culprit")) for record in reversed(rounds)]
    assert ends[0][0] == ends[1][0] == "WORKER_FAILED" and ends[2:] == [("NODE_LOST", "bad"), ("FINISHED", None)]
    assert int(rounds[2]["cost"]["detection_us"]) / 1e6 >= HANG_SECONDS * 0.95
    assert rounds[0]["changes"] == {"nodes_in": ["new"], "nodes_out": ["bad"], "in_count": 1, "out_count": 1}
