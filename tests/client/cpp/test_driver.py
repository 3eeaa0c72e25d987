"""TLS, logins, timeouts and forks of the C++ client, on real members. driver.cc has the commands."""

import pathlib
import subprocess
import time
from collections.abc import Callable, Iterator

import pytest
from certificates import Certificates
from cluster import MakeCluster, find_binary


class Driver:
    def __init__(self, endpoint: str, **options: object) -> None:
        program = pathlib.Path(find_binary()).parent / "tests" / "test_client_driver"
        arguments = [f"{name}={value}" for name, value in {"endpoint": endpoint, **options}.items()]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen([program, *arguments], stdin=pipe, stdout=pipe, stderr=pipe, text=True)

    def ask(self, command: str) -> str:
        assert self.process.stdout
        print(command, file=self.process.stdin, flush=True)
        return self.process.stdout.readline().strip()

    def do(self, *commands: str) -> None:
        for command in commands:
            assert self.ask(command) == "OK", command

    def finish(self) -> str:
        """Returns the client's log."""
        log = self.process.communicate(timeout=30)[1]
        assert self.process.returncode == 0, log
        return log


Start = Callable[..., Driver]


@pytest.fixture
def start() -> Iterator[Start]:
    drivers: list[Driver] = []

    def start_driver(endpoint: str, **options: object) -> Driver:
        drivers.append(Driver(endpoint, **options))
        return drivers[-1]

    yield start_driver
    for driver in drivers:
        if driver.process.returncode is None:
            print(driver.finish())


def etcdctl(url: str, command: str, text: str = "") -> str:
    return subprocess.check_output(["etcdctl", f"--endpoints={url}", *command.split()], input=text, text=True)


def files_of(certificates: Certificates) -> dict[str, str]:
    cert, key = certificates.pair()
    return {"ca": certificates.ca, "cert": cert, "key": key}


def test_tls_errors_end_a_call_at_once_and_name_the_cause(
    make_cluster: MakeCluster, start: Start, binary: str, tmp_path: pathlib.Path
) -> None:
    cluster = make_cluster(1, tls=True)
    url, plain = cluster.nodes[0].client_url, make_cluster(1).nodes[0].client_url
    good, foreign = files_of(cluster.certificates), files_of(Certificates(binary, tmp_path / "foreign"))
    cases = [
        (url.removeprefix("https://"), good, "OK", ""),
        (plain, good, "OK", ""),
        (url, {**good, "ca": foreign["ca"], "insecure": "1"}, "OK", ""),
        (url, {**good, "ca": foreign["ca"]}, "Unauthenticated", "certificate"),
        (url, {**good, "ca": ""}, "Unauthenticated", "certificate"),
        (url, {**good, "name": "elsewhere"}, "Unauthenticated", "elsewhere"),
        (url, {**foreign, "ca": good["ca"]}, "Unauthenticated", "refused our certificate"),
        (url, {"ca": good["ca"]}, "Unauthenticated", "requires a client certificate"),
        (url.replace("https", "http"), {}, "Unauthenticated", "TLS"),
        (plain.replace("http", "https"), good, "Unauthenticated", "does not use TLS"),
        (url, {**good, "key": foreign["key"]}, "InvalidArgument", foreign["key"]),
        (url, {**good, "ca": "missing.crt"}, "InvalidArgument", "missing.crt"),
        (plain, {"password": "secret"}, "InvalidArgument", "without a user"),
        (plain, {"token": "two\nlines"}, "InvalidArgument", "token"),
    ]
    for endpoint, options, code, cause in cases:
        answer = start(endpoint, **options).ask("put k")
        print(answer)
        assert answer.startswith(code) and cause in answer, (endpoint, options)


def test_clients_share_tls_sessions_and_report_their_state(make_cluster: MakeCluster, start: Start) -> None:
    cluster = make_cluster(1, tls=True)
    node = cluster.nodes[0]
    client = start(node.client_url, **files_of(cluster.certificates))
    client.do("watch k", "put-by-another k1", "expect k1")
    node.kill()
    node.start()
    large = "k" * 500_000
    client.do(f"put {large}", f"expect {large}")
    log = client.finish()
    assert log.count("with TLS (resumed)") == 1, log
    states = [line[-1] for line in log.splitlines() if line.startswith("state")]
    assert states[0] == "1" and "3" in states and states.count("2") == 3, log


def test_a_client_continues_when_authentication_starts_and_tokens_end(make_cluster: MakeCluster, start: Start) -> None:
    url = make_cluster(1, "--bcrypt-cost=4").nodes[0].client_url
    for command in (
        "user add root:root",
        "user grant-role root root",
        "user add alice:secret",
        "role add team",
        "role grant-permission team readwrite team/ --prefix",
        "role grant-permission team readwrite /rallypoint/jobs/ours",
        "user grant-role alice team",
    ):
        etcdctl(url, command)
    login = {"user": "alice", "password": "secret"}
    alice, nobody = start(url, **login), start(url)
    alice.do("watch team/k", "lock team/lock")
    nobody.do("watch team/k")

    etcdctl(url, "auth enable")
    etcdctl(url, "--user=root:root put team/k1 v")
    alice.do("expect team/k1", "put team/k2", "expect team/k2")
    etcdctl(url, "--user=root:root user passwd alice --interactive=false", "secret\n")  # This ends her tokens.
    alice.do("put team/k3", "expect team/k3", "hold 3.5", "release")

    assert alice.ask("put other").startswith("PermissionDenied")
    assert alice.ask("watch other").startswith("PermissionDenied")
    assert "user name is empty" in nobody.ask("expect team/k1")
    assert start(url, token="old").ask("put team/k").startswith("Unauthenticated")
    start(url, token="old\r\n", **login).do("watch team/k")
    for run, logged in (("ours", "logged in"), ("theirs", "the login failed: etcdserver: permission denied")):
        agent = start(url, run=run, **login)
        assert agent.ask("put team/k").startswith("PermissionDenied"), "a run's token covers no keys"
        assert logged in agent.finish()
    assert "authentication failed" in start(url, user="alice", password="wrong").ask("watch team/k")
    log = alice.finish()
    assert log.count("logged in") == 2 and "secret" not in log, log


@pytest.mark.sample
def test_a_lost_leader_is_told_and_can_campaign_again(make_cluster: MakeCluster, start: Start) -> None:
    url = make_cluster(1).nodes[0].client_url
    client = start(url)
    client.do("watch lost", "campaign office", "put-when-lost lost")
    fence = int(client.ask("fence").split()[-1])
    assert f'"create_revision":{fence},' in etcdctl(url, "get office/ --prefix -w json")
    etcdctl(url, f"lease revoke {etcdctl(url, 'lease list').split()[-1]}")
    client.do("expect lost")
    assert client.ask("release").startswith("Aborted")
    client.do("campaign office")
    assert int(client.ask("fence").split()[-1]) > fence

    etcdctl(url, f"compact {fence + 1}")
    client.do("watch-history lost")
    assert [client.ask("expect lost").split(":")[0] for _ in range(2)] == ["OutOfRange"] * 2


def test_a_forked_child_leaves_the_lock_and_the_watch_alone(make_cluster: MakeCluster, start: Start) -> None:
    start(make_cluster(1).nodes[0].client_url).do("watch k", "lock door", "fork", "put k", "expect k", "release")


def test_tiny_timeouts_hold_at_a_frozen_member(make_cluster: MakeCluster, start: Start) -> None:
    node = make_cluster(1).nodes[0]
    node.pause()
    client = start(node.client_url, timeout=1e-9)
    began = time.monotonic()
    for command in ("put k", "watch k", "lock k", "campaign k"):
        assert client.ask(command).startswith(("DeadlineExceeded", "Unavailable"))
    assert time.monotonic() - began < 8, "one default timeout is 10 s"
    node.resume()
