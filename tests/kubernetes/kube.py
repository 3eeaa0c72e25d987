"""A namespace on the test node, used as a reader of docs/operations/helm.md would use it."""

import base64
import contextlib
import dataclasses
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

import yaml
from cluster import REPOSITORY, WaitTimeout, find_c_library

HERE = Path(__file__).parent
CHART = REPOSITORY / "deploy" / "helm" / "rallypoint"
IMAGE = "localhost/rallypoint"
WAIT_SECONDS_MAX = 600
SECURED = "tls.existingSecret=rp-tls,auth.existingSecret=rp-auth"
T = TypeVar("T")


def read_block(page: str, heading: str) -> str:
    """Returns the first code block below a heading."""
    section = (REPOSITORY / page).read_text().split(f"# {heading}\n")[1]
    return section.split("```")[1].partition("\n")[2]


def load_image(node: Path, binary: str, tag: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        options = ["--binary", binary, "--output", folder, "--image-name", f"{IMAGE}:{tag}"]
        subprocess.run([str(REPOSITORY / "deploy" / "package"), "image", *options], check=True)
        with next(Path(folder).glob("*.oci.tar")).open("rb") as archive:
            subprocess.run([HERE / "node", "run", node, "ctr", "images", "import", "-"], stdin=archive, check=True)


def poll(what: str, condition: Callable[[], T | None]) -> T:
    """Each look starts a process, so this asks only once a second."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise WaitTimeout(f"{what}: not within {WAIT_SECONDS_MAX} s")
        time.sleep(1)
    return value


def is_ready(pod: dict[str, Any]) -> bool:
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


@dataclasses.dataclass
class Failures:
    """The errors of the two writers of writer.py."""

    client: list[str] = dataclasses.field(default_factory=list)
    http: list[str] = dataclasses.field(default_factory=list)


class Namespace:
    def __init__(self, node: Path, name: str, folder: Path, binary: str, is_secured: bool) -> None:
        self.node, self.name, self.folder, self.is_secured = node, name, folder, is_secured
        self.release, self.set, self.service = "rp", "rp-rallypoint", "rp-rallypoint"
        self.acknowledged: dict[str, int] = {}
        self.calls = 0
        config = yaml.safe_load((node / "kubeconfig").read_text())
        config["contexts"][0]["context"]["namespace"] = name
        self.server, self.token = config["clusters"][0]["cluster"]["server"], config["users"][0]["user"]["token"]
        (folder / "kubeconfig").write_text(json.dumps(config))
        (folder / "bin").mkdir()
        (folder / "bin" / "rallypoint").symlink_to(Path(binary).resolve())
        self.variables = {"IMAGE": IMAGE, "CHART": str(CHART), "NS": name, "PATH": f"{folder}/bin:{os.environ['PATH']}"}
        self.variables["KUBECONFIG"] = str(folder / "kubeconfig")

    def on_node(self, *command: str, **variables: str) -> list[str]:
        settings = [f"{name}={value}" for name, value in {**self.variables, **variables}.items()]
        return [str(HERE / "node"), "run", str(self.node), "env", *settings, *command]

    def try_shell(self, script: str, stdin: str = "") -> "subprocess.CompletedProcess[str]":
        command = self.on_node("bash", "-euc", script)
        return subprocess.run(
            command,
            cwd=self.folder,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=2 * WAIT_SECONDS_MAX,
            check=False,
        )

    def shell(self, script: str, stdin: str = "") -> str:
        print(f"{time.strftime('%X')} $ {script.strip()}", flush=True)
        done = self.try_shell(script, stdin)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def follow(self, heading: str, more_values: str = "") -> str:
        """Runs a code block of the manual. `more_values` go to its `helm install`."""
        script = read_block("docs/operations/helm.md", heading)
        # On a busy machine a pod gets so little CPU time that a login of the usual cost would time out.
        values = f"repository=$IMAGE,options.bcrypt-cost=4,{more_values}".rstrip(",")
        if not self.is_secured:
            script = script.replace(SECURED.replace("rp-tls", "rp2-tls"), "allowOpenCluster=true")
        return self.shell(script.replace("repository=$IMAGE", values))

    def install(self, more_values: str = "") -> None:
        self.follow("Install with TLS and users" if self.is_secured else "Install without TLS", more_values)

    def upgrade(self, values: str) -> None:
        self.shell(f"helm upgrade {self.release} $CHART --wait --timeout 10m --reset-then-reuse-values --set {values}")

    def get(self, kind: str) -> dict[str, dict[str, Any]]:
        """Returns the objects of a core kind by name. curl takes a tenth of kubectl's CPU time."""
        url = f"{self.server}/api/v1/namespaces/{self.name}/{kind}"
        done = self.try_shell(f"curl -sS --cacert {self.node}/cert.pem -H 'Authorization: Bearer {self.token}' {url}")
        assert done.returncode == 0, done.stderr
        return {item["metadata"]["name"]: item for item in json.loads(done.stdout)["items"]}

    def pods(self) -> dict[str, dict[str, Any]]:
        return {name: pod for name, pod in self.get("pods").items() if name.rpartition("-")[0] == self.set}

    def lives(self) -> dict[str, tuple[str, int]]:
        """A pod's entry changes when it is replaced or its process restarts."""
        return {
            name: (
                pod["metadata"]["uid"],
                sum(one["restartCount"] for one in pod["status"].get("containerStatuses", [])),
            )
            for name, pod in self.pods().items()
        }

    def cli(self, words: str, ordinal: int = 0) -> str:
        return self.shell(f"kubectl exec {self.set}-{ordinal} -- /rallypoint {words}")

    def wait_for_members(self, count: int) -> None:
        """Waits until exactly the first `count` pods exist, are ready, and vote."""
        names = {f"{self.set}-{ordinal}" for ordinal in range(count)}

        def is_complete() -> bool:
            pods = self.pods()
            if set(pods) != names or not all(map(is_ready, pods.values())):
                return False
            done = self.try_shell(f"kubectl exec {self.set}-0 -- /rallypoint member list -w json")
            members = json.loads(done.stdout)["members"] if done.returncode == 0 else []
            return len(members) == count and {one.get("name") for one in members if not one.get("isLearner")} == names

        poll(f"{count} ready members", is_complete)

    def delete_pods(self, ordinals: list[int], volumes: list[int]) -> None:
        """Deletes these pods at once, and the volumes of some. It returns when each has its new volume."""
        claims = [f"data-{self.set}-{ordinal}" for ordinal in volumes]

        def volumes_in_use() -> set[str | None]:
            found = self.get("persistentvolumeclaims")
            return {found[claim]["spec"].get("volumeName") if claim in found else None for claim in claims}

        old = volumes_in_use()
        if claims:
            self.shell(f"kubectl delete pvc {' '.join(claims)} --wait=false")
        self.shell("kubectl delete pod " + " ".join(f"{self.set}-{ordinal}" for ordinal in ordinals))
        poll("new volumes", lambda: not volumes_in_use() & {*old, None})

    def credentials(self) -> dict[str, str]:
        if not self.is_secured:
            return {}
        password = base64.b64decode(self.get("secrets")["rp-auth"]["data"]["root-password"]).decode()
        return {
            "RALLYPOINT_CACERT": f"{self.folder}/certs/ca.crt",
            "RALLYPOINT_USER": "root",
            "RALLYPOINT_PASSWORD": password,
        }

    def url(self) -> str:
        return f"{'https' if self.is_secured else 'http'}://{self.service}.{self.name}.svc:2379"

    @contextlib.contextmanager
    def writing(self) -> Iterator[Failures]:
        """Writes through the Service meanwhile. Then every member must have all that was ever acknowledged."""
        python = {"PYTHONPATH": str(REPOSITORY / "client" / "python"), "RALLYPOINT_C_LIBRARY": find_c_library()}
        arguments = (sys.executable, str(HERE / "writer.py"), self.url(), f"w/{self.calls}/")
        failures = Failures()
        command = self.on_node(*arguments, **python, **self.credentials())
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as writer:
            assert writer.stdout is not None and writer.stdout.readline() == "started\n"
            yield failures
            outcomes = json.loads(writer.communicate()[0])
        for kind, calls in outcomes.items():
            revisions = {key: outcome for key, outcome in calls.items() if isinstance(outcome, int)}
            assert revisions and list(revisions.values()) == sorted(set(revisions.values()))
            getattr(failures, kind).extend(outcome for outcome in calls.values() if isinstance(outcome, str))
            self.acknowledged.update(revisions)
            self.calls += len(calls)
        self.check_writes()

    def check_writes(self) -> None:
        for ordinal in range(len(self.pods())):
            rows = json.loads(self.cli("get --prefix w/ -w json --command-timeout 90s", ordinal)).get("kvs", [])
            stored = {
                base64.b64decode(row["key"]).decode(): row["mod_revision"] for row in rows if row["value"] == row["key"]
            }
            lost = [key for key, revision in self.acknowledged.items() if stored.get(key) != revision]
            assert not lost, f"member {ordinal} lacks {len(lost)} acknowledged writes, such as {lost[0]}"

    def describe(self) -> str:
        script = """kubectl get pods,pvc -o wide; kubectl get events --field-selector type=Warning | tail -n 20
            for pod in $(kubectl get pods -o name); do echo "--- $pod"; kubectl logs --tail 40 $pod || true; done"""
        return self.try_shell(script).stdout
