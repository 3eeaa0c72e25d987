"""The stages of a member's life, and what must hold after a fault in one of them.

A stage runs on a copy of prepared data. Its member is alone in its cluster, so no peer can hide a loss.
Only the snapshots need a peer, which is down whenever the member starts again.
"""

import contextlib
import json
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from checked_member import PATIENCE_SECONDS, Exited, Failure, Member, Refused, Writes, encode, peer_url

NAMES = "abc"
CLUSTER_OPTIONS = [
    "--initial-cluster=" + ",".join(f"{name}={peer_url(name)}" for name in NAMES),
    "--heartbeat-interval=50",
    "--election-timeout=400",
]
FLUSH_OFTEN = "--snapshot-count=1"
PROOF_SECONDS = 10  # The background work of a stage may take so long to begin.
QUIET_SECONDS = 0.3  # Background work counts as done after so long without activity.


class Stage(NamedTuple):
    prepare: Callable[["Life"], None]
    act: Callable[["Life"], None]
    proof: list[str]  # Without a fault, each pattern must match an operation ("thread call file").
    member: str = "a"
    peer: str | None = None


class Life:
    def __init__(self, stage: Stage, binary: str, folder: Path, ports: list[int]) -> None:
        self.stage, self.folder = stage, folder
        self.members = {name: Member(binary, folder / name, port) for name, port in zip(NAMES, ports, strict=True)}
        self.member = self.members[stage.member]
        self.peers = [self.members[stage.peer]] if stage.peer else []
        self.disk = self.member.disk
        self.held: Writes = {}  # The member must serve these writes even without a leader.
        for member in self.members.values():
            member.options = CLUSTER_OPTIONS if stage.peer else []

    def close(self) -> None:
        for member in self.members.values():
            member.kill()

    def prepare(self) -> None:
        self.stage.prepare(self)
        writes = {name: member.acknowledged for name, member in self.members.items()}
        (self.folder / "writes.json").write_text(json.dumps(writes))

    def load(self, prepared: Path) -> None:
        """Leaves out the spare file, so that the start allocates one."""
        for member in [self.member, *self.peers]:
            member.disk.is_watched = member is self.member
            shutil.copytree(
                prepared / member.name, member.disk.directory, ignore=shutil.ignore_patterns(".spare"), symlinks=True
            )
        writes = json.loads((prepared / "writes.json").read_text())
        self.held, self.member.acknowledged = writes[self.member.name], dict(writes["a"])

    def begin(self, *options: str) -> None:
        """Starts the member. Faults begin after that."""
        self.member.start(*options)
        self.member.retry(self.member.put)
        self.wait_until_quiet()
        self.disk.arm()

    def wait_until_quiet(self) -> None:
        deadline, seen = time.monotonic() + 30 * QUIET_SECONDS, -1
        while seen != self.disk.activity and time.monotonic() < deadline:
            seen = self.disk.activity
            time.sleep(QUIET_SECONDS)

    def missing_proof(self) -> list[str]:
        operations = "\n".join(" ".join(kind) for kind in list(self.disk.counts))
        return [pattern for pattern in self.stage.proof if not re.search(pattern, operations)]

    def put_until_proven(self) -> None:
        """This is an action for retry()."""
        if not self.disk.fired_at:
            for _ in range(4):
                self.member.put()
            if missing := self.missing_proof():
                raise Refused(f"the stage lacks the operations {missing}")

    def run(self, recovery_seconds: float) -> None:
        """Raises Failure if the member breaks a rule."""
        member, fault = self.member, self.disk.fault
        try:
            self._run_stage()
            self._check_service(recovery_seconds)
        except Exited:
            assert member.process
            if not (fault and self.disk.fired_at and fault.error == "EIO" and member.process.returncode == 1):
                raise
            self.disk.disarm()
            self.disk.fault = None
            self._restart()
        self._restart()

    def _run_stage(self) -> None:
        try:
            self.stage.act(self)
        except Refused:
            if not self.disk.fired_at:
                raise
        deadline = time.monotonic() + PROOF_SECONDS
        while self.missing_proof() and not self.disk.fired_at and time.monotonic() < deadline:
            time.sleep(0.1)
        self.wait_until_quiet()
        while self.disk.lasting_error():
            self.member.check_running()
            with contextlib.suppress(Refused):
                self.member.put()
            time.sleep(0.2)
        self.disk.disarm()

    def _check_service(self, seconds: float) -> None:
        self.member.retry(self.member.put, seconds)
        self.member.retry(self.member.put_v2, seconds)
        self.member.retry(self.member.check_data, seconds)
        self.member.check_running()

    def _restart(self) -> None:
        for peer in self.peers:
            if peer.process and peer.process.poll() is not None:
                raise Failure(f"member {peer.name} has ended, although its disk had no fault")
        self.close()
        self.disk.is_watched = False
        self.member.start()
        for peer in self.peers:
            self.member.retry(lambda: self.member.check_local_data(self.held))
            peer.start()
        self._check_service(PATIENCE_SECONDS)
        if self.member.has_logged("gets the data from the leader"):
            raise Failure(f"member {self.member.name} has given up its own data")


def write_mix(member: Member) -> None:
    """Values of 512 bytes or more go to blob files."""
    member.retry(lambda: member.put(count=5))
    member.retry(lambda: member.put(2000, count=2))
    member.retry(member.put_v2)
    member.retry(lambda: member.put_v2(2000))


def count_tables(member: Member) -> int:
    return len(list(member.disk.directory.glob("state/state-*/*.sst")))


def wait_for_flush(member: Member) -> None:
    """Writes until the engine has flushed once more. It needs FLUSH_OFTEN."""
    begin = len(member.disk.trace)

    def put_until_flushed() -> None:
        if not re.search(r"(?s)flush create .*flush f\w*sync \S*MANIFEST", "".join(member.disk.trace[begin:])):
            member.call("kv/put", key=encode("filler"))
            raise Refused("the engine has not flushed")

    member.retry(put_until_flushed)


def prepare_tables(life: Life, tables: int = 2) -> None:
    life.member.start(FLUSH_OFTEN)
    while count_tables(life.member) < tables:
        write_mix(life.member)
        life.member.put(2000, count=3, prefix="old")
        wait_for_flush(life.member)
    life.wait_until_quiet()
    life.member.kill()
    life.member.start()
    write_mix(life.member)  # These writes are only in the log.


def prepare_level_0(life: Life) -> None:
    prepare_tables(life, 6)  # The eighth starts a compaction.


def prepare_deleted_rows(life: Life) -> None:
    """The reclaimer merges 1,000 deletions or more."""
    prepare_tables(life, 1)
    for _ in range(12):
        life.member.put(count=100, prefix="old")
    life.member.delete("old")


def prepare_deleted_blobs(life: Life) -> None:
    """The reclaimer empties blob files when 16 MiB are unused in files that also have a used value."""
    life.member.start(FLUSH_OFTEN)
    write_mix(life.member)
    for _ in range(88):
        life.member.put(600)
        life.member.put(57_000, 4, prefix="old")
    life.member.delete("old")
    wait_for_flush(life.member)
    life.wait_until_quiet()


def prepare_lagging_member(life: Life) -> None:
    """Member c needs a snapshot from a. Member b stays down afterwards, so a must lead."""
    a, b, c = life.members.values()
    for member in (a, b, c):
        member.start(FLUSH_OFTEN)
    c.retry(c.check_version_raised)
    write_mix(c)
    for _ in range(3):  # The first may have begun too early, and the kill may undo the last.
        wait_for_flush(c)
    c.kill()
    a.acknowledged.update(c.acknowledged)
    write_mix(a)
    for _ in range(4):  # The log is truncated some time after a flush.
        wait_for_flush(a)


def start(life: Life) -> None:
    life.disk.arm()
    life.member.start()
    life.member.retry(lambda: None if life.disk.fired_at else life.member.check_data())


def write(life: Life) -> None:
    life.begin(FLUSH_OFTEN)
    life.member.put()
    life.member.put_v2()
    life.member.put_v2(2000)
    life.member.delete("old")
    for _ in range(5):  # They fill a segment of the log.
        life.member.put(500_000, prefix="large")
    life.member.delete("large")
    life.member.retry(life.put_until_proven)


def read(life: Life) -> None:
    life.begin()
    life.member.check_data()


def flush(life: Life) -> None:
    life.begin("--snapshot-count=30")
    life.member.put(300_000)
    for _ in range(45):
        life.member.put()


def compact(life: Life) -> None:
    life.begin("--snapshot-count=10")
    life.member.retry(life.put_until_proven)


def compact_history(life: Life) -> None:
    revision = life.member.call("kv/range", key=encode("none"))["header"]["revision"]
    life.member.call("kv/compaction", revision=revision, physical=True)


def reclaim(life: Life) -> None:
    life.begin()
    compact_history(life)


def reclaim_blobs(life: Life) -> None:
    """The check of a large state begins a second after the start. Its view would keep the deleted values."""
    life.begin()
    time.sleep(1.5)
    life.wait_until_quiet()
    compact_history(life)


def defragment(life: Life) -> None:
    life.begin()
    life.member.delete("old")
    compact_history(life)
    life.member.call("maintenance/defragment")


def back_up(life: Life) -> None:
    life.begin()
    member = life.member
    command = [member.binary, "snapshot", "save", str(life.folder / "backup"), f"--endpoints=127.0.0.1:{member.port}"]
    saved = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    if saved.returncode != 0:
        raise Refused(saved.stderr)


def send_snapshot(life: Life) -> None:
    life.member.start()
    life.member.retry(lambda: life.member.check_local_data(life.held))
    life.wait_until_quiet()
    life.disk.arm()
    life.peers[0].start()
    # A write needs both members, so it waits for the snapshot.
    life.member.retry(lambda: None if life.disk.fired_at else life.member.put())


STAGES = {
    "start": Stage(prepare_tables, start, ["read wal/", "read .*MANIFEST"]),
    "write": Stage(prepare_tables, write, ["fdatasync wal/", "create wal/", "(unlink|rename) wal/"]),
    "read": Stage(prepare_tables, read, ["read .*blob"]),
    "flush": Stage(prepare_tables, flush, ["flush write .*sst", "flush write .*blob", "flush write .*MANIFEST"]),
    "compaction": Stage(prepare_level_0, compact, ["compaction write .*sst", "unlink .*sst"]),
    "reclaim-rows": Stage(prepare_deleted_rows, reclaim, ["reclaimer write .*MANIFEST", "unlink .*sst"]),
    "reclaim-blobs": Stage(prepare_deleted_blobs, reclaim_blobs, ["reclaimer write .*blob", "unlink .*blob"]),
    "defragment": Stage(prepare_tables, defragment, ["unlink .*sst", "unlink .*blob"]),
    "backup": Stage(prepare_tables, back_up, ["read .*blob"]),
    "snapshot-out": Stage(prepare_lagging_member, send_snapshot, [" link .*sst", "read .*snapshot/.*sst"], "a", "c"),
    "snapshot-in": Stage(prepare_lagging_member, send_snapshot, ["write .*snapshot/.*sst", "unlink .*sst"], "c", "a"),
}
