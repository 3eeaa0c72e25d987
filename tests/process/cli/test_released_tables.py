"""Pins the columns of the released tables. Scripts read them by position, so never change these lines.

New facts go into JSON, or behind a new option. tests/client/cli pins the whole text of `status` and of the job commands.
"""

import contextlib
import re
from collections.abc import Iterator

import lighthouse_clients
import pytest
from cluster import Cluster, wait_for, wait_for_newest_version
from command_line import Cli
from rally import store
from scripted_job import ScriptedJob

COLUMNS = {
    "clients": "USER, ADDRESS, METHOD, CALLS, RECEIVED, SENT",
    "doctor": "RESULT, CHECK, FINDING",
    "endpoint hashkv -w table": "ENDPOINT, HASH",
    "endpoint health -w table": "ENDPOINT, HEALTH, TOOK, ERROR",
    "endpoint status -w table": "ENDPOINT, ID, VERSION, DB SIZE, IS LEADER, IS LEARNER, RAFT TERM, RAFT INDEX, "
    "RAFT APPLIED INDEX, ERRORS",
    "history": "REVISION, CREATED, UPDATED, DELETED, FIRST KEY",
    "history team/a": "REVISION, CREATED, UPDATED, DELETED, VALUE",
    "job incidents": "NODE, BLAMED, STOPPED, JOBS, COST, NOW IN, LAST CAUSE",
    "job incidents b": "TIME, JOB, ROUND, COST, CAUSE",
    "job list": "JOB, STATE, ROUND, ATTEMPT, CHANGED, STATUS, CAUSE",
    "job list --wide": "JOB, STATE, ROUND, ATTEMPT, CHANGED, NODES, STEP, RESTARTS, GOODPUT, STATUS, CAUSE",
    "job params train": "NAME, VERSION, VALUE",
    "job rounds train": "ROUND, BEGAN, RAN, NODES, STEPS, COST, END",
    "lighthouse show ft": "REPLICA, IN QUORUM, STATE, STEP, SILENT, ADDRESS",
    "locks": "LOCK, USER, ADDRESS, LEASE, LEASE AGE, TTL, WAITING",
    "member list -w table": "ID, STATUS, NAME, PEER ADDRS, CLIENT ADDRS, IS LEARNER",
    "node drain a --dry-run": "JOB, SEATS THERE, EFFECT",
    "node list": "NODE, STATE, JOBS, BLAMED, DRAINED, REASON",
    "quota list": "PREFIX, RESOURCE, USED, LIMIT, FULL, NOTE",
    "snapshot status BACKUP -w table": "HASH, REVISION, TOTAL KEYS, TOTAL SIZE",
    "space": "PREFIX OR KEY, KEYS, LIVE, OLD REVISIONS, OLD, SHARE",
    "store list": "RUN, ATTEMPT, KEYS, QUEUED, KEPT, SIZE, AGE, JOB",
    "token list": "ID, JOB, OWNER, STATE, EXPIRES",
}
COLUMNS_OF_0_2 = COLUMNS | {
    "job list": "JOB, STATE, ROUND, ATTEMPT, CHANGED, CAUSE",
    "job list --wide": "JOB, STATE, ROUND, ATTEMPT, CHANGED, NODES, STEP, RESTARTS, GOODPUT, CAUSE",
}


@pytest.fixture(scope="module")
def filled() -> Iterator[Cluster]:
    """A cluster that has a row for each table."""
    with Cluster(1, arguments=["--bcrypt-cost=4"]) as cluster, contextlib.ExitStack() as stack:
        node = cluster.leader()
        wait_for_newest_version(node)
        job = ScriptedJob(node, "train", min_nodes=2)
        job.meet("a", "b")
        job.report(10)
        job.fail("b", "out of memory")
        job.meet("a", "b")
        store(node, "SET", ["k"], ["v"], run="train")
        cli = Cli(cluster.binary, node.client_url)
        lighthouse_clients.serve(stack, cli, "ft", "--min-replicas=1").quorum(lighthouse_clients.member("replica"))
        lease = cli.ok("lease", "grant", "3600").split()[1]
        cli.ok("put", f"deploy/{int(lease, 16):x}", "", f"--lease={lease}")
        cli.ok("snapshot", "save", str(cluster.base / "backup"))
        for line in ("put team/a v", "quota set team/ --keys=5", "job params train lr 1"):
            cli.ok(*line.split())
        wait_for("the clients to be counted", lambda: "METHOD" in cli.ok("clients"), 30)
        for line in ("user add root:secret", "auth enable", "job token train --user=root:secret"):
            cli.ok(*line.split())
        yield cluster


@pytest.mark.parametrize(("compat", "pinned"), [("", COLUMNS), ("0.2", COLUMNS_OF_0_2)], ids=["default", "0.2"])
def test_columns_are_those_of_the_release(filled: Cluster, compat: str, pinned: dict[str, str]) -> None:
    cli = Cli(filled.binary, filled.nodes[0].client_url, RALLYPOINT_COMPAT=compat, RALLYPOINT_USER="root:secret")

    def columns_of(command: str) -> str:
        _, out, errors = cli(*(str(filled.base / "backup") if word == "BACKUP" else word for word in command.split()))
        head = re.search(r"(?m)^[A-Z |]+$", out)
        return ", ".join(re.findall(r"[A-Z]+(?: [A-Z]+)*", head[0])) if head else out + errors

    assert {command: columns_of(command) for command in pinned} == pinned
