"""Starts the Jobs of docs/training/kubernetes.md. Their pods use this machine's Python and PyTorch, not an image."""

import json
import re
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import yaml
from cluster import REPOSITORY, find_c_library
from kube import Namespace, read_block
from training import PYTHON, TORCHRUN

MANUAL = "docs/training/kubernetes.md"
PRINT_FOLDERS = r"import sys; print(sys.base_prefix, *[p for p in sys.path if p.endswith('-packages')], sep='\n')"


def _use_this_machine(job: dict[str, Any], kube: Namespace, work: Path) -> None:
    pod = job["spec"]["template"]["spec"]
    container = pod["containers"][0]
    container["command"][0] = TORCHRUN
    container.update(image="localhost/pause:1", workingDir=str(work), securityContext={"runAsUser": 0})
    library = Path(find_c_library()).resolve()
    variables = {"PYTHONPATH": str(REPOSITORY / "client" / "python"), "RALLYPOINT_C_LIBRARY": str(library)}
    variables |= {"OMP_NUM_THREADS": "1", "PATH": "/usr/bin", "PYTHONDONTWRITEBYTECODE": "1"}
    binary = (kube.folder / "bin" / "rallypoint").resolve()
    variables["RALLYPOINT_BINARY"] = str(binary)
    folders = {"/usr", "/bin", "/lib", "/lib64", "/etc/alternatives", str(REPOSITORY), str(library.parent)}
    of_python = subprocess.check_output([PYTHON, "-I", "-c", PRINT_FOLDERS], text=True).splitlines()
    folders |= {*of_python, str(Path(of_python[0]).resolve()), str(binary.parent), str(work)}
    pod["volumes"] = [{"name": "tmp", "emptyDir": {}}]  # The image has no such folder.
    container["volumeMounts"] = [{"name": "tmp", "mountPath": "/tmp"}]
    for number, path in enumerate(sorted(path for path in folders if Path(path).exists())):
        pod["volumes"].append({"name": f"host-{number}", "hostPath": {"path": path}})
        container["volumeMounts"].append({"name": f"host-{number}", "mountPath": path, "readOnly": path != str(work)})
    if kube.is_secured:
        pod["volumes"].append({"name": "trainer", "secret": {"secretName": "trainer"}})
        container["volumeMounts"].append({"name": "trainer", "mountPath": "/trainer"})
        variables |= {"RALLYPOINT_CACERT": "/trainer/ca.crt", "RALLYPOINT_USER": "ann"}
        variables["RALLYPOINT_PASSWORD_FILE"] = "/trainer/password"
    container["env"] += [{"name": name, "value": value} for name, value in variables.items()]


class TrainingJob:
    def __init__(
        self, kube: Namespace, script: str, recipe: str, *additions: str, edits: Iterable[tuple[str, str]] = ()
    ) -> None:
        """Creates the Job, but not its `services`. The recipe and its additions are headings of the manual."""
        self.kube, self.work = kube, kube.folder / "work"
        self.work.mkdir()
        (self.work / "train.py").symlink_to(REPOSITORY / "tests" / "launchers" / "scripts" / script)
        endpoint = kube.url().removeprefix("http://")
        text = read_block(MANUAL, recipe).replace("rp-rallypoint.default.svc:2379", endpoint)
        for old, new in edits:
            assert old in text
            text = text.replace(old, new)
        *self.services, job = yaml.safe_load_all(text)
        _use_this_machine(job, kube, self.work)
        manifest = json.dumps(job)
        for heading in additions:
            (kube.folder / "patch.yaml").write_text(read_block(MANUAL, heading))
            manifest = kube.shell("kubectl patch --local -f - --patch-file patch.yaml -o json", manifest)
        kube.shell("kubectl label namespace $NS pod-security.kubernetes.io/enforce-")  # for the host paths
        kube.shell("kubectl create -f -", manifest)

    def create_services(self) -> None:
        self.kube.shell("kubectl create -f -", yaml.safe_dump_all(self.services))

    def read_log(self, index: int) -> str:
        return self.kube.try_shell(f"kubectl logs --tail=-1 -l {select(index)}").stdout

    def count_rounds(self, index: int, world_size: int) -> int:
        return len(re.findall(rf"is rank \d of {world_size}", self.read_log(index)))

    def read_steps(self) -> list[int]:
        return list(map(int, (self.work / "steps").read_text().split()))

    def finish(self) -> Any:
        """Returns the Job when it is complete."""
        (self.work / "finish").touch()
        self.kube.shell("kubectl wait --for=condition=Complete --timeout=10m job/train")
        return json.loads(self.kube.shell("kubectl get job train -o json"))


def select(*indexes: int) -> str:
    """Returns a label selector, quoted for a shell."""
    return f"'batch.kubernetes.io/job-completion-index in ({','.join(map(str, indexes))})'"
