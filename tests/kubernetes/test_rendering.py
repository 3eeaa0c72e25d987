"""What the chart renders and refuses. These tests need only Helm, and no root."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from kube import CHART, SECURED, read_block
from node_programs import fetch_helm

EVERYTHING = (
    f"{SECURED},tls.requireClientCertificates=true,auth.metricsPasswordKey=m,joinSecret.existingSecret=j,"
    "backup.enabled=true,restore.existingClaim=old,"
    "serviceMonitor.enabled=true,prometheusRule.enabled=true,dashboard.enabled=true,"
    "options.quota-backend-bytes=8589934592,options.enable-v2=true"
)
Objects = dict[tuple[str, str], dict[str, Any]]


def run_helm(values: str, *more: str, release: str = "rp") -> "subprocess.CompletedProcess[str]":
    command = [str(fetch_helm()), "template", release, str(CHART), "--set", values, *more]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def render(values: str = "", *more: str, release: str = "rp") -> Objects:
    done = run_helm(values, *more, release=release)
    assert done.returncode == 0, done.stderr
    return {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(done.stdout) if one}


def pod_of(objects: Objects) -> dict[str, Any]:
    return dict(objects["StatefulSet", "rp-rallypoint"]["spec"]["template"]["spec"])


def variables_of(objects: Objects) -> dict[str, str]:
    return {one["name"]: one["value"] for one in pod_of(objects)["containers"][0]["env"] if "value" in one}


@pytest.mark.parametrize("values", ["replicas=3", EVERYTHING], ids=["plain", "everything"])
def test_only_the_size_differs_between_sizes_and_nothing_between_install_and_upgrade(values: str) -> None:
    expected = render(values)
    assert render(values, "--is-upgrade") == expected
    for size, extra in ((1, 0), (5, 0), (1, 4)):
        expected["StatefulSet", "rp-rallypoint"]["spec"]["replicas"] = size + extra
        expected["ConfigMap", pod_of(expected)["volumes"][0]["configMap"]["name"]]["data"]["size"] = str(size)
        assert render(f"{values},replicas={size},extraPods={extra}") == expected


def test_a_tool_that_only_renders_gets_no_hook_and_no_generated_secret() -> None:
    done = run_helm(SECURED)
    assert done.stdout == run_helm(SECURED).stdout
    assert [word for word in ("helm.sh/hook", "kind: Secret", "kind: Role", "OnDelete") if word in done.stdout] == []


@pytest.mark.parametrize(
    ("values", "may_found"),
    [
        ("", False),
        ("tls.existingSecret=t", False),
        ("auth.existingSecret=a,joinSecret.existingSecret=j", False),  # The peer port would be a way around the users.
        ("allowOpenCluster=true", True),
        (SECURED, True),
        ("tls.certManager.issuerRef.name=ca,tls.requireClientCertificates=true", True),
    ],
)
def test_members_found_a_cluster_only_with_credentials_or_when_it_may_be_open(values: str, may_found: bool) -> None:
    objects = render(values)
    [source] = [one for one in pod_of(objects)["containers"][0]["env"] if one["name"] == "RALLYPOINT_FOUNDING_REFUSAL"]
    place = source["valueFrom"]["configMapKeyRef"]
    refusal = objects["ConfigMap", place["name"]]["data"].get(place["key"], "")
    assert refusal == "" if may_found else "auth.existingSecret, or set allowOpenCluster=true" in refusal
    assert pod_of(render(f"allowOpenCluster=true,{values}")) == pod_of(objects), "the word restarts no pod"


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ("replicas=2", "replicas"),
        ("replicas=0", "replicas"),
        ("replicas=7", "replicas"),
        ("replicaCount=3", "replicaCount"),
        ("tls.secret=t", "secret"),
        ("storage.size=16Gigs", "size"),
        ("storage.size=16", "counts bytes"),
        ("backup.enabled=true,backup.interval=0s", "1s to 366d"),
        ("backup.enabled=true,backup.interval=53w", "1s to 366d"),
        ("preStopSeconds=6m", "1s to 5m"),
        ("image.pullPolicy=never", "pullPolicy"),
        ("webOrigins={console.example}", "webOrigins"),
        ("extraPods=3", "at most 2"),
        ("tls.existingSecret=t,tls.certManager.issuerRef.name=i", "choose one"),
        ("tls.certManager.issuerRef.kind=Issuer", "name of the issuer"),
        ("tls.requireClientCertificates=true", "needs TLS"),
        ("auth.existingSecret=a", "could join"),
        ("auth.metricsPasswordKey=m", "auth.existingSecret"),
        ("backup.existingClaim=c", "backup.enabled=true"),
        ("image.repository=registry:5000/rallypoint:0.2.0", "no tag"),
        ("restore.file=f", "restore.existingClaim"),
        ("service.peerName=rp-rallypoint", "same name"),
    ],
)
def test_a_mistake_is_refused_by_name(values: str, reason: str) -> None:
    done = run_helm(values)
    assert done.returncode != 0 and reason in done.stderr, done.stderr


@pytest.mark.parametrize("values", ["", EVERYTHING], ids=["plain", "everything"])
def test_the_server_accepts_every_option(values: str, binary: str, tmp_path: Path) -> None:
    files = {"cluster/size": "3", "cluster/release": "r", "join/secret": "j", "auth/root": "r", "auth/metrics": "m"}
    create = [binary, "certs", "create", "--dir", f"{tmp_path}/etc/rallypoint/tls", "--member"]
    subprocess.run([*create, "tls=*.rp-rallypoint-peers.default.svc.cluster.local"], check=True, capture_output=True)
    for name, text in files.items():
        (tmp_path / "etc/rallypoint" / name).parent.mkdir(exist_ok=True)
        (tmp_path / "etc/rallypoint" / name).write_text(text)
    variables = {
        name: f"{tmp_path}{value}" if value.startswith("/") else value.replace("$(POD_NAME)", "rp-rallypoint-0")
        for name, value in variables_of(render(values)).items()
    }
    assert variables["RALLYPOINT_CORS"] == "none" and variables["RALLYPOINT_AUTO_COMPACTION_RETENTION"] == "1h"
    command = [binary, "--check-config", *pod_of(render(values))["containers"][0].get("args", [])]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "environment variable" not in done.stdout + done.stderr, done.stdout + done.stderr


def test_values_keep_their_meaning_however_they_are_typed(tmp_path: Path) -> None:
    (tmp_path / "values.yaml").write_text("""
        replicas: 5
        image: {tag: 20261224}
        options: {quota-backend-bytes: 8589934592, --data-dir: /var/lib/rallypoint/old, client-cert-auth: false}
        autoCompactionRetention: 0
        webOrigins: ["https://a.example/", "http://b.example:8080"]
        podSecurityContext: {runAsUser: null, fsGroup: 1000680000}
        nodeSelector: {dedicated: true}""")
    objects = render("", "--values", str(tmp_path / "values.yaml"))
    assert {
        "RALLYPOINT_AUTO_COMPACTION_RETENTION": "0",
        "RALLYPOINT_DATA_DIR": "/var/lib/rallypoint/old",  # `recover` in the pod does not get the arguments.
        "RALLYPOINT_QUOTA_BACKEND_BYTES": "8589934592",
        "RALLYPOINT_CORS": "https://a.example,http://b.example:8080",
    }.items() <= variables_of(objects).items()
    pod = pod_of(objects)
    assert sorted(pod["containers"][0]["args"]) == [
        "--client-cert-auth=false",
        "--data-dir=/var/lib/rallypoint/old",
        "--quota-backend-bytes=8589934592",
    ]
    assert pod["containers"][0]["image"] == "localhost/rallypoint:20261224" and pod["nodeSelector"] == {
        "dedicated": "true"
    }
    assert "runAsUser" not in pod["securityContext"] and pod["securityContext"]["fsGroup"] == 1000680000
    digest = "sha256:" + "0" * 64
    assert pod_of(render(f"image.digest={digest}"))["containers"][0]["image"] == f"localhost/rallypoint@{digest}"


def test_the_longest_release_name_gives_valid_names() -> None:
    names = {kind: name for kind, name in render(EVERYTHING, release="a." + "b" * 51)}
    assert len(names["StatefulSet"]) <= 52 and len(names["Service"]) <= 63 and "." not in names["Service"]


def test_only_members_may_reach_the_peer_port() -> None:
    policy = render()["NetworkPolicy", "rp-rallypoint"]["spec"]
    rules = [rule for rule in policy["ingress"] if 2380 in [port["port"] for port in rule["ports"]]]
    assert [rule["from"] for rule in rules] == [[{"podSelector": policy["podSelector"]}]]


def test_a_claim_for_both_backups_and_the_restore_is_one_volume() -> None:
    pod = pod_of(render("backup.enabled=true,backup.existingClaim=c,restore.existingClaim=c"))
    assert [volume["name"] for volume in pod["volumes"] if "persistentVolumeClaim" in volume] == ["backups"]
    assert {"name": "backups", "mountPath": "/restore", "readOnly": True} in pod["containers"][0]["volumeMounts"]
    pod = pod_of(render("backup.enabled=true,restore.existingClaim=backups-rp-rallypoint-0"))
    assert not [volume for volume in pod["volumes"] if "persistentVolumeClaim" in volume]
    assert {"name": "backups", "mountPath": "/restore", "readOnly": True} in pod["containers"][0]["volumeMounts"]


def test_the_recipe_for_a_bucket_mounts_one_claim_and_can_name_an_identity() -> None:
    values = read_block("docs/operations/helm.md", "Keep backups off the site").split("--set ")[1].strip()
    objects, plain = render(f"{values},serviceAccountName=writer"), render()
    pod = pod_of(objects)
    assert {"name": "backups", "persistentVolumeClaim": {"claimName": "bucket"}} in pod["volumes"]
    assert variables_of(objects)["RALLYPOINT_BACKUP_DIR"] == "/backups"
    assert pod["serviceAccountName"] == "writer" and "serviceAccountName" not in pod_of(plain)
    # An upgrade cannot change the templates of the claims.
    claims = [one["StatefulSet", "rp-rallypoint"]["spec"]["volumeClaimTemplates"] for one in (objects, plain)]
    assert claims[0] == claims[1]


def test_cert_manager_fills_the_secret_that_the_pods_mount() -> None:
    objects = render("tls.certManager.issuerRef.name=ca")
    certificate, variables = objects["Certificate", "rp-rallypoint"]["spec"], variables_of(objects)
    assert {"name": "tls", "secret": {"secretName": certificate["secretName"]}} in pod_of(objects)["volumes"]
    assert certificate["commonName"] == variables["RALLYPOINT_PEER_CERT_ALLOWED_CN"]
    assert variables["ETCDCTL_SERVER_NAME"].replace("$(POD_NAME)", "*") in certificate["dnsNames"]


def test_rules_and_dashboard_arrive_unchanged() -> None:
    objects = render(EVERYTHING)
    assert objects["PrometheusRule", "rp-rallypoint"]["spec"] == yaml.safe_load(
        (CHART / "files/alerts.yaml").read_text()
    )
    dashboard = objects["ConfigMap", "rp-rallypoint-dashboard"]["data"]["rallypoint.json"]
    assert json.loads(dashboard) == json.loads((CHART / "files/dashboard.json").read_text())


def examples_of(kind: str) -> dict[str, int | None]:
    """Returns the texts and results that the server's parser is tested with. None means refused."""
    lines = (CHART.parents[2] / "tests/raft/base/testdata/quantities.txt").read_text(encoding="utf-8").splitlines()
    rows = [line.split("|") for line in lines if line.startswith(f"{kind}|")]
    return {text: None if result == "refused" else int(result) for _, text, result in rows}


def test_the_schema_allows_the_sizes_and_times_of_the_server() -> None:
    definitions = json.loads((CHART / "values.schema.json").read_text(encoding="utf-8"))["definitions"]
    patterns = {
        "size": definitions["size"]["pattern"],
        "time": definitions["time"]["pattern"] + "|" + definitions["timeOrNumber"]["anyOf"][2]["pattern"],
    }
    differences = [
        text
        for kind, pattern in patterns.items()
        for text, result in examples_of(kind).items()
        if bool(re.search(pattern, text)) != (result is not None and result >= 0)
    ]
    assert differences == ["1e999", "90000000TB", "99999999999999999999d"]  # The templates check the range.
    for values in ("storage.size=1e999", "storage.size=90000000TB", "autoCompactionRetention=99999999999999999999d"):
        assert values.partition("=")[0] in run_helm(values).stderr


def test_the_templates_read_sizes_and_times_as_the_server_does(tmp_path: Path) -> None:
    (tmp_path / "templates").mkdir()
    for name in ("Chart.yaml", "templates/_helpers.tpl", "templates/_quantities.tpl"):
        shutil.copy(CHART / name, tmp_path / name)
    (tmp_path / "templates/results.yaml").write_text("""
size: [{{ range .Values.size }}{{ include "rallypoint.kubernetesSize" . | include "rallypoint.bytes" }},{{ end }}]
time: [{{ range .Values.time }}{{ mulf (include "rallypoint.seconds" .) 1e6 | printf "%.0f" }},{{ end }}]""")
    valid = {
        kind: {text: result for text, result in examples_of(kind).items() if result is not None and result >= 0}
        for kind in ("size", "time")
    }
    (tmp_path / "values.yaml").write_text(json.dumps({kind: list(rows) for kind, rows in valid.items()}))
    results = yaml.safe_load(subprocess.check_output([fetch_helm(), "template", tmp_path], text=True))
    assert {kind: dict(zip(rows, results[kind])) for kind, rows in valid.items()} == valid


def test_kubernetes_and_prometheus_get_sizes_and_times_in_their_own_forms() -> None:
    common = "backup.enabled=true,serviceMonitor.enabled=true,autoCompactionRetention=1w,resources.requests.memory=500m"
    typed = "storage.size=16GiB,backup.size=500 gb,resources.limits.memory=2GB,serviceMonitor.interval=1.5m"
    native = "storage.size=16Gi,backup.size=500G,resources.limits.memory=2G,serviceMonitor.interval=90000ms"
    objects = render(f"{common},{typed},preStopSeconds=1m")
    assert objects == render(f"{common},{native},preStopSeconds=60")
    claims = objects["StatefulSet", "rp-rallypoint"]["spec"]["volumeClaimTemplates"]
    assert [claim["spec"]["resources"]["requests"]["storage"] for claim in claims] == ["16Gi", "500G"]
    assert pod_of(objects)["containers"][0]["resources"] == {
        "requests": {"cpu": "200m", "memory": "500m"},
        "limits": {"memory": "2G"},
    }
    assert pod_of(objects)["terminationGracePeriodSeconds"] == 90
    assert objects["ServiceMonitor", "rp-rallypoint"]["spec"]["endpoints"][0]["interval"] == "90000ms"


def test_a_parent_chart_can_leave_the_ids_to_openshift(tmp_path: Path) -> None:
    shutil.copytree(CHART, tmp_path / "charts/rallypoint")
    dependency = {"name": "rallypoint", "version": "*"}
    parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))

    def security_context(openshift: bool) -> Any:
        (tmp_path / "values.yaml").write_text(json.dumps({"rallypoint": {"openshift": openshift}}))
        text = subprocess.check_output([fetch_helm(), "template", "rp", tmp_path], text=True)
        [members] = [one for one in yaml.safe_load_all(text) if one and one["kind"] == "StatefulSet"]
        return members["spec"]["template"]["spec"]["securityContext"]

    ids = {"runAsUser": 65532, "runAsGroup": 65532, "fsGroup": 65532}
    assert not ids.keys() & security_context(True).keys()
    assert security_context(True) | ids == security_context(False)


def test_prometheus_needs_no_user() -> None:
    values = f"{SECURED},serviceMonitor.enabled=true"
    objects = render(values)
    [endpoint] = objects["ServiceMonitor", "rp-rallypoint"]["spec"]["endpoints"]
    assert "basicAuth" not in endpoint
    # With a password, it also gets the series of jobs.
    [endpoint] = render(f"{values},auth.metricsPasswordKey=m")["ServiceMonitor", "rp-rallypoint"]["spec"]["endpoints"]
    assert endpoint["port"] == "client" and "basicAuth" in endpoint
