"""Every command names the cause if the cluster has no quorum, or if a certificate has expired."""

import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from chains import Plan
from cluster import Cluster, MakeCluster, Node, WaitTimeout
from command_line import Cli
from self_managed import wait_for_reason

NO_QUORUM = "has no leader: it is not in contact with a quorum"
EXPIRED = (-9, -1)

# They contact no member, or only its peer port.
LOCAL = {"version", "options", "completion", "certs", "recover", "retire", "revive", "leave-out"}
LOCAL |= {"mark-directory", "undo-import"}
LOCAL |= {"snapshot status", "snapshot restore"}
# One member answers them from its own state.
NEED_NO_QUORUM = {"locks", "space", "clients", "endpoint status", "endpoint hashkv", "defrag", "snapshot save"}
NEED_NO_QUORUM |= {"downgrade validate", "downgrade cancel"}
# They have words of their own for a missing quorum.
OWN_WORDS = {"status": "no majority", "doctor": "which is no majority", "watch": "no leader"}
EXIT_CODES = {"lease keep-alive": 2}

ARGUMENTS = {
    "make-mirror": "127.0.0.1:{port}",
    "member add": "n4 --peer-urls=http://127.0.0.1:{port}",
    "member update": "n3 --peer-urls=http://127.0.0.1:{port}",
    "downgrade validate": "5.0",
    "downgrade enable": "5.0",
    "snapshot save": "{folder}/backup.db",
    "lighthouse serve": "a --min-replicas=1 --port=0",
    "quota set": "/a --keys=1",
    "user add": "a:b",
    "user passwd": "a --interactive=false",
    "role grant-permission": "a read b",
    "history": "a",
    "revert": "a --rev=1 --yes",
}
ARGUMENTS |= dict.fromkeys(["put", "elect", "user grant-role", "user revoke-role", "role revoke-permission"], "a b")
ARGUMENTS |= dict.fromkeys(["member remove", "member promote", "move-leader"], "abc")
ARGUMENTS |= dict.fromkeys(["lease grant", "lease revoke", "lease timetolive", "lease keep-alive", "compact"], "5")
ARGUMENTS |= dict.fromkeys(["get", "del", "watch", "lock", "store clear", "lighthouse show", "quota remove"], "a")
ARGUMENTS |= {f"job {verb}": "a" for verb in ("show", "watch", "history", "rounds", "cancel", "token", "params")}
ARGUMENTS |= dict.fromkeys(["user delete", "user get", "role add", "role delete", "role get", "token revoke"], "a")
ARGUMENTS |= dict.fromkeys(["job save", "job report", "node drain", "node undrain"], "a")
INPUTS = {"txn": "\nput a b\n\n\n", "user passwd": "secret\n"}


def run_all(node: Node, folder: Path, *options: str, at_once: int = 24) -> dict[str, tuple[int, str]]:
    """Runs each command of the help that contacts a member. Returns its exit code and all that it printed."""
    cli = Cli(node.cluster.binary, node.client_url)
    names = set(re.findall(r"^  (\S+(?: \S+)?)  +[A-Z]", cli.ok("help"), re.MULTILINE)) - LOCAL
    assert len(names) > 70

    def run(name: str) -> tuple[int, str]:
        arguments = shlex.split(ARGUMENTS.get(name, "").format(port=node.client_port, folder=folder))
        words = [*name.split(), *arguments, "--command-timeout=1s", *options]
        if name != "watch":
            code, out, errors = cli(*words, stdin=INPUTS.get(name, ""), timeout=60)
            return code, out + errors
        # It waits for a leader, and says so.
        with cli.start(*words) as process:
            assert process.stderr is not None
            said = process.stderr.readline()
            if "trying again" in said:
                process.kill()
            return process.wait(60), said + process.stderr.read()

    with ThreadPoolExecutor(at_once) as pool:
        return dict(zip(names, pool.map(run, names)))


def check_none_wrong(wrong: dict[str, tuple[int, str]]) -> None:
    """A command waits only a second for the cause. If a busy member misses that, the test has timed out."""
    if wrong and all(re.search("no answer (from http|in time)", said) for _, said in wrong.values()):
        raise WaitTimeout(f"the member did not answer in time: {wrong}")
    assert wrong == {}


def test_without_a_quorum_every_command_says_so(cluster: Cluster, tmp_path: Path) -> None:
    survivor = cluster.nodes[0]
    for node in cluster.others(survivor):
        node.kill()
    # The log would not do: a founder that starts first also reports members that do not answer.
    wait_for_reason(survivor, "1 of 3 voting members")
    results = run_all(survivor, tmp_path)
    wrong = {}
    for name, (code, said) in results.items():
        if name in OWN_WORDS:
            is_right = code != 0 and OWN_WORDS[name] in said
        elif name in NEED_NO_QUORUM:
            is_right = code == 0 or NO_QUORUM in said or "no inflight downgrade" in said
        else:
            is_right = code == EXIT_CODES.get(name, 1) and NO_QUORUM in said and "1 of 3 voting members" in said
        if not is_right or "https://" in said:
            wrong[name] = code, said
    check_none_wrong(wrong)
    # On a busy machine, the client's deadline may pass before the member's answer arrives.
    assert results["put"][1].splitlines()[0] in (
        "Error: etcdserver: request timed out",
        "Error: context deadline exceeded",
        f"Error: no answer in time from member {survivor.client_url}",
    )


def test_a_user_with_a_password_learns_of_the_missing_quorum(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2)
    cli = Cli(cluster.binary, cluster.nodes[0].client_url)
    cli.ok("user", "add", "root:secret")
    cli.ok("auth", "enable")
    cluster.nodes[1].kill()
    wait_for_reason(cluster.nodes[0], "1 of 2 voting members")
    code, _, errors = cli("get", "a", "--user=root:secret", "--command-timeout=1s")
    check_none_wrong({} if code == 1 and NO_QUORUM in errors else {"get": (code, errors)})


def tls_options(folder: Path, prefix: str = "") -> list[str]:
    files = {"cert-file": "chain.crt", "key-file": "key.pem", "trusted-ca-file": "ca.crt"}
    return [f"--{prefix}{option}={folder / name}" for option, name in files.items()]


def renew(plan: Plan, folder: Path) -> None:
    plan.root.days = plan.leaf.days = (-1, 9)
    plan.write(renewed := folder.with_suffix(".new"))
    for name in ("chain.crt", "ca.crt"):
        (renewed / name).rename(folder / name)


@pytest.mark.parametrize(
    ("side", "link", "cause"),
    [
        ("member", "leaf", r"The certificate of the member at \S+ has expired"),
        ("client", "leaf", r'The certificate "leaf test" in --cert=\S+ expired on'),
        ("client", "root", r"The CA of the member at \S+ has expired"),
        ("member", "root", r"the CA in --trusted-ca-file of the member at \S+ has expired"),
    ],
    ids=["member", "client", "CA of the client", "CA of the member"],
)
def test_every_command_names_an_expired_certificate(
    make_cluster: MakeCluster, tmp_path: Path, side: str, link: str, cause: str
) -> None:
    plan = Plan("test")
    plan.write(tmp_path / ("client" if side == "member" else "member"))
    getattr(plan, link).days = EXPIRED
    plan.write(tmp_path / side)
    node = make_cluster(1, *tls_options(tmp_path / "member"), "--client-cert-auth", start=False).nodes[0]
    node.client_url = node.client_url.replace("http:", "https:")
    files = tmp_path / "client"
    options = [f"--cacert={files}/ca.crt", f"--cert={files}/chain.crt", f"--key={files}/key.pem"]
    node.start().wait_logged("ready to serve")

    # On a busy machine, more handshakes at once would miss the commands' timeouts.
    results = run_all(node, tmp_path, *options, "--command-timeout=3s", at_once=4)
    wrong = {
        name: (code, said)
        for name, (code, said) in results.items()
        if code != EXIT_CODES.get(name, 1) or not re.search(cause, said)
    }
    check_none_wrong(wrong)

    renew(plan, tmp_path / side)
    Cli(node.cluster.binary, node.client_url).ok("put", "a", "b", *options)


@pytest.mark.parametrize("expired", [("n1",), ("n2", "n3")], ids=["own", "of the others"])
def test_expired_peer_certificates_are_named_as_the_reason_for_no_leader(
    make_cluster: MakeCluster, tmp_path: Path, expired: tuple[str, ...]
) -> None:
    cluster, plan = make_cluster(3, start=False), Plan("peers")
    for node in cluster.nodes:
        plan.write(tmp_path / node.name)
        node.peer_url = node.peer_url.replace("http:", "https:")
        node.more_arguments = tls_options(tmp_path / node.name, "peer-")
    cluster.start()
    plan.leaf.days = EXPIRED
    plan.write(tmp_path / "expired")
    for node in cluster.nodes:
        node.kill()
    for name in expired:
        (tmp_path / name / "chain.crt").write_bytes((tmp_path / "expired/chain.crt").read_bytes())
    for node in cluster.nodes:
        node.start()

    cause = "a certificate of the peer ports is out of date"
    cluster.nodes[0].wait_logged(cause, 60)
    cli = Cli(cluster.binary, cluster.nodes[0].client_url)
    for words in (["put", "a", "b"], ["job", "list"], ["status"], ["doctor"]):
        code, out, errors = cli(*words, "--command-timeout=1s")
        said = out + errors
        check_none_wrong({} if cause in said and "expired" in said else {words[0]: (code, said)})
        assert "rallypoint recover" not in errors

    for name in expired:
        renew(plan, tmp_path / name)
    cluster.nodes[0].wait_healthy(60)
    cli.ok("put", "a", "b")
