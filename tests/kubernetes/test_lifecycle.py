"""The chart on a real Kubernetes. Most tests run twice: plain, and with TLS and users."""

import base64
import json
import ssl
from collections.abc import Callable

import pytest
from kube import SECURED, Failures, Namespace, is_ready, poll

pytestmark = pytest.mark.timeout(2400)
only_plain = pytest.mark.parametrize("kube", ["plain"], indirect=True)
only_secured = pytest.mark.parametrize("kube", ["secured"], indirect=True)


def read_cluster_id(kube: Namespace) -> int:
    return int(json.loads(kube.cli("get nothing -w json --command-timeout 90s"))["header"]["cluster_id"])


def test_resizing_restarts_no_pod_that_stays(kube: Namespace) -> None:
    kube.install("replicas=1")
    with kube.writing() as failures:
        for size in (3, 5, 3, 5):
            before = kube.lives()
            if size == 5:
                kube.follow("Resize")
            else:
                kube.upgrade(f"replicas={size}")
            kube.wait_for_members(size)
            after = kube.lives()
            assert all(life == before.get(name, (life[0], 0)) for name, life in after.items()), (before, after)
        kube.follow("Shrink to one member")
        kube.wait_for_members(1)
        assert kube.lives().items() <= after.items()
    assert failures.client == []


@only_plain
def test_shrinking_to_one_in_a_single_step_loses_nothing_and_is_repaired(kube: Namespace) -> None:
    kube.install()
    with kube.writing():
        notes = kube.shell("helm upgrade rp $CHART --reset-then-reuse-values --set replicas=1")
        assert "--set extraPods=4" in notes
        poll("one pod", lambda: len(kube.pods()) == 1)
        kube.follow("Shrink to one member")
        kube.wait_for_members(1)


def test_members_return_after_the_loss_of_all_pods_and_of_each_volume(kube: Namespace) -> None:
    kube.install()
    cluster_id = read_cluster_id(kube)
    with kube.writing() as failures:
        for ordinal in range(3):
            kube.delete_pods([ordinal], volumes=[ordinal])
            kube.wait_for_members(3)
    assert failures.client == []
    with kube.writing():
        for volumes in ([], [0], [1], [2]):
            kube.delete_pods([0, 1, 2], volumes)
            kube.wait_for_members(3)
    assert read_cluster_id(kube) == cluster_id
    assert {restarts for _, restarts in kube.lives().values()} == {0}


def test_two_lost_volumes_are_recovered_as_the_manual_says(kube: Namespace) -> None:
    kube.install()
    with kube.writing():
        cluster_id = read_cluster_id(kube)
    kube.delete_pods([0, 1], volumes=[0, 1])

    def names_the_survivor(ordinal: int) -> bool:
        done = kube.try_shell(f"kubectl exec rp-rallypoint-{ordinal} -- /rallypoint status")
        print(done.stdout + done.stderr)
        lines = (done.stdout + done.stderr).splitlines()
        return any("rallypoint recover" in line and "rp-rallypoint-2" in line for line in lines)

    poll("advice in an empty pod", lambda: names_the_survivor(0))
    poll("advice in the survivor's pod", lambda: names_the_survivor(2))
    poll("no ready pod", lambda: not any(map(is_ready, kube.pods().values())))
    kube.follow("Recover from two lost volumes")
    kube.wait_for_members(3)
    with kube.writing():
        assert read_cluster_id(kube) != cluster_id


def test_a_rolling_restart_fails_no_call(kube: Namespace, figure: Callable[[str], None]) -> None:
    kube.install()
    before = kube.lives()
    with kube.writing() as failures:
        kube.upgrade("podAnnotations.restart=1")
        kube.shell("kubectl rollout status statefulset rp-rallypoint")
        kube.wait_for_members(3)
    figure(f"{kube.calls} calls")
    assert not kube.lives().items() & before.items()
    assert failures == Failures()
    logs = kube.shell("kubectl logs -l app.kubernetes.io/instance=rp --tail=-1")
    assert "ready to serve" in logs and "environment variable" not in logs


@only_plain
def test_only_a_new_cluster_needs_credentials_or_the_word_for_an_open_one(kube: Namespace) -> None:
    sentence = "auth.existingSecret, or set allowOpenCluster=true"
    done = kube.try_shell("helm install rp $CHART --set image.repository=$IMAGE")
    assert done.returncode != 0 and sentence in done.stderr and not kube.pods()

    def sync(values: str) -> None:
        """A GitOps tool does this."""
        kube.shell(f"helm template rp $CHART -n $NS --set image.repository=$IMAGE,{values} | kubectl apply -f -")

    sync("replicas=3")
    poll("the refusal of a member", lambda: sentence in json.dumps([pod["status"] for pod in kube.pods().values()]))
    assert not any(map(is_ready, kube.pods().values()))
    sync("allowOpenCluster=true")
    kube.wait_for_members(3)

    with kube.writing():
        sync("replicas=5")
        kube.wait_for_members(5)
        kube.delete_pods([0, 1, 2, 3, 4], volumes=[0])
        kube.wait_for_members(5)
    kube.shell("helm template rp $CHART -n $NS | kubectl delete --cascade=foreground -f -")
    kube.shell("helm install rp $CHART --wait --set image.repository=$IMAGE,replicas=5")
    kube.check_writes()


@only_plain
@pytest.mark.parametrize("is_server_side", ["true", "false"])
def test_an_upgrade_stops_no_ready_member_while_one_is_down_and_can_repair_it(
    kube: Namespace, is_server_side: str
) -> None:
    values = "image.repository=$IMAGE,allowOpenCluster=true"
    kube.shell(f"helm install rp $CHART --wait --server-side={is_server_side} --set {values}")

    def break_first_member() -> None:
        """It stays down until its pod is replaced."""
        kube.shell("kubectl set image pod/rp-rallypoint-0 rallypoint=localhost/missing:1")
        poll("a member that is down", lambda: not is_ready(kube.pods()["rp-rallypoint-0"]))

    def has_finished(number: int) -> bool:
        pods = kube.pods().values()
        marks = [pod["metadata"].get("annotations", {}).get("restart") for pod in pods if is_ready(pod)]
        return marks == [str(number)] * 3

    break_first_member()
    before = kube.lives()
    with kube.writing() as failures:
        # The new pod cannot start while this Secret is missing.
        values = "podAnnotations.restart=1,joinSecret.existingSecret=late"
        done = kube.try_shell(f"helm upgrade rp $CHART --timeout 10s --reset-then-reuse-values --set {values}")
        assert done.returncode != 0
        log = "kubectl logs job/rp-rallypoint-rollout"
        poll("a waiting rollout", lambda: "waiting until rp-rallypoint-0" in kube.try_shell(log).stdout)
        assert {name for name, _ in before.items() - kube.lives().items()} == {"rp-rallypoint-0"}
        assert sum(map(is_ready, kube.pods().values())) == 2
        kube.shell("kubectl create secret generic late --from-literal=join-secret=text")
        poll("the rest of the upgrade", lambda: has_finished(1))

        break_first_member()
        kube.shell("helm upgrade rp $CHART --timeout 10m --reset-then-reuse-values --set podAnnotations.restart=2")
        assert has_finished(2)
    assert failures.client == []
    kube.upgrade("podAnnotations.restart=2")
    assert kube.shell("kubectl get statefulset rp-rallypoint -o jsonpath={..updateStrategy.type}") == "RollingUpdate"


@only_plain
def test_a_default_that_would_prevent_the_safe_order_is_named_with_its_remedy(kube: Namespace) -> None:
    kube.shell("""cp -r $CHART older; sed -i '/updateStrategy: .type: RollingUpdate/d' older/templates/statefulset.yaml
        helm install rp older --wait --set image.repository=$IMAGE,allowOpenCluster=true
        kubectl set image pod/rp-rallypoint-0 rallypoint=localhost/missing:1""")
    poll("a member that is down", lambda: not is_ready(kube.pods()["rp-rallypoint-0"]))
    done = kube.try_shell("helm upgrade rp $CHART --reset-then-reuse-values --set podAnnotations.restart=1")
    assert done.returncode != 0
    kube.shell(done.stderr.partition("repeat the upgrade: ")[2].splitlines()[0])
    kube.shell("helm upgrade rp $CHART --timeout 10m --reset-then-reuse-values --set podAnnotations.restart=1")
    kube.wait_for_members(3)


@only_secured
def test_certificate_and_passwords_change_without_a_restart(kube: Namespace) -> None:
    kube.install()
    before = kube.lives()
    hosts = [f"{name}.rp-rallypoint-peers.$NS.svc.cluster.local" for name in before]

    def serves_new_certificate(address: str) -> bool:
        shown = kube.try_shell(f"openssl s_client -connect {address} | openssl x509").stdout
        wanted = (kube.folder / "certs" / "rp.crt").read_text()
        return bool(shown) and ssl.PEM_cert_to_DER_cert(shown) == ssl.PEM_cert_to_DER_cert(wanted)

    old_certificate = (kube.folder / "certs" / "rp.crt").read_text()
    with kube.writing() as failures:
        kube.follow("Renew the certificate")
        assert (kube.folder / "certs" / "rp.crt").read_text() != old_certificate
        poll(
            "the new certificate", lambda: all(serves_new_certificate(f"{h}:{p}") for h in hosts for p in (2379, 2380))
        )
    assert failures == Failures()

    def read_status(path: str, user: str) -> str:
        return kube.try_shell(
            f"curl -s -o /dev/null -w '%{{http_code}}' --cacert certs/ca.crt {user} {kube.url()}{path}"
        ).stdout

    assert read_status("/v2/keys/", "") == "401"
    data = {key: base64.b64encode(key.encode()).decode() for key in ("root-password", "metrics-password")}
    kube.shell(f"kubectl patch secret rp-auth -p '{json.dumps({'data': data})}'")
    poll("the new password", lambda: read_status("/v2/keys/", "-u root:root-password") == "200")
    assert kube.lives() == before

    kube.upgrade("auth.metricsPasswordKey=metrics-password,tls.requireClientCertificates=true")
    kube.shell("kubectl rollout status statefulset rp-rallypoint; rallypoint certs create --client root")
    kube.wait_for_members(3)
    certificate = "--cert certs/root.crt --key certs/root.key"
    assert read_status("/v2/keys/", "-u root:root-password") == "000"
    assert read_status("/v2/keys/", certificate) == "200"
    assert read_status("/v2/keys/", f"{certificate} -u metrics:metrics-password") == "401"
    scrape = f"curl -fsS --retry 40 --retry-delay 1 --retry-all-errors -m 5 http://{hosts[0]}:2381/metrics"
    assert "etcd_server_has_leader 1" in kube.shell(f"{scrape} -u metrics:metrics-password")


@only_plain
def test_an_upgrade_that_would_cut_the_members_off_is_refused(kube: Namespace) -> None:
    kube.install()
    before = kube.lives()
    done = kube.try_shell("helm upgrade rp $CHART --reset-then-reuse-values --set tls.existingSecret=rp-tls,replicas=1")
    assert done.returncode != 0 and "Forbidden" in done.stderr
    mounted = kube.pods()["rp-rallypoint-0"]["spec"]["volumes"]
    (name,) = [volume["configMap"]["name"] for volume in mounted if "configMap" in volume]
    assert kube.get("configmaps")[name]["data"]["size"] == "3"
    kube.follow("Upgrade")
    with kube.writing():
        assert kube.lives() == before


def test_data_survives_an_uninstall_and_a_backup_starts_a_new_release(kube: Namespace) -> None:
    values = "backup.enabled=true,backup.interval=10s,backup.keep=2"
    kube.install(values)
    with kube.writing():
        cluster_id = read_cluster_id(kube)
    kube.follow("Uninstall")
    assert not kube.pods()
    kube.follow("Install without TLS", f"{values},{SECURED}" if kube.is_secured else values)
    kube.check_writes()
    assert read_cluster_id(kube) == cluster_id
    kube.follow("Back up")

    # All writes were made before this pod started.
    poll("a new backup", lambda: "saved and verified a backup" in kube.shell("kubectl logs rp-rallypoint-0"))
    kube.follow("Uninstall")
    assert not kube.pods()
    if kube.is_secured:
        kube.shell("""rallypoint certs create --member "rp2=*.rp2-rallypoint-peers.$NS.svc.cluster.local,rp2-rallypoint.$NS.svc"
            kubectl create secret generic rp2-tls --from-file=tls.crt=certs/rp2.crt --from-file=tls.key=certs/rp2.key \\
              --from-file=certs/ca.crt""")
    kube.follow("Restore")
    kube.release, kube.set, kube.service = "rp2", "rp2-rallypoint", "rp2-rallypoint"
    kube.wait_for_members(3)
    with kube.writing():
        assert read_cluster_id(kube) != cluster_id
