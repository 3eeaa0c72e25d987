"""The lists of nodes: which node is the worst, the other orders, and the search for healthy nodes."""

from collections.abc import Callable
from typing import Any

import pytest
from auth_clients import Http
from cluster import Cluster, Node, wait_for
from rally import RallyError, call
from scripted_job import ScriptedJob


@pytest.fixture
def member(make_cluster: Callable[..., Cluster]) -> Node:
    return make_cluster(1, "--bcrypt-cost=4").nodes[0]


def names(member: Node, path: str, **request: Any) -> list[str]:
    """Reads all pages, with two rows each."""
    found, answer = [], {"next_page": ""}
    while "next_page" in answer:
        answer = call(member, path, {**request, "limit": 2, "page": answer["next_page"]})
        found += [node["name"] for node in answer.get("nodes", [])]
    return found


def fail(member: Node, job_name: str, agent: str, times: int) -> None:
    job = ScriptedJob(member, job_name)
    job.meet(agent)
    for _ in range(times):
        job.fail(agent, "KeyError: 'lr'")
        job.meet(agent)


def lose(member: Node, job_name: str, agent: str) -> None:
    """The agent's connection breaks while it waits for news."""
    joined = ScriptedJob(member, job_name, reconnect_ms=100).join(agent)
    watch = {"run": job_name, "node": agent, "incarnation": 1, "round": 1, "seen": joined["serial"]}
    with pytest.raises(TimeoutError):
        call(member, "/rendezvous/watch", watch, timeout=0.5)

    def is_lost() -> bool:
        incidents = call(member, "/nodes/incidents", {"node": agent}).get("incidents", [])
        return any(incident["job"] == job_name for incident in incidents)

    wait_for(f"the loss of {agent}", is_lost, 60)


def test_a_lost_machine_comes_before_the_errors_of_scripts(member: Node) -> None:
    fail(member, "typo", "a", times=4)
    verdict = call(member, "/nodes/blamed", {})["verdict"]
    assert verdict == "a broke 4 rounds of 1 job. The cause may be that job's script."
    lose(member, "one", "d")
    lose(member, "two", "d")
    fail(member, "three", "b", times=1)
    fail(member, "four", "b", times=2)
    lose(member, "five", "c")

    answer = call(member, "/nodes/blamed", {"order": "NAME"})
    assert answer["verdict"] == "d broke 2 rounds of 2 jobs. It was lost 2 times."
    assert [node.get("lost", 0) for node in answer["nodes"]] == [0, 0, 1, 2]
    orders = {"WORST": "dcba", "NAME": "abcd", "BLAMED": "abdc", "LOST": "dcab", "JOBS": "bdac", "NEWEST": "cbda"}
    for order, expected in orders.items():
        assert names(member, "/nodes/blamed", order=order) == list(expected), order
        assert names(member, "/nodes/blamed", order=order, reverse=True) == list(expected[::-1]), order
    costs = [int(node.get("cost_us", 0)) for node in call(member, "/nodes/blamed", {"order": "COST"})["nodes"]]
    assert costs == sorted(costs, reverse=True)


def test_the_nodes_of_a_job_are_sorted_and_those_without_a_step_stay_last(member: Node) -> None:
    job = ScriptedJob(member, "train", min_nodes=4, max_nodes=4)
    job.meet("a", "b", "c", "d")
    job.fail("c", "CUDA error")
    job.meet("a", "b", "c", "d")
    for agent, step in (("a", 20), ("c", 30), ("d", 10)):
        job.report(step, agent)

    def order(**request: Any) -> str:
        return "".join(names(member, "/jobs/nodes", job="train", **request))

    by_rank = "".join(sorted(job.first_ranks, key=job.first_ranks.__getitem__))
    assert (order(order="RANK"), order(order="RANK", reverse=True)) == (by_rank, by_rank[::-1])
    assert (order(order="STEP"), order(order="STEP", reverse=True)) == ("dacb", "cadb")
    assert (order(order="FAILURES"), order(by_name=True, reverse=True)) == ("cabd", "dcba")


def test_a_search_finds_the_healthy_nodes_of_the_jobs_that_the_user_may_read(member: Node) -> None:
    large = [f"gpu-{number:03}" for number in range(300)]  # The search needs several slices for them.
    ScriptedJob(member, "speech", min_nodes=300, max_nodes=300).meet(*large)
    ScriptedJob(member, "vision-1").meet("gpu-fine")
    fail(member, "vision-2", "gpu-odd", times=1)
    ended = ScriptedJob(member, "vision-3")
    ended.meet("gpu-idle")
    ended.finish()

    assert names(member, "/nodes/blamed", search="GPU") == ["gpu-odd"]
    found = call(member, "/nodes/blamed", {"search": "GPU", "with_healthy": True})
    assert (found["matches"], found["nodes"][0]["name"], found["nodes"][0]["now_in"]) == (303, "gpu-odd", "vision-2")
    assert found["nodes"][1] == {"name": "gpu-000", "now_in": "speech", "rounds": 1}
    assert call(member, "/nodes/incidents", {"node": "gpu-299"})["node"]["now_in"] == "speech"
    assert "node" not in call(member, "/nodes/incidents", {"node": "gpu-29"})
    with pytest.raises(RallyError, match="needs a search"):
        call(member, "/nodes/blamed", {"with_healthy": True})

    root = Http(member.client_port).enable_auth()
    root.add_user("ann", ("READ", "/rallypoint/jobs/vision-", "/rallypoint/jobs/vision."))
    ann = Http(member.client_port, root.log_in("ann"))
    request = {"search": "GPU", "with_healthy": True}
    assert root.call("JobStatus/BlamedNodes", request)["matches"] == 303
    hers = [(node["name"], node.get("now_in")) for node in ann.call("JobStatus/BlamedNodes", request)["nodes"]]
    assert hers == [("gpu-odd", "vision-2"), ("gpu-fine", "vision-1"), ("gpu-idle", None)]
    assert "node" not in ann.call("JobStatus/Incidents", {"node": "gpu-299"})
