"""The commands `history` and `revert`."""

import base64
import gzip
import json
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import real_etcd
from cluster import Cluster, MakeCluster, Node, find_binary, is_etcd, wait_for
from command_line import Cli
from v3 import V3, decode, encode

pytestmark = pytest.mark.skipif(is_etcd(find_binary()), reason="etcd's binary has no commands")
EVERYTHING = ("--prefix", "")


class Store:
    """A member with our command line."""

    def __init__(self, node: Node) -> None:
        self.node, self.api, self.cli = (node, V3(node), Cli(find_binary(), node.client_url))

    def fill(self, pairs: dict[str, str], batch: int = 100) -> int:
        """Returns the revision after the last put."""
        puts = [{"request_put": {"key": encode(key), "value": encode(value)}} for key, value in pairs.items()]
        for first in range(0, len(puts), batch):
            self.api.post("/kv/txn", {"success": puts[first : first + batch]})
        return int(self.api.revision())

    def pairs(self) -> dict[str, str]:
        return {decode(pair["key"]): decode(pair.get("value")) for pair in self.api.range("\0", "\0")}

    def clear(self) -> int:
        """Returns the revision before the delete."""
        revision = int(self.api.revision())
        self.api.delete("\0", "\0")
        return revision

    def lease_of(self, key: str) -> int:
        return int(self.api.range(key)[0].get("lease", 0))

    def json(self, *arguments: str) -> Any:
        return json.loads(self.cli.ok("-w", "json", *arguments))

    def follow(self, text: str, command: str, *options: str) -> str:
        """Lets a shell run the command that the text advises."""
        advice = re.findall(rf"rallypoint {command} (.*)", text)[0]
        line = f'"$0" {command} {" ".join(options)} {advice}'
        done = subprocess.run(["bash", "-c", line, self.cli.program], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def shared() -> Iterator[Store]:
    with Cluster(1) as cluster:
        yield Store(cluster.nodes[0])


@pytest.fixture
def store(shared: Store) -> Store:
    shared.fill({"so that the delete has a revision": ""})
    shared.api.compact(shared.clear() + 1)
    return shared


def numbered(count: int, value: str = "v") -> dict[str, str]:
    return {f"k/{number:06}": f"{value}{number}" for number in range(count)}


def counts(history: Any) -> list[tuple[int, int, int]]:
    return [(row["created"], row["updated"], row["deleted"]) for row in history["revisions"]]


def planned(report: Any) -> dict[str, int]:
    return {name: part["count"] for name, part in report["plan"].items() if name != "equal" and part["count"]}


def test_the_command_that_history_prints_undoes_the_delete_of_all_keys(store: Store) -> None:
    pairs = numbered(700) | {"empty": "", "\0": "first", "\x1b[2J\n": "hostile"}
    store.fill(pairs)
    deleted_at = store.clear() + 1
    store.fill({"later": "stays"})
    listing = store.cli.ok("history")
    assert re.search(rf"^{deleted_at} +0 +0 +703 ", listing, re.MULTILINE)
    watch = store.api.watch("k/000699", start_revision=deleted_at + 1)
    plan = store.follow(listing, "revert", "--yes")
    assert "Bring back 703 keys" in plan
    assert "\\x1b[2J\\n" in plan
    assert store.pairs() == pairs | {"later": "stays"}
    assert decode(next(news for news in watch if "events" in news)["events"][0]["kv"]["value"]) == "v699"
    revision = store.api.revision()
    assert "Nothing to change" in store.follow(listing, "revert")
    assert store.api.revision() == revision


@pytest.mark.parametrize("source", ["history", "backup"])
def test_the_advised_undo_keeps_all_later_writes(store: Store, tmp_path: Path, source: str) -> None:
    """A key's name says what the mistake did to it, and what another client did later."""
    mistakes, sequels = ("created", "updated", "deleted", "spared"), ("left", "put", "removed")
    old = {f"{mistake}/{sequel}": "old" for mistake in mistakes[1:] for sequel in sequels}
    store.fill(old)
    keys = [f"{mistake}/{sequel}" for mistake in mistakes[:2] for sequel in sequels]
    puts = [{"request_put": {"key": encode(key), "value": encode("bad")}} for key in keys]
    delete = {"request_delete_range": {"key": encode("deleted/"), "range_end": encode("deleted0")}}
    store.api.post("/kv/txn", {"success": [*puts, delete]})
    later = {f"{mistake}/put": "later" for mistake in mistakes} | {"new": "later"}
    store.fill(later)
    for mistake in mistakes:
        store.api.delete(f"{mistake}/removed")
    listing, options = store.cli.ok("history"), ["--yes"]
    if source == "backup":
        store.cli.ok("snapshot", "save", str(tmp_path / "backup"))
        store.api.compact(store.api.revision())
        options.append(f"--from-backup={tmp_path}/backup")

    report = json.loads(store.follow(listing, "revert", *options, "-w", "json"))
    assert planned(report) == {"restore": 2, "overwrite": 1, "delete": 1, "skip_changed": 3, "skip_newer": 1}
    as_before = ("updated/left", "deleted/left", "deleted/removed", "spared/left")
    assert store.pairs() == later | dict.fromkeys(as_before, "old")
    assert "Nothing to change" in store.follow(listing, "revert", *options)
    store.follow(listing, "revert", *options, "--overwrite", "--delete-newer")
    del old["spared/removed"]
    assert store.pairs() == old | {"spared/put": "later", "new": "later"}


def test_an_undo_keeps_a_key_that_was_created_again(store: Store) -> None:
    store.fill({"flag": "1"})
    created = store.clear()
    store.fill({"flag": "1"})
    store.cli.ok("revert", "flag", f"--undo={created}", "--yes")
    assert store.pairs() == {"flag": "1"}


def test_scripts_for_release_0_3_get_its_advice(store: Store) -> None:
    store.fill({"key": "1"})
    before = store.clear()
    listing = store.cli.ok("--compat=0.3", "history")
    assert f"To return to the state before revision {before + 1}:" in listing and f"--rev={before}" in listing
    assert "#" not in store.cli.ok("history"), "scripts for 0.4.0 append words to the advised command"


def test_the_changes_of_a_key_are_undone_one_after_the_other(store: Store) -> None:
    for value in "123":
        store.fill({"key": value})
    for row, value in zip(store.json("history")["revisions"], ("2", "1", None), strict=True):
        store.follow(row["undo"], "revert", "--yes")
        assert store.pairs().get("key") == value


@pytest.mark.parametrize("key", ["it's $HOME; *", "-dash", "line\nfeed\x1b'\\"])
def test_the_printed_command_survives_a_shell(store: Store, key: str) -> None:
    store.fill({key: "good"})
    store.fill({key: "bad"})
    store.follow(store.cli.ok("history", "--", key), "revert", "--yes")
    assert store.pairs() == {key: "good"}


def test_history_goes_back_in_pages_up_to_the_compaction(store: Store) -> None:
    compacted = store.api.revision()
    store.fill({"a/1": "", "a/2": "", "a/3": ""})
    store.api.delete("a/1", "a/3")
    store.fill(numbered(300), batch=1)  # More than one search reads at first.
    store.fill({"a/3": "new", "a/4": ""})
    history = store.json("history", "--prefix", "a/")
    assert counts(history) == [(1, 1, 0), (0, 0, 2), (3, 0, 0)]
    assert (history["compacted"], history["continue_at"]) == (compacted, 0)
    assert base64.b64decode(history["revisions"][0]["first_key"]) == b"a/3"
    assert counts(store.json("history", "--deletes")) == [(0, 0, 2)]
    assert counts(store.json("history", "--min-keys=3")) == [(3, 0, 0)]
    assert counts(store.json("history", "never")) == []
    assert [row["revision"] - compacted for row in store.json("history")["revisions"]] == list(range(303, 283, -1))

    page, seen = store.cli.ok("history", "--prefix", "a/", "--limit=1"), []
    while True:
        seen += [int(number) - compacted for number in re.findall(r"^(\d+) ", page, re.MULTILINE)]
        if "rallypoint history" not in page:
            break
        page = store.follow(page, "history")
    assert seen == [303, 2, 1]
    assert f"up to revision {compacted} are compacted" in page


def test_each_further_kind_of_change_needs_its_option(store: Store) -> None:
    revision = store.fill({"missing": "old", "changed": "old", "same": "old", "z outside": "old"})
    store.api.delete("missing")
    store.fill({"changed": "new", "newer": "new", "same": "old", "z outside": "new"})
    revert = ("revert", "a", "z", f"--rev={revision}", "--yes")
    expected = store.pairs()
    assert planned(store.json(*revert, "--dry-run")) == {"restore": 1, "skip_changed": 1, "skip_newer": 1}
    assert store.pairs() == expected
    assert store.json(*revert)["result"]["done"] == 1
    assert store.pairs() == expected | {"missing": "old"}
    store.cli.ok(*revert, "--overwrite")
    assert store.pairs() == expected | {"missing": "old", "changed": "old"}
    store.cli.ok(*revert, "--delete-newer")
    assert store.pairs() == {"missing": "old", "changed": "old", "same": "old", "z outside": "new"}


def test_keys_with_leases_need_their_options(store: Store) -> None:
    alive, ended = store.api.grant(600), store.api.grant(600)
    store.api.put("alive", "1", alive)
    store.api.put("ended", "2", ended)
    revert = ("revert", *EVERYTHING, f"--rev={store.clear()}", "--yes", "--overwrite", "--delete-newer")
    store.api.revoke(ended)
    store.api.put("held now", "3", alive)
    assert planned(store.json(*revert)) == {"skip_leased": 2, "skip_orphaned": 1}
    assert store.pairs() == {"held now": "3"}
    store.cli.ok(*revert, "--leased")
    assert (store.pairs(), store.lease_of("alive")) == ({"alive": "1"}, alive)
    assert "never expire" in store.cli.ok(*revert, "--orphaned")
    assert (store.pairs(), store.lease_of("ended")) == ({"alive": "1", "ended": "2"}, 0)
    assert planned(store.json(*revert)) == {}


def test_nothing_changes_without_consent(store: Store) -> None:
    store.fill({"key": "value"})
    revert = ("revert", "key", f"--rev={store.clear()}")
    code, out, err = store.cli(*revert, stdin="y\n")
    assert (code, "Bring back 1 key" in out, "Add --yes" in err) == (1, True, True)
    with store.cli.on_terminal(*revert) as terminal:
        terminal.expect(r"\[y/N\] ")
        terminal.type("\n")
        assert "Nothing was changed" in terminal.finish()
        assert terminal.process.returncode == 5
    assert store.pairs() == {}


def test_what_happens_after_the_plan_is_kept_and_the_rest_is_done(store: Store) -> None:
    lease = store.api.grant(600)
    store.api.put("leased", "old", lease)
    old = numbered(200) | {"changed": "old", "deleted": "old", "created": "old", "repaired": "old"}
    store.fill(old)
    revision = store.clear()
    store.fill({"changed": "bad", "deleted": "bad", "newer": "bad"})
    options = (f"--rev={revision}", "--overwrite", "--delete-newer", "--leased")
    with store.cli.on_terminal("revert", *EVERYTHING, *options) as terminal:
        terminal.expect(r"Change 206 keys\? \[y/N\] ")
        concurrent = {"changed": "theirs", "created": "theirs", "newer": "theirs", "repaired": "old"}
        store.api.delete("deleted")
        store.api.revoke(lease)
        store.api.compact(store.fill(concurrent))
        terminal.type("y\n")
        out = terminal.finish()
        assert terminal.process.returncode == 1
    assert "Skipped 4 keys that another client changed meanwhile:\n  changed\n  created\n  deleted\n  newer\n" in out
    assert "Skipped 1 key whose lease ended meanwhile" in out
    assert "Reverted 201 of 206 keys" in out
    assert store.pairs() == numbered(200) | concurrent


def test_wrong_arguments_name_the_remedy(store: Store, tmp_path: Path) -> None:
    store.fill({"key": "value"})
    revision = store.clear()
    (tmp_path / "text").write_text("no backup")
    for arguments, code, text in [
        (["--rev=1"], 128, "needs one argument"),
        (["", "--rev=1"], 128, "--prefix '' selects all keys"),
        (["b", "a", "--rev=1"], 128, "must sort after"),
        (["key", "--rev=1", "--undo=2"], 128, "either --undo or --rev"),
        (["key", f"--undo={revision + 2}"], 1, "future revision"),
        (["key", "--rev=1"], 1, "revision 1 is compacted"),
        (["key", f"--rev={revision + 9}"], 1, "future revision"),
        (["key", f"--from-backup={tmp_path}/none"], 1, "can't read"),
        (["key", f"--from-backup={tmp_path}/text"], 1, "no snapshot"),
    ]:
        ended, _, err = store.cli("revert", "--yes", *arguments)
        assert (ended, text in err) == (code, True), err
    assert f"use --undo={revision + 1}" in store.cli.ok("revert", "key", f"--rev={revision + 1}")
    store.follow(store.follow(store.cli("revert", "key")[2], "history"), "revert", "--yes")
    assert store.pairs() == {"key": "value"}


@pytest.mark.parametrize("limit", ["--max-txn-ops=1", "--max-txn-ops=10", "--max-request-bytes=4096"])
def test_batches_fit_lower_limits(make_cluster: MakeCluster, limit: str) -> None:
    store = Store(make_cluster(1, limit).nodes[0])
    pairs = numbered(60, "v" * 200)
    store.fill(pairs, batch=1)
    store.cli.ok("revert", *EVERYTHING, f"--rev={store.clear()}", "--yes")
    assert store.pairs() == pairs


def test_a_key_above_the_limit_is_named_and_the_others_are_written(make_cluster: MakeCluster) -> None:
    store = Store(make_cluster(1).nodes[0])
    pairs = {"a": "1", "large": "x" * 900_000, "z": "2"}
    store.fill(pairs)
    revert = ("revert", *EVERYTHING, f"--rev={store.clear()}", "--yes")
    store.node.terminate()
    store.node.start([*store.node.arguments(), "--max-request-bytes=4096"])
    store.node.wait_healthy()
    code, out, err = store.cli(*revert)
    assert (code, "--max-request-bytes:\n  large\n" in out, store.pairs()) == (1, True, {"a": "1", "z": "2"}), err
    store.node.terminate()
    real_etcd.start(store.node)
    store.cli.ok(*revert)
    assert store.pairs() == pairs


def test_an_interrupted_revert_is_completed_by_the_same_command(make_cluster: MakeCluster) -> None:
    store = Store(make_cluster(1).nodes[0])
    pairs = numbered(3000)
    store.fill(pairs)
    revert = ("revert", *EVERYTHING, f"--rev={store.clear()}", "--command-timeout=60s")
    with store.cli.on_terminal(*revert) as terminal:
        terminal.expect(r"\[y/N\] ")
        store.node.pause()
        terminal.type("y\n")
        status = Path(f"/proc/{terminal.process.pid}/status")
        mask = 1 << (signal.SIGINT - 1)
        wait_for("the handler", lambda: int(status.read_text().split("SigCgt:")[1].split()[0], 16) & mask, 20)
        terminal.process.send_signal(signal.SIGINT)
        store.node.resume()
        out = terminal.finish()
        assert terminal.process.returncode == 5
    assert f"Reverted {len(store.pairs())} of 3000 keys" in out
    assert "Run the command again" in out
    store.cli.ok(*revert, "--yes")
    assert store.pairs() == pairs
    assert {pair["version"] for pair in store.api.range("\0", "\0")} == {"1"}


def test_values_beyond_the_memory_limit_come_back(store: Store) -> None:
    for number in range(36):
        store.fill({f"large/{number}": f"{number:04}" * 250_000})
    before = store.cli.ok("get", *EVERYTHING)
    store.cli.ok("revert", *EVERYTHING, f"--rev={store.clear()}", "--yes", "--command-timeout=30s", timeout=120)
    assert hash(store.cli.ok("get", *EVERYTHING)) == hash(before)


@pytest.mark.parametrize("kind", ["database", "dump", "etcd"])
def test_keys_come_back_from_a_backup(store: Store, tmp_path: Path, kind: str) -> None:
    if kind == "etcd":
        real_etcd.require_server()
    with Cluster(1, binary=real_etcd.SERVER if kind == "etcd" else None) as cluster:
        source = Store(cluster.nodes[0])
        if kind != "etcd":
            (real_etcd.switch_to_dumps if kind == "dump" else real_etcd.wait_for_etcds_format)(source.node)
        source.fill({"k/compacted": "gone"})
        source.api.delete("k/compacted")
        earlier = source.fill(numbered(150) | {"k/deleted": "then", "k/changed": "then", "outside": ""})
        source.api.compact(earlier)
        source.api.delete("k/deleted")
        source.fill({"k/changed": "last"})
        source.cli.ok("snapshot", "save", str(tmp_path / "backup"))
    content = (tmp_path / "backup").read_bytes()
    (tmp_path / "packed").write_bytes(gzip.compress(content))
    (tmp_path / "damaged").write_bytes(content.replace(b"last", b"lost"))
    revert = ("revert", "--prefix", "k/", "--yes")
    store.fill({"k/000001": "v1", "k/000002": "mine"})

    assert "damaged" in store.cli(*revert, f"--from-backup={tmp_path}/damaged")[2]
    piped = subprocess.run(
        [store.cli.program, *revert, "--from-backup=-", "--dry-run"],
        input=content,
        capture_output=True,
        check=True,
        env=store.cli.environment,
    )
    assert b"Bring back 149 keys" in piped.stdout
    report = store.json(*revert, f"--from-backup={tmp_path}/packed")
    assert (planned(report), report["plan"]["equal"]) == ({"restore": 149, "skip_changed": 1}, 1)
    assert store.pairs() == numbered(150) | {"k/000002": "mine", "k/changed": "last"}
    store.cli.ok(*revert, f"--from-backup={tmp_path}/backup", f"--rev={earlier}", "--overwrite")
    assert store.pairs() == numbered(150) | {"k/deleted": "then", "k/changed": "then"}
    for revision in (earlier - 1, earlier + 3):
        err = store.cli(*revert, f"--from-backup={tmp_path}/packed", f"--rev={revision}")[2]
        assert f"packed has the revisions {earlier} to {earlier + 2}" in err


@pytest.mark.parametrize("full", ["prefix", "cluster"])
def test_the_advice_at_a_full_quota_loses_no_key(make_cluster: MakeCluster, tmp_path: Path, full: str) -> None:
    store = Store(make_cluster(1, *(["--quota-backend-bytes=3000000"] if full == "cluster" else [])).nodes[0])
    if full == "prefix":
        real_etcd.wait_for_etcds_format(store.node)
        store.cli.ok("quota", "set", "k/", "--bytes=3MB")
    pairs = numbered(200, "v" * 10_000)
    store.fill(pairs)
    revision = store.clear()
    revert = ("revert", "--prefix", "k/", f"--rev={revision}", "--yes")
    code, _, err = store.cli(*revert)
    assert (code, "Do not compact yet" in err, "rallypoint compact" in err) == (1, True, True), err
    store.cli.ok("snapshot", "save", str(tmp_path / "backup"))
    store.cli.ok("compact", str(store.api.revision()), "--physical")
    if full == "cluster":
        store.cli.ok("defrag")
        store.cli.ok("alarm", "disarm")
    assert "--from-backup" in store.cli(*revert)[2]
    store.cli.ok(*revert, f"--from-backup={tmp_path}/backup")
    assert store.pairs() == pairs


def test_a_user_needs_only_the_rights_on_the_prefix(make_cluster: MakeCluster) -> None:
    store = Store(make_cluster(1, "--bcrypt-cost=4").nodes[0])
    store.fill({"own/key": "1", "read/key": "2", "secret": "3"})
    options = (f"--rev={store.clear()}", "--yes")
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add ann:secret",
        "role add team",
        "role grant-permission team readwrite --prefix own/",
        "role grant-permission team read --prefix read/",
        "user grant-role ann team",
        "auth enable",
    ]:
        store.cli.ok(*line.split())
    ann = Cli(store.cli.program, store.cli.endpoints, RALLYPOINT_USER="ann:secret")
    assert "--undo=3" in ann.ok("history", "--prefix", "own/")
    assert "Reverted 1 of 1 key" in ann.ok("revert", "--prefix", "own/", *options)
    for refused in (["history"], ["revert", *EVERYTHING, *options], ["revert", "--prefix", "read/", *options]):
        code, out, err = ann(*refused)
        assert (code, "permission denied" in err, "secret" in out) == (1, True, False)


def test_both_commands_work_with_etcd() -> None:
    real_etcd.require_server()
    with Cluster(1, binary=real_etcd.SERVER, arguments=["--max-txn-ops=100"]) as cluster:
        store = Store(cluster.nodes[0])
        store.api.compact(store.fill({"k/first": "", "other": ""}, batch=1))
        pairs = numbered(300)
        store.fill(pairs)
        store.api.delete("k/", "k0")
        store.fill({"other": "The watch gets no event of the last revision."})
        history = store.json("history", "--prefix", "k/")
        assert (counts(history), history["compacted"]) == ([(0, 0, 301)] + [(100, 0, 0)] * 3, 3)
        store.follow(history["revisions"][0]["undo"], "revert", "--yes")
        assert store.pairs().keys() == pairs.keys() | {"k/first", "other"}
