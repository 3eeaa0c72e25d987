"""A security setting is honoured or stops the start, and --check-config agrees."""

import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from auth_clients import Http
from cluster import MakeCluster, Node, wait_for
from command_line import Cli

CHEAP = "--bcrypt-cost=4"
TLS = "listen-client-urls: https://127.0.0.1:1\nauto-tls: true\n"


def run(folder: Path, command: list[str], variables: dict[str, str]) -> tuple[int, str]:
    done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, done.stdout + done.stderr


def check(binary: str, folder: Path, words: str, file: str) -> tuple[int, str]:
    """`words` has variables and flags."""
    flags = [word for word in shlex.split(words) if word.startswith("--")]
    variables = dict(word.split("=", 1) for word in shlex.split(words) if not word.startswith("--"))
    if file:
        (folder / "c.yaml").write_text(file)
        flags.append("--config-file=c.yaml")
    return run(folder, [binary, "--check-config", *flags], variables)


def logs_in(node: Node, password: str) -> bool:
    return Cli(node.cluster.binary, node.client_url)("--user=root", f"--password={password}", "user", "list")[0] == 0


@pytest.mark.parametrize(
    ("words", "file", "named"),
    [
        ("--root-password-file=pw ETCD_ROOT_PASSWORD=canary", "name: a", "both give root a password"),
        ("ETCD_CLIENT_CERT_AUTH=true", "client-cert-auth: false", "ETCD_CLIENT_CERT_AUTH"),
        ("--cors=none", "cors: '*'", "--cors and the key cors"),
        ("--listen-client-urls=https://127.0.0.1:1", "name: a", "--listen-client-urls does not apply"),
        ("", "client-transport-security: {trusted-ca: x}", "mean trusted-ca-file"),
        ("", "peer-transport-security: {root-password-file: x}", "mean root-password-file"),
        ("", "security:\n  - rootPassword: x", "line 1: security"),
        ("", "client_transport_security: &a {auto-tls: true}\npeer-transport-security: *a", "client_transport"),
        ("", TLS + "trusted-ca-file: x\nperr-transport-security: {trusted-ca-file: x}", "perr-"),
        ("", "root-password: 'no'", "mean root-password-file"),
        ("", "auth:\n  enabled: true", "auth is not an option"),
        ("", "cros: []", "mean cors"),
        ("", "root-password-file:", "is empty"),
        ("", "audit-log: x\naudit-log:", "another value"),
        ("", TLS + "trusted-ca-file: x\nallowed-cn: []", "the list is empty"),
        ("--root-password-file=", "", "is empty"),
        ("RALLYPOINT_ROOT_PASSWORD=", "", "RALLYPOINT_ROOT_PASSWORD is empty"),
        ("ETCD_ROOT_PASWORD=canary", "", "write ETCD_ROOT_PASSWORD,"),
        ("ETDC_ROOT_PASSWORD=canary", "", "ETDC_ROOT_PASSWORD"),
        ("etcd_client_cert_auth=true", "", "write ETCD_CLIENT_CERT_AUTH"),
        ("RALLYPOINT_TRUSTED_CA=x", "name: a", "write RALLYPOINT_TRUSTED_CA_FILE"),
        ("--experimental-client-cert-auth", "", "mean --client-cert-auth"),
        ("--trusted-ca-file=x --auto-tls", "", "--trusted-ca-file: it protects nothing"),
        ("--peer-trusted-ca-file=x --peer-client-cert-auth", "", "--listen-peer-urls has no TLS"),
        ("--auto-tls --listen-client-urls=http://10.0.0.1:1", "", "--auto-tls: it protects nothing"),
        ("--tcpstore-psk-file=x --listen-tcpstore-urls=r=tcp://127.0.0.1:1", "", "write tls://"),
        ("--image-defaults ETCD_ADVERTISE_CLIENT_URLS=https://a:1", "", "ETCD_ADVERTISE_CLIENT_URLS"),
        ("--image-defaults ETCD_TRUSTED_CA_FILE=x", "", "ETCD_TRUSTED_CA_FILE"),
    ],
)
def test_a_setting_that_would_be_lost_is_named(binary: str, tmp_path: Path, words: str, file: str, named: str) -> None:
    code, said = check(binary, tmp_path, words, file)
    assert code == 2 and named in said and "canary" not in said, said


OTHERS_VARIABLES = """
ETCD_SERVICE_HOST=10.0.0.1 ETCD_PORT_2379_TCP=tcp://a:1 ETCD_CLIENT_SERVICE_PORT=1 RALLYPOINT_PEER_PORT=tcp://a:1
ETCD_AUTO_TLS_SERVICE_HOST=a ETCD_ENV_ETCD_ROOT_PASSWORD=x ALLOW_NONE_AUTHENTICATION=no ETCD_ROOT_PASSWORD=
ETCD_ON_K8S=yes ETCD_CONF_FILE=x ETCD_NEW_MEMBERS_ENV_FILE=x ETCD_EXTRA_AUTH_FLAGS=x ETCD_DAEMON_USER=etcd
ETCD_SNAPSHOTS_DIR=x ETCD_SNAPSHOT_HISTORY_LIMIT=1 ETCD_INIT_SNAPSHOTS_DIR=x ETCD_DISASTER_RECOVERY=no ETCD_CONF_DIR=x
ETCD_VOLUME_DIR=x ETCD_UNSUPPORTED_ARCH=x ETCD_ENDPOINTS=x ETCD_CLIENT_CERT=x ETCD_EXPERIMENTAL_ENABLE_V2V3=x
ETCD_CLUSTER_DOMAIN=x ETCD_INIT_SNAPSHOT_FILENAME=x ETCD_AUTO_TLS=false ETCD_AUTH_TOKEN=simple ETCD_VERSION=3
ETCDCTL_CERT_FILE=x ETCD_CACERT=x ETCD_PASSWORD=x MYSQL_ROOT_PASSWORD=x RALLYPOINT_CACERT=x RALLYPOINT_CERT=x
RALLYPOINT_KEY=x RALLYPOINT_PASSWORD=x RALLYPOINT_PASSWORD_FILE=x RALLYPOINT_TOKEN=x RALLYPOINT_AUTH_JWT_TOKEN=x
RALLYPOINT_INSECURE_SKIP_TLS_VERIFY=1 RALLYPOINT_CORES=4
"""


@pytest.mark.parametrize(
    ("words", "file"),
    [
        (OTHERS_VARIABLES, ""),
        (OTHERS_VARIABLES, "name: a"),
        ("--audit-log=x", "audit-log: x"),
        ("ETCD_AUDIT_LOG_FILE=x ETCD_AUDIT_LOG=x", ""),
        ("", "ca-file:\ncors:\nallowed-cn: []\nbase: &b {audit-log: x}\n<<: *b\naudit-log:"),
        ("", "discovery-config: {auth: {password: x}, secure: {cacert: x}}"),
        ("--image-defaults ETCD_AUTO_COMPACTION_MODE=revision ALLOW_NONE_AUTHENTICATION=yes", ""),
    ],
)
def test_what_loses_nothing_is_accepted(binary: str, tmp_path: Path, words: str, file: str) -> None:
    code, said = check(binary, tmp_path, words, file)
    assert code == 0, said


@pytest.mark.parametrize(
    ("words", "url"),
    [
        ("", "http://0.0.0.0:2379"),
        ("ETCD_AUTO_TLS=true", "https://0.0.0.0:2379"),
        ("ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:7", "http://0.0.0.0:7"),
    ],
)
def test_the_images_url_follows_the_variables(binary: str, tmp_path: Path, words: str, url: str) -> None:
    assert f"clients are told to use {url}," in check(binary, tmp_path, f"--image-defaults {words}", "")[1]


def test_empty_lists_allow_no_other_origin_or_host(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = make_cluster(1, start=False).nodes[0]
    urls = f"listen-client-urls: {node.client_url}\nlisten-peer-urls: {node.peer_url}\n"
    (tmp_path / "c.yaml").write_text(urls + "cors: []\nhost-whitelist: []\n")
    node.start([node.cluster.binary, "--config-file=c.yaml"], cwd=tmp_path).wait_healthy()
    for header, status in (("Origin: http://other.example", "403"), ("Host: other.example", "421")):
        curl = ["curl", "-so/dev/null", "--noproxy", "*", "-w%{http_code}", f"-H{header}", f"{node.client_url}/version"]
        assert subprocess.check_output(curl, text=True) == status


@pytest.mark.parametrize(("variable", "size"), [("ETCD_ROOT_PASSWORD", 3), ("RALLYPOINT_ROOT_PASSWORD", 1)])
def test_a_variable_founds_with_a_password_and_never_changes_it(
    make_cluster: MakeCluster, tmp_path: Path, variable: str, size: int
) -> None:
    cluster = make_cluster(size, CHEAP, start=False)
    cluster.environment[variable] = "canary-1\n"
    node = cluster.start().nodes[0]
    assert [Http(member.client_port).request("GET", "/v2/keys").status for member in cluster.nodes] == [401] * size
    root = Cli(cluster.binary, node.client_url, RALLYPOINT_USER="root:canary-1")
    root.ok("put", "k", "v")
    node.kill()
    cluster.environment[variable] = "canary-2"
    code, said = run(tmp_path, [*node.arguments(), "--check-config"], cluster.environment)
    assert code == 0 and "never changes it" in said
    node.start().wait_healthy().wait_logged("never changes it")
    assert logs_in(node, "canary-1") and not logs_in(node, "canary-2")
    root("doctor", f"--bundle={tmp_path}/bundle")
    assert "canary" not in (tmp_path / "bundle").read_text() + node.log_path.read_text()


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_variable_stops_a_member_with_open_data(make_cluster: MakeCluster, tmp_path: Path, api: str) -> None:
    node = make_cluster(1, CHEAP).nodes[0]
    client = Cli(node.cluster.binary, node.client_url)
    assert node.put("/k", "v").status == 201 if api == "v2" else client.ok("put", "k", "v")
    variables = {"ETCD_ROOT_PASSWORD": "canary"}
    results = [run(tmp_path, [*node.arguments(), "--check-config"], variables)]
    node.kill()
    results += [run(tmp_path, [*node.arguments(), *more], variables) for more in (["--check-config"], [])]
    for code, said in results:
        assert code == 1 and "ETCD_ROOT_PASSWORD asks for authentication" in said, said
    assert node.start().wait_healthy().put("/other", "v").status == 201


def test_a_new_member_with_a_variable_keeps_voting_in_an_open_cluster(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, CHEAP)
    first, second, late = cluster.nodes
    assert first.put("/k", "v").status == 201
    late.kill()
    shutil.rmtree(late.data_dir)
    cluster.environment["ETCD_ROOT_PASSWORD"] = "canary"
    late.start().wait_logged("ETCD_ROOT_PASSWORD asks for authentication")
    assert not late.healthy() and late.get("/v2/keys/k").status != 200
    second.kill()
    wait_for("a write with the new member's vote", lambda: first.put("/k", "w").status == 200, 30)


def test_members_with_a_variable_undo_an_auth_disable(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, CHEAP, start=False)
    cluster.environment["ETCD_ROOT_PASSWORD"] = "founding"
    first, second, without = cluster.nodes
    first.start()
    second.start()
    del cluster.environment["ETCD_ROOT_PASSWORD"]
    for node in (first, second, without.start()):
        node.wait_healthy()
    Cli(cluster.binary, first.client_url, RALLYPOINT_USER="root:founding").ok(
        "user", "passwd", "root", "--interactive=false", stdin="changed"
    )
    Cli(cluster.binary, without.client_url, RALLYPOINT_USER="root:changed").ok("auth", "disable")
    wait_for("authentication", lambda: without.get("/v2/keys", quorum="true").status == 401, 30)
    assert first.alive() and second.alive() and logs_in(first, "changed") and not logs_in(first, "founding")


def test_a_member_with_a_new_disk_may_have_an_unclear_password_file(binary: str, tmp_path: Path) -> None:
    (tmp_path / "pw").write_text("correct # horse\n")
    words = "--root-password-file=pw --name=a --initial-advertise-peer-urls=http://127.0.0.1:1"
    code, said = check(binary, tmp_path, f"{words} --initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2", "")
    assert code == 0 and "may end with a comment" in said, said
    assert check(binary, tmp_path, words, "")[0] == 1


@pytest.mark.parametrize(
    ("content", "password"),
    [
        (b"# root password\r\n\r\n two words \r\n", "two words"),
        ("w\u00f6rd\r\n".encode("utf-16"), "w\u00f6rd"),
        (b"\nword\xc2\xa0\r", "word"),
        (b"#word\n", "#word"),
    ],
)
def test_a_password_file_is_read_as_it_was_meant(
    make_cluster: MakeCluster, tmp_path: Path, content: bytes, password: str
) -> None:
    (tmp_path / "pw").write_bytes(content)
    node = make_cluster(1, CHEAP, f"--root-password-file={tmp_path}/pw").nodes[0]
    assert logs_in(node, password)
    Cli(node.cluster.binary, node.client_url).ok("--user=root", f"--password-file={tmp_path}/pw", "put", "k", "v")


@pytest.mark.parametrize("content", ["# root password\nword\n", "word \n", "# only a comment\n"])
def test_a_cluster_keeps_a_password_that_is_the_whole_first_line(
    make_cluster: MakeCluster, tmp_path: Path, content: str
) -> None:
    cluster = make_cluster(1, CHEAP, start=False)
    first_line = cluster.environment["ETCD_ROOT_PASSWORD"] = content.split("\n")[0]
    node = cluster.start().nodes[0]
    node.kill()
    del cluster.environment["ETCD_ROOT_PASSWORD"]
    (tmp_path / "pw").write_text(content)
    node.more_arguments = [f"--root-password-file={tmp_path}/pw"]
    code, said = run(tmp_path, [*node.arguments(), "--check-config"], {})
    assert code == 0 and "stays the whole first line" in said
    node.start().wait_healthy().wait_logged("stays the whole first line")
    assert logs_in(node, first_line) and not logs_in(node, "word")
    Cli(cluster.binary, node.client_url).ok("--user=root", f"--password-file={tmp_path}/pw", "put", "k", "v")


def test_an_empty_security_variable_is_named(binary: str, tmp_path: Path) -> None:
    code, said = check(binary, tmp_path, "--image-defaults ETCD_CERT_FILE= ETCD_KEY_FILE= ETCD_ROOT_PASSWORD=x", "")
    assert code == 0 and "ETCD_CERT_FILE is empty and is ignored" in said


def test_a_comment_is_no_join_secret(binary: str, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("# put the secret here\n")
    code, said = check(binary, tmp_path, "--join-secret-file=secret", "")
    assert code == 1 and "has only a comment" in said
    code, said = check(binary, tmp_path, "--join-secret-file=secret --initial-cluster-state=existing", "")
    assert code == 0 and "has only a comment" in said, "its cluster may use that text"
