"""Runs the embedded TrainJob of docs/training/kubernetes.md without Kubernetes. Each pod is a host in namespaces.

Sources: kubeflow/trainer 2.3, pkg/runtime/framework/plugins/torch/torch.go, for the variables; and
kubernetes-sigs/jobset, pkg/controllers/jobset_controller.go, for the headless Service that names the pods.
"""

from contextlib import closing
from pathlib import Path

import yaml
from cluster import wait_for
from lan_job import LanJob
from processes import Process
from recipe_site import WAIT_SECONDS_MAX, Site, read_recipe


class TrainJob:
    def __init__(self, site: Site, lan: LanJob) -> None:
        self._site, self._lan = site, lan
        manifest = yaml.safe_load(read_recipe("kubernetes.md", "Run a TrainJob of Kubeflow Trainer v2"))
        self._name, self._trainer = manifest["metadata"]["name"], manifest["spec"]["trainer"]
        self._hosts: dict[str, str] = {}  # by the name of their pod

    def start_pod(self, index: int, host: str) -> Process:
        pod = f"{self._name}-node-0-{index}"
        self._hosts[pod] = host
        self._publish_names()
        self._lan.run(host, f"hostname {pod}; mount --bind {host}.hosts /etc/hosts")
        reserved = {
            "PET_NNODES": str(self._trainer["numNodes"]),
            "PET_NPROC_PER_NODE": "1",
            "PET_NODE_RANK": str(index),
            "PET_MASTER_ADDR": f"{self._name}-node-0-0.{self._name}",
            "PET_MASTER_PORT": "29500",
        }
        given = {variable["name"]: variable["value"] for variable in self._trainer["env"]}
        assert not given.keys() & reserved.keys()
        return self._site.start(pod, *self._lan.on(host), *self._trainer["command"], **given, **reserved)

    def _publish_names(self) -> None:
        """A pod resolves its own host name, and the names of the others only with the Service's subdomain."""
        service = [f"10.9.0.{ord(host)} {pod}.{self._name}" for pod, host in self._hosts.items()]
        for pod, host in self._hosts.items():
            lines = ["127.0.0.1 localhost", f"10.9.0.{ord(host)} {pod}", *service, ""]
            (self._site.folder / f"{host}.hosts").write_text("\n".join(lines))


def test_a_trainjob_keeps_its_ranks_when_each_pod_is_replaced(tmp_path: Path) -> None:
    ranks = {("train-node-0-0", "0"), ("train-node-0-1", "1")}
    with closing(Site(tmp_path)) as site, closing(LanJob(tmp_path, "abcd")) as lan:
        job = TrainJob(site, lan)
        pods = {1: job.start_pod(1, "a")}
        wait_for("a wait for the master's name", lambda: "train-node-0-0.train" in site.read_output(), WAIT_SECONDS_MAX)
        pods[0] = job.start_pod(0, "b")
        assert site.wait_for_workers(2) == ranks
        lan.run("b", "curl --silent --fail http://127.0.0.1:28487/console/")
        for index, host, workers in [(1, "c", 4), (0, "d", 6)]:
            pods[index].terminate()
            pods[index].wait(WAIT_SECONDS_MAX)
            pods[index] = job.start_pod(index, host)
            assert site.wait_for_workers(workers) == ranks
        (tmp_path / "finish").touch()
        assert [pod.wait(WAIT_SECONDS_MAX) for pod in pods.values()] == [0, 0]
