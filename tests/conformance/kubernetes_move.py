#!/usr/bin/python3
"""An unmodified kube-apiserver moves from etcd to Rallypoint and back by backups, and keeps every object.

    KUBERNETES_BIN=folder [ETCD_BIN=folder] tests/conformance/kubernetes_move.py

KUBERNETES_BIN is as for kubernetes_suite.py, and ETCD_BIN as in tests/support/real_etcd.py. The API server creates,
changes and deletes objects on each store. After each move, all keys are compared with their revisions, and all
objects that the API server lists are compared with their resource versions.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "support"))
import foreign
import real_etcd
from cluster import Cluster, Node
from command_line import Cli
from kubernetes_suite import ADDRESS, API_SERVER, MAPS, api, eventually, options
from v3 import V3

OBJECTS_PER_STORE = 60
SECRETS = "/api/v1/namespaces/default/secrets"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
WIDGETS = "/apis/example.test/v1/widgets"
OPEN_SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
WIDGET_DEFINITION = {
    "metadata": {"name": "widgets.example.test"},
    "spec": {
        "group": "example.test",
        "scope": "Cluster",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": OPEN_SCHEMA}],
    },
}
#: Each start of the API server rewrites these. The comparison of the keys covers them.
REWRITTEN = ("/leases", "/endpoints", "/endpointslices", "/componentstatuses")


def call(method: str, path: str, body: Any = None) -> Any:
    answer = api(method, path, body)
    assert answer.status in (200, 201), f"{method} {path}: {answer.status} {answer.read()[:300]!r}"
    return json.load(answer)


@contextmanager
def api_server(program: Path, store: Node, log: IO[str]) -> Iterator[None]:
    settings = [option for option in options(API_SERVER) if not option.startswith("--etcd-")]
    with subprocess.Popen([program, f"--etcd-servers={store.client_url}", *settings], stdout=log, stderr=log) as server:
        try:
            assert eventually(lambda: api("GET", "/readyz").status == 200, 300), "the API server is not ready"
            yield
        finally:
            server.kill()


def change_objects(place: str) -> None:
    """Creates objects, updates the oldest config map, and deletes the next one."""
    if api("GET", f"{DEFINITIONS}/widgets.example.test").status == 404:
        call("POST", DEFINITIONS, WIDGET_DEFINITION)
    assert eventually(lambda: api("GET", WIDGETS).status == 200, 60), "the custom resource is not served"
    for number in range(OBJECTS_PER_STORE):
        call("POST", MAPS, {"metadata": {"name": f"{place}-{number:03}"}, "data": {"text": "x" * number**3}})
    metadata = {"name": place}
    call("POST", SECRETS, {"metadata": metadata, "stringData": {"password": place}})
    call("POST", WIDGETS, {"apiVersion": "example.test/v1", "kind": "Widget", "metadata": metadata, "size": 3})
    event = {"metadata": metadata, "involvedObject": {"namespace": "default"}}
    call("POST", "/api/v1/namespaces/default/events", event)  # Its key has a lease.
    first, second = call("GET", f"{MAPS}?limit=2")["items"]
    call("PUT", f"{MAPS}/{first['metadata']['name']}", first | {"data": {"changed": place}})
    call("DELETE", f"{MAPS}/{second['metadata']['name']}")


def all_objects() -> dict[str, Any]:
    groups = ["/api/v1", *(f"/apis/{g['preferredVersion']['groupVersion']}" for g in call("GET", "/apis")["groups"])]
    lists = {f"{g}/{kind['name']}" for g in groups for kind in call("GET", g)["resources"] if "list" in kind["verbs"]}
    assert eventually(lambda: api("GET", WIDGETS).status == 200, 60), "the custom resource is not served"
    return {
        f"{path}/{item['metadata'].get('namespace', '')}/{item['metadata']['name']}": item
        for path in lists | {WIDGETS}
        if not path.endswith(REWRITTEN)
        for item in call("GET", path)["items"]
    }


def keys_at(store: Node, revision: int) -> Any:
    return V3(store).range("\0", "\0", revision=revision, timeout=120)


def checks(stores: list[tuple[str, Node]], program: Path, log: IO[str]) -> Iterator[tuple[str, bool]]:
    backup, objects, keys, revision = Path("backup.db").resolve(), {}, [], 0
    for place, store in stores:
        if keys:
            real_etcd.start_from(store, backup)
            yield f"{place} has all {len(keys)} keys", keys_at(store, revision) == keys
        else:
            real_etcd.start(store)
        with api_server(program, store, log):
            if objects:
                found = all_objects()
                lost = sorted(name for name, item in objects.items() if found.get(name) != item)
                yield (f"{place} has all {len(objects)} objects; lost or changed: {lost}", not lost)
            change_objects(place)
            objects = all_objects()
        revision = V3(store).revision()
        keys = keys_at(store, revision)
        is_etcd = store.cluster.binary == real_etcd.SERVER
        client = real_etcd.etcdctl(store) if is_etcd else Cli(store.cluster.binary, store.client_url)
        client.ok("snapshot", "save", str(backup), timeout=120)
        yield (
            f"etcd's tool verifies the backup of {place}",
            real_etcd.etcdutl()("snapshot", "status", str(backup))[0] == 0,
        )
        store.kill()


def main() -> int:
    binary, programs = (foreign.find_binary(), Path(os.environ.get("KUBERNETES_BIN", "")).resolve())
    if not all((programs / name).exists() for name in ("kubeadm", "kube-apiserver")):
        raise SystemExit("KUBERNETES_BIN must name a folder with kubeadm and kube-apiserver")
    foreign.isolate()
    subprocess.run(["ip", "address", "add", f"{ADDRESS}/32", "dev", "lo"], check=True)
    began, results = time.monotonic(), foreign.Results()
    foreign.say(f"etcd {foreign.etcd_version(real_etcd.SERVER)}")
    with ExitStack() as stack:
        work = stack.enter_context(tempfile.TemporaryDirectory())
        log = stack.enter_context(open(os.environ.get("RALLYPOINT_SUITE_LOG", os.devnull), "w"))
        os.chdir(work)
        settings = options(f"cert-dir={work} apiserver-advertise-address={ADDRESS} kubernetes-version=1.34.0")
        subprocess.run([programs / "kubeadm", "init", "phase", "certs", "all", *settings], check=True, stdout=log)
        stores = []
        for place, server in (("etcd", real_etcd.SERVER), ("rallypoint", binary), ("etcd-again", real_etcd.SERVER)):
            cluster = Cluster(1, binary=server)
            stack.callback(cluster.stop)
            stores.append((place, cluster.nodes[0]))
        for name, passed in checks(stores, programs / "kube-apiserver", log):
            if passed:
                foreign.say(f"   {name}")
            results.add(name, "passed" if passed else "failed", "RALLYPOINT_SUITE_LOG=file keeps the log")
    return int(results.finish(began))


if __name__ == "__main__":
    sys.exit(main())
