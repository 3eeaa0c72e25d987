"""The probe in a worker, as the agent sees it. These workers need neither torch nor a cluster."""

# ruff: noqa: F811 (The fixture `start` is imported.)

import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import threading
import types
from typing import Any
from unittest import mock

import pytest
from cluster import wait_for
from probed_workers import RESET, Start, evidence_when, failure_at_exit, group_of, start  # noqa: F401 (fixture)
from rallypoint import conf
from rallypoint._agent import failures as _failures
from rallypoint._agent.evidence import NodeEvidence, rank_ranges
from rallypoint._agent.hangs import Diagnosis
from rallypoint._agent.worker import Worker, ask, observe
from rallypoint.errors import InvalidArgument

# C modules print a failed import like this and go on, such as those that were built for another NumPy.
PRINT_IN_C = "import ctypes; ctypes.pythonapi.PyRun_SimpleString(b'import absent')"


@pytest.mark.parametrize("has_path", [False, True])
def test_a_worker_and_its_children_find_their_usual_surroundings(
    start: Start, tmp_path: pathlib.Path, has_path: bool
) -> None:
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "sitecustomize.py").write_text("print('the site has run')")
    os.environ["PYTHONWARNINGS"] = "ignore:This process"  # Python 3.12 warns of a fork beside any thread.
    os.environ.pop("PYTHONPATH", None)
    os.environ.update({"PYTHONPATH": str(tmp_path / "site")} if has_path else {})
    worker, process = start("""
        import gc, pickle, subprocess
        print(os.getenv("PYTHONPATH"), os.getenv("RALLYPOINT_PROBE"), sys.path, flush=True)
        print(getattr(sys.modules.get("sitecustomize"), "__file__", "").endswith("site/sitecustomize.py"), flush=True)
        subprocess.run([sys.executable, "-c", "import os; print(os.listdir('/proc/self/task') == [str(os.getpid())])"])
        if os.fork() == 0:
            sys.exit(7)
        print(os.wait()[1], pickle.loads(pickle.dumps(sys.exit)) is sys.exit)
        gc.disable()
        input()
        raise ValueError(gc.isenabled())
    """)
    evidence_when(worker, lambda found: found.get("location") == "train.py:10 in <module>")
    assert worker.record() is None
    plain = subprocess.run(process.args, input="\n", capture_output=True, text=True, check=False)
    assert (*process.communicate("\n"), process.returncode) == (plain.stdout, plain.stderr, 1)
    assert ("the site has run" in plain.stdout) == has_path


def test_the_variables_of_a_function_end_with_it_although_the_probe_has_seen_them(start: Start) -> None:
    worker, process = start("""
        import gc, weakref
        class Tensor:
            pass
        def step():
            tensor = Tensor()
            input()
            return weakref.ref(tensor)
        gc.disable()
        print(step()())
    """)
    evidence_when(worker, lambda found: found.get("location") == "train.py:7 in step")
    assert process.communicate("\n") == ("None\n", "")


@pytest.mark.parametrize("calls_before", [0, 1], ids=["status", "details"])
def test_the_probe_holds_no_frame_while_it_is_in_torch(start: Start, calls_before: int) -> None:
    worker, process = start(f"""
        import threading, types, weakref
        class Thing:
            pass
        in_torch, returned = threading.Event(), threading.Event()
        def dump(*_):
            if calls and calls.pop() == {calls_before}:
                in_torch.set()
                returned.wait()
            return b"{{}}"
        def step():
            tensor = Thing()
            print(flush=True)
            in_torch.wait()
            return weakref.ref(tensor)
        space, calls = types.SimpleNamespace, [1, 0]
        sys.modules["torch"] = space(_C=space(_distributed_c10d=space(_dump_fr_trace_json=dump)))
        sys.modules["torch.distributed.distributed_c10d"] = space(_pg_names={{Thing(): "0"}})
        print(step()())
        returned.set()
    """)
    process.stdout.readline()
    with worker.send_question(b"d")[0][1]:
        assert process.stdout.readline() == "None\n"


def test_a_shell_finds_an_empty_pythonpath_empty_unless_diagnosis_was_asked_for(start: Start) -> None:
    os.environ.pop("PYTHONPATH", None)
    code, shell = "print('_rallypoint_probe' in sys.modules)", 'echo "${PYTHONPATH:-/code}"; exec "$0" "$1"'
    assert start(code, shell, is_asked_for=False)[1].communicate()[0] == "/code\nFalse\n"
    assert start(code, shell, is_asked_for=True)[1].communicate()[0].endswith("/_probe\nTrue\n")
    assert start(code, is_asked_for=False)[1].communicate()[0] == "True\n"
    os.environ["PYTHONPATH"] = "/own"
    assert start(code, shell, is_asked_for=False)[1].communicate()[0].endswith(":/own\nTrue\n")


def test_agents_in_threads_give_their_workers_their_own_folders() -> None:
    before, own = dict(os.environ), []

    def start_workers() -> None:
        diagnosis = Diagnosis(types.SimpleNamespace(run="train"), None)
        for _ in range(50):
            with diagnosis.starting(None, group_of(sys.executable)):
                os.listdir(diagnosis.folder)  # This lets the other threads run.
                own.append(os.environ.get("RALLYPOINT_PROBE") == diagnosis.folder)
        diagnosis.close()

    threads = [threading.Thread(target=start_workers) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert own == [True] * 200 and dict(os.environ) == before


def test_a_worker_runs_without_the_agents_folder(start: Start) -> None:
    _, process = start("print('trained')", shell='rm -r "$RALLYPOINT_PROBE"; exec "$0" "$1"')
    assert (*process.communicate(), process.returncode) == ("trained\n", "", 0)


def test_the_stack_of_a_worker_that_keeps_the_gil_is_read_without_interrupting_it(start: Start) -> None:
    worker, process = start("""
        import ctypes, struct
        def hold():
            print(ctypes.PyDLL(None).poll(ctypes.create_string_buffer(struct.pack("ihh", 0, 1, 0)), 1, -1))
        os.read(0, 1)
        hold()
        sys.stdout.flush()
        sys.stdin.read()
    """)
    evidence_when(worker, lambda found: found["state"] == "STILL")
    os.write(process.stdin.fileno(), b"x")
    evidence_when(worker, lambda found: found["state"] == "SILENT")
    for _ in range(20):  # The unanswered questions fill the socket's queue.
        for _, connection in worker.send_question(b"s"):
            connection.close()
    evidence_when(worker, lambda found: (found["state"], found.get("location")) == ("SILENT", "train.py:4 in hold"))
    os.write(process.stdin.fileno(), b"x")
    assert process.stdout.readline() == "1\n"
    wait_for("its probe runs again", lambda: ask([Worker(3, worker.pid, worker.folder)])[0], 60)
    wait_for("it gets no signal, though its last answer is missing", lambda: not worker.dump_stacks(), 60)
    assert (*process.communicate(), process.returncode) == ("", "", 0)


def test_the_program_of_a_shell_is_seen_also_when_it_is_stopped(start: Start) -> None:
    worker, process = start("input()", shell='"$0" -c pass; "$0" "$1"; echo ended')
    evidence_when(worker, lambda found: found.get("location") == "train.py:2 in <module>")
    os.kill(worker.last_answer["pid"], signal.SIGSTOP)
    evidence_when(worker, lambda found: found["state"] == "STOPPED")
    os.kill(worker.last_answer["pid"], signal.SIGCONT)
    assert process.communicate("\n") == ("ended\n", "")


def test_nothing_is_claimed_about_a_worker_that_has_executed_another_program(start: Start) -> None:
    worker, process = start("os.read(0, 1); os.execvp('cat', ['cat'])")
    evidence_when(worker, lambda found: found["state"] == "STILL")
    os.write(process.stdin.fileno(), b"x")
    evidence_when(worker, lambda found: found["state"] == "STATE_UNSPECIFIED")
    assert (*process.communicate("alive"), process.returncode) == ("alive", "", 0)


def test_nothing_is_claimed_about_a_worker_whose_folder_was_deleted(start: Start) -> None:
    worker, _ = start("input()")
    evidence_when(worker, lambda found: found["state"] == "STILL")
    shutil.rmtree(worker.folder)
    observe([worker])
    assert not worker.is_visible


def test_the_probe_does_not_ask_a_group_for_its_size(start: Start) -> None:
    worker, process = start("""
        import threading, types
        class ManagedGroup:  # Those of torchft wait for a quorum.
            size = threading.Event().wait
        group = ManagedGroup()
        c10d = types.SimpleNamespace(_pg_names={group: "0"}, _pg_group_ranks={group: {0: 0, 3: 1}})
        sys.modules["torch"] = types.SimpleNamespace(_C=types.SimpleNamespace(_distributed_c10d=None))
        sys.modules["torch.distributed.distributed_c10d"] = c10d
        input("\\n")
    """)
    process.stdout.readline()
    assert wait_for("an answer", lambda: ask([worker])[0], 30)["has_peers"]


def test_a_worker_lives_until_torch_can_see_its_exit_code(start: Start) -> None:
    worker, process = start("""
        import ctypes, threading
        threading.Thread(target=lambda: os.read(0, 1) and os._exit(5)).start()
        ctypes.CDLL(None).pthread_exit(None)
    """)
    wait_for("its main thread has ended", worker.is_dying, 60)
    assert worker.is_alive() and process.poll() is None
    os.write(process.stdin.fileno(), b"x")
    wait_for("its end", lambda: not worker.is_alive(), 60)
    assert worker.exit_code() == 5


def test_a_worker_without_a_process_group_moves_while_it_computes(start: Start) -> None:
    worker, _ = start("while True: pass")
    evidence_when(worker, lambda found: found.get("location") == "train.py:2 in <module>")
    before = worker.moved_at
    evidence_when(worker, lambda _: worker.moved_at > before)


@pytest.mark.parametrize(
    ("code", "reason", "is_consequence"),
    [
        ("raise ValueError('loss is nan')", "1: ValueError: loss is nan", False),
        ("sys.excepthook = lambda *_: None; {}['lr']", "1: KeyError: 'lr'", False),
        ("try: 1 / 0\nexcept Exception: sys.exit(2)", "2: ZeroDivisionError: division by zero", False),
        ("sys.exit('no data')", "1: no data", False),
        ("try: sys.exit('caught')\nexcept SystemExit: pass\nsys.exit(3)", "3", False),
        ("raise ConnectionResetError(104, 'Connection reset by peer')", "1: ConnectionResetError: [Errno 104] ", False),
        (f"raise RuntimeError({RESET[14:]!r})", f"1: {RESET}", True),
        (f"raise ValueError('step') from RuntimeError({RESET[14:]!r})", "1: ValueError: step", True),
        (f"try: 1 / 0\nfinally: raise RuntimeError({RESET[14:]!r})", "1: ZeroDivisionError", False),
        ("def f(:", "1: SyntaxError", False),
        (f"{PRINT_IN_C}\nraise RuntimeError({RESET[14:]!r})", f"1: {RESET}", True),
        (f"{PRINT_IN_C}\nsys.exit('no data')", "1: no data", False),
        ("try: 1 / 0\nexcept Exception: sys.excepthook(*sys.exc_info())\n{}['lr']", "1: KeyError: 'lr'", False),
        ("try: 1 / 0\nexcept Exception: sys.excepthook(*sys.exc_info()); os._exit(4)", "4: ZeroDivisionError", False),
    ],
)
def test_a_failure_has_the_exception(start: Start, code: str, reason: str, is_consequence: bool) -> None:
    worker, process = start(code)
    failure = failure_at_exit(worker, process)
    assert failure.describe().startswith(f"rank 3 ended with exit code {reason}")
    assert failure.is_consequence == is_consequence


def test_a_worker_that_has_only_printed_an_exception_is_not_failing(start: Start) -> None:
    worker, _ = start(f"{PRINT_IN_C}\ninput()")
    evidence_when(worker, lambda found: found.get("location") == "train.py:3 in <module>")
    assert (worker.answer["exception"], worker.record()) == ([], None)


def test_a_consequence_is_not_reported_while_another_worker_of_the_node_cleans_up(start: Start) -> None:
    worker, process = start("try: 1 / 0\nfinally: input()")
    evidence_when(worker, lambda found: found.get("location") == "train.py:3 in <module>")
    membership = mock.Mock(newcomers=0, has_left=False, end_cause=None)
    failures = _failures.Failures(membership, [worker])
    failures._note(_failures.failure_of(Worker(2, 0), 1, [(RESET, 1.0, [])]))
    failures.report(patiently=False)
    process.communicate("\n")
    failures.note_exit(worker, process.returncode)
    failures.report(patiently=False)
    assert [call.args[1]["failure"]["rank"] for call in membership.call.call_args_list] == [3]


def test_a_consequence_lets_its_true_cause_end_the_round() -> None:
    membership = mock.Mock(newcomers=0, has_left=False, end_cause=None)
    failures = _failures.Failures(membership, [])
    failures._note(_failures.failure_of(Worker(2, 0), 1, [(RESET, 1.0, [])]))
    clock = mock.Mock(monotonic=lambda: 1.0, sleep=lambda _: setattr(membership, "end_cause", "node c was lost"))
    with mock.patch.object(_failures, "time", clock):
        failures.report(patiently=False)
    membership.call.assert_not_called()


def test_a_module_has_its_exception_too(start: Start) -> None:
    worker, process = start("{}['lr']", shell='cd "${1%/*}"; exec "$0" -m train')
    assert failure_at_exit(worker, process).error == "KeyError: 'lr'"


def test_an_exception_that_the_script_prints_itself_comes_from_the_error_output(
    start: Start, tmp_path: pathlib.Path
) -> None:
    code = f"import traceback\ntry: raise RuntimeError({RESET[14:]!r})\nexcept: traceback.print_exc()\nsys.exit(1)"
    worker, process = start(code, shell='exec "$0" "$1" 2>"$1.log"')
    worker.error_output = str(tmp_path / "train.py.log")
    failure = failure_at_exit(worker, process)
    assert (failure.error, failure.is_consequence) == (RESET, True)


def test_an_exception_after_which_training_went_on_is_no_cause() -> None:
    chain = [(RESET, 100.0, []), ("ImportError: apex", 1.0, [])]
    failure = _failures.failure_of(Worker(0, 0, communicated_after=99.0), 1, chain)
    assert (failure.error, failure.is_consequence) == (RESET, True)


def test_without_a_probe_the_exception_comes_from_the_error_output(tmp_path: pathlib.Path) -> None:
    traceback = ["Traceback (most recent call last):", '  File "train.py", line 2, in f', "    f()", "KeyError: 'lr'"]
    worker = Worker(1, 0, error_output=str(tmp_path / "stderr.log"))
    for lines, exit_code, error in [
        (["step 1", *traceback, "a warning at exit"], 1, "KeyError: 'lr'"),
        ([*traceback[:-1], "OSError: old", *(f"[rank1]: {line}" for line in traceback)], 1, "KeyError: 'lr'"),
        (["terminate called after throwing", "  what():  CUDA error"], -signal.SIGABRT, "CUDA error"),
        (traceback, -signal.SIGKILL, ""),
    ]:
        (tmp_path / "stderr.log").write_text("\n".join(lines))
        assert _failures.failure_of(worker, exit_code, []).error == error


def test_the_flight_recorder_gives_the_oldest_unfinished_collective_and_global_peers() -> None:
    def entry(group: str, number: int, name: str, retired: bool) -> dict[str, Any]:
        fields = {"process_group": [group, ""], "collective_seq_id": number, "profiling_name": name, "retired": retired}
        return {**fields, "is_p2p": "<-" in name, "input_sizes": [[2]], "input_dtypes": ["Float"], "state": "scheduled"}

    entries = [
        entry("destroyed", 9, "gloo:barrier", False),
        entry("0", 6, "nccl:barrier", True),
        entry("0", 7, "nccl:all_reduce", False),
        entry("0", 8, "nccl:broadcast", False),
        entry("1", 0, "gloo:recv 1<-0", False),
    ]
    answer = {
        "is_joining": False,
        "call": None,
        "groups": [("0", [0, 1, 2, 3], 8), ("1", [1, 3], 1)],
        "recorders": [json.dumps({"entries": entries}).encode(), b"{}"],
        "stacks": [[("/venv/lib/python3.11/site-packages/torch/x.py", 1, "recv"), ("/home/train.py", 7, "main")]],
    }
    evidence = NodeEvidence(4)
    evidence.add(Worker(3, 0, answer=answer, last_answer=answer), has_moved=False)
    (found,) = evidence.message["workers"]
    assert [group["name"] for group in evidence.message["groups"]] == ["init", "0", "1"]
    assert found["location"] == "train.py:7 in main"
    assert {position["group"]: position["entered"] for position in found["positions"]} == {0: 1, 1: 8, 2: 0}
    assert found["operations"] == [
        {"group": 1, "name": "all_reduce", "sequence": 7, "shape": "Float[2]"},
        {"group": 2, "name": "recv", "is_p2p": True, "peer": 1},
        {"group": 1, "name": "barrier", "sequence": 6, "is_finished": True},
    ]


def test_ranges_cover_exactly_their_ranks() -> None:
    for bits in range(1, 512):
        ranks = [rank for rank in range(9) if bits >> rank & 1]
        ranges = rank_ranges(ranks[::-1])
        assert [one["first"] + i * one["stride"] for one in ranges for i in range(one["count"])] == ranks
    assert len(rank_ranges(list(range(3, 16_000, 8)))) == 1


def test_the_options_of_diagnosis_are_checked() -> None:
    assert conf.check({"stall_timeout": "1.5", "diagnosis": "True"}) == ({"stall_ms": 1500}, {"diagnosis": True})
    for wrong in ({"diagnosis": "later"}, {"suspect_after": "0"}, {"diagnosis": "off", "stall_timeout": "60"}):
        with pytest.raises(InvalidArgument, match=next(iter(wrong))):
            conf.check(wrong)
