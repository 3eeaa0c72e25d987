"""The node that a real job waits for is named, in a script that knows nothing of Rallypoint."""

import pathlib
from collections.abc import Callable
from typing import Any

import pytest
from cluster import Cluster, wait_for, wait_for_newest_version
from rally import call
from training import Training


@pytest.mark.slow
@pytest.mark.parametrize("backend", [pytest.param("gloo", marks=pytest.mark.main), "nccl_like"])
def test_the_slow_node_is_named_and_trains_on(
    make_cluster: Callable[..., Cluster], tmp_path: pathlib.Path, backend: str
) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    script = [str(pathlib.Path(__file__).with_name("slow_node_worker.py")), backend, str(tmp_path)]
    training = Training(tmp_path, "2", f"127.0.0.1:{node.client_port}", script=script)

    def slow_job() -> Any:
        jobs = call(node, "/jobs/summaries", {}).get("jobs", [])
        return next((job for job in jobs if job.get("slow_rank")), None)

    try:
        for name in ("a", "b"):
            training.start_agent(name, TORCH_NCCL_ENABLE_TIMING="1", GLOO_SOCKET_IFNAME="lo")
        job = wait_for("the slow node", slow_job, 300)
        assert job["status"] == "slow"
        assert job["why"].startswith("the others wait for rank 1 on node b; that costs at least")
        assert 20 <= job["slow_rank"]["least_cost_percent"] <= 60
        (tmp_path / "finish").touch()
        assert [agent.wait(300) for agent in training.agents.values()] == [0, 0], training.log_tail()
    finally:
        training.stop()
    job = slow_job()
    assert (job["status"], job["round"], job["slow_rank"]["node"]) == ("succeeded", "1", "b")
