"""Which saves an agent sees in a real process, and what it takes for a log."""

# ruff: noqa: F811 (The fixture `start` is imported.)

import os
import pathlib
import time
from collections.abc import Callable

import pytest
from cluster import wait_for
from probed_workers import QUEUED, Start, start  # noqa: F401 (fixture)
from rallypoint._agent import worker_watch, writes
from rallypoint._agent.ending_rule import WorkerState
from rallypoint._agent.worker import Worker, ask, observe
from rallypoint._agent.worker_watch import WorkerWatch
from rallypoint._agent.writes import Kind, Writes, kind_of
from torch_job import PACKAGE

WRITE = """
import select, threading
def write(name, data):
    with open(name, "wb", buffering=0) as file:
        file.write(data)
        print(flush=True)
        while not select.select([0], [], [], 0.05)[0]:
            file.write(data)
"""


@pytest.fixture(autouse=True)
def own_folder(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def looker(worker: Worker) -> Callable[[], WorkerState]:
    watch = WorkerWatch(worker)
    return lambda: watch.look(ask([worker], b"t")[0], False, False)


@pytest.mark.parametrize(
    ("path", "head", "kind"),
    [
        ("lightning_logs/last.ckpt", b"", "CHECKPOINT"),
        ("tmp8f3k", b"PK\x03\x04", "CHECKPOINT"),
        ("metrics-best", b'\x10\x02\0\0\0\0\0\0{"a"', "CHECKPOINT"),
        ("step-5/__0_0.distcp", b"", "CHECKPOINT"),
        ("dialog.bin", b"\0\n", "UNKNOWN"),
        ("model_outputs.h5", b"", "UNKNOWN"),
        ("model.json", b"{\n", "UNKNOWN"),
        ("checkpoints/model.log.1", b"", "LOG"),
        ("events.out.tfevents.17.host", b"\x18\0", "LOG"),
        ("metrics.bin", b"\0", "LOG"),
        ("progress", "\x1b[1m 5 % █\r".encode(), "LOG"),
    ],
)
def test_the_kind_of_a_file(path: str, head: bytes, kind: str) -> None:
    assert kind_of(path, head) == Kind[kind]


@pytest.mark.parametrize(
    "code",
    [
        "write('model.pt', b'x')",
        "threading.Thread(target=write, args=('shard', bytes(9000))).start()",
        "os.fork() or write('model.pt', b'x')",
        "def save_checkpoint(): input('\\n')\nsave_checkpoint()",
        (
            f"sys.path.append('{PACKAGE}'); from rallypoint._worker.announcement import announced_save\n"
            "with announced_save(600): input('\\n') if os.fork() else time.sleep(600)"
        ),
    ],
)
def test_a_save_is_seen_until_it_ends(start: Start, code: str) -> None:
    worker, process = start(f"{WRITE}{code}\ntime.sleep(600)")
    process.stdout.readline()
    look = looker(worker)
    wait_for("the save", lambda: look().save, 60)
    os.write(process.stdin.fileno(), b"\n")
    wait_for("its end", lambda: not look().save, 60)
    assert worker.is_alive()


@pytest.mark.parametrize(
    "code",
    [
        "write('train.log', bytes(9000))",
        "write('output', b'loss 0.5\\n' * 1000)",
        "open('model.pt', 'w').close(); file = open('model.pt'); input('\\n')",
        "file = open('model.pt', 'w'); os.utime('model.pt', (0, 0)); input('\\n')",
        "def save(): input('\\n')\nthreading.Thread(target=save).start()",
    ],
)
def test_logs_and_idle_files_are_no_saves(start: Start, code: str) -> None:
    worker, process = start(WRITE + code)
    process.stdout.readline()
    assert looker(worker)().save == "" and worker.is_alive()


@pytest.mark.parametrize(
    ("system", "name", "kind"),
    [
        ("fuse.gcsfuse", "tmp8f3k", "UNKNOWN"),
        ("fuse", "tmp8f3k", "UNKNOWN"),
        ("fuse", "model.pt", "CHECKPOINT"),
        ("ext4", "tmp8f3k", "CHECKPOINT"),
    ],
)
def test_a_file_on_fuse_is_judged_without_its_content(
    start: Start, monkeypatch: pytest.MonkeyPatch, system: str, name: str, kind: str
) -> None:
    device = os.stat(".").st_dev
    mounts = "30 1 0:0 / /other rw - fuse.sshfs host rw\n"
    mounts += f"31 1 {os.major(device)}:{os.minor(device)} / /data rw shared:5 - {system} bucket rw\n"
    monkeypatch.setattr(writes, "_mounts", lambda _: mounts.encode())
    worker, process = start(f"{WRITE}write('{name}', b'PK\\x03\\x04' + bytes(9000))")
    process.stdout.readline()
    files = Writes(worker.pid)
    assert wait_for("the save", lambda: (seen := files.look()) and not seen.is_on_trial and seen, 60).kind == Kind[kind]


def test_a_large_file_on_fuse_may_pause_and_a_text_file_there_is_no_checkpoint(tmp_path: pathlib.Path) -> None:
    (tmp_path / "last.tar").write_bytes(bytes(1 << 20))
    files = [writes._File("last.tar", Kind.UNKNOWN, os.stat(tmp_path / "last.tar"), 0, 0, one) for one in (True, False)]
    assert [file.is_written(20) for file in files] == [True, False]
    assert kind_of("checkpoints.json", None) == Kind.UNKNOWN


def test_a_file_that_grows_as_slowly_as_metrics_never_passes_its_trial(start: Start) -> None:
    worker, process = start(WRITE + "write('losses', bytes(8))")
    process.stdout.readline()
    files = Writes(worker.pid)
    while writing := files.look():
        assert writing.is_on_trial
        time.sleep(0.05)


@pytest.mark.parametrize(
    ("handler", "saves"),
    [("torch.save(model, path)", True), ("print('save')", False), ("load_checkpoint(); checkpointer.close()", False)],
)
def test_a_try_statement_that_saves_is_recognized(start: Start, handler: str, saves: bool) -> None:
    worker, process = start(f"{QUEUED}try:\n input('\\n')\nexcept RuntimeError:\n {handler}")
    process.stdout.readline()
    assert looker(worker)().saves_on_error == saves


@pytest.mark.parametrize(("call", "is_quiet"), [("upload()", True), ("threading.Thread(target=upload).start()", False)])
def test_only_an_upload_of_the_main_thread_can_wait_in_its_collective(start: Start, call: str, is_quiet: bool) -> None:
    imports = f"sys.path.append('{PACKAGE}'); import threading; from rallypoint._worker.announcement import *"
    worker, process = start(f"{imports}\ndef upload():\n with announced_save(600): input('\\n')\n{call}")
    process.stdout.readline()
    worker.moved_at -= 1000
    state = looker(worker)()
    assert state.is_announced and (state.quiet_seconds >= 1000) == is_quiet


@pytest.mark.parametrize(("work", "is_quiet"), [("time.sleep(1)", True), ("pass", False)])
def test_a_save_in_a_child_is_quiet_while_that_child_is_idle(start: Start, work: str, is_quiet: bool) -> None:
    worker, process = start(f"""
import multiprocessing, threading
__name__, pipe, parent = "torch.distributed.checkpoint", multiprocessing.Pipe(), os.getpid()
if not os.fork():
    while os.getppid() == parent: {work}
    os._exit(0)
def save(): pipe[0].recv()
threading.Thread(target=save).start()
input("\\n")""")
    process.stdout.readline()
    look = looker(worker)
    wait_for("the save", lambda: look().save, 60)
    time.sleep(5.1)
    assert (look().quiet_seconds > 5) == is_quiet


@pytest.mark.parametrize(("name", "is_spared"), [("model.pt", True), ("samples.log", False)])
def test_routine_saves_of_a_worker_that_trains_on_do_not_hide_a_checkpoint(
    start: Start, monkeypatch: pytest.MonkeyPatch, name: str, is_spared: bool
) -> None:
    worker, process = start(f"{WRITE}def save(): write('{name}', b'x')\nsave()")
    process.stdout.readline()
    answer = wait_for("its answer", lambda: ask([worker], b"t")[0], 60)
    began, watch = time.monotonic(), WorkerWatch(worker)
    assert watch.look(answer, False, False).save
    monkeypatch.setattr(worker_watch, "QUIET_SECONDS", time.monotonic() - began)
    time.sleep(worker_watch.QUIET_SECONDS)
    assert bool(watch.look({**answer, "steps": 100}, False, False).save) == is_spared


def test_a_counted_step_is_progress_without_any_collective(start: Start) -> None:
    worker, process = start(
        QUEUED + "while not input('\\n'): sys.modules['_rallypoint_steps']._counters[0]._count += 1"
    )
    process.stdout.readline()
    wait_for("its answer", lambda: observe([worker]) or worker.answer, 60)
    moved_at = worker.moved_at
    observe([worker])
    assert worker.moved_at == moved_at
    os.write(process.stdin.fileno(), b"\n")
    wait_for("it has moved", lambda: observe([worker]) or worker.moved_at > moved_at, 60)
