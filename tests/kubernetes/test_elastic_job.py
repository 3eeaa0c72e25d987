"""The Indexed Job of docs/training/kubernetes.md that uses the chart's cluster."""

import re

import pytest
from kube import Namespace, poll
from training_job import TrainingJob, select

pytestmark = pytest.mark.timeout(2400)
RECIPE = "Run an Indexed Job on a cluster"


def test_an_elastic_job_finishes_while_a_member_and_a_trainer_are_deleted(kube: Namespace) -> None:
    kube.install()
    if kube.is_secured:
        kube.cli("role add trainers")
        kube.cli("role grant-permission trainers readwrite /rallypoint/jobs/ --prefix")
        kube.cli("user add ann:secret")
        kube.cli("user grant-role ann trainers")
        kube.shell("kubectl create secret generic trainer --from-file=certs/ca.crt --from-literal=password=secret")
    training = TrainingJob(kube, "plain.py", RECIPE)

    def find_trainers() -> dict[str, str]:
        pods = kube.get("pods").items()
        return {pod["spec"]["hostname"]: name for name, pod in pods if "job-name" in pod["metadata"]["labels"]}

    def read_ranks(other_than: str = "") -> dict[str, str] | None:
        """The ranks of the newest round, if it has both nodes."""
        trainers = find_trainers()
        if len(trainers) < 2 or other_than in trainers.values():
            return None
        logs = {host: kube.try_shell(f"kubectl logs {name}").stdout for host, name in trainers.items()}
        rounds = {host: re.findall(r"is rank (\d) of (\d)", log) for host, log in logs.items()}
        is_whole = all(found and found[-1][1] == "2" for found in rounds.values())
        return {host: found[-1][0] for host, found in rounds.items()} if is_whole else None

    with kube.writing() as failures:
        ranks = poll("two trainers", read_ranks)
        victim = find_trainers()["train-1"]
        # The agents may use any member, so each is deleted once.
        kube.shell(f"kubectl delete pod rp-rallypoint-0 {victim}")
        for ordinal in (1, 2):
            kube.wait_for_members(3)
            kube.delete_pods([ordinal], volumes=[])
        assert poll("two trainers again", lambda: read_ranks(other_than=victim)) == ranks
        job = training.finish()
        kube.wait_for_members(3)
    assert failures.client == []
    assert job["status"]["failed"] == 1
    assert "SUCCEEDED" in kube.cli(f"job show {job['metadata']['uid']} -w json")


@pytest.mark.parametrize("kube", ["plain"], indirect=True)
def test_a_job_repeats_no_step_when_kubectl_drain_evicts_a_trainer(kube: Namespace) -> None:
    kube.install()
    training = TrainingJob(kube, "saving.py", RECIPE, "Save before an eviction")
    poll("two trainers", lambda: training.count_rounds(0, world_size=2))
    try:
        kube.shell(f"kubectl drain node --delete-emptydir-data --pod-selector={select(1)} --timeout=10m")
        count = len(training.read_steps())
        poll("steps on one node", lambda: len(training.read_steps()) > count + 2)
    finally:
        kube.shell("kubectl uncordon node")
    poll("two trainers again", lambda: training.count_rounds(0, world_size=2) == 2)
    job = training.finish()
    steps = training.read_steps()
    assert steps == list(range(1, len(steps) + 1))
    assert job["status"].get("failed", 0) == 0
    history = kube.cli(f"job history {job['metadata']['uid']} -w json")
    assert "node train-1 was told to stop; all workers saved first" in history
