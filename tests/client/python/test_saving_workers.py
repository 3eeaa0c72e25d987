"""What SIGTERM does to a worker that calls should_save(), and when that worker counts as saved. The test is its agent."""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest
from cluster import REPOSITORY, wait_for
from processes import Process
from rallypoint._agent.core.effects import Saved
from rallypoint._agent.processes import descendants
from rallypoint._agent.save_links import SaveLinks
from rallypoint._worker.save_point import VARIABLE
from training import PYTHON, command_line, python_environment

CONSOLE = REPOSITORY / "tests" / "support" / "saving_console.py"
FIRST_CALL = "POINT.should_save()"
EXITING_HANDLER = "signal.signal(signal.SIGTERM, lambda *_: (seen.append(1), sys.exit(7)))"
LONG_GRACE = "deferral.AGENT_DELAY_SECONDS = 600"  # so that only the step under test can end a process
# A mutex that is locked twice blocks for ever, and no signal interrupts that.
BLOCK = "lock = ctypes.create_string_buffer(64); c.pthread_mutex_lock(lock); c.write(1, b'0\\n', 2); c.pthread_mutex_lock(lock)"
# A writer stands at the gate, which is a FIFO, until the test opens it.
WRITE = "import queue, socket; write = lambda *_: open('gate').close(); fork = multiprocessing.get_context('fork')"
SERVE = "serve = lambda tasks: [write() for _ in iter(tasks.get, None)]"
CALLBACK = "from rallypoint._save_work import SaveWork; work = SaveWork()"
CONFIRM = "failure = work.wait(); POINT.save_failed(failure) if failure else POINT.saved(); work.end()"


class Worker:
    def __init__(self, folder: pathlib.Path, wrapper: list[str]) -> None:
        self.links = SaveLinks([0])
        self.process = Process(
            [*wrapper, PYTHON, str(CONSOLE)],
            env={**python_environment(), VARIABLE: self.links.address, "RANK": "0"},
            cwd=folder,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self.process.signals_sent |= {signal.SIGTERM, signal.SIGKILL}  # The code under test sends them too.
        self.do("import asyncio, concurrent.futures, ctypes, multiprocessing, os, signal, subprocess, threading")
        self.pid = self.do("from rallypoint._worker import deferral; seen = []; result = os.getpid()")

    def begin(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)

    def do(self, *lines: str) -> Any:
        for line in lines:
            self.begin(line)
            answer = self.process.stdout.readline()
            assert answer, f"the worker has ended in: {line}"
        return json.loads(answer)

    def signal_all(self) -> None:
        for pid in descendants(self.process.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        self.links.defer_sigterm()

    def begin_save(self, is_move: bool = True) -> None:
        self.links.release(self.links.hold(1, 30).calls + 1, is_move)
        self.do("train_until_save()")
        assert (self.links.saving_ranks(), self.links.saved_pids()) == ({0}, {})

    def outcome(self, seconds: float = 30) -> Saved:
        return self.links.wait_until_saved(time.monotonic() + seconds)

    def is_done(self, seconds: float = 30) -> bool:
        return self.outcome(seconds).have_all

    def save(self) -> None:
        self.begin_save()
        self.begin("POINT.saved()")
        assert self.outcome() == Saved(have_all=True)
        assert (self.links.saving_ranks(), self.links.saved_pids()) == (set(), {0: self.pid})


@pytest.fixture
def worker(tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> Iterator[Worker]:
    made = Worker(tmp_path, getattr(request, "param", []))
    yield made
    made.links.close()
    made.process.kill_group()


@pytest.mark.parametrize(
    ("lines", "runs"),
    [
        ([FIRST_CALL], 0),
        (["asyncio.run(asyncio.to_thread(POINT.should_save))"], 0),
        (["signal.signal(signal.SIGTERM, lambda *_: seen.append(1))", FIRST_CALL], 1),
        ([EXITING_HANDLER, FIRST_CALL], 1),
        ([FIRST_CALL, EXITING_HANDLER, FIRST_CALL], 1),
    ],
    ids=["plain", "thread", "handler", "exit", "later-exit"],
)
def test_a_worker_survives_until_it_has_saved_and_its_handler_runs(worker: Worker, lines: list[str], runs: int) -> None:
    worker.do(*lines)
    worker.signal_all()
    assert worker.do("pass", "result = len(seen)") == runs
    worker.signal_all()
    worker.save()


@pytest.mark.parametrize(("setup", "code"), [("pass", -signal.SIGTERM), (EXITING_HANDLER, 7)], ids=["plain", "exit"])
@pytest.mark.parametrize("agent", ["has no signal", "stops", "dies"])
def test_the_signal_takes_effect_if_no_save_follows(worker: Worker, agent: str, setup: str, code: int) -> None:
    worker.do(setup, FIRST_CALL)
    if agent == "has no signal":
        worker.process.terminate()
    else:
        worker.signal_all()
        worker.do("pass")
        worker.links.stop(with_sigterm=False) if agent == "stops" else worker.links.close()
    assert worker.process.wait(30) == code


def test_an_exception_does_not_wait_long_for_a_save_to_begin(worker: Worker) -> None:
    worker.do("deferral._EXCEPTION_SECONDS = 0", EXITING_HANDLER, FIRST_CALL)
    worker.signal_all()
    assert worker.process.wait(30) == 7


def test_an_exit_does_not_hide_the_signal(worker: Worker) -> None:
    worker.begin(f"{FIRST_CALL}; signal.pthread_kill(threading.get_ident(), signal.SIGTERM); sys.exit(0)")
    assert worker.process.wait(30) == -signal.SIGTERM


def test_a_worker_in_native_code_ends_by_a_signal_to_it_alone(worker: Worker) -> None:
    worker.do(FIRST_CALL, "c = ctypes.CDLL(None)", BLOCK)
    worker.process.terminate()
    assert worker.process.wait(30) == -signal.SIGTERM


def test_the_agent_ends_a_worker_that_keeps_the_gil(worker: Worker) -> None:
    worker.do(FIRST_CALL, "c = ctypes.PyDLL(None)", BLOCK)
    worker.links.stop(with_sigterm=True)
    worker.process.terminate()
    assert worker.process.wait(30) < 0


def test_the_agent_does_not_kill_such_a_worker_if_it_has_a_handler(worker: Worker) -> None:
    worker.do(EXITING_HANDLER, FIRST_CALL, "c = ctypes.PyDLL(None)", BLOCK)
    worker.links.stop(with_sigterm=True)
    worker.process.send_signal(signal.SIGUSR1)
    assert worker.process.wait(30) == -signal.SIGUSR1


def test_a_script_without_the_call_ends_at_once_with_its_children(worker: Worker) -> None:
    worker.do(LONG_GRACE, "child = multiprocessing.Process(target=time.sleep, args=(600,)); child.start()")
    assert worker.do("os.kill(child.pid, signal.SIGTERM); child.join(30); result = child.exitcode") == -signal.SIGTERM
    worker.signal_all()
    assert worker.process.wait(30) == -signal.SIGTERM


def test_a_worker_can_end_its_children_while_it_defers_the_signal(worker: Worker) -> None:
    worker.do(FIRST_CALL)
    worker.signal_all()
    for line in (
        "child = subprocess.Popen(['sleep', '600']); child.terminate(); result = child.wait(30)",
        "pid = os.fork() or time.sleep(600); os.kill(pid, signal.SIGTERM); result = -os.waitpid(pid, 0)[1]",
    ):
        assert worker.do(line) == -signal.SIGTERM
    for method in ("fork", "spawn", "forkserver"):
        worker.do(f"child = multiprocessing.get_context('{method}').Process(target=time.sleep, args=(600,))")
        assert worker.do("child.start(); child.terminate(); child.join(30); result = child.exitcode") == -signal.SIGTERM
    worker.do("with multiprocessing.Pool(2) as pool: pool.map(abs, range(9))")


def test_a_worker_can_end_a_child_by_its_pid(worker: Worker) -> None:
    worker.do(LONG_GRACE, FIRST_CALL, "fork = multiprocessing.get_context('fork')")
    for kill in ("os.kill", "os.killpg"):
        worker.do("child = fork.Process(target=time.sleep, args=(600,)); child.start(); os.setpgid(child.pid, 0)")
        assert worker.do(f"{kill}(child.pid, 15); child.join(20); result = child.exitcode; child.kill()") == -15
    worker.do("import pickle; pickle.dumps([os.kill, signal.raise_signal])")


def test_a_signal_just_after_a_fork_ends_the_child(worker: Worker) -> None:
    worker.do(FIRST_CALL)
    worker.signal_all()
    wait_for("the signal", lambda: worker.do("result = deferral.DEFERRAL._catcher.has_caught"), 30)
    line = "pid = os.fork() or time.sleep(20) or os._exit(0); os.kill(pid, 15); result = os.waitpid(pid, 0)[1]"
    assert all(worker.do(line) == signal.SIGTERM for _ in range(10))


@pytest.mark.parametrize("kill", ["os.kill(os.getpid(), 15)", "signal.raise_signal(15)"])
def test_a_worker_that_signals_itself_does_not_go_on(worker: Worker, kill: str) -> None:
    worker.begin(f"{FIRST_CALL}; {kill}; os._exit(0)")
    assert worker.process.wait(30) == -signal.SIGTERM


def test_a_native_handler_over_that_of_the_script_stays(worker: Worker, tmp_path: pathlib.Path) -> None:
    worker.do("import faulthandler; signal.signal(15, lambda *_: seen.append(1))")
    worker.do("faulthandler.register(15, open('stacks', 'w'), all_threads=False, chain=True)", FIRST_CALL)
    assert worker.do("signal.raise_signal(15)", "result = seen") == [1]
    assert (tmp_path / "stacks").read_text()


def test_a_worker_with_green_threads_saves_and_defers_nothing(worker: Worker) -> None:
    worker.do("import _thread; green = _thread.start_new_thread = lambda *_: 0; green.__module__ = 'gevent.thread'")
    worker.do(FIRST_CALL, "threading.get_ident = lambda: 1")
    worker.begin_save()
    worker.process.terminate()
    assert worker.process.wait(30) == -signal.SIGTERM


def test_a_child_with_its_own_pickling_can_be_ended(worker: Worker, tmp_path: pathlib.Path) -> None:
    (tmp_path / "own.py").write_text(
        "import multiprocessing\n"
        "class Own(multiprocessing.Process):\n"
        "    def __getstate__(self): return {k: v for k, v in vars(self).items() if k[0] == '_'}\n"
    )
    worker.do("sys.path.append(os.getcwd()); import own; multiprocessing.set_start_method('forkserver')")
    worker.do("multiprocessing.Process().start(); child = own.Own(target=time.sleep, args=(600,)); child.start()")
    assert worker.do("child.terminate(); child.join(20); result = child.exitcode") == -signal.SIGTERM


def test_a_child_need_not_find_the_package(worker: Worker) -> None:
    worker.do("del __file__; sys.path[:] = [path for path in sys.path if not os.path.isdir(path + '/rallypoint')]")
    worker.do("child = multiprocessing.get_context('spawn').Process(); child.start()")
    assert worker.do("child.join(); result = child.exitcode") == 0


def test_many_children_fit_into_the_limit_of_descriptors(worker: Worker) -> None:
    worker.do("import resource; resource.setrlimit(resource.RLIMIT_NOFILE, (128, 128))")
    assert worker.do("with multiprocessing.get_context('fork').Pool(45) as pool: result = pool.apply(abs, [-1])") == 1


def test_a_repeating_timer_is_no_writer(worker: Worker) -> None:
    worker.do("tick = lambda: (threading.Timer(0.5, tick).start(), seen.append(1)); tick()", FIRST_CALL)
    worker.begin_save()
    worker.do("seen.clear()", "while len(seen) < 2: time.sleep(0.01)")
    worker.begin(FIRST_CALL)
    assert worker.is_done()


@pytest.mark.main
@pytest.mark.parametrize(
    "options", ["'fork'", "'fork', 'file_system'", "'spawn', persistent_workers=True", "'forkserver'"]
)
def test_loaders_survive_with_their_worker_and_end_with_it(worker: Worker, options: str) -> None:
    worker.do(f"loader = load({options}); batches = iter(loader); next(batches)", FIRST_CALL)
    worker.do("[next(batches) for _ in range(3)]; import select")
    worker.do("[select.select([child.connection], [], []) for child in deferral.DEFERRAL._children]")  # It is ready.
    worker.signal_all()
    assert worker.do("result = len(list(batches))") == 4
    worker.do("batches = iter(loader)")
    worker.signal_all()
    worker.do("[next(batches) for _ in range(4)]")
    worker.save()
    pids = descendants(worker.pid)
    worker.process.kill()
    wait_for("the end of all processes", lambda: not any(map(command_line, pids)), 60)


def test_a_loader_that_its_worker_ends_reports_no_error(worker: Worker) -> None:
    worker.do(FIRST_CALL, "batches = iter(load('fork')); next(batches); child = batches._workers[0]")
    worker.signal_all()
    worker.do("[next(batches) for _ in range(4)]")
    assert worker.do("child.terminate(); child.join(30); result = child.exitcode") == 0


@pytest.mark.parametrize("worker", [["sh", "-c", '"$@"; exit', "sh"]], indirect=True)
def test_a_script_saves_after_the_signal_has_ended_its_shell(worker: Worker) -> None:
    worker.do(FIRST_CALL)
    worker.signal_all()
    worker.links.note_exit(0, worker.process.wait(30))
    worker.save()
    os.kill(worker.pid, signal.SIGKILL)
    worker.links.wait_for_orphans({0: worker.process.pid}, 30)
    assert worker.links.refusal() == "rank 0 has ended"


UNCONFIRMED = Saved(have_all=True, is_unconfirmed=True)
WRITERS = {  # what the script does before the save, and in it
    "thread": ("pass", "threading.Thread(target=write).start()"),
    "daemon": ("pass", "threading.Thread(target=write, daemon=True).start()"),
    "child": ("pass", "fork.Process(target=write).start()"),
    "forkserver": ("pass", "multiprocessing.get_context('forkserver').Process(target=open, args=('gate',)).start()"),
    "pool": ("pool = concurrent.futures.ThreadPoolExecutor(1); pool.submit(int).result()", "pool.submit(write)"),
    "new-process-pool": ("pass", "pool = concurrent.futures.ProcessPoolExecutor(2); pool.submit(os.open, 'gate', 0)"),
    "older-process-pool": ("pool = fork.Pool(1); pool.apply(int)", "pool.apply_async(os.open, ('gate', 0))"),
    "native-task": (
        "import multiprocessing.pool",
        "pool = multiprocessing.pool.ThreadPool(1); pool.apply_async(os.open, ('gate', 0))",
    ),
    "thread-at-a-queue": ("q = queue.Queue()", "threading.Thread(target=serve, args=(q,)).start(); q.put(1)"),
    "child-at-a-queue": ("q = fork.Queue()", "fork.Process(target=serve, args=(q,)).start(); q.put(1)"),
    "thread-of-an-idle-child": (
        "q = fork.Queue()",
        "fork.Process(target=lambda: (threading.Thread(target=write).start(), q.get())).start()",
    ),
    "shared-descriptor": ("import multiprocessing.reduction as r", "r.DupFd(0); fork.Process(target=write).start()"),
    "pipeline": ("pass", "subprocess.Popen('cat gate | cat', shell=True)"),
    "program-with-input": ("pass", "p = subprocess.Popen('cat gate; exec cat', shell=True, stdin=subprocess.PIPE)"),
    "orphan": ("pass", "os.system('cat gate &')"),
    "older-child": ("subprocess.Popen('exec 3>model.pt; cat gate', shell=True)", "pass"),
}


@pytest.fixture
def gate(worker: Worker, tmp_path: pathlib.Path) -> pathlib.Path:
    os.mkfifo(tmp_path / "gate")
    worker.do(WRITE, SERVE, FIRST_CALL)
    return tmp_path / "gate"


@pytest.mark.parametrize("kind", WRITERS)
def test_a_move_waits_until_a_writer_ends_or_waits_for_work(worker: Worker, gate: pathlib.Path, kind: str) -> None:
    before, save = WRITERS[kind]
    worker.do(before)
    worker.begin_save()
    worker.begin(f"{save}; POINT.should_save()")
    assert not worker.is_done(1.5)
    assert worker.links.saving_ranks() == {0}
    gate.write_text("")
    assert worker.outcome() == UNCONFIRMED


@pytest.mark.parametrize(
    "wait", ["time.sleep(600)", "threading.Event().wait(600)", "ours.recv(1)", "ours.sendall(bytes(1 << 24))"]
)
def test_a_move_waits_for_a_thread_that_only_stands_still_and_names_it(
    worker: Worker, caplog: pytest.LogCaptureFixture, wait: str
) -> None:
    worker.do("import socket; ours, theirs = socket.socketpair()", FIRST_CALL)
    worker.begin_save()
    worker.begin(f"threading.Thread(target=lambda: {wait}, name='upload', daemon=True).start(); POINT.should_save()")
    wait_for("the log", lambda: caplog.messages, 30)
    assert caplog.messages == ["rank 0 has not called job.saved(), so a move waits for thread upload"]
    assert not worker.is_done(1.5)


def test_a_move_waits_for_nothing_that_was_busy_before(worker: Worker) -> None:
    worker.do("threading.Thread(target=time.sleep, args=(600,)).start()", FIRST_CALL)
    worker.do("subprocess.Popen('while :; do sleep 0.1; done', shell=True)")
    worker.begin_save()
    worker.begin(FIRST_CALL)
    assert worker.outcome() == UNCONFIRMED


def test_busy_writers_delay_only_a_move(worker: Worker, gate: pathlib.Path) -> None:
    worker.begin_save(is_move=False)
    worker.begin("threading.Thread(target=write).start(); POINT.should_save()")
    assert worker.outcome() == UNCONFIRMED._replace(has_busy_writers=True)
    assert (worker.links.saving_ranks(), worker.links.saved_pids()) == ({0}, {})
    worker.links.expect_move()
    assert not worker.is_done(1)
    gate.write_text("")
    assert worker.outcome() == UNCONFIRMED


@pytest.mark.parametrize("kind", ["daemon", "child", "orphan"])
def test_a_later_move_still_waits_for_the_writer_of_an_earlier_save(
    worker: Worker, gate: pathlib.Path, kind: str
) -> None:
    worker.begin_save(is_move=False)
    worker.begin(f"{WRITERS[kind][1]}; POINT.should_save(); train_until_save(); POINT.should_save()")
    assert worker.outcome().has_busy_writers
    worker.links.resume()
    worker.links.release(worker.links.hold(2, 30).calls + 1, is_move=True)
    assert worker.links.wait_until_saving(time.monotonic() + 30) and not worker.is_done(1.5)
    gate.write_text("")
    assert worker.outcome() == UNCONFIRMED


def test_a_signal_that_overtakes_the_agreement_makes_the_save_a_move(worker: Worker) -> None:
    worker.do(FIRST_CALL)
    call = worker.links.hold(1, 30).calls + 1
    worker.links.expect_move()
    worker.links.release(call, is_move=False)
    worker.do("train_until_save()")
    worker.begin("threading.Timer(600, int).start(); POINT.should_save()")
    assert not worker.is_done(1.5)


def test_an_exit_in_place_of_saved_confirms_nothing(worker: Worker) -> None:
    worker.do(FIRST_CALL)
    worker.begin_save()
    worker.begin("os._exit(0)")
    worker.links.note_exit(0, worker.process.wait(30))
    assert worker.outcome() == UNCONFIRMED._replace(has_exit=True)


@pytest.mark.parametrize(
    ("before", "save"),
    [
        WRITERS["daemon"],
        WRITERS["older-child"],
        ("pool = concurrent.futures.ThreadPoolExecutor(1); pool.submit(write)", "pool.submit(int)"),
        (
            "q = queue.Queue(); work.begin(); threading.Thread(target=serve, args=(q,)).start(); q.put(1); work.end()",
            "pass",
        ),
    ],
    ids=["daemon", "older-child", "busy-pool", "thread-of-a-periodic-save"],
)
def test_a_callback_confirms_when_the_work_has_ended(
    worker: Worker, gate: pathlib.Path, before: str, save: str
) -> None:
    worker.do(CALLBACK, before)
    worker.begin_save(is_move=False)
    worker.begin(f"work.begin(); {save}; {CONFIRM}")
    assert not worker.is_done(1.5)
    gate.write_text("")
    assert worker.outcome() == Saved(have_all=True)


@pytest.mark.parametrize(
    ("save", "reason"),
    [
        ("threading.Thread(target=lambda: 1 / 0, name='upload').start()", "thread upload has raised ZeroDivisionError"),
        ("concurrent.futures.ThreadPoolExecutor(1).submit(lambda: 1 / 0)", "a task has raised ZeroDivisionError"),
        ("pool = multiprocessing.Pool(1); pool.apply_async(int, 'x')", "a task of a pool has failed"),
        ("multiprocessing.get_context('fork').Process(target=os._exit, args=(3,)).start()", "has ended with code 3"),
        ("subprocess.Popen('exit 4', shell=True)", "has ended with code 4"),
        ("subprocess.Popen('kill $$', shell=True)", "has ended with code -15"),
        ("subprocess.run('exit 4', shell=True)", ""),
    ],
    ids=["thread", "future", "pool", "child", "program", "signal", "known-to-the-script"],
)
def test_a_callback_does_not_confirm_work_that_has_failed(worker: Worker, save: str, reason: str) -> None:
    worker.do(CALLBACK, FIRST_CALL)
    worker.begin_save()
    worker.begin(f"work.begin(); {save}; {CONFIRM}")
    outcome = worker.outcome()
    assert reason in outcome.failure and outcome.have_all == (not reason)


def test_a_callback_that_is_too_late_confirms_nothing(worker: Worker) -> None:
    worker.do(CALLBACK, FIRST_CALL)
    worker.begin_save()
    threading.Thread(target=worker.links.resume).start()
    assert "called off" in worker.do(f"work.begin(); threading.Timer(600, int).start(); {CONFIRM}; result = failure")
    assert (worker.links.saving_ranks(), worker.links.saved_pids()) == (set(), {})


def test_a_callback_does_not_wait_after_the_script_has_confirmed(worker: Worker) -> None:
    worker.do(CALLBACK, FIRST_CALL)
    worker.begin_save()
    threading.Thread(target=worker.links.resume).start()
    worker.do(f"work.begin(); threading.Timer(600, int).start(); POINT.saved(); {CONFIRM}")


def test_a_worker_goes_on_if_its_writer_takes_too_long(worker: Worker) -> None:
    worker.do(FIRST_CALL)
    worker.begin_save()
    threading.Thread(target=worker.links.resume).start()
    assert worker.do("threading.Timer(600, int).start(); result = POINT.should_save()") is False


def test_a_worker_that_saves_after_the_end_of_the_round_stays(worker: Worker) -> None:
    worker.do(FIRST_CALL)
    worker.save()
    asked = threading.Event()
    threading.Thread(target=worker.links.resume, args=(lambda: not asked.set(),)).start()
    assert asked.wait(30)
    assert worker.links.saved_pids() == {0: worker.pid}
