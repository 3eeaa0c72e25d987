"""What a newcomer reads first: the start log, `--help`, `status`, `top`, and the job commands in bad times."""

import contextlib
import json
import pathlib
import re
import socket
import subprocess

import pytest
from cluster import MakeCluster, Node, wait_for, wait_for_newest_version
from command_line import Cli
from rally import call
from scripted_job import ScriptedJob


def rows_of(table: str) -> dict[str, dict[str, str]]:
    """The cells by their headings, for each row by its first cell."""
    head, *rows = (re.split(r"\s{2,}", line) for line in table.split("\n\n")[0].splitlines())
    return {row[0]: dict(zip(head, row)) for row in rows}


@pytest.mark.usefixtures("no_foreign_variables")
def test_members_that_start_one_after_the_other_log_no_warning(make_cluster: MakeCluster, binary: str) -> None:
    nodes = make_cluster(3, start=False).nodes
    for node in nodes[:2]:
        node.start().wait_logged("the first start waits")
    nodes[2].start()
    for node in nodes:
        node.wait_healthy()
    for node in nodes:
        log = node.log_path.read_text()
        assert "Z warning" not in log and "lane=" not in log, log
        assert f"url={node.client_url}/console/\n" in log
    assert "http://127.0.0.1:2379/console/" in subprocess.check_output([binary, "--help"], text=True)


def test_the_address_of_the_console_is_one_that_a_browser_opens(
    make_cluster: MakeCluster, tmp_path: pathlib.Path
) -> None:
    node = make_cluster(1, start=False).nodes[0]
    listen = f"--listen-client-urls={node.client_url}"
    unix = f"--listen-client-urls=unix://{tmp_path}/socket"
    for options, expected in (
        (
            [listen, f"--advertise-client-urls=http://0.0.0.0:{node.client_port}"],
            f"url={node.client_url}/console/ from",
        ),
        ([unix, f"--listen-client-http-urls={node.client_url}"], f"url={node.client_url}/console/\n"),
        ([unix], "for a browser, add a TCP address"),
    ):
        common = [node.cluster.binary, f"--data-dir={node.data_dir}", f"--listen-peer-urls={node.peer_url}"]
        node.start([*common, *options]).wait_logged(expected)
        node.kill()


def test_live_bytes_leave_out_old_revisions(make_cluster: MakeCluster, binary: str) -> None:
    cli = Cli(binary, make_cluster(1).nodes[0].client_url)
    for _ in range(10):
        cli.ok("put", "k", "x" * 100_000)
    wait_for("all revisions", lambda: rows_of(cli.ok("status"))["n1"]["WITH HISTORY"] == "1.0 MB", 20)
    assert rows_of(cli.ok("status"))["n1"]["LIVE"] == rows_of(cli.ok("space"))["total"]["LIVE"] == "100 kB"


def test_the_commands_show_a_crash_loop_and_a_fresh_failure(make_cluster: MakeCluster, binary: str) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    cli = Cli(binary, node.client_url)
    done = ScriptedJob(node, "done")
    done.meet("a")
    done.fail("a", "CUDA error")
    done.meet("a")
    done.finish()
    assert ">=" in cli.ok("job", "rounds", "done") and ">=" in cli.ok("job", "incidents", "a")
    dead = ScriptedJob(node, "dead", restart_budget=0)
    dead.meet("a")
    dead.fail("a", "out of memory")
    loop = ScriptedJob(node, "loop")
    loop.meet("a")
    for _ in range(3):
        loop.fail("a", "FileNotFoundError: train.bin")
        loop.meet("a")

    row = rows_of(cli.ok("job", "list"))["loop"]
    assert list(row) == ["JOB", "STATE", "ROUND", "ATTEMPT", "CHANGED", "STATUS", "CAUSE"]
    assert (row["STATE"], row["STATUS"]) == ("running", "failing") and "train.bin" in row["CAUSE"]
    page = cli.ok("job", "show", "loop")
    assert "status: failing\nloop is in a crash loop: 3 rounds" in page
    assert "attempt" not in page + cli.ok("job", "history", "loop") and "budget" not in page
    _, verdict, table = cli.ok("top", "--once").split("\n", 2)
    assert verdict == "2 jobs need attention."
    assert [(job, row["STATUS"]) for job, row in rows_of(table).items() if "STATUS" in row] == [
        ("loop", "failing"),
        ("dead", "failed"),
    ]

    listed, shown, top = (
        json.loads(cli.ok(*words.split(), "-w=json")) for words in ("job list", "job show loop", "top")
    )
    assert [job["summary"]["status"] for job in listed["jobs"]] == ["failed", "succeeded", "failing"]
    assert (listed["verdict"], shown["summary"]["trouble"]) == (verdict, "CRASH_LOOP")
    assert [job["id"] for job in top["jobs"] + top["just_failed"]] == ["loop", "dead"]


def has_no_leader(node: Node) -> bool:
    return "leader_id" not in call(node, "/inspect/cluster", {})


def test_without_a_quorum_jobs_are_shown_as_last_known(make_cluster: MakeCluster, binary: str) -> None:
    cluster = make_cluster(2)
    survivor, other = cluster.nodes
    job = ScriptedJob(survivor, "train")
    job.meet("a")
    job.report(7)
    other.kill()
    wait_for("the loss of the leader", lambda: has_no_leader(survivor), 60)
    cli = Cli(binary, survivor.client_url, RALLYPOINT_COMMAND_TIMEOUT="500ms")
    for words in ("job list", "job show train", "top --once"):
        code, out, errors = cli(*words.split())
        assert code == 1 and "has no leader" in errors, errors
        assert re.search(r"^train +unknown ", out, re.MULTILINE) and "before that, the job was running" in out
    wait_for("the outage", lambda: "so writes fail" in cli("top", "--once")[1].partition("\ntrain ")[0], 30)
    assert cli("job", "list", "-w=json")[:2] == (1, "")
    # In this time the client closes its connection to try the other member, so nothing is open between its two calls.
    code, out, _ = Cli(binary, f"{other.client_url},{survivor.client_url}")("job", "show", "train")
    assert code == 1 and "unknown" in out
    out = Cli(binary, survivor.client_url)("status")[1]
    assert rows_of(out)["n2"]["ROLE"] == "down" and re.search(r"n2 is down: .* for .*\d s", out)

    patient = Cli(binary, survivor.client_url).start("job", "list", "--command-timeout=60s")
    with patient, cli.on_terminal("top") as top:
        top.expect("train +unknown")
        other.start()
        top.expect("train runs in round 1")
        assert rows_of(patient.communicate(timeout=60)[0])["train"]["STATUS"] == "running"


@pytest.mark.parametrize("tls", [False, True])
def test_a_refused_client_learns_of_the_limit_of_connections(make_cluster: MakeCluster, binary: str, tls: bool) -> None:
    node = make_cluster(1, "--max-client-connections=3", tls=tls).nodes[0]
    certs = node.cluster.base / "certs"
    options = [f"--cacert={certs}/ca.crt", f"--cert={certs}/root.crt", f"--key={certs}/root.key"] if tls else []
    with contextlib.ExitStack() as held:

        def refusal() -> str:
            held.enter_context(socket.create_connection(("127.0.0.1", node.client_port)))
            return Cli(binary, node.client_url)("get", "a", "--command-timeout=1s", *options)[2]

        errors = wait_for("a refusal", refusal, 60)
    assert "has too many connections: the limit is 3 (--max-client-connections)" in errors
    assert "https://" not in errors.splitlines()[-1]
