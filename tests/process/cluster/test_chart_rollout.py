"""Which pod `rallypoint chart-rollout` replaces first, as a stand-in for Kubernetes' API server sees it."""

import http.server
import json
import os
import ssl
import subprocess
from pathlib import Path

import pytest
from certificates import Certificates

pytestmark = pytest.mark.usefixtures("only_own")

UNSHARE = ["unshare", "--map-root-user", "--mount"]
AS_POD = """account=/var/run/secrets/kubernetes.io/serviceaccount
mount -t tmpfs none /var/run && mkdir -p $account && cp "$1" $account && exec "$2" chart-rollout space rp"""
STATEFUL_SET = {
    "metadata": {"generation": 2},
    "spec": {"replicas": 3, "updateStrategy": {"type": "OnDelete"}},
    "status": {"observedGeneration": 2, "updateRevision": "new"},
}


def pod(template, down_since=None, created_at=0):
    """The times are hours of one day."""
    ready = {
        "type": "Ready",
        "status": str(not down_since),
        "lastTransitionTime": f"2027-01-01T0{down_since or 0}:00:00Z",
    }
    metadata = {
        "creationTimestamp": f"2027-01-01T0{created_at}:00:00Z",
        "labels": {"controller-revision-hash": template},
    }
    return {"metadata": metadata, "status": {"conditions": [ready]}}


@pytest.mark.parametrize(
    ("pods", "deleted"),
    [
        ([pod("old"), pod("old"), pod("old")], ["rp-2"]),
        ([pod("old", down_since=1), pod("old"), pod("old")], ["rp-0"]),
        ([pod("old"), pod("old"), pod("new", down_since=2, created_at=2)], []),
        ([pod("old", down_since=1), pod("old"), pod("new", down_since=2, created_at=2)], ["rp-0"]),
        ([pod("old", down_since=3), pod("old"), pod("new", down_since=2, created_at=2)], []),
    ],
    ids=["all ready", "one down", "a bad template", "down before the upgrade", "down beside a bad template"],
)
def test_the_first_step_stops_no_pod_that_is_needed(binary: str, tmp_path: Path, pods, deleted) -> None:
    if subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("it needs a mount namespace")
    steps, seen = [], []

    class Api(http.server.BaseHTTPRequestHandler):
        def answer(self, found) -> None:
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(found).encode())

        def do_GET(self) -> None:
            if "/pods/" in self.path:
                return self.answer(pods[int(self.path[-1])])
            steps.append(self.path)
            # A StatefulSet with another strategy ends the command.
            return self.answer(STATEFUL_SET if len(steps) == 1 else {})

        def do_DELETE(self) -> None:
            seen.append(self.path.rpartition("/")[2])
            self.answer({})

    certificates = Certificates(binary, tmp_path)
    certificates.add_member("api")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificates.pair("api"))
    with http.server.HTTPServer(("127.0.0.1", 0), Api) as server:
        server.socket, server.timeout = context.wrap_socket(server.socket, server_side=True), 0.1
        address = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(server.server_port)}
        with subprocess.Popen(
            [*UNSHARE, "sh", "-c", AS_POD, "sh", certificates.ca, binary], env=os.environ | address
        ) as job:
            while job.poll() is None:
                server.handle_request()
    assert (job.returncode, seen) == (0, deleted)
