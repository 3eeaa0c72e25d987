"""The move from a StatefulSet without the chart. RALLYPOINT_RELEASED_BINARY is its server, of the last release."""

import json
import os
from collections.abc import Callable

import pytest
import yaml
from kube import HERE, IMAGE, SECURED, Namespace, load_image, poll

pytestmark = pytest.mark.timeout(2400)


def start_secured_statefulset(kube: Namespace) -> None:
    """Its members have TLS and users, and keep their data in a folder of the volume."""
    text = (HERE / "own_statefulset.yaml").read_text().replace("http://", "https://").replace("=/data", "=/data/old")
    objects = list(yaml.safe_load_all(text))
    pod = objects[-1]["spec"]["template"]["spec"]
    pod["volumes"] = [{"name": "tls", "secret": {"secretName": "rp-tls"}}]
    (container,) = pod["containers"]
    container["volumeMounts"].append({"name": "tls", "mountPath": "/tls"})
    container["readinessProbe"]["httpGet"]["scheme"] = "HTTPS"
    for side in ("", "peer-"):
        container["args"] += [f"--{side}cert-file=/tls/tls.crt", f"--{side}key-file=/tls/tls.key"]
    container["args"] += ["--peer-trusted-ca-file=/tls/ca.crt", "--peer-skip-client-san-verification"]
    container["args"] += ["--bcrypt-cost=4"]
    names = "store-0.store,store-1.store,store-2.store,*.store.$NS.svc.cluster.local,store-client.$NS.svc,localhost"
    kube.shell(f"""rallypoint certs create --member "rp={names}"
        kubectl create secret generic rp-tls --from-file=tls.crt=certs/rp.crt --from-file=tls.key=certs/rp.key \\
          --from-file=certs/ca.crt
        kubectl create secret generic rp-auth --from-literal=root-password=secret""")
    kube.shell("kubectl apply -f -", json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    kube.shell("kubectl rollout status statefulset store")
    for words in ("user add root:secret", "auth enable"):
        kube.cli(f"--endpoints=https://localhost:2379 --cacert=/tls/ca.crt --command-timeout=90s {words}")


def test_the_chart_takes_over_a_running_statefulset(kube: Namespace, figure: Callable[[str], None]) -> None:
    if "RALLYPOINT_RELEASED_BINARY" not in os.environ:
        pytest.skip("set RALLYPOINT_RELEASED_BINARY to the server of the last release")
    load_image(kube.node, os.environ["RALLYPOINT_RELEASED_BINARY"], "released")
    kube.set, kube.service = "store", "store-client"
    if kube.is_secured:
        start_secured_statefulset(kube)
    else:
        kube.shell(f"kubectl apply -f {HERE}/own_statefulset.yaml")
        kube.wait_for_members(3)
    values = f"{SECURED},options.data-dir=/var/lib/rallypoint/old" if kube.is_secured else ""
    with kube.writing() as failures:
        kube.follow("Move a StatefulSet of your own to the chart", values)
        kube.wait_for_members(3)
    assert {pod["spec"]["containers"][0]["image"] for pod in kube.pods().values()} == {f"{IMAGE}:0.5.0"}
    assert failures.client == []
    # The old release cuts the open connections at its end, which only a client that repeats its call hides.
    figure(f"{len(failures.http)} of {kube.calls} calls failed, all of plain HTTP")
    assert len(failures.http) <= 3

    # The members keep their old peer URLs and token, which are not the chart's.
    with kube.writing() as failures:
        kube.delete_pods([0], volumes=[0])
        kube.wait_for_members(3)
        kube.upgrade("replicas=5")
        kube.wait_for_members(5)
    assert failures.client == []

    kube.delete_pods([0, 1, 3, 4], volumes=[0, 1, 3, 4])
    status = "kubectl exec store-2 -- /rallypoint status 2>&1"
    poll("the advice to recover", lambda: "rallypoint recover" in kube.try_shell(status).stdout)
    kube.cli("recover --yes", ordinal=2)
    kube.wait_for_members(5)
    kube.check_writes()
