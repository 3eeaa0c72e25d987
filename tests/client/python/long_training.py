"""Agents, workers and members of the cluster are killed at random, in all combinations, while an elastic job trains; its weights must
be those of an undisturbed run. Minutes long, so by a command of its own:

    python3 -m pytest -q tests/client/python/long_training.py        RALLYPOINT_SEED, RALLYPOINT_ROUNDS (8): what is done, and how often
    RALLYPOINT_TORCH_PYTHON=.../bin/python: with the torch of that environment, into which the wheel was installed
"""
import os
import random
import time

import pytest

from cluster import wait_for
from training_fixtures import SAME, train, undisturbed  # noqa: F401 (fixture)

SEED = int(os.environ.get("RALLYPOINT_SEED", "1"))
ROUNDS = int(os.environ.get("RALLYPOINT_ROUNDS", "8"))


def disturb(what, training, cluster, chance):
    """Returns what must be done later to make it whole."""
    agent = chance.choice(sorted(training.agents))
    node = chance.choice(cluster.nodes)
    if what == "agent":
        training.kill_agent(agent)
        return lambda: training.start_agent(agent)
    if what == "agent alone":  # its guard kills the workers
        training.kill_agent_alone(agent)
        return lambda: training.start_agent(agent)
    if what == "worker":
        training.kill_worker(agent)
        return None
    if what == "leader":
        node = cluster.leader()
    node.kill()
    return lambda: node.start().wait_healthy()


@pytest.mark.parametrize("nodes, agents", [("2", 2), ("1:3", 3), ("2:4", 4)])
def test_weights_after_many_deaths_are_those_of_an_undisturbed_run(train, undisturbed, cluster, figure, nodes, agents):  # noqa: F811
    chance = random.Random(f"{SEED} {nodes}")
    training = train(nodes, pause=0.25, conf="last_call_timeout=1,restart_budget=1000,flap_failures=1000", launcher=["--max_restarts=1000"])
    for _ in range(agents):
        training.start_agent()
    wait_for(f"a world of {agents}", lambda: training.worlds()[-1:] == [agents], 120)
    done = []
    for _ in range(ROUNDS):
        whats = chance.sample(["agent", "agent alone", "worker", "leader", "member"], chance.choice([1, 2]))
        if {"leader", "member"} <= set(whats):
            whats = ["leader", "agent"]  # two of three members: nothing could go on
        done.append(whats)
        before, began = len(training.starts()), time.monotonic()
        repairs = [repair for repair in (disturb(what, training, cluster, chance) for what in whats) if repair]
        time.sleep(chance.choice([0, 0.5, 3]))
        for repair in repairs:
            repair()
        if set(whats) & {"agent", "agent alone", "worker"}:
            wait_for(f"after {whats} (of {done}): a world of {agents} again", lambda: len(training.starts()) > before and training.worlds()[-1] == agents, 120)
        figure(f"{nodes}: {' and '.join(whats)}: whole again after {time.monotonic() - began:.1f} s")
    assert training.finish(300) == pytest.approx(undisturbed, **SAME)
    steps = [step for _, _, step in training.starts()]
    assert steps == sorted(steps), "a round began before the checkpoint of the one before"
    figure(f"{nodes}: {len(done)} disturbances, {len(steps)} rounds, weights right")


def test_a_cluster_that_was_away_for_half_a_minute(train, undisturbed, cluster, figure):  # noqa: F811
    """Longer than the fence of the agents: they freeze their workers, which continue when it is back."""
    training = train("2", pause=0.1, launcher=["--max_restarts=100"])
    for _ in range(2):
        training.start_agent()
    wait_for("two train", lambda: training.worlds() == [2], 60)
    cluster.go_away(30)
    for node in cluster.nodes:
        node.wait_healthy()
    began = time.monotonic()
    wait_for("two train again", lambda: training.output().count("its workers continue") >= 2, 90)
    figure(f"whole again {time.monotonic() - began:.1f} s after the cluster")
    assert training.finish(120) == pytest.approx(undisturbed, **SAME)
