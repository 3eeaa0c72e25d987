#!/usr/bin/python3
"""An unmodified kube-apiserver on three members, with the certificates that kubeadm makes for an external etcd.

    KUBERNETES_BIN=folder tests/conformance/kubernetes_suite.py

The folder contains kube-apiserver and kubeadm, for example from conda-forge's kubernetes-server. Clients and peers use
mutual TLS. Authentication is enabled, and the API server's certificate names its user. Other settings: foreign.py.
"""

import json
import os
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import foreign

MAPS = "/api/v1/namespaces/default/configmaps"
USER = "kube-apiserver-etcd-client"  # kubeadm's common name.
ADDRESS = "192.0.2.1"  # Kubernetes does not advertise a loopback address. This one is added to the namespace's lo.
ETCD_CLIENT = "cacert=etcd/ca.crt cert=apiserver-etcd-client.crt key=apiserver-etcd-client.key"
MEMBER = """cert-file=etcd/server.crt key-file=etcd/server.key trusted-ca-file=etcd/ca.crt client-cert-auth=true
    peer-cert-file=etcd/peer.crt peer-key-file=etcd/peer.key peer-trusted-ca-file=etcd/ca.crt
    peer-client-cert-auth=true snapshot-count=10000"""
API_SERVER = f"""etcd-cafile=etcd/ca.crt etcd-certfile=apiserver-etcd-client.crt etcd-keyfile=apiserver-etcd-client.key
    tls-cert-file=apiserver.crt tls-private-key-file=apiserver.key client-ca-file=ca.crt bind-address=127.0.0.1
    service-account-key-file=sa.pub service-account-signing-key-file=sa.key service-account-issuer=https://localhost
    service-cluster-ip-range=10.96.0.0/24 advertise-address={ADDRESS} etcd-compaction-interval=10s"""


def options(text: str) -> list[str]:
    return [f"--{word}" for word in text.split()]


def tls(ca: str, name: str) -> ssl.SSLContext:
    context: ssl.SSLContext = foreign.trusting(ca)
    context.load_cert_chain(f"{name}.crt", f"{name}.key")
    return context


def etcdctl(line: str) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(
        ["etcdctl", "--endpoints=https://127.0.0.1:2379", *options(ETCD_CLIENT), *line.split()],
        capture_output=True,
        check=False,
        text=True,
    )


def enable_authentication() -> None:
    for line in (
        "user add root:pw",
        f"user add {USER} --no-password",
        "role add kubernetes",
        "role grant-permission kubernetes readwrite /registry/ --prefix",
        "role grant-permission kubernetes readwrite compact_rev_key",
        f"user grant-role {USER} kubernetes",
        "auth enable",
    ):
        etcdctl(line).check_returncode()


def api(method: str, path: str, body: Any = None) -> Any:
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(
        f"https://127.0.0.1:6443{path}", data, {"Content-Type": "application/json"}, method=method
    )
    try:
        return urllib.request.urlopen(request, timeout=60, context=tls("ca.crt", "apiserver-kubelet-client"))
    except urllib.error.HTTPError as error:
        return error


def eventually(condition: Any, seconds: int) -> bool:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if condition():
                return True
        except OSError:
            pass  # The API server does not listen yet.
        time.sleep(1)
    return False


def create(name: str) -> Any:
    return api("POST", MAPS, {"metadata": {"name": name}})


def checks(servers: Any) -> Iterator[tuple[str, bool]]:
    yield "the API server gets ready", eventually(lambda: api("GET", "/readyz").status == 200, 180)
    yield "an object is created", eventually(lambda: create("a").status == 201, 30)
    yield "a duplicate is refused", create("a").status == 409
    stored = json.load(api("GET", f"{MAPS}/a"))
    watch = api("GET", f"{MAPS}?watch=1&resourceVersion={stored['metadata']['resourceVersion']}")
    yield "an object is updated", api("PUT", f"{MAPS}/a", stored | {"data": {"k": "1"}}).status == 200
    yield "a stale update is refused", api("PUT", f"{MAPS}/a", stored | {"data": {"k": "2"}}).status == 409
    create("b")
    page = json.load(api("GET", f"{MAPS}?limit=1"))
    rest = json.load(api("GET", f"{MAPS}?limit=1&continue={page['metadata']['continue']}"))
    yield "a list has pages", [item["metadata"]["name"] for item in page["items"] + rest["items"]] == ["a", "b"]
    yield "an object is deleted", api("DELETE", f"{MAPS}/b").status == 200
    yield "the API server holds a lease", '"lease":' in etcdctl("get /registry/masterleases --prefix -w json").stdout
    yield "other keys are closed to it", "permission denied" in etcdctl("get other").stderr
    etcdctl(f"--user=root:pw user grant-role {USER} root").check_returncode()  # Only root may compact, as in etcd.
    yield "it compacts the history", eventually(lambda: "compacted" in etcdctl("get /registry/ --rev=1").stderr, 40)
    servers.processes[0].kill()
    yield "writes go on without a member", eventually(lambda: create("c").status in (201, 409), 60)
    events = [json.loads(watch.readline())["type"] for _ in range(4)]
    yield "a watch has seen every change", events == ["MODIFIED", "ADDED", "DELETED", "ADDED"]


def main() -> int:
    binary, programs = foreign.find_binary(), Path(os.environ.get("KUBERNETES_BIN", "")).resolve()
    if not all((programs / name).exists() for name in ("kubeadm", "kube-apiserver")):
        raise SystemExit("KUBERNETES_BIN must name a folder with kubeadm and kube-apiserver")
    foreign.isolate()
    subprocess.run(["ip", "address", "add", f"{ADDRESS}/32", "dev", "lo"], check=True)
    began, results = time.monotonic(), foreign.Results()
    with tempfile.TemporaryDirectory() as work, open(os.environ.get("RALLYPOINT_SUITE_LOG", os.devnull), "w") as log:
        os.chdir(work)
        # With a version, kubeadm does not look for the newest one.
        settings = options(f"cert-dir={work} apiserver-advertise-address={ADDRESS} kubernetes-version=1.34.0")
        subprocess.run([programs / "kubeadm", "init", "phase", "certs", "all", *settings], check=True, stdout=log)
        health = tls("etcd/ca.crt", "etcd/healthcheck-client")
        with foreign.Servers(binary, arguments=options(MEMBER), tls=health, peer_scheme="https") as servers:
            enable_authentication()
            command = [str(programs / "kube-apiserver"), f"--etcd-servers={servers.endpoints}", *options(API_SERVER)]
            with subprocess.Popen(command, stdout=log, stderr=log) as server:
                try:
                    for name, passed in checks(servers):
                        results.add(name, "passed" if passed else "failed", "RALLYPOINT_SUITE_LOG=file keeps the log")
                finally:
                    server.kill()
    return int(results.finish(began))


if __name__ == "__main__":
    sys.exit(main())
