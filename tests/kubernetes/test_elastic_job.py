"""The Indexed Job of client/python/LAUNCHERS.md. Its pods take Python and PyTorch from this machine, so they need no image."""

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from cluster import REPOSITORY, find_c_library
from kube import Namespace, poll, read_block

pytestmark = pytest.mark.timeout(2400)


def make_job(kube: Namespace, work: Path) -> dict[str, Any]:
    endpoint = kube.url().removeprefix("http://")
    recipe = read_block("client/python/LAUNCHERS.md", "Kubernetes Indexed Job")
    job: dict[str, Any] = yaml.safe_load(recipe.replace("rp-rallypoint.default.svc:2379", endpoint))
    pod = job["spec"]["template"]["spec"]
    container = pod["containers"][0]
    python = subprocess.check_output([REPOSITORY / "deploy" / "torch-python"], text=True).strip()
    container["command"][:1] = [python, "-m", "rallypoint.torchrun"]  # Debian's PyTorch does not look for plug-ins.
    container.update(image="localhost/pause:1", workingDir=str(work), securityContext={"runAsUser": 0})
    library = Path(find_c_library()).resolve()
    variables = {"PYTHONPATH": str(REPOSITORY / "client" / "python"), "RALLYPOINT_C_LIBRARY": str(library)}
    variables |= {"OMP_NUM_THREADS": "1", "PATH": "/usr/bin", "TMPDIR": str(work), "PYTHONDONTWRITEBYTECODE": "1"}
    folders = {"/usr", "/lib", "/lib64", "/etc/alternatives", str(REPOSITORY), str(library.parent)}
    folders |= {str(Path(python).parents[1]), str(work)}
    pod["volumes"], container["volumeMounts"] = [], []
    for number, path in enumerate(sorted(path for path in folders if Path(path).exists())):
        pod["volumes"].append({"name": f"host-{number}", "hostPath": {"path": path}})
        container["volumeMounts"].append({"name": f"host-{number}", "mountPath": path, "readOnly": path != str(work)})
    if kube.is_secured:
        pod["volumes"].append({"name": "trainer", "secret": {"secretName": "trainer"}})
        container["volumeMounts"].append({"name": "trainer", "mountPath": "/trainer"})
        variables |= {"RALLYPOINT_CACERT": "/trainer/ca.crt", "RALLYPOINT_USER": "ann"}
        variables["RALLYPOINT_PASSWORD_FILE"] = "/trainer/password"
    container["env"] += [{"name": name, "value": value} for name, value in variables.items()]
    return job


def test_an_elastic_job_finishes_while_a_member_and_a_trainer_are_deleted(kube: Namespace) -> None:
    kube.install()
    if kube.is_secured:
        kube.cli("role add trainers")
        kube.cli("role grant-permission trainers readwrite /rallypoint/jobs/ --prefix")
        kube.cli("user add ann:secret")
        kube.cli("user grant-role ann trainers")
        kube.shell("kubectl create secret generic trainer --from-file=certs/ca.crt --from-literal=password=secret")
    work = kube.folder / "work"
    work.mkdir()
    (work / "train.py").symlink_to(REPOSITORY / "tests" / "launchers" / "scripts" / "plain.py")
    kube.shell("kubectl label namespace $NS pod-security.kubernetes.io/enforce-")  # for the trainers' host paths
    kube.shell("kubectl create -f -", json.dumps(make_job(kube, work)))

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
        (work / "finish").touch()
        kube.shell("kubectl wait --for=condition=Complete --timeout=10m job/train")
        kube.wait_for_members(3)
    assert failures.client == []
    job = json.loads(kube.shell("kubectl get job train -o json"))
    assert job["status"]["failed"] == 1
    assert "SUCCEEDED" in kube.cli(f"job show {job['metadata']['uid']} -w json")


@pytest.mark.parametrize("kube", ["plain"], indirect=True)
def test_a_job_repeats_no_step_when_kubectl_drain_evicts_a_trainer(kube: Namespace) -> None:
    kube.install()
    work = kube.folder / "work"
    work.mkdir()
    (work / "train.py").symlink_to(REPOSITORY / "tests" / "launchers" / "scripts" / "saving.py")
    kube.shell("kubectl label namespace $NS pod-security.kubernetes.io/enforce-")  # for the trainers' host paths
    (kube.folder / "job.json").write_text(json.dumps(make_job(kube, work)))
    (kube.folder / "moves.yaml").write_text(read_block("client/python/LAUNCHERS.md", "Planned moves on Kubernetes"))
    kube.shell("kubectl patch --local -f job.json --patch-file moves.yaml -o json | kubectl create -f -")

    def count_rounds_of_two() -> int:
        log = kube.try_shell("kubectl logs --tail=-1 -l batch.kubernetes.io/job-completion-index=0").stdout
        return len(re.findall(r"is rank \d of 2", log))

    poll("two trainers", count_rounds_of_two)
    try:
        kube.shell("kubectl drain node --pod-selector=batch.kubernetes.io/job-completion-index=1 --timeout=10m")
        steps = (work / "steps").read_text()
        poll("steps on one node", lambda: (work / "steps").read_text().count("\n") > steps.count("\n") + 2)
    finally:
        kube.shell("kubectl uncordon node")
    poll("two trainers again", lambda: count_rounds_of_two() == 2)
    (work / "finish").touch()
    kube.shell("kubectl wait --for=condition=Complete --timeout=10m job/train")
    numbers = list(map(int, (work / "steps").read_text().split()))
    assert numbers == list(range(1, len(numbers) + 1))
    job = json.loads(kube.shell("kubectl get job train -o json"))
    assert job["status"].get("failed", 0) == 0
    history = kube.cli(f"job history {job['metadata']['uid']} -w json")
    assert "node train-1 was told to stop; all workers saved first" in history
