"""The Indexed Job of docs/training/kubernetes.md that brings its own members."""

import json
import re

import pytest
from kube import Namespace, poll
from training_job import TrainingJob, select

pytestmark = [pytest.mark.timeout(2400), pytest.mark.parametrize("kube", ["plain"], indirect=True)]
RECIPE = "Run an Indexed Job"


def find_addresses(kube: Namespace) -> dict[str, str]:
    return {pod["spec"]["hostname"]: pod["status"].get("podIP") for pod in kube.get("pods").values()}


def have_three_voters(kube: Namespace) -> bool:
    endpoints = ",".join(f"{address}:29400" for address in find_addresses(kube).values())
    done = kube.try_shell(
        f"rallypoint --endpoints {endpoints} endpoint health >&2; rallypoint --endpoints {endpoints} member list -w json"
    )
    return done.returncode == 0 and sum(not one.get("isLearner") for one in json.loads(done.stdout)["members"]) == 3


def replace_pods(training: TrainingJob, indexes: list[int], world_size: int) -> None:
    before = find_addresses(training.kube)
    training.kube.shell(f"kubectl delete pod -l {select(*indexes)}")
    poll("workers in the new pods", lambda: all(training.count_rounds(index, world_size) for index in indexes))
    after = find_addresses(training.kube)
    assert all(after[f"train-{index}"] != before[f"train-{index}"] for index in indexes)


def test_a_job_waits_for_its_names_and_outlives_all_of_its_first_pods(kube: Namespace) -> None:
    training = TrainingJob(kube, "plain.py", RECIPE)
    poll("agents that wait", lambda: all("train-0.train" in training.read_log(index) for index in range(3)))
    training.create_services()
    poll("three trainers", lambda: training.count_rounds(0, world_size=3))
    # The folders are in /tmp, because /dev/shm is too small.
    for pod in kube.get("pods").values():
        assert list(
            kube.node.glob(f"var/lib/kubelet/pods/{pod['metadata']['uid']}/volumes/*/tmp/rallypoint-embedded-*")
        )
    replace_pods(training, [0], world_size=3)
    poll("three voters", lambda: have_three_voters(kube))
    replace_pods(training, [1, 2], world_size=3)
    status = training.finish()["status"]
    assert (status["succeeded"], status["failed"]) == (3, 3)
    logs = "".join(map(training.read_log, range(3)))
    assert logs.count("succeeded after") == 1
    assert re.search(r"round \d ran on 3 nodes for .*: node train-0 left", logs), "the members have lost the history"


def test_a_job_of_two_pods_outlives_its_only_member(kube: Namespace) -> None:
    edits = [(",train-1.train,train-2.train", ""), (": 3\n", ": 2\n"), ("--nnodes=2:3", "--nnodes=2")]
    training = TrainingJob(kube, "plain.py", RECIPE, edits=edits)
    training.create_services()
    poll("two trainers", lambda: training.count_rounds(0, world_size=2))
    replace_pods(training, [0], world_size=2)
    status = training.finish()["status"]
    assert (status["succeeded"], status["failed"]) == (2, 1)


def test_a_job_repeats_no_step_and_completes_without_its_evicted_first_pod(kube: Namespace) -> None:
    additions = ("Save before an eviction", "Complete the Job while a pod is missing")
    training = TrainingJob(kube, "saving.py", RECIPE, *additions)
    training.create_services()
    poll("three trainers", lambda: training.count_rounds(1, world_size=3))
    rounds = training.count_rounds(1, world_size=2)
    try:
        kube.shell(f"kubectl drain node --delete-emptydir-data --pod-selector={select(0)} --timeout=10m")
        poll("two trainers", lambda: training.count_rounds(1, world_size=2) > rounds)
        training.finish()
    finally:
        kube.shell("kubectl uncordon node")
    steps = training.read_steps()
    assert steps == list(range(1, len(steps) + 1))
