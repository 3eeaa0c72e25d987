"""--root-password-file and --metrics-password-file."""

import subprocess
from pathlib import Path

import pytest
from auth_clients import Http, basic
from cluster import UNKNOWN_OUTCOME, MakeCluster, Node, free_ports, wait_for
from command_line import Cli
from tcpstore import ADD, Closed, TcpStoreClient, number, text

CHEAP = ("--bcrypt-cost", "4")


@pytest.fixture
def password(own: bool, tmp_path: Path) -> Path:
    if not own:
        pytest.skip("etcd has no such option")
    (tmp_path / "root").write_bytes(b"\xef\xbb\xbffirst word\r\nsecond line\n")
    return tmp_path / "root"


def log_in(node: Node, user: str) -> Cli:
    return Cli(node.cluster.binary, node.client_url, RALLYPOINT_USER=user, RALLYPOINT_COMMAND_TIMEOUT="30s")


def test_no_anonymous_write_succeeds_at_any_moment_of_the_first_start(
    make_cluster: MakeCluster, password: Path
) -> None:
    # A slow hash keeps authentication off for a while after the first election.
    node = make_cluster(1, "--root-password-file", str(password), "--bcrypt-cost", "12", start=False).nodes[0].start()

    def is_refused() -> bool:
        try:
            is_ready = node.get("/readyz").status == 200
            status = node.put("/k", "v").status
        except UNKNOWN_OUTCOME:
            return False
        assert status == 401 or (status >= 500 and not is_ready)
        return bool(status == 401)

    wait_for("authentication", is_refused, 120)
    assert log_in(node, "root:first word").ok("put", "k", "v") == "OK\n"


def test_no_alarm_and_no_store_client_is_served_before_authentication_is_on(
    make_cluster: MakeCluster, password: Path
) -> None:
    cluster, store_port = make_cluster(3, *CHEAP), free_ports(1)[0]
    for member in cluster.nodes:
        member.kill()
    node = cluster.nodes[0]
    node.more_arguments = [f"--root-password-file={password}", f"--listen-tcpstore-urls=r=tcp://127.0.0.1:{store_port}"]
    node.start()

    def is_refused() -> bool:
        try:
            answer = Http(node.client_port).request("POST", "/v3/maintenance/alarm", {"action": 1, "alarm": 1})
        except UNKNOWN_OUTCOME:
            return False
        return b"until it has enabled authentication" in answer.body

    wait_for("the refusal of an alarm", is_refused, 60)
    with pytest.raises((Closed, ConnectionError)):
        client = TcpStoreClient(store_port)
        client.send(ADD, text("k"), number(1))
        client.read_number()
    node.wait_logged("until it has enabled authentication")


def test_restarts_change_nothing_and_a_changed_file_changes_the_password(
    make_cluster: MakeCluster, password: Path
) -> None:
    cluster = make_cluster(3, "--root-password-file", str(password), *CHEAP)
    root = log_in(cluster.nodes[0], "root:first word")
    before = root.ok("auth", "status")
    assert "true" in before
    cluster.go_away(0)
    for node in cluster.nodes:
        node.wait_healthy()  # A member that is still starting would refuse the empty file below.
    assert root.ok("auth", "status") == before
    code, _, error = root("auth", "disable")
    assert code != 0 and "restart all members without it" in error
    by_v2 = Http(cluster.nodes[0].client_port, basic("root", "first word")).request("DELETE", "/v2/auth/enable")
    assert b"restart all members without it" in by_v2.body

    password.write_text("")
    cluster.nodes[1].wait_logged("the password stays as it is")
    assert root.ok("auth", "status") == before
    password.write_text("another\n")
    wait_for("the new password", lambda: log_in(cluster.nodes[2], "root:another")("user", "list")[0] == 0, 60)
    assert "authentication failed" in root("user", "list")[2]


def test_a_running_cluster_gets_users_and_the_metrics_user_reads_only_jobs(
    make_cluster: MakeCluster, password: Path, tmp_path: Path
) -> None:
    node = make_cluster(1, *CHEAP).nodes[0]
    Cli(node.cluster.binary, node.client_url).ok("user", "add", "root", "--no-password")
    node.kill()
    (tmp_path / "metrics").write_text("scrape")
    node.more_arguments = ["--root-password-file", str(password), "--metrics-password-file", str(tmp_path / "metrics")]
    node.start().wait_healthy()
    root, metrics = log_in(node, "root:first word"), log_in(node, "metrics:scrape")
    assert node.get("/debug/vars").status == 401
    subprocess.run(
        ["curl", "-fsS", "-o", "/dev/null", "-u", "metrics:scrape", f"{node.client_url}/metrics"], check=True
    )
    metrics.ok("get", "/rallypoint/jobs/any")
    for refused in (("get", "k"), ("put", "/rallypoint/jobs/any", "v")):
        assert "permission denied" in metrics(*refused)[2]

    root.ok("user", "revoke-role", "metrics", "metrics")
    node.kill()
    (tmp_path / "metrics").write_text("again")
    node.start()
    wait_for("the new password", lambda: "permission denied" in log_in(node, "metrics:again")("get", "k")[2], 60)
    assert "permission denied" in log_in(node, "metrics:again")("get", "/rallypoint/jobs/any")[2]


@pytest.mark.parametrize("content", [None, "\n", "# a comment\n", "#word\nword", "word # note", "x" * 73])
@pytest.mark.parametrize("checks_only", [False, True])
def test_a_bad_file_stops_the_start(
    make_cluster: MakeCluster, password: Path, content: str | None, checks_only: bool
) -> None:
    password.unlink()
    if content is not None:
        password.write_text(content)
    node = make_cluster(1, "--root-password-file", str(password), start=False).nodes[0]
    command = [*node.arguments(), *["--check-config"] * checks_only]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    output = done.stdout + done.stderr
    assert done.returncode != 0 and "--root-password-file: " in output and str(password) in output
