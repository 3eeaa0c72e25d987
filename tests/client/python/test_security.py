"""The package and the plug-in on a member with TLS and users. RALLYPOINT_TORCH_PYTHON chooses the PyTorch."""

import asyncio
import pathlib
import pickle
import secrets
import shutil
from collections.abc import Iterator
from typing import Any

import pytest
import rallypoint
from cluster import Cluster, find_binary, wait_for
from programs import manual_code, output_of, run_program
from rallypoint import Client, EtcdClientCredentials, Tls, aio
from rallypoint.keys import key_range
from training import PYTHON, TORCHRUN, Training, python_environment

PASSWORD = "pässword, with: = signs"
ALICE = EtcdClientCredentials(username="alice", password=PASSWORD)
WORKER = """
import os, rallypoint
assert not [name for name, value in os.environ.items() if "with: =" in value or "RALLYPOINT_PASSWORD" in name]
rallypoint.Job.current().report(step=7)
client = rallypoint.Client()
for allowed_to_alice in (lambda: client.get("alice/k"), rallypoint.Job(client, "alice-other").submit):
    try:
        allowed_to_alice()
        raise AssertionError("the token is valid beyond its run")
    except rallypoint.PermissionDenied:
        pass
"""


class Secured:
    """A cluster that asks for client certificates. The certificate `nobody` belongs to no user."""

    def __init__(self, cluster: Cluster) -> None:
        self.certificates, self.endpoint = cluster.certificates, f"127.0.0.1:{cluster.nodes[0].client_port}"
        self.root = self.client("root")
        for name in ("alice", "nobody"):
            self.certificates.add_client(name)
        for name in ("root", "alice"):
            self.manage("RoleAdd", name=name)
            self.manage("UserAdd", name=name, password=PASSWORD)
            self.manage("UserGrantRole", user=name, role=name)
        for prefix in ("alice/", "/rallypoint/jobs/alice-", "/torchelastic/", "/torch/elastic/"):
            self.manage(
                "RoleGrantPermission", name="alice", perm={"permType": "READWRITE", **key_range(prefix, prefix=True)}
            )
        self.manage("AuthEnable")

    def manage(self, method: str, **request: Any) -> None:
        self.root.call("/etcdserverpb.Auth/" + method, request)

    def tls(self, name: str = "nobody") -> Tls:
        return Tls(self.certificates.ca, *self.certificates.pair(name))

    def client(self, name: str = "nobody", **options: Any) -> Client:
        return Client(self.endpoint, tls=self.tls(name), **options)

    def conf(self, name: str) -> str:
        return "cacert={},cert={},key={}".format(self.certificates.ca, *self.certificates.pair(name))

    def torchrun(self, run: str, conf: str, worker: str, *options: str, **variables: str) -> str:
        command = [
            TORCHRUN,
            "--rdzv_backend=rallypoint",
            f"--rdzv_endpoint={self.endpoint}",
            f"--rdzv_id={run}",
            *options,
        ]
        command += [f"--rdzv_conf={conf}", "--monitor_interval=0.1", "--no_python", PYTHON, "-c", worker]
        output = output_of(command, env={**python_environment(), **variables})
        assert PASSWORD not in output and "closed a connection" not in output
        return output


@pytest.fixture(scope="module")
def secured() -> Iterator[Secured]:
    with Cluster(1, binary=find_binary(), arguments=["--bcrypt-cost=4"], tls=True) as cluster:
        yield Secured(cluster)


def test_a_password_or_a_certificate_names_the_user(secured: Secured) -> None:
    for client in (secured.client("alice"), pickle.loads(pickle.dumps(secured.client(credentials=ALICE)))):
        with client, client.lock("alice/lock"):
            assert client.put("alice/k", "v") == client.revision()
            for call in (client.get, client.watch):
                with pytest.raises(rallypoint.PermissionDenied):
                    call("bob/k")
            assert PASSWORD not in repr([client, vars(client), vars(client._native)])


def test_asyncio_renews_its_token_for_calls_and_watches(secured: Secured) -> None:
    async def main() -> None:
        async with aio.Client(secured.endpoint, tls=secured.tls(), credentials=ALICE) as client:
            watch = await client.watch("alice/k")
            secured.manage("UserChangePassword", name="alice", password=PASSWORD)  # This revokes her tokens.
            await client.put("alice/k", "new", client.lease(60))
            assert (await watch.next(10)).value == b"new"

    asyncio.run(main())


def test_wrong_credentials_name_their_cause(secured: Secured) -> None:
    for client, cause in (
        (secured.client(credentials=EtcdClientCredentials("alice", "wrong")), "authentication failed"),
        (secured.client(token="wrong"), "invalid auth token"),
        (Client(secured.endpoint, tls=Tls()), "certificate"),
    ):
        for call in (client.get, client.watch):
            with pytest.raises(rallypoint.Unauthenticated, match=cause):
                call("alice/k")


def test_a_password_file_may_come_from_any_editor(tmp_path: pathlib.Path) -> None:
    file = tmp_path / "password"
    for ending, encoding in (("", "utf-8"), ("\n", "utf-8"), ("\r\n", "utf-8-sig"), ("\r\n", "utf-16")):
        file.write_bytes((PASSWORD + ending).encode(encoding))
        assert EtcdClientCredentials.from_file("alice", file) == ALICE
    file.write_text(f"# the password of alice\n\n {PASSWORD} \n####\n")
    assert EtcdClientCredentials.from_file("alice", file) == ALICE
    file.write_text("#word \n")
    with pytest.warns(UserWarning, match="spaces around the password"):
        assert EtcdClientCredentials.from_file("alice", file).password == "#word "
    for content in (b"", b"a\nb", b"\xe4", b"a" * 5000):
        file.write_bytes(content)
        with pytest.raises(rallypoint.InvalidArgument, match="one line"):
            EtcdClientCredentials.from_file("alice", file)


def test_the_environment_applies_only_to_its_own_cluster(secured: Secured, shared: Client) -> None:
    code = f"""
        client.put("alice/k", "v")
        rallypoint.Client({shared.endpoints}).put("k", "without TLS")
    """
    tls = secured.tls()
    variables = {"CACERT": tls.ca_cert, "CERT": tls.cert, "KEY": tls.key, "USER": f"alice:{PASSWORD}"}
    run_program(code, [secured.endpoint], **{f"RALLYPOINT_{name}": value for name, value in variables.items()})


def test_the_example_of_the_manual_logs_in(secured: Secured, tmp_path: pathlib.Path) -> None:
    for source, name in zip(
        (secured.certificates.ca, *secured.certificates.pair("nobody")), ("ca.crt", "client.crt", "client.key")
    ):
        shutil.copy(source, tmp_path / name)
    (tmp_path / "password.txt").write_text(PASSWORD + "\n", encoding="utf-8")
    example = "def connect" + manual_code().partition("def connect")[2].partition("\n\n")[0]
    code = f"os.chdir({str(tmp_path)!r})\n{example}\nconnect({secured.endpoint!r}).put('alice/k', 'v')"
    run_program(code, [secured.endpoint])


def test_workers_get_a_token_for_their_run_and_no_password(secured: Secured) -> None:
    job = rallypoint.Job(secured.root, "alice-1")
    secured.torchrun(job.id, secured.conf("nobody") + ",user=alice", WORKER, RALLYPOINT_PASSWORD=PASSWORD)
    first = job.show()
    secured.torchrun(job.id, secured.conf("alice") + ",store=local", WORKER)  # This opens the run again.
    assert first.state == job.state == "SUCCEEDED" and job.show().round > first.round


def test_an_agent_is_told_which_permission_it_lacks(secured: Secured) -> None:
    with pytest.raises(AssertionError, match="readwrite on the key /rallypoint/jobs/bob-1"):
        secured.torchrun("bob-1", secured.conf("alice"), "pass")


@pytest.mark.long
def test_an_agent_can_work_with_a_run_token_alone(secured: Secured) -> None:
    token = secured.client("alice").call("/rallypoint.v1.Rendezvous/Token", {"run": "alice-2"})["token"]
    secured.torchrun("alice-2", secured.conf("nobody"), WORKER, RALLYPOINT_TOKEN=token)


@pytest.mark.long
@pytest.mark.parametrize(
    "backend, names", [("etcd", "cacert={},cert={},key={}"), ("etcd-v2", "ca_cert={},ssl_cert={},ssl_cert_key={}")]
)
def test_the_etcd_backends_of_pytorch_log_in_by_certificate(secured: Secured, backend: str, names: str) -> None:
    conf = "protocol=https," + names.format(secured.certificates.ca, *secured.certificates.pair("alice"))
    secured.torchrun(backend, conf, "pass", f"--rdzv_backend={backend}")


@pytest.mark.parametrize("mode", ["PSK", "PSK_FILE", "CERT"])
@pytest.mark.main
def test_the_store_follows_the_tls_variables_of_pytorch(secured: Secured, tmp_path: pathlib.Path, mode: str) -> None:
    output = output_of([PYTHON, "-c", "import importlib.metadata as m; print(m.version('torch'))"])
    if tuple(map(int, output.split(".")[:2])) < (2, 16):
        pytest.skip("needs PyTorch 2.16")
    worker = """
import rallypoint, rallypoint.store, torch, torch.distributed as dist
dist.init_process_group("gloo")
dist.all_reduce(total := torch.ones(1))
assert total == 2
store = rallypoint.store.Store(rallypoint.Client(), rallypoint.Job.current().id)
dist.PrefixStore("p", store).set("k", "v" * 100_000)
assert len(store.get("p/k")) == 100_000
dist.destroy_process_group()
"""
    file, (cert, key) = tmp_path / "psk", secured.certificates.pair("n1")
    file.touch(0o600)
    file.write_text(secrets.token_hex(32) + "\n")
    settings = {"REQUIRE": "1", mode: {"PSK": secrets.token_hex(16), "PSK_FILE": str(file), "CERT": cert}[mode]}
    if mode == "CERT":
        settings.update(KEY=key, CA=secured.certificates.ca)
    variables = {f"TORCH_TCPSTORE_TLS_{name}": value for name, value in settings.items()}
    conf = secured.conf("alice") + ",node_address=127.0.0.1"
    secured.torchrun(f"alice-{mode}", conf, worker, "--nproc_per_node=2", **variables)


@pytest.mark.long
def test_training_survives_a_new_password_and_a_dead_member(make_cluster: Any, tmp_path: pathlib.Path) -> None:
    cluster = make_cluster(3, "--bcrypt-cost=4", tls=True)
    secured, file = Secured(cluster), tmp_path / "password"
    file.write_text(PASSWORD, encoding="utf-8")
    endpoints = ",".join(node.client_url for node in cluster.nodes)
    conf = f"{secured.conf('nobody')},user=alice,password_file={file},node_address=127.0.0.1"
    training = Training(tmp_path, 2, endpoints, run="alice-train", conf=conf)
    try:
        names = [training.start_agent() for _ in range(2)]
        wait_for("the start", training.starts, 120)
        secured.manage("UserChangePassword", name="alice", password="another")
        cluster.leader().kill()
        training.kill_worker(names[0])
        training.finish(180)
        assert len(training.starts()) >= 2
    finally:
        training.stop()
