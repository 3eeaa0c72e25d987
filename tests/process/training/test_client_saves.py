"""Planned saves of the C++ client: agents whose threads call should_save(), on a cluster whose leader dies."""

from collections.abc import Iterator

import pytest
from cluster import Cluster, wait_for
from own_agents import OwnAgent, in_one_round
from rally import call


@pytest.fixture
def agents(cluster: Cluster) -> Iterator[list[OwnAgent]]:
    made = [OwnAgent(cluster.nodes, "job", name, 2, 2, "--workers", "2") for name in "ab"]
    wait_for("a round", lambda: in_one_round(made), 20)
    yield made
    for agent in made:
        agent.kill()


def test_all_threads_save_at_one_call_and_a_notice_moves_the_job(cluster: Cluster, agents: list[OwnAgent]) -> None:
    leader = cluster.leader()
    member = cluster.others(leader)[0]

    def saved_number() -> int:
        return int(call(member, "/rendezvous/describe", {"run": "job"})["run"]["save"].get("saved_number", 0))

    for number in (1, 2, 3):
        call(member, "/rendezvous/save", {"run": "job"})
        if number == 2:
            leader.kill()
            cluster.leader()
        wait_for(f"save {number}", lambda: saved_number() == number, 30)  # noqa: B023

    agents.append(OwnAgent(cluster.nodes, "job", "spare", 2, 2, "--workers", "2"))
    agents[1].order("notice")
    assert agents[0].wait("broken")["text"] == "node b was told to stop; all workers saved first"
    assert agents[1].wait("done")["text"] == "OK"
    assert agents[0].wait("joined", 2)["round"] == agents[2].wait("joined")["round"] == 2
    for agent in agents[:2]:
        agent.wait("worker_ended", 2)
    first, second = ([event["call"] for event in agent.told("saved")] for agent in agents[:2])
    assert first == second and len(first) == 8 and first[::2] == first[1::2]


@pytest.mark.parametrize(("order", "cause"), [("fill", "on node a, a worker could not save"), ("forget", "saved()")])
def test_a_save_counts_only_if_each_worker_confirms_it(cluster, agents, order, cause):
    member = cluster.nodes[0]
    agents[0].order(order)
    agents[0].wait("done")
    call(member, "/rendezvous/save", {"run": "job"})
    failure = wait_for(
        "the outcome", lambda: call(member, "/rendezvous/describe", {"run": "job"})["run"].get("save_failure"), 30
    )
    assert cause in failure


def test_an_agent_with_save_points_says_that_it_can_save(cluster, agents):
    def rounds():
        answer = call(cluster.nodes[0], "/rendezvous/describe", {"run": "job", "members": True})
        return [int(member.get("saves_in_round", 0)) for member in answer["members"]]

    wait_for("both agents have said so", lambda: rounds() == [1, 1], 30)
