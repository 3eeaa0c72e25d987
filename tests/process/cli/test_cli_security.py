"""The command line's options for TLS and users, and the commands user, role and auth."""

import re
import shlex
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import Cluster, MakeCluster, find_binary, is_etcd, wait_for
from command_line import Cli

pytestmark = pytest.mark.skipif(is_etcd(find_binary()), reason="etcd's binary has no commands")
CHEAP_HASHES = "--bcrypt-cost=4"
LIKE_ETCDCTL = """
    role list; auth enable; user add root:pw; user add root:pw; user add a:b --new-user-password=pw; user add :pw;
    user add c --no-password; user add d --interactive=false; user passwd d --interactive=false; user get d; user add;
    role add r; role grant-permission r read k; role grant-permission r WRITE a c; role grant-permission r fly k;
    role grant-permission r readwrite p/ --prefix; role grant-permission r read x --from-key; role grant-permission r;
    role grant-permission r write '' --prefix; role grant-permission r read a b --prefix; role get r; role get none;
    user grant-role d r; user get d; user get d --detail; user list; role list; auth enable; role list;
    put p/1 v --user=d:secret; get q --user=d --password=secret; get k --user=d:wrong; auth disable --user=root:pw;
    role revoke-permission r k; role revoke-permission r p/ --prefix; role revoke-permission r x --from-key;
    role revoke-permission r k; user revoke-role d r; role delete r; user delete d; user delete d
"""


@pytest.mark.parametrize("output", ["simple", "json", "fields"])
def test_output_and_exit_codes_are_etcdctls(make_cluster: MakeCluster, binary: str, output: str) -> None:
    clients = [Cli(program, make_cluster(1, CHEAP_HASHES).nodes[0].client_url) for program in ("etcdctl", binary)]
    for line in LIKE_ETCDCTL.split(";"):
        theirs, ours = (cli(*shlex.split(line), "-w", output, stdin="secret\n") for cli in clients)
        if "not supported as output format" in theirs[2]:
            assert re.search('^"(Roles|Users)" :', ours[1], re.MULTILINE), line
            continue
        varying = re.compile(r'\d{12,}|(?<="RaftTerm" : )\d+|(?<="raft_term":)\d+')
        assert (ours[0], varying.sub("N", ours[1])) == (theirs[0], varying.sub("N", theirs[1])), line
        if theirs[2].startswith("Error: etcdserver"):
            assert ours[2].startswith(theirs[2]) and ours[2].count("\n") == 2, "A remedy follows the error."
    assert len({cli.ok("user", "list", "-w", "protobuf").split("\x12")[-1] for cli in clients}) == 1


@pytest.fixture(scope="module")
def secured() -> Iterator[Cluster]:
    """One member with mutual TLS and authentication. The user alice may use the keys under a/."""
    with Cluster(1, arguments=[CHEAP_HASHES], tls=True) as cluster:
        cluster.certificates.add_client("nobody")
        for line in (
            "user add root:pw",
            "user add alice:p:w",
            "role add a",
            "user grant-role alice a",
            "role grant-permission a readwrite a/ --prefix",
            "auth enable",
        ):
            client(cluster, "root").ok(*line.split())
        yield cluster


def client(cluster: Cluster, certificate: str = "nobody", **variables: str) -> Cli:
    cert, key = cluster.certificates.pair(certificate)
    variables.update(ETCDCTL_CACERT=cluster.certificates.ca, ETCDCTL_CERT=cert, ETCDCTL_KEY=key)
    return Cli(find_binary(), f"127.0.0.1:{cluster.nodes[0].client_port}", **variables)


def test_tls_options_and_their_errors(secured: Cluster) -> None:
    root = client(secured, "root")
    assert root.ok("auth", "status").startswith("Authentication Status: true\nAuthRevision: ")
    root.ok("status", "--cacert=", "--insecure-skip-tls-verify")
    for options, cause in {
        "--cacert=": "--cacert must name",
        "--cacert=missing.pem": "missing.pem",
        "--cert= --key=": "certificate",
        "--key=": "together",
        "--server-name=other": "certificate",
        "--cacert= --cert= --key= --insecure-transport=false": "certificate",
        "--cacert= --cert= --key= --command-timeout=200ms": "https://",
    }.items():
        code, _, errors = root("get", "k", *options.split())
        assert code != 0 and cause in errors, options


def test_every_source_of_a_password(secured: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "password"
    file.write_bytes(b"\xef\xbb\xbfp:w\r\n")
    assert "permission denied" in client(secured)("get", "a/k")[2]
    client(secured, ETCDCTL_USER="alice:p:w").ok("get", "a/k")
    client(secured, RALLYPOINT_USER="alice", ETCDCTL_PASSWORD="p:w").ok("get", "a/k")
    client(secured).ok("get", "a/k", "--user=alice", stdin="p:w\n")
    overridden = client(secured, ETCDCTL_USER="root", ETCDCTL_PASSWORD="wrong")
    overridden.ok("get", "a/k", "--user=alice:p:w")
    overridden.ok("get", "a/k", "--user=alice", f"--password-file={file}")
    assert "No such file" in overridden("get", "a/k", f"--password-file={file}2")[2]
    assert "needs a password" in client(secured)("get", "a/k", "--user=alice")[2]


def test_prompts_hide_the_password_and_restore_the_terminal(secured: Cluster) -> None:
    for second, expected in (("", ""), ("other\n", "different"), ("hidden\n", "User bob created")):
        with client(secured).on_terminal("user", "add", "bob", "--user=root") as terminal:
            shown = ""
            for prompt, answer in (("Password: ", "pw\n"), ("of bob: ", "hidden\n"), ("confirmation: ", second)):
                shown += terminal.expect(prompt)
                terminal.type(answer)
            if not second:
                terminal.process.send_signal(signal.SIGINT)
            shown += terminal.finish()
            assert expected in shown and "hidden" not in shown and terminal.echoes()
    client(secured).ok("user", "get", "bob", "--user=bob:hidden")


def test_a_watch_logs_in_again_when_its_token_ends(secured: Cluster) -> None:
    root, alice = client(secured, "root"), client(secured, ETCDCTL_USER="alice:p:w")
    assert "permission denied" in alice("watch", "b")[2]
    with alice.on_terminal("watch", "a/watched", "--rev=1") as watch:
        for value in ("first", "second"):
            root.ok("put", "a/watched", value)
            assert watch.expect(value).count("PUT") == 1
            root.ok("user", "passwd", "alice", "--interactive=false", stdin="p:w")


def test_other_commands_use_the_credentials(secured: Cluster, make_cluster: MakeCluster, tmp_path: Path) -> None:
    root, alice = client(secured, ETCDCTL_USER="root:pw"), client(secured, ETCDCTL_USER="alice:p:w")
    alice.ok("lock", "a/lock", "true")
    alice.ok("endpoint", "health", "--cluster")
    root.ok("snapshot", "save", str(tmp_path / "db"))
    worker = client(secured, RALLYPOINT_TOKEN=root.ok("job", "token", "mine").strip())
    assert "there is no job" in worker("job", "show", "mine")[2]
    assert "permission denied" in worker("job", "show", "other")[2]

    source = Cli(root.program, make_cluster(1).nodes[0].client_url)
    source.ok("put", "a/mirrored", "v")
    options = [re.sub("^--", "--dest-", word) for word in secured.certificates.client_arguments("nobody")]
    with source.on_terminal("make-mirror", root.endpoints, *options, "--dest-user=alice:p:w"):
        wait_for("the copy", lambda: alice.ok("get", "a/mirrored"), 20)
