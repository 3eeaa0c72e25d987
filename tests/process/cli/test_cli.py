"""The binary's client sub-commands: beside the installed etcdctl on one server, and through what a cluster goes through."""
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess

import pytest

from agents import Agent
from cluster import REPOSITORY, wait_for
from command_line import Cli
from rally import call

pytestmark = pytest.mark.usefixtures("only_own")

ETCDCTL = shutil.which("etcdctl")


def endpoints(cluster):
    return ",".join(f"127.0.0.1:{node.client_port}" for node in cluster.nodes)


@pytest.fixture
def ours(make_cluster, binary):
    """A cluster of one and our client."""
    cluster = make_cluster(1)
    cli = Cli(binary, endpoints(cluster))
    cli.cluster = cluster
    return cli


# ---- beside etcdctl ----------------------------------------------------------------------------------------------

# Each is run by both on a server of its own; words, JSON and exit codes must be the same. What differs by nature is replaced.
# Not here, on purpose: `get a b c` (etcdctl ignores the third), a lease in a compare (etcdctl 3.4 crashes), the exit code of a
# command under a lock (etcdctl 3.4 has 1 for all; ours is the command's, as in 3.5).
SAME = [
    ("put a 1",), ("put a 2 --prev-kv",), ("put b ''",), ("put -- -c -5",), ("put",), ("put d", "from stdin\n"), ("put a --ignore-value --lease=0",),
    ("put a x --ignore-value",), ("put nokey --ignore-value",), ("put a x --lease=zz",), ("put a x --lease=77",), ("put j '[1,2]'",), ("put j {}",),
    ("get a",), ("get nokey",), ("get a --keys-only",), ("get '' --prefix",), ("get a c",), ("get --from-key b",), ("get a --rev=2",), ("get a --rev=1000",),
    ("get a --print-value-only",), ("get --prefix '' --order=DESCEND --limit=2",), ("get --prefix '' --sort-by=MODIFY --order=descend",), ("get a --hex -w simple",),
    ("get a --consistency=s",), ("get a --consistency=x",), ("get a --prefix --from-key",), ("get",), ("get a --order=UP",), ("get a --sort-by=SIZE",),
    ("del b",), ("del nokey",), ("del a --prev-kv",), ("del --prefix '' --prev-kv",), ("del",), ("del a --prefix --from-key",),
    ("txn", 'val("a") = "1"\n\nput a 2\n\nput a 1\nget a\n\n'), ("txn", 'mod("a") > "0"\nver("a") = "1"\n\nget a\ndel a --prev-kv\nput "x y" "\\x41" --prev-kv\n\n\n'),
    ("txn", 'create("a") = "0"\n\n\n\n'), ("txn", 'mod("a") > "0"\n\nput a 1\nput a 2\n\n\n'), ("txn", "nonsense\n\n\n\n"), ("txn", "\nfly a\n\n\n"), ("txn", ""),
    ("lease grant 1000",), ("lease grant x",), ("lease grant",), ("lease timetolive 1234",), ("lease timetolive 1234 --keys",), ("lease revoke 1234",),
    ("lease revoke x",), ("lease keep-alive --once 1234",), ("member list",), ("member remove x",), ("member remove 1234",), ("member add",), ("member add x",),
    ("compact 5",), ("compact 5",), ("compact 100000",), ("compact x",), ("compact",), ("alarm list",), ("alarm disarm",), ("endpoint hashkv",), ("endpoint status",),
    ("defrag",), ("move-leader",), ("lock",), ("elect",), ("elect x",), ("snapshot save",), ("watch",), ("watch a --rev=1",), ("get a -w table",),
    ("member list -w table",), ("put a 1 -w nonsense",), ("lock deploy -- echo hello",),
]
NORMAL = [(r'(" ?: ?)\d{13,20}\b', r"\1NUMBER"), (r'"(DBSize|RaftIndex|RaftAppliedIndex|RaftTerm)" : \d+', r"\1"), (r"\b\d{17,20}\b", "NUMBER"), (r"\b[0-9a-f]{13,16}\b", "ID"), (r"127\.0\.0\.1:\d+", "ADDRESS"), (r'"?(hash|raftIndex|raftAppliedIndex|dbSize\w*|raftTerm|raft_term)"?:\d+', r"\1"),
          (r', "(storageVersion|dbSizeQuota)":[^,}]*|,"downgradeInfo":\{\}|,"(hash_revision|storageVersion|dbSizeQuota)":"?[\w.]+"?', ""), (r"ADDRESS, \d+$", "ADDRESS, HASH"),
          (r'^"(StorageVersion|DBSizeInUse|DBSizeQuota|Downgrade\w+|HashRevision)" : .*\n|,"CancelReason":""', ""),  # etcdctl 3.4 lacks these
          (r",dbSizeQuota|,hash_revision", ""), (r"true, false, \d+, \d+, \d+, ", "ROLE"), (r"\d+ [kM]B|\d\.\d [kM]B", "SIZE"), (r"default[\w-]*", "NAME"), (r"-{5,}", "---"), (r"  +", " "),
          (r'"response_(\w+)":', lambda name: f'"Response{name[1].title().replace("_", "")}":')]  # etcdctl 3.5 has renamed these


def normal(text):
    for pattern, word in NORMAL:
        text = re.sub(pattern, word, text, flags=re.M)
    return text


def first_error(err):
    """etcdctl's words alone, without our hints and without what a number's parser of Go's calls itself."""
    return next((line for line in err.splitlines() if line.startswith("Error:")), "")


@pytest.mark.skipif(ETCDCTL is None, reason="etcdctl is not installed")
@pytest.mark.parametrize("output", ["simple", "json", "fields"])
@pytest.mark.slow
def test_output_and_exit_codes_are_etcdctls(make_cluster, binary, output):
    theirs, mine = (Cli(program, endpoints(make_cluster(1))) for program in (ETCDCTL, binary))
    different = []
    for line, *stdin in SAME:
        words = shlex.split(line)
        at = words.index("--") if "--" in words else len(words)
        words[at:at] = [] if "-w" in words else ["-w", output]
        if (line, output) == ("alarm disarm", "fields"):
            continue  # etcdctl 3.4 crashes
        (code, out, err), (our_code, our_out, our_err) = (cli(*words, stdin="".join(stdin)) for cli in (theirs, mine))
        same = code == our_code and (normal(out) == normal(our_out) or code not in (0, 5))
        # Where etcdctl only says what is wrong we say the same, perhaps more.
        known = first_error(err)
        if known.startswith("Error: etcdserver"):
            same = same and known == first_error(our_err)
        if not same:
            different.append(f"{line}\n  etcdctl {code}: {normal(out)!r} {err[-200:]!r}\n  ours    {our_code}: {normal(our_out)!r} {our_err!r}")
    assert not different, "\n".join(different)


def test_every_endpoint_command_answers_for_a_whole_cluster(cluster, binary):
    cli = Cli(binary, endpoints(cluster))
    cli.ok("put", "a", "1")
    statuses = json.loads(cli.ok("endpoint", "status", "-w", "json"))
    assert len(statuses) == 3 and len({status["Status"]["leader"] for status in statuses}) == 1
    assert all(one["health"] for one in json.loads(cli.ok("endpoint", "health", "--cluster", "-w", "json")))
    wait_for("equal hashes", lambda: len({one["HashKV"]["hash"] for one in json.loads(cli.ok("endpoint", "hashkv", "--rev=2", "-w", "json"))}) == 1, 10)
    leader = f"{statuses[0]['Status']['leader']:x}"
    other = next(f"{s['Status']['header']['member_id']:x}" for s in statuses if f"{s['Status']['header']['member_id']:x}" != leader)
    assert cli.ok("move-leader", other) == f"Leadership transferred from {leader} to {other}\n"
    assert "3 of 3 voting members answer" in cli.ok("status")
    cluster.followers()[0].kill()
    code, out, err = cli("status", "--command-timeout=1s")
    assert code == 0 and "2 of 3 voting members answer" in out and "no answer" in out
    code, out, err = cli("endpoint", "health", "--command-timeout=1s")
    assert code == 1 and "is unhealthy" in out and "unhealthy cluster" in err
    cli.ok("put", "a", "2")


# ---- what goes on ------------------------------------------------------------------------------------------------

def test_a_watch_goes_on_through_another_member_without_a_gap(cluster, binary):
    cli = Cli(binary, endpoints(cluster))
    watch = cli.start("watch", "k", "--rev=1", "-w", "json")
    total = 30
    for number in range(total):
        if number in (10, 20):
            victim = cluster.node_in_use()
            victim.kill()
            victim.start().wait_healthy()
        cli.ok("put", "k", str(number))
    seen = []
    while len(seen) < total:
        seen += [event["kv"]["version"] for event in json.loads(watch.stdout.readline())["Events"]]
    watch.terminate()
    watch.wait(10)
    assert seen == list(range(1, total + 1))


def test_a_watch_runs_a_command_for_each_event_and_takes_lines_when_asked_to(ours):
    ours.ok("put", "k", "v")
    ours.ok("del", "k")
    watch = ours.start("watch", "k", "--rev=1", "--", "sh", "-c", "echo $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE")
    lines = [watch.stdout.readline().strip() for _ in range(8)]
    watch.terminate()
    assert lines == ["PUT", "k", "v", "DELETE", "k", "", '"PUT" "k" "v"', '"DELETE" "k" ""']
    assert ours.ok("watch", "-i", stdin="")== ""
    interactive = ours.start("watch", "-i")
    interactive.stdin.write("watch k --rev=1\nbogus\nwatch b a\n")  # the last is an empty range, which the server refuses
    interactive.stdin.flush()
    assert [interactive.stdout.readline().strip() for _ in range(6)] == ["PUT", "k", "v", "DELETE", "k", ""]
    ours.ok("put", "k", "again")
    assert [interactive.stdout.readline().strip() for _ in range(3)] == ["PUT", "k", "again"], "one that is refused ends no other"
    _, err = interactive.communicate(timeout=10)
    assert "Invalid command bogus" in err and interactive.returncode == 0


def test_a_lock_is_held_until_the_command_is_stopped_and_then_the_next_ones(ours):
    first, second = ours.start("lock", "l"), None
    try:
        key = first.stdout.readline().strip()
        assert key.startswith("l/")
        second = ours.start("lock", "l", "--", "sh", "-c", "echo $ETCD_LOCK_KEY $ETCD_LOCK_REV")
        wait_for("two wait", lambda: ours.ok("get", "--prefix", "l/", "--count-only") == "2\n", 10)
        first.send_signal(signal.SIGINT)
        out, _ = second.communicate(timeout=10)
        assert re.fullmatch(r"l/[0-9a-f]+ \d+\n", out) and second.returncode == 0 and not out.startswith(key)
        assert first.wait(10) == 0
        assert ours.ok("lease", "list") == "found 0 leases\n"
    finally:
        for process in (first, second):
            if process and process.poll() is None:
                process.kill()


@pytest.mark.parametrize("command", ["lock l", "lock l echo ran", "elect l me"])
def test_a_waiter_that_lost_its_lease_never_becomes_the_holder(ours, command):
    ours.ok("put", "l/holder", "v")
    waiter = ours.start(*command.split())
    try:
        wait_for("two wait", lambda: ours.ok("get", "--prefix", "l/", "--count-only") == "2\n", 10)
        ours.ok("lease", "revoke", ours.ok("lease", "list").split()[-1])
        ours.ok("del", "l/holder")
        assert waiter.communicate(timeout=20)[0] == "" and waiter.returncode == 1
    finally:
        waiter.kill()


def test_the_exit_code_of_a_command_under_a_lock_is_ours(ours):
    assert ours("lock", "l", "--", "sh", "-c", "exit 3")[0] == 3
    code, _, err = ours("lock", "l", "no-such-program")
    assert code == 1 and "no-such-program" in err
    assert ours.ok("get", "--prefix", "l/") == ""


def test_a_lock_outlives_the_members_that_it_was_taken_through(cluster, binary):
    cli = Cli(binary, endpoints(cluster))
    holder = cli.start("lock", "l", "--ttl=3")
    key = holder.stdout.readline().strip()
    for _ in range(2):
        node = cluster.node_in_use()
        node.kill()
        node.start().wait_healthy()
    remaining = cli.ok("lease", "timetolive", key.split("/")[1])
    assert "remaining(" in remaining and holder.poll() is None
    holder.terminate()
    assert holder.wait(10) == 0 and cli.ok("get", "--prefix", "l/") == ""


def test_who_listens_to_an_election_goes_on_through_another_member(cluster, binary):
    cli = Cli(binary, endpoints(cluster))
    listener = cli.start("elect", "-l", "e")
    for name in ("one", "two"):
        leader = cli.start("elect", "e", name)
        assert leader.stdout.readline().startswith("e/")
        assert listener.stdout.readline().startswith("e/") and listener.stdout.readline() == name + "\n"
        leader.terminate()
        assert leader.wait(10) == 0
        for node in cluster.nodes:  # whichever it is connected to
            node.kill()
            node.start().wait_healthy()
    listener.terminate()
    assert listener.wait(10) == 0


def test_an_election_names_its_leader_to_who_listens(ours):
    listener = ours.start("elect", "-l", "e")
    leader = ours.start("elect", "e", "one")
    assert leader.stdout.readline().startswith("e/") and leader.stdout.readline() == "one\n"
    assert listener.stdout.readline().startswith("e/") and listener.stdout.readline() == "one\n"
    leader.terminate()
    assert leader.wait(10) == 0
    assert ours.ok("get", "--prefix", "e/") == ""
    listener.terminate()
    assert listener.wait(10) == 0


def test_a_lease_is_kept_alive_until_it_is_revoked(ours):
    lease = ours.ok("lease", "grant", "60").split()[1]
    keeper = ours.start("lease", "keep-alive", lease)
    assert keeper.stdout.readline() == f"lease {lease} keepalived with TTL(60)\n"
    assert ours.ok("lease", "keep-alive", "--once", lease) == f"lease {lease} keepalived with TTL(60)\n"
    ours.ok("put", "k", "v", f"--lease={lease}")
    assert ours.ok("lease", "timetolive", lease, "--keys").endswith("attached keys([k])\n")
    assert ours.ok("lease", "revoke", lease) == f"lease {lease} revoked\n" and ours.ok("get", "k") == ""
    keeper.terminate()
    keeper.wait(10)


def test_a_saved_snapshot_can_be_restored(ours, tmp_path, binary):
    for number in range(50):
        ours.ok("put", f"key{number}", "x" * 1000)
    saved = tmp_path / "backup.db"
    assert ours.ok("snapshot", "save", str(saved)) == f"Snapshot saved at {saved}\n" and not pathlib.Path(f"{saved}.part").exists()
    status = json.loads(ours.ok("snapshot", "status", str(saved), "-w", "json"))
    assert status["revision"] == json.loads(ours.ok("get", "key0", "-w", "json"))["header"]["revision"]
    assert status["totalKey"] >= 50 and 50_000 < status["totalSize"] <= saved.stat().st_size
    assert ours.ok("snapshot", "status", str(saved)).startswith(f"{status['hash']:x}, {status['revision']}, {status['totalKey']}, ")
    damaged = tmp_path / "damaged.db"
    damaged.write_bytes(saved.read_bytes()[:-40] + b"x" * 40)
    for wrong, reason in ((damaged, "is damaged"), (tmp_path / "none", "No such file")):
        code, out, err = ours("snapshot", "status", str(wrong))
        assert (code, out) == (1, "") and reason in err
    restored = subprocess.run([binary, "snapshot", "restore", str(saved), "--data-dir", str(tmp_path / "new")], capture_output=True, text=True, timeout=30)
    assert restored.returncode == 0, restored.stderr
    code, _, err = ours("snapshot", "save", str(tmp_path / "no" / "such" / "folder"))
    assert code == 6 and "No such file or directory" in err


# ---- jobs --------------------------------------------------------------------------------------------------------

def test_a_job_is_seen_from_its_first_node_to_its_end(ours):
    cluster = ours.cluster
    assert ours.ok("job", "list") == "no jobs\n" and "no job runs" in ours.ok("top", "--once")
    code, _, err = ours("job", "show", "train")
    assert code == 1 and "no job 'train'" in err and "job list" in err
    agents = [Agent("train", name, cluster.nodes, {"min_nodes": 2, "max_nodes": 2, "last_call_ms": "100"}) for name in ("a", "b")]
    try:
        agents[0].start()
        wait_for("it is waited for the second", lambda: "waits: needs 1 more node; gives up in" in ours("top", "--once")[1], 10)
        watch = ours.start("job", "watch", "train")
        agents[1].start()
        wait_for("they meet", lambda: all(agent.rounds for agent in agents), 15)
        attempt = str(agents[0].rounds[-1][1])
        for rank, step in ((0, 40), (1, 31)):
            call(cluster.nodes[0], "/jobs/report", {"job": "train", "attempt": attempt, "worker": {"rank": rank, "node": "ab"[rank], "step": str(step)}})
        page = ours.ok("top", "--once")
        assert re.search(r"^train +running .* round 1$", page, re.M) and "steps: at step 40, the slowest worker at 31" in page
        assert re.search(r"^a +seated +0 +0 +40 +0 ", page, re.M) and re.search(r"^b +seated +1 +1 +31 +9 ", page, re.M)
        shown = json.loads(ours.ok("job", "show", "train", "-w", "json"))
        assert shown["job"]["state"] == "JOB_RUNNING" and len(shown["run"]["members"]) == 2 and len(shown["workers"]["workers"]) == 2

        assert ours.ok("job", "params", "train", "lr", "0.1") == "lr set, version 1\n" and ours.ok("job", "params", "train", "lr") == "0.1\n"
        code, _, err = ours("job", "params", "train", "lr", "0.2", "--if-version=7")
        assert code == 1 and "version" in err
        waiter = ours.start("job", "params", "train", "lr", "--wait", "--if-version=1")
        ours.ok("job", "params", "train", "lr", "0.3", "--if-version=1")
        assert waiter.communicate(timeout=10)[0] == "0.3\n"
        assert ours.ok("job", "params", "train") == "NAME  VERSION  VALUE\nlr    2        0.3\n"
        ours.ok("job", "params", "train", "lr", "--erase")
        assert ours.ok("job", "params", "train") == "no parameters\n"

        assert ours.ok("job", "cancel", "train", "--reason=enough of it") == "job train cancelled\n"
        out, _ = watch.communicate(timeout=10)
        assert watch.returncode == 1 and out.splitlines()[-1].endswith("enough of it") and " cancelled " in out.splitlines()[-1]
        assert [line.split()[2] for line in ours.ok("job", "history", "train").splitlines()] == ["forming", "running", "cancelled"]
        assert re.search(r"^train +cancelled ", ours.ok("job", "list"), re.M) and ours.ok("job", "list", "--running") == "no jobs\n"
    finally:
        for agent in agents:
            agent.die()


def test_top_draws_its_page_again_and_leaves_the_terminal_as_it_was(ours):
    call(ours.cluster.nodes[0], "/jobs/submit", {"job": "train"})
    pty = pytest.importorskip("pty")
    ours_side, terminal = pty.openpty()
    top = subprocess.Popen([ours.program, "top", "--interval=50ms", "--endpoints", ours.endpoints], stdin=terminal, stdout=terminal, stderr=terminal)
    os.close(terminal)
    seen = b""
    while seen.count(b"train  queued") < 3:
        seen += os.read(ours_side, 65536)
    top.send_signal(signal.SIGINT)
    try:
        while part := os.read(ours_side, 65536):
            seen += part
    except OSError:
        pass  # how Linux says that the other side is closed
    os.close(ours_side)
    assert top.wait(10) == 0
    assert seen.startswith(b"\033[?1049h\033[?25l") and seen.endswith(b"\033[?25h\033[?1049l") and b"waits: nobody has joined yet" in seen


# ---- the documentation -------------------------------------------------------------------------------------------

def test_the_examples_of_the_documentation_do_what_they_say(ours, tmp_path):
    """docs/clients/command-line.md: in ```console blocks, lines after `$ ` are run, the others are what they print (… = anything)."""
    text = (REPOSITORY / "docs" / "clients" / "command-line.md").read_text()
    blocks = re.findall(r"```console\n(.*?)```", text, re.S)
    assert blocks
    (tmp_path / "rallypoint").symlink_to(ours.program)
    environment = dict(os.environ, PATH=f"{tmp_path}:{os.environ['PATH']}", RALLYPOINT_ENDPOINTS=ours.endpoints)
    for block in blocks:
        for example in re.split(r"^\$ ", block, flags=re.M)[1:]:
            command, _, expected = example.partition("\n")
            result = subprocess.run(["bash", "-c", command], capture_output=True, text=True, env=environment, cwd=tmp_path, timeout=30, stdin=subprocess.DEVNULL)
            pattern = re.escape(expected).replace("…", ".*")
            assert re.fullmatch(pattern, result.stdout + result.stderr), f"$ {command}\nexpected: {expected}\ngot: {result.stdout}{result.stderr}"
