"""The command line obeys its variables or refuses them, and reads no more input than a member could take."""

import subprocess
from pathlib import Path

import pytest
from cluster import MakeCluster
from command_line import Cli


@pytest.mark.parametrize(
    ("variable", "value", "named"),
    [
        ("ETCDCTL_DISCOVERY_SRV", "cluster.invalid", "DNS discovery"),
        ("RALLYPOINT_DISCOVERY_SRV", "cluster.invalid", "DNS discovery"),
        ("ETCDCTL_API", "2", "v3 API"),
        ("ETCDCTL_CA_FILE", "ca.crt", "write ETCDCTL_CACERT"),
        ("etcdctl_user", "root", "write ETCDCTL_USER"),
        ("RALYPOINT_TOKEN", "canary", "write RALLYPOINT_TOKEN"),
        ("RALLYPOINT_PASSWORD", "canary", "no user"),
        ("RALLYPOINT_PASWORD", "canary", "write RALLYPOINT_PASSWORD"),
    ],
)
def test_a_variable_that_would_be_ignored_is_refused(
    binary: str, tmp_path: Path, variable: str, value: str, named: str
) -> None:
    cli = Cli(binary, f"unix://{tmp_path}/nobody")
    cli.environment[variable] = value
    code, _, said = cli("put", "k", "v")
    assert code == 128 and named in said and "canary" not in said, said
    cli.ok("version")


def test_the_variables_of_members_and_replaced_ones_pass(make_cluster: MakeCluster, binary: str) -> None:
    url = make_cluster(1).nodes[0].client_url
    others = "RALLYPOINT_CERT_FILE RALLYPOINT_ROOT_PASSWORD RALLYPOINT_AUTH_TOKEN RALLYPOINT_PORT ETCD_ENDPOINTS"
    Cli(binary, url, ETCDCTL_ENDPOINT=url, **dict.fromkeys(others.split(), "x")).ok("put", "k", "v")
    with_certificate = Cli(binary, url, ETCDCTL_CACERT="ca.crt")
    assert "would not be encrypted" in with_certificate("put", "k", "v")[2]
    with_certificate.ok("put", "k", "v", f"--endpoints={url}")


def test_white_space_is_no_part_of_a_password(make_cluster: MakeCluster, binary: str) -> None:
    cli = Cli(binary, make_cluster(1, "--bcrypt-cost=4").nodes[0].client_url)
    cli.ok("user", "add", "root", "--interactive=false", stdin=" two words \n")
    cli.ok("auth", "enable")
    cli.ok("get", "k", "--user=root:two words")
    cli.ok("get", "k", "--user=root", stdin="two words\t\n")


@pytest.mark.parametrize(
    ("source", "words", "named"),
    [
        ("cat /dev/zero", "put k", "larger than 32MiB"),
        ("cat /dev/zero", "txn", "larger than 32MiB"),
        ("yes 'mod(\"k\") = 1'", "txn", "100000 lines"),
        ("(echo; echo put $(seq 2000); echo)", "txn", "1000 words"),
        ("cat /dev/zero", "watch -i", "longer than 32MiB"),
        ("cat /dev/zero", "user add a", "longer than 64KiB"),
        ("cat /dev/zero", "get k --user=a", "longer than 64KiB"),
        ("true", "get k --user=a --password-file=/dev/zero", "larger than 64KiB"),
        ("true", "--check-config --root-password-file=/dev/zero", "larger than 64KiB"),
    ],
)
def test_endless_input_is_refused(binary: str, tmp_path: Path, source: str, words: str, named: str) -> None:
    variables = {"PATH": "/usr/bin:/bin", "ETCDCTL_ENDPOINTS": f"unix://{tmp_path}/nobody"}
    command = ["sh", "-c", f'{source} | "$0" {words}', binary]
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode != 0 and named in done.stdout + done.stderr, done.stderr[:1000]


def test_long_lines_of_a_transaction_arrive_whole(make_cluster: MakeCluster, binary: str) -> None:
    cli = Cli(binary, make_cluster(1).nodes[0].client_url)
    values = {f"k{size}": "v" * size for size in (*range(4080, 4090), 100_000)}
    cli.ok("txn", stdin="\n" + "".join(f"put {key} {value}\n" for key, value in values.items()) + "\n\n")
    assert sorted(cli.ok("get", "k", "--prefix", "--print-value-only").split()) == sorted(values.values())
