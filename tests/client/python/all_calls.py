"""All of PyTorch's distributed calls under the plug-in, while members and agents die. It takes minutes:

    RALLYPOINT_TORCH_PYTHON=.../bin/python python3 -m pytest tests/client/python/all_calls.py

The agents have no restarts, so any failure that the death of a node did not cause ends the job.
"""

import pathlib
import re
from typing import Any

import pytest
import rallypoint
from cluster import Cluster, wait_for
from training_fixtures import train  # noqa: F401 (fixture)
from warm_interpreters import waiting_interpreter

WORKER = pathlib.Path(__file__).with_name("all_calls_worker.py")


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("agents", "is_warm"), [(2, False), (2, True), (4, True)])
def test_all_calls_pass_while_members_and_agents_die(
    train: Any,  # noqa: F811
    cluster: Cluster,
    client: rallypoint.Client,
    tmp_path: pathlib.Path,
    figure: Any,
    agents: int,
    is_warm: bool,
) -> None:
    script = [str(WORKER), str(tmp_path)]
    training = train(str(agents), script=script, launcher=["--max_restarts=0"], conf=f"warm_restarts={is_warm}")

    def wait_for_output(pattern: str) -> re.Match[str]:
        def search() -> re.Match[str] | None:
            if any(agent.poll() is not None for agent in training.agents.values()):
                pytest.fail(f"an agent has ended\n{training.log_tail(80)}")
            return re.search(pattern, training.output())

        return wait_for(pattern, search, 600)

    def restart_leader() -> None:
        leader = cluster.leader()
        leader.kill()
        leader.start().wait_healthy()

    def start_last_agent(name: str | None = None) -> None:
        for other in training.agents if is_warm else ():  # Otherwise the round would come during their imports.
            waiting_interpreter(training, other)
        training.start_agent(name)

    for _ in range(agents - 1):
        training.start_agent()
    start_last_agent()
    first = wait_for_output(r"round 1: starts on (\w+)")[1]
    restart_leader()
    wait_for_output("round 1: new_group passed")
    # Rank 0's node serves MASTER_PORT, so both kinds of nodes must be able to die.
    victim = first if agents == 2 else min(set(training.agents) - {first})
    training.kill_agent(victim)
    start_last_agent("replacement")
    for progress in ("starts", "ddp passed", "data_loader_spawn passed"):
        wait_for_output(f"round 2: {progress}")
        restart_leader()
    figure(wait_for_output("round 2: (done .*)")[1])
    (tmp_path / "finish").touch()
    assert [agent.wait(120) for agent in training.agents.values()] == [0] * agents, training.log_tail()
    assert "starts cold" not in training.output()
    job = rallypoint.Job(client, training.run)
    assert (job.show().state, job.show().round) == ("SUCCEEDED", 2)
    assert [event["culprit"] for event in job.history() if event["to"] == "RESTARTING"][-1] == victim
