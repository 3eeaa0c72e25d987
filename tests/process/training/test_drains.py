"""The commands `node drain`, `node undrain`, `node list` and `job save`, with agents that the tests play."""

import json
import pathlib
import signal
import subprocess
from typing import Any

import pytest
from auth_clients import Http
from cluster import MakeCluster, Node, wait_for, wait_for_newest_version
from command_line import Cli
from rally import call
from saving_job import SavingJob


@pytest.fixture
def cli(member: Node) -> Cli:
    return Cli(member.cluster.binary, member.client_url)


def running_job(member: Node, name: str, *agents: str, agrees: bool = True) -> SavingJob:
    job = SavingJob(member, name, len(agents), len(agents), agrees)
    job.meet(*agents)
    job.report_ability(*agents if agrees else ())
    return job


def ended(command: "subprocess.Popen[str]") -> tuple[int, str, str]:
    out, errors = command.communicate(timeout=60)
    return command.returncode, out, errors


def nodes(cli: Cli, *options: str) -> dict[str, Any]:
    return {node["name"]: node for node in json.loads(cli.ok("node", "list", "-w", "json", *options))["nodes"]}


def states(cli: Cli, *options: str) -> dict[str, str]:
    return {name: node["state"] for name, node in nodes(cli, *options).items()}


def test_a_drain_waits_for_the_save_and_for_the_end_of_the_workers(member: Node, cli: Cli) -> None:
    job = running_job(member, "train", "a", "b")
    job.stand_by("c")
    drain = cli.start("node", "drain", "b", "--reason=a new fan")
    job.save()
    assert states(cli) == {"a": "seated", "b": "draining", "c": "waiting"}
    assert drain.poll() is None
    job.stand_by("b")
    code, out, _ = ended(drain)
    assert code == 0 and out.splitlines() == [
        "JOB    SEATS THERE  EFFECT",
        "train  1            restarts on 2 nodes",
        "Job train has moved off the drained nodes. All its workers saved first.",
        "The node b is drained and free.",
    ]
    job.meet("a", "c")
    row = cli.ok("node", "list", "--drained").splitlines()[1:]
    assert len(row) == 1 and row[0].split()[:4] == ["b", "drained", "train", "0"] and row[0].endswith("Z  a new fan")
    assert job.ask("describe")["run"].get("failures", 0) == 0

    assert cli.ok("node", "undrain", "b") == "The node b is no longer drained.\n"
    assert states(cli) == {"a": "seated", "b": "waiting", "c": "seated"}
    code, out, errors = cli("node", "undrain", "b")
    assert (code, out) == (0, "") and "no drain has the name b" in errors
    assert "goes on; it has no workers there" in cli.ok("node", "drain", "b")
    assert job.ask("describe")["run"]["state"] == "RUNNING"


def test_each_job_is_reported_with_what_it_saved(member: Node, cli: Cli) -> None:
    saves = running_job(member, "saves", "a", "a_1")
    refuses = running_job(member, "refuses", "a")
    old = running_job(member, "old", "a", agrees=False)
    cancelled = running_job(member, "cancelled", "a")
    running_job(member, "elsewhere", "z")
    drain = cli.start("node", "drain", "a", "a", "--yes", "-w", "json")
    saves.save()
    refuses.agree(refusal="no worker calls should_save()")
    cancelled.await_save()
    cli.ok("job", "cancel", "cancelled")
    for job in (saves, refuses, old):
        job.stand_by("a")
    assert states(cli) == {"a": "draining", "z": "seated"}, "the second agent of the host still has its seat"
    assert drain.poll() is None
    saves.stand_by("a_1")
    code, out, _ = ended(drain)
    printed = json.loads(out)
    assert code == 0 and printed["lacking_nodes"] == ["cancelled", "old", "refuses", "saves"]
    assert printed["result"]["changed"] == ["a"] and printed["result"]["free"]
    moves = {move["job"]: move for move in printed["result"]["jobs"]}
    assert [name for name, move in moves.items() if move["saved"]] == ["saves"]
    assert moves["refuses"]["cause"].endswith("nothing was saved: on node a, no worker calls should_save()")
    assert moves["old"]["cause"].endswith("not all agents can agree on a save")
    assert moves["cancelled"]["cause"].startswith("the job has ended")


def test_a_drain_that_may_be_a_mistake_changes_nothing_unasked(member: Node, cli: Cli) -> None:
    job = running_job(member, "train", "a", "b")
    for options in ([], ["--allow-idle"], ["--no-wait"]):
        code, out, errors = cli("node", "drain", "b", *options, stdin="y\n")
        assert code == 1 and "STOPS: it keeps 1 of the 2 nodes that it needs" in out
        assert "nothing was drained, because job train would lack nodes" in errors and "--yes" in errors
    for names in (["typo"], ["typo", "b"]):
        code, _, errors = cli("node", "drain", *names)
        assert code == 1 and "no job has an agent on typo" in errors
        assert "--allow-idle" in errors and "--yes" not in errors
    preview = json.loads(cli.ok("node", "drain", "b", "typo", "--dry-run", "--yes", "-w", "json"))
    assert preview["lacking_nodes"] == ["train"] and preview["plan"]["unused"] == ["typo"] and "result" not in preview
    for wrong in ([], [""], ["b", "--no-wait", "--timeout=1s"]):
        assert cli("node", "drain", *wrong)[0] == 128
    with cli.on_terminal("node", "drain", "b") as terminal:
        terminal.expect(r"Drain although job train would lack nodes\? \[y/N\] ")
        terminal.type("\n")
        assert "Nothing was drained." in terminal.finish() and terminal.process.returncode == 5
    assert cli.ok("node", "list", "--drained") == "no drained nodes\n"

    assert cli.ok("node", "drain", "idle", "--allow-idle").endswith("The node idle is drained and free.\n")
    with cli.on_terminal("node", "drain", "b", "--no-wait") as terminal:
        terminal.expect(r"\[y/N\] ")
        terminal.type("y\n")
        assert "Workers may still run there." in terminal.finish()
    job.save()
    job.stand_by("a")
    job.stand_by("b")
    assert "waits: needs 1 more node; leaves out b (drained)" in cli.ok("job", "show", "train")
    cli.ok("node", "undrain", "b")
    assert job.ask("describe")["run"]["last_round"] == "2"


def test_a_drain_asks_unless_all_nodes_of_the_round_can_save(member: Node, cli: Cli) -> None:
    job = SavingJob(member, "train", 2, 2)
    job.meet("a", "b")
    job.ask("configure", config={"min_nodes": 1})
    for agent in "ab":
        code, out, errors = cli("node", "drain", "b", "--no-wait")
        assert code == 1 and "NOT KNOWN TO SAVE" in out
        assert "nothing was drained, because job train would restart without a save" in errors and "--yes" in errors
        job.report_ability(agent)
    assert "NOT KNOWN TO SAVE" not in cli.ok("node", "drain", "b", "--no-wait")
    job.save()
    job.stand_by("b")
    job.meet("a")
    assert "NOT KNOWN TO SAVE" in cli.ok("node", "drain", "a", "--dry-run"), "the next round has new workers"


def test_a_job_that_goes_on_with_fewer_nodes_says_why(member: Node, cli: Cli) -> None:
    job = running_job(member, "train", "a", "b")
    job.ask("configure", config={"min_nodes": 1})
    assert "restarts on 1 node instead of 2" in cli.ok("node", "drain", "b", "--no-wait")
    job.save()
    job.stand_by("b")
    job.meet("a")
    assert "has 1 of 2 nodes; leaves out b (drained)" in cli.ok("job", "show", "train")


def test_a_wait_that_ends_early_says_what_holds(member: Node, cli: Cli) -> None:
    job = running_job(member, "train", "a", "b")
    drain = cli.start("node", "drain", "b", "--yes", "--reason=first")
    job.agree()
    drain.send_signal(signal.SIGINT)
    code, _, errors = ended(drain)
    assert code == 5 and "The node b stays drained" in errors
    # It does not ask again.
    code, out, errors = cli("node", "drain", "b", "--timeout=50ms", "-w", "json")
    assert code == 1 and "train did not leave within 50ms" in errors and "The node b stays drained" in errors
    assert not json.loads(out)["result"]["free"] and nodes(cli)["b"]["drain"]["reason"] == "first"

    drain = cli.start("node", "drain", "b", "--reason=second")
    wait_for("the new reason", lambda: nodes(cli)["b"]["drain"]["reason"] == "second", 30)
    cli.ok("node", "undrain", "b")
    code, _, errors = ended(drain)
    assert code == 1 and "has ended the drain of node b" in errors and "stays drained" not in errors


def test_a_drain_and_its_wait_outlast_a_restart_of_the_member(member: Node, cli: Cli) -> None:
    job = running_job(member, "train", "a", "b")
    drain = cli.start("node", "drain", "b", "--yes", "--reason=kept")
    save = job.agree()
    before = nodes(cli)
    member.kill()
    member.start().wait_healthy()
    assert nodes(cli) == before
    job.confirm(save)
    job.stand_by("b")
    code, out, _ = ended(drain)
    assert code == 0 and "All its workers saved first" in out

    member.terminate()
    member.start().wait_healthy()
    later = running_job(member, "later", "a")
    later.ask("configure", config={"max_nodes": 2})
    later.stand_by("b")
    assert "this node is drained" in later.ask("describe", brief=True, node="b")["waiting_for"]


def test_a_restored_backup_has_the_drains(cli: Cli, make_cluster: MakeCluster, tmp_path: pathlib.Path) -> None:
    cli.ok("node", "drain", "a", "--allow-idle", "--reason=kept")
    cli.ok("snapshot", "save", str(tmp_path / "backup"))
    restored = make_cluster(1, start=False).nodes[0]
    cli.ok(
        *("snapshot", "restore", str(tmp_path / "backup"), f"--name={restored.name}"),
        *(f"--data-dir={restored.data_dir}", f"--initial-advertise-peer-urls={restored.peer_url}"),
    )
    restored.start().wait_healthy()
    assert nodes(Cli(cli.program, restored.client_url)) == nodes(cli) != {}


def test_a_downgrade_removes_the_drains(member: Node, cli: Cli) -> None:
    job = running_job(member, "train", "a", "b")
    cli.ok("node", "drain", "b", "--yes", "--no-wait")
    job.save()
    job.stand_by("a")
    job.stand_by("b")
    assert "the drains of nodes" in cli("downgrade", "validate", "5.0")[2]
    cli.ok("downgrade", "enable", "5.0")
    wait_for("both get seats", lambda: states(cli) == {"a": "seated", "b": "seated"}, 30)
    for words in ("node drain b --yes", "node undrain b", "job save train"):
        code, _, errors = cli(*words.split())
        assert (
            code == 1 and f"{' '.join(words.split()[:2])} needs cluster version 6.0, and this cluster has 5.0" in errors
        )

    cli.ok("downgrade", "cancel")
    wait_for_newest_version(member)
    assert nodes(cli, "--drained") == {}
    cli.ok("node", "drain", "b", "--yes", "--no-wait")
    assert "nothing was saved" in job.ask("describe")["ended"]["cause"], "its round began before the upgrade"


def test_a_list_has_more_drains_than_a_page_and_blamed_nodes(member: Node, cli: Cli) -> None:
    job = running_job(member, "train", "bad")
    job.fail("bad", "out of memory")
    cli.ok("job", "cancel", "train")
    for first in (0, 600):
        cli.ok("node", "drain", "--allow-idle", *(f"gpu-{number}" for number in range(first, first + 600)))
    listed = nodes(cli)
    assert len(listed) == 1201 and listed["bad"] == {"name": "bad", "state": "absent", "jobs": [], "blamed": 1}


def test_no_command_calls_an_unconfirmed_save_saved(member: Node, cli: Cli) -> None:
    failure = "the save is not confirmed, because a worker did not call job.saved()"
    job = running_job(member, "train", "a", "b")
    command = cli.start("job", "save", "train")
    job.confirm(job.agree(), failure, is_assumed=True)
    code, out, errors = ended(command)
    assert (code, out) == (1, "") and failure in errors
    command = cli.start("job", "save", "train")
    job.save()
    assert ended(command)[:2] == (0, "All workers of job train have saved.\n")
    assert cli.ok("job", "history", "train").count("the save is not confirmed") == 1

    drains = [cli.start("node", "drain", node, "--yes", "-w", form) for node, form in (("a", "simple"), ("b", "json"))]
    wait_for("both drains", lambda: set(states(cli).values()) == {"draining"}, 30)
    job.confirm(job.agree(), is_assumed=True)
    job.stand_by("a")
    job.stand_by("b")
    code, out, _ = ended(drains[0])
    assert code == 0 and "A worker did not confirm its save, so check the checkpoint." in out and "saved" not in out
    (move,) = json.loads(ended(drains[1])[1])["result"]["jobs"]
    assert not move["saved"] and move["assumed"]


def test_job_save_tells_the_outcome_and_moves_nothing(member: Node, cli: Cli) -> None:
    job = running_job(member, "train", "a", "b")
    command = cli.start("job", "save", "train", "--reason=a test of the network")
    save = job.agree()
    assert command.poll() is None
    job.confirm(save)
    assert ended(command)[:2] == (0, "All workers of job train have saved.\n")
    assert "a test of the network" in cli.ok("job", "history", "train")

    command = cli.start("job", "save", "train")
    job.agree(refusal="no worker calls should_save()")
    code, out, errors = ended(command)
    assert (code, out) == (1, "") and "called off: on node a, no worker calls should_save()" in errors

    command = cli.start("job", "save", "train", "-w", "json")
    job.agree(save_ms=1)
    code, out, errors = ended(command)
    assert code == 1 and "did not save within" in errors and json.loads(out)["run"]["save"]["phase"] == "CALLED_OFF"

    command = cli.start("job", "save", "train")
    save = job.agree()
    command.send_signal(signal.SIGTERM)
    code, _, errors = ended(command)
    assert code == 5 and "The save goes on." in errors
    assert cli.ok("job", "save", "train", "--no-wait") == "All workers of job train are asked to save.\n"
    job.confirm(save)
    run = job.ask("describe")["run"]
    assert (run["state"], run["last_round"], run["save"]["saved_number"]) == ("RUNNING", "1", 4)

    command = cli.start("job", "save", "train")
    job.agree()
    call(member, "/rendezvous/fail", {"run": "train", "node": "b", "round": 1, "reason": "CUDA error"})
    code, _, errors = ended(command)
    assert code == 1 and "round 1 ended before all workers had saved: " in errors and "CUDA error" in errors

    running_job(member, "old", "a", agrees=False)
    assert "cannot agree on a save" in cli("job", "save", "old")[2]
    assert "job list" in cli("job", "save", "missing")[2]


def test_rights_and_the_audit_log(make_cluster: MakeCluster, tmp_path: pathlib.Path) -> None:
    member = make_cluster(1, "--bcrypt-cost=4", f"--audit-log={tmp_path}/audit").nodes[0]
    wait_for_newest_version(member)
    cli = Cli(member.cluster.binary, member.client_url)
    running_job(member, "own", "a")
    running_job(member, "other", "b")
    call(member, "/jobs/submit", {"job": "queued"})
    Http(member.client_port).enable_auth().add_user("team", ("READWRITE", "/rallypoint/jobs/own", ""))
    root, team = "--user=root:root-password", "--user=team:team-password"
    cli.ok("node", "drain", "x", "y", "--allow-idle", root)
    for words in ("node drain a --yes", "node drain a --dry-run", "node undrain x", "job save other"):
        code, out, errors = cli(*words.split(), team)
        assert (code, out) == (1, "") and "permission denied" in errors
    cli.ok("job", "save", "own", "--no-wait", team)
    assert states(cli, team) == {"a": "seated", "x": "drained", "y": "drained"}
    cli.ok("node", "undrain", "y", root)
    assert states(cli, root) == {"a": "seated", "b": "seated", "x": "drained"}

    member.terminate()
    lines = [json.loads(line) for line in (tmp_path / "audit").read_text().splitlines()]
    changes = [line for line in lines if line["action"].endswith(("Drains/Set", "Rendezvous/Save"))]
    assert [(line["user"], line["result"], line["objects"]) for line in changes] == [
        ("root", "OK", [{"drained": "1"}, {"nodes": "x"}, {"nodes": "y"}]),
        ("team", "PermissionDenied", [{"nodes": "x"}]),
        ("team", "PermissionDenied", [{"run": "other"}]),
        ("team", "OK", [{"run": "own"}]),
        ("root", "OK", [{"nodes": "y"}]),
    ]
