"""The command line's locks, retries, mirror, load check, completion and output on terminals."""

import contextlib
import json
import os
import re
import select
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster, MakeCluster, find_binary, is_etcd, wait_for
from command_line import Cli, Terminal
from rally import call

pytestmark = pytest.mark.skipif(is_etcd(find_binary()), reason="etcd's binary has no commands")
Start = Callable[..., Any]


@pytest.fixture(scope="module")
def cli() -> Iterator[Cli]:
    with Cluster(1) as cluster:
        yield Cli(find_binary(), cluster.nodes[0].client_url)


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts commands that are killed after the test."""
    processes: list[subprocess.Popen[str]] = []

    def start_one(cli: Cli, *arguments: str) -> Any:
        processes.append(cli.start(*arguments))
        return processes[-1]

    yield start_one
    for process in processes:
        process.kill()
        process.wait()


def keys(cli: Cli, prefix: str) -> list[Any]:
    return list(json.loads(cli.ok("get", "--prefix", prefix, "--sort-by=CREATE", "-w", "json")).get("kvs", []))


def test_the_fencing_token_is_the_create_revision(cli: Cli, start: Start) -> None:
    holder = start(cli, "lock", "fence")
    holder.stdout.readline()
    nested = Cli(cli.program, cli.endpoints, ETCD_LOCK_REV="1")
    waiter = start(nested, "lock", "fence", "--", "printenv", "ETCD_LOCK_REV")
    wait_for("the second key", lambda: len(keys(cli, "fence/")) == 2, 20)
    created = keys(cli, "fence/")[1]["create_revision"]
    holder.terminate()
    assert waiter.communicate(timeout=20)[0].split() == [str(created)]


@pytest.mark.parametrize(("prelude", "options"), [("", []), ("trap '' TERM;", ["--kill-after=100ms"])])
def test_a_lost_lock_ends_all_processes_of_the_command(
    cli: Cli, start: Start, prelude: str, options: list[str]
) -> None:
    script = prelude + "sleep 40 & (setsid sleep 40 &); echo $ETCD_LOCK_KEY; wait"
    holder = start(cli, "lock", "lost", "--ttl=2", *options, "--", "sh", "-c", script)
    cli.ok("lease", "revoke", holder.stdout.readline().strip().removeprefix("lost/"))
    _, errors = holder.communicate(timeout=15)  # The pipes stay open as long as any of the processes lives.
    assert holder.returncode == 1 and "session expired" in errors


@pytest.mark.parametrize("victim", ["lock", "group", "guard"])
def test_all_processes_of_the_command_end_with_a_killed_lock(cli: Cli, victim: str) -> None:
    script = "trap '' TERM HUP; sleep 400 & (setsid sleep 400 &); echo $PPID; wait"
    command = [cli.program, f"--endpoints={cli.endpoints}", "lock", f"killed-{victim}", "--", "sh", "-c", script]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as holder:
        guard = int(holder.stdout.readline())
        wait_for("its own name", lambda: Path(f"/proc/{guard}/cmdline").read_text().rstrip("\0") == "lock-guard", 20)
        holder.signals_sent.add(signal.SIGKILL)
        os.kill({"lock": holder.pid, "group": -holder.pid, "guard": guard}[victim], signal.SIGKILL)
        holder.communicate(timeout=30)  # The pipe stays open as long as any of the processes lives.
    assert holder.returncode == (137 if victim == "guard" else -9)


def test_the_end_of_a_locked_command_signals_nobody_else(cli: Cli) -> None:
    """A service's process group has no parent in its session. Here it also has a stopped process."""
    command = "until [ $(cut -d ' ' -f 5 /proc/$PPID/stat) = $PPID ]; do sleep 0.01; done"
    script = """sleep 400 >&- & kill -STOP $!; until grep -q stopped /proc/$!/status; do sleep 0.01; done
        "$@"; grep State /proc/$!/status; kill -KILL $!"""
    lock = [cli.program, f"--endpoints={cli.endpoints}", "lock", "quiet", "--", "sh", "-c", command]
    done = subprocess.run(
        ["sh", "-c", script, "sh", *lock], stdout=subprocess.PIPE, start_new_session=True, timeout=30, check=True
    )
    assert b"stopped" in done.stdout


def test_a_stopped_command_keeps_the_lock_while_it_cleans_up(cli: Cli, start: Start) -> None:
    script = "trap 'echo cleaning; read line; exit 7' TERM; sh -c 'echo started; exec sleep 40' & wait"
    holder = start(cli, "lock", "clean", "--kill-after=0", "--", "sh", "-c", script)
    holder.stdout.readline()
    holder.terminate()
    assert holder.stdout.readline() == "cleaning\n" and keys(cli, "clean/")
    holder.communicate("\n", timeout=15)
    assert holder.returncode == 7 and not keys(cli, "clean/")


def test_a_locked_command_can_read_the_terminal(cli: Cli) -> None:
    with cli.on_terminal("lock", "tty", "--", "sed", "s/question/answer/") as terminal:
        terminal.type("question\n")
        terminal.expect("answer")
        terminal.type("\x03")
        assert terminal.process.wait(20) != 0 and not keys(cli, "tty/")


def test_endpoints_add_up_and_the_dial_timeout_may_be_zero(cli: Cli) -> None:
    assert cli.ok("endpoint", "health", *[f"--endpoints={cli.endpoints}"] * 2).count("is healthy") == 2
    assert cli.ok("put", "k", "v", "--dial-timeout=0") == "OK\n"


@pytest.mark.parametrize(("line", "expected"), [("watch k --rev=1", "PUT"), ("snapshot save {}/db", "Snapshot saved")])
def test_streams_are_retried_until_the_command_timeout(
    make_cluster: MakeCluster, binary: str, start: Start, tmp_path: Path, line: str, expected: str
) -> None:
    node = make_cluster(1, start=False).nodes[0]
    cli, arguments = Cli(binary, node.client_url), line.format(tmp_path).split()
    code, _, errors = cli(*arguments, "--command-timeout=100ms")
    assert code == 1 and "no answer from" in errors and not list(tmp_path.iterdir())
    with socket.create_server(("127.0.0.1", node.client_port)) as listener:
        process = start(cli, *arguments, "--command-timeout=30s")
        listener.accept()[0].close()
    node.start().wait_healthy()
    cli.ok("put", "k", "v")
    assert process.stdout.readline().startswith(expected)


def relay(listener: socket.socket, port: int, bytes_max: int) -> None:
    """Forwards one connection to the port, and cuts it after `bytes_max`."""
    with (
        listener.accept()[0] as client,
        socket.create_connection(("127.0.0.1", port)) as member,
        contextlib.suppress(ConnectionError),
    ):
        while bytes_max > 0:
            sender = select.select([client, member], [], [], 20)[0][0]
            if not (data := sender.recv(65536)):
                return
            (member if sender is client else client).sendall(data)
            bytes_max -= len(data)


def test_a_broken_snapshot_transfer_starts_again(cli: Cli, start: Start, tmp_path: Path) -> None:
    for number in range(4):
        cli.ok("put", f"large{number}", stdin=os.urandom(500_000).hex())
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(20)
        save = start(Cli(cli.program, f"127.0.0.1:{listener.getsockname()[1]}"), "snapshot", "save", f"{tmp_path}/db")
        for bytes_max in (1_500_000, 100_000_000):
            relay(listener, int(cli.endpoints.rpartition(":")[2]), bytes_max)
    assert save.wait(20) == 0
    cli.ok("snapshot", "status", f"{tmp_path}/db")


def test_a_mirror_copies_everything_across_restarts(make_cluster: MakeCluster, binary: str, start: Start) -> None:
    nodes = [make_cluster(1).nodes[0] for _ in range(2)]
    source, copy = (Cli(binary, node.client_url) for node in nodes)
    for batch in range(6):  # These are more keys than one page or one transaction holds.
        source.ok("txn", stdin="\n" + "".join(f"put from/n{batch}-{i} {i}\n" for i in range(100)) + "\n\n")
    for key in ("from/large1", "from/large2", "other"):
        source.ok("put", key, stdin="x" * 900_000)

    def is_copied() -> bool:
        assert mirror.poll() is None, mirror.stderr.read()
        return bool(copy.ok("get", "--prefix", "") == source.ok("get", "--prefix", "from/").replace("from/", "to/"))

    mirror = start(source, "make-mirror", copy.endpoints, "--prefix=from/", "--dest-prefix=to/")
    wait_for("the initial copy", is_copied, 20)
    nodes[1].kill()
    for line in ("del --prefix from/n", "put from/k 1", "del from/k", "put from/k 2"):
        source.ok(*line.split())
    nodes[0].kill()
    for node in nodes:
        node.start().wait_healthy()
    revision = json.loads(source.ok("put", "from/last", "v", "-w", "json"))["header"]["revision"]
    wait_for("the changes", is_copied, 20)

    start(source, "make-mirror", copy.endpoints, "--prefix=from/", "--no-dest-prefix", f"--rev={revision}")
    wait_for("the last change", lambda: copy.ok("get", "last"), 20)
    assert not copy.ok("get", "k")
    source.ok("compact", str(revision))
    assert "compacted" in source("make-mirror", copy.endpoints, "--rev=2")[2]
    assert "its own writes" in source("make-mirror", source.endpoints, "--dest-prefix=copy/")[2]


def test_check_perf_judges_the_cluster_and_deletes_only_its_keys(
    cli: Cli, make_cluster: MakeCluster, start: Start
) -> None:
    code, out, _ = cli("check", "perf", "--duration=300ms", "--prefix=perf/", "--auto-compact", "-w", "json")
    result = json.loads(out)
    assert 0 < result["writes"] <= 50 and not result["errors"] and result["passed"] == (code == 0)
    check = start(cli, "check", "perf", "--prefix=perf/")
    wait_for("the first write", lambda: keys(cli, "perf/"), 20)
    cli.ok("put", "perf/mine", "v")
    check.send_signal(signal.SIGINT)
    assert check.wait(20) == 5 and cli.ok("get", "--prefix", "perf/") == "perf/mine\nv\n"
    assert cli("check", "perf", "--prefix=perf/")[0] == 3 and keys(cli, "perf/")
    limited = Cli(cli.program, make_cluster(1, "--max-request-bytes=1024").nodes[0].client_url)
    code, out, _ = limited("check", "perf", "--duration=100ms")
    assert code == 1 and "too large" in out and out.endswith("\nFAIL\n")


def test_check_perf_without_a_rate_limit_ends_before_the_quota_is_full(make_cluster: MakeCluster, binary: str) -> None:
    quota = 16 << 20
    cli = Cli(binary, make_cluster(1, f"--quota-backend-bytes={quota}").nodes[0].client_url)
    _, out, err = cli("check", "perf", "--load=max", "--duration=1h", "--prefix=perf/", "-w", "json")
    result = json.loads(out)
    assert f"Writing {result['writes']} keys without a rate limit" in err and not result["errors"]
    assert 1000 < result["writes"] < quota / 4 / 1024
    assert not keys(cli, "perf/") and not cli.ok("alarm", "list")


def test_check_perf_with_a_fixed_load_ends_before_the_quota_is_full(make_cluster: MakeCluster, binary: str) -> None:
    cli = Cli(binary, make_cluster(1, "--quota-backend-bytes=1000000").nodes[0].client_url)
    _, out, err = cli("check", "perf", "--load=l", "--duration=1h", "-w", "json")
    assert "ends early" in err and not json.loads(out)["errors"]
    cli.ok("put", "key", "value")


def test_version_needs_no_password(cli: Cli) -> None:
    released_lines = f"rallypoint version: {cli.ok('--version').split()[-1]}\nAPI version: 3.7\n"
    assert cli.ok("version", "--user=root").startswith(released_lines)


@pytest.mark.parametrize("line", ["status", "member list -w table", "endpoint status -w table"])
def test_tables_fit_a_terminal_and_lose_no_column(cli: Cli, line: str) -> None:
    piped = cli.ok(*line.split())
    assert max(map(len, piped.splitlines())) > 80
    for width in (80, 60):
        with cli.on_terminal(*line.split(), width=width) as terminal:
            shown = terminal.finish()
        assert max(map(len, shown.splitlines())) <= width
        assert set(re.findall(r"[A-Z]{2,}|http\S+|\w{12,}", piped)) <= set(shown.split())


def test_top_fits_a_small_terminal_and_reports_an_outage(make_cluster: MakeCluster, binary: str) -> None:
    node = make_cluster(1).nodes[0]
    for number in range(9):
        call(node, "/jobs/submit", {"job": f"train-{number}"})
    with Cli(binary, node.client_url).on_terminal(
        "top", "--interval=1h", "--command-timeout=1h", lines=5, width=30
    ) as top:
        small = top.expect(r"train-2[^\n]*").split("\033[H")[-1].replace("\033[K", "")
        assert max(map(len, small.splitlines())) <= 30
        top.resize(24, 80)
        assert "\n" not in top.expect(r"\033\[H")
        top.expect("train-8")
        node.kill()
        top.expect("no answer from")
        node.start()
        top.expect("rallypoint top  .*train-8")


@pytest.mark.parametrize(
    ("shell", "setup"),
    [
        ("bash --norc", "source <(rallypoint completion bash)"),
        ("zsh -f", "source <(rallypoint completion zsh)"),
        ("fish --no-config --private", "rallypoint completion fish | source"),
    ],
)
@pytest.mark.slow
def test_the_tab_key_completes(binary: str, tmp_path: Path, shell: str, setup: str) -> None:
    if not shutil.which(shell.split()[0]):
        pytest.skip(f"{shell.split()[0]} is not installed")
    # The wrapper prints a completed line instead of running it.
    wrapper = tmp_path / "rallypoint"
    wrapper.write_text(f'#!/bin/sh\ncase $1 in *complet*) exec {binary} "$@";; esac\necho "ran($*)"\n')
    wrapper.chmod(0o755)
    (tmp_path / "backup.db").touch()
    (tmp_path / ".local/share/fish/generated_completions").mkdir(parents=True)  # Or fish parses all manual pages.
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": str(tmp_path), "TERM": "xterm"}
    with Terminal(shell.split(), environment, width=200) as terminal:
        terminal.type(f"cd; {setup}; rallypoint ready\n")
        terminal.expect(r"ran\(ready\)")
        for line in (
            "leas[e ]ti[metolive ]1 --keys",
            "--endpoints=a:1 -w js[on ]get k --count[-only]",
            "get k --sort-by=MO[DIFY]",
            "role gr[ant-permission ]r w[rite]",
            "help check [perf]",
            "snapshot status bac[kup.db]",
            "get k --cacert=bac[kup.db]",
            "--data-d[ir]",
        ):
            terminal.type("rallypoint " + re.sub(r"\[.*?\]", "\t", line) + "\n")
            assert terminal.expect(r"ran\(.*?\)").split("ran(")[-1] == re.sub(r"[][]", "", line) + ")"


def test_a_lock_may_wait_for_the_cluster_longer_than_its_ttl(
    make_cluster: MakeCluster, binary: str, start: Start
) -> None:
    node = make_cluster(1, start=False).nodes[0]
    process = start(Cli(binary, node.client_url), "lock", "x", "--ttl=2", "--command-timeout=30s", "--", "echo", "ran")
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(2.1)
    node.start()
    assert process.communicate(timeout=30)[0] == "ran\n" and process.returncode == 0


def test_a_password_in_an_endpoint_is_not_printed(binary: str) -> None:
    code, _, errors = Cli(binary, "http://alice:secret@127.0.0.1:1")("get", "k")
    assert code != 0 and "'@'" in errors and "secret" not in errors
