"""rallypoint.store.Store: the lifetime of its keys, and subclasses whose methods torch calls."""

import datetime
import gc
import re
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import pytest
import rallypoint
import torch.distributed as dist
from cluster import NEWEST_VERSION, REPOSITORY, Cluster, request, wait_for
from programs import environment, output_of
from rally import call
from rallypoint import Client
from rallypoint.store import Store, StoreTimeout
from scripted_job import ScriptedJob


class Recording(Store):
    """It has a constructor of its own, and overrides methods under their Python names."""

    def __init__(self, client: Client, run: str, calls: list[str]) -> None:
        super().__init__(client, run, timeout=30)
        self.calls = calls

    def set(self, key: Any, value: Any) -> None:
        self.calls.append("set " + key)
        super().set(key, value)

    def get(self, key: Any) -> bytes:
        self.calls.append("get " + key)
        return Store.get(self, key).upper()

    def add(self, key: Any, amount: int) -> int:
        self.calls.append("add " + key)
        return super().add(key, amount)

    def compare_set(self, key: Any, expected: Any, desired: Any) -> bytes:
        self.calls.append("compare_set " + key)
        return super().compare_set(key, expected, desired)

    def wait(self, keys: Any, timeout: Any = None) -> None:
        self.calls.append("wait " + keys[0])
        super().wait(keys, timeout)

    def delete_key(self, key: Any) -> bool:
        self.calls.append("delete_key " + key)
        return super().delete_key(key)

    def num_keys(self) -> int:
        self.calls.append("num_keys")
        return super().num_keys()


def test_torch_calls_the_methods_of_a_subclass_also_after_its_last_reference_is_gone(
    shared: Client, prefix: str
) -> None:
    calls: list[str] = []
    store = dist.PrefixStore("p", Recording(shared, prefix, calls))
    store = store.clone() if hasattr(store, "clone") else store
    gc.collect()
    store.set("k", "v")
    assert store.get("k") == b"V" and store.add("n", 2) == 2 and store.compare_set("k", "v", "w") == b"w"
    store.wait(["k"])
    assert store.delete_key("k") and store.num_keys() == 1
    assert calls == ["set p/k", "get p/k", "add p/n", "compare_set p/k", "wait p/k", "delete_key p/k", "num_keys"]
    with pytest.raises(StoreTimeout):
        store.wait(["missing"], datetime.timedelta(milliseconds=50))


def test_a_subclass_is_a_store_and_may_get_its_methods_from_a_mixin_or_a_parent(shared: Client, prefix: str) -> None:
    class Counting:
        def num_keys(self) -> int:
            return 7

    class Mixed(Counting, Store):
        def __init__(self) -> None:
            Store.__init__(self, shared, prefix, keep=True)

    class Child(Mixed):
        def num_keys(self) -> int:
            return super().num_keys() + 1

    child = Child()
    assert [dist.PrefixStore("p", store).num_keys() for store in (Mixed(), child)] == [7, 8]
    assert isinstance(child, Store) and issubclass(Child, Store) and not isinstance(child, Recording)
    assert type(child.clone()) is Child and child.clone().timeout == datetime.timedelta(seconds=300)
    child.set("k", "v")
    assert dist.TCPStore(child.host, child.port, None, False, wait_for_workers=False).get("k") == b"v"


def test_torch_does_not_enter_python_for_the_plain_class(
    shared: Client, prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = Store(shared, prefix)
    assert type(store) is Store and issubclass(Store, dist.TCPStore)
    monkeypatch.setattr(store, "_client", None)
    assert dist.PrefixStore("p", store).add("n", 1) == 1


def test_gloo_meets_through_a_subclass(shared: Client, prefix: str) -> None:
    program = f"""
import rallypoint, rallypoint.store, torch.distributed as dist
class Loud(rallypoint.store.Store):
    def set(self, key, value):
        print("set")
        super().set(key, value)
dist.init_process_group("gloo", store=Loud(rallypoint.Client(), "{prefix}"), rank=0, world_size=1)
dist.barrier()
"""
    variables = environment(shared.endpoints, GLOO_SOCKET_IFNAME="lo")
    assert "set" in output_of([sys.executable, "-c", program], env=variables).split()


def test_keys_outlive_the_job_and_only_kept_ones_reach_its_next_launch(shared: Client, prefix: str) -> None:
    job = rallypoint.Job(shared, prefix)
    job.submit()
    plain, kept = Store(shared, prefix), Store(shared, prefix, keep=True)
    for name, store in {"plain": plain, "kept": kept, "clone": kept.clone()}.items():
        store.set(name, "v")
        assert dist.PrefixStore("torch", store).add(name, 1) == 1
    job.cancel()
    assert plain.get("plain") == b"v"
    node = {"name": "a", "incarnation": 1, "local_world_size": 1}
    shared.call("/rallypoint.v1.Rendezvous/Join", {"run": prefix, "node": node})
    assert plain.list_keys() == ["clone", "kept", "torch/clone", "torch/kept"]
    with pytest.raises(rallypoint.InvalidArgument, match="attempt 0"):
        Store(shared, prefix, 3, keep=True)


def begins_downgrade(client: Client) -> bool:
    """A new member may still report its first version."""
    try:
        client.call("/etcdserverpb.Maintenance/Downgrade", {"action": "ENABLE", "version": "4.0"})
    except rallypoint.InvalidArgument:
        return False
    return True


def test_keep_is_refused_below_cluster_version_5(make_cluster: Callable[..., Cluster]) -> None:
    with Client("127.0.0.1", port=make_cluster(1).nodes[0].client_port) as client:
        store = Store(client, "run", keep=True)
        wait_for("the member to accept the downgrade", lambda: begins_downgrade(client), 30)
        client.put("the next entry", "lowers the version")
        with pytest.raises(rallypoint.FailedPrecondition, match=r"keep needs cluster version 5\.0"):
            Store(client, "run", keep=True)
        with pytest.raises(rallypoint.FailedPrecondition, match="upgrade all members"):
            store.set("k", "v")
        with pytest.raises(RuntimeError):
            dist.PrefixStore("p", store).add("n", 1)
        assert Store(client, "run").num_keys() == 0


def test_the_driver_of_the_manual_reads_no_old_result(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    manual = (REPOSITORY / "docs" / "training" / "store.md").read_text().partition("## Avoid an old result")[2]
    driver = re.findall(r"```python\n(.*?)```", manual, re.DOTALL)[0]
    node = make_cluster(1).nodes[0]
    with Client(node.client_url) as client:
        store = Store(client, "my-job", timeout=30)

        def run_job(result: str) -> None:
            job = ScriptedJob(node, "my-job", min_nodes=1)
            job.meet("a")
            store.set("result", result)
            job.finish()

        def launch_again(_command: list[str]) -> None:
            assert not store.check(["result"]), "the driver would read it before the agent has come"
            call(node, "/rendezvous/reopen", {"run": "my-job"})
            run_job("second")

        run_job("first")
        assert store.get("result") == b"first"
        with monkeypatch.context() as patch:
            patch.setattr(subprocess, "Popen", launch_again)
            exec(driver, {"store": store})  # noqa: S102 (our own manual)
    assert capsys.readouterr().out == "b'second'\n"


@pytest.mark.parametrize("compat", ["", "0.2"])
def test_an_embedded_server_takes_compat_from_the_environment(monkeypatch: pytest.MonkeyPatch, compat: str) -> None:
    monkeypatch.setenv("RALLYPOINT_COMPAT", compat)
    with rallypoint.Server() as server:
        line = f"\nrallypoint_cluster_version {NEWEST_VERSION}\n".encode()
        wait_for("the cluster version", lambda: line in request(server.get_port(), "GET", "/metrics").body, 30)
        job, store = rallypoint.Job(server.client, "job"), Store(server.client, "job")
        job.submit()
        store.set("result", "v")
        job.cancel()
        assert store.check(["result"]) == (compat == "")
