"""How an agent judges workers that behave as they do with NCCL. These workers need neither torch nor a cluster."""

# ruff: noqa: F811 (The fixture `start` is imported.)

import json
import os
import pathlib
import signal
import time
import types
from typing import Any
from unittest import mock

import pytest
from cluster import wait_for
from probed_workers import QUEUED, RESET, Start, evidence_when, failure_at_exit, start  # noqa: F401 (fixture)
from rallypoint._agent import failures as _failures
from rallypoint._agent import hangs as _hangs
from rallypoint._agent import worker_watch
from rallypoint._agent.evidence import NodeEvidence
from rallypoint._agent.worker import Worker, ask, observe

WITH_LOG = 'exec "$0" "$1" 2>"$1.log"'
SURVIVE = "try: {}['old']\nexcept KeyError: traceback.print_exc()\n"
ITEM = [("train.py", 50, "main")]


def observe_until(worker: Worker, condition: Any) -> None:
    wait_for("the worker's state", lambda: observe([worker]) or condition(), 60)


@pytest.mark.parametrize(
    ("code", "seconds", "error", "is_consequence"),
    [
        ("raise RuntimeError('any new text' + input())", 0, "RuntimeError: any new text", True),
        ("raise RuntimeError('CUDA error: ECC' + input())", 0, "RuntimeError: CUDA error: ECC", False),
        ("input()\nraise RuntimeError('a timer')", 2.5, "RuntimeError: a timer", True),
        # The wait is over, but NCCL's watchdog notes that later.
        (
            "import threading\ninput()\ntimer = threading.Timer(0.1, finish)\ntimer.daemon = True\ntimer.start()\n1 / 0",
            2.5,
            "ZeroDivisionError: division by zero",
            False,
        ),
        (f"{SURVIVE}input()\nos.abort()", 0, "", True),
        ("input()\nos.write(2, b'  what():  CUDA error: x\\n')\nos.abort()", 0, "CUDA error: x", False),
        ("input()\nos.kill(os.getpid(), signal.SIGKILL)", 0, "", False),
    ],
)
def test_a_worker_that_fails_while_it_waits_is_a_victim(
    start: Start,
    tmp_path: pathlib.Path,
    code: str,
    seconds: float,
    error: str,
    is_consequence: bool,
) -> None:
    worker, process = start(QUEUED + code, shell=WITH_LOG)
    worker.error_output = str(tmp_path / "train.py.log")
    observe_until(worker, lambda: worker.waits and worker.waits[-1].seen_at - worker.waits[-1].since > seconds)
    process.signals_sent.update((signal.SIGABRT, signal.SIGKILL))
    process.communicate("\n")
    failure = failure_at_exit(worker, process)
    assert (failure.error, failure.is_consequence) == (error, is_consequence)


def test_an_abort_is_a_cause_if_the_worker_stood_still_without_waiting(start: Start) -> None:
    worker, process = start(QUEUED + "finish(); input(); os.abort()")
    observe_until(
        worker, lambda: worker.answer and worker.answer["has_recorder"] and time.monotonic() > worker.moved_at + 1
    )
    worker.moved_at -= 60
    process.signals_sent.add(signal.SIGABRT)
    process.communicate("\n")
    assert not failure_at_exit(worker, process).is_consequence


@pytest.mark.parametrize(
    "line",
    [
        "[E ProcessGroupNCCL.cpp] Aborting process on rank 1 due to timeout - collective operation timed out",
        "  what():  Operation timed out after 600000 ms",
        "  what():  retrieving ncclUniqueId from [0], but store->get('0') got error: Socket Timeout",
        "[F] Terminating the process after attempting to dump debug info, due to collective timeout or exception.",
    ],
)
def test_the_last_words_of_a_watchdog_are_consequences(tmp_path: pathlib.Path, line: str) -> None:
    (tmp_path / "log").write_text(f"Traceback (most recent call last):\n  File x\nKeyError: 'old'\n{line}\n")
    assert _failures.failure_of(Worker(0, 0, error_output=str(tmp_path / "log")), -signal.SIGABRT, []).is_consequence


def test_a_traceback_after_which_the_worker_has_communicated_is_no_cause(
    start: Start,
    tmp_path: pathlib.Path,
) -> None:
    steps = "import select\nwhile not select.select([0], [], [], 0.05)[0]: counters['last_enqueued_collective'] += 1\n"
    worker, process = start(f"{QUEUED}{SURVIVE}{steps}os._exit(1)", shell=WITH_LOG)
    worker.error_output = str(tmp_path / "train.py.log")
    observe_until(worker, lambda: 0 < worker.survived_output_bytes == os.path.getsize(worker.error_output))
    process.communicate("\n")
    assert failure_at_exit(worker, process).error == ""


def failures_after(ended: dict[str, Any], *workers: Worker) -> _failures.Failures:
    membership = mock.Mock(newcomers=0, has_left=False, end_cause="over")
    membership.was_just_frozen.return_value = False
    membership.round.number, membership.call.return_value = 1, {"ended": {"round": "1", **ended}}
    return _failures.Failures(membership, list(workers))


@pytest.mark.parametrize(
    ("code", "is_blocked"),
    [
        ("block()", True),
        ("finish(); block()", False),
        ("signal.signal(signal.SIGTERM, lambda *_: block()); signal.raise_signal(15)", False),
        ("signal.signal(15, lambda *_: 1 / 0)\ntry: print(flush=True); input()\nexcept: pass\nblock()", False),
        ("try: sys.exit(0)\nfinally: block()", False),
        ("try: 1 / 0\nfinally: block()", False),
    ],
)
def test_a_worker_is_blocked_only_if_it_waits_and_runs_no_handler(start: Start, code: str, is_blocked: bool) -> None:
    worker, process = start(f"{QUEUED}signal.signal(signal.SIGTERM, lambda *_: None)\n{code}")
    process.stdout.readline()
    wait_for("it stands", lambda: len({ask([worker])[0]["position"] for _ in range(5)}) == 1, 60)
    watch = worker_watch.WorkerWatch(worker)

    def look() -> bool:
        time.sleep(0.1)
        return watch.look(ask([worker], b"t")[0], False, False).is_blocked

    with mock.patch.multiple(worker_watch, _BLOCKED_SECONDS=0.6, CLEAN_UP_SECONDS=600):
        assert not look()
        watch.note_signal()
        process.terminate()
        assert any(look() for _ in range(600 if is_blocked else 12)) == is_blocked


@pytest.mark.parametrize(
    ("ended", "is_named"), [({"reporter": "a"}, True), ({"reporter": "a", "culprit": "c"}, False), ({}, False)]
)
def test_an_exit_with_0_is_a_failure_only_if_nothing_else_explains_the_consequences(
    start: Start,
    ended: dict[str, str],
    is_named: bool,
) -> None:
    worker, process = start("pass")
    process.wait(60)
    failures = failures_after({"kind": "WORKER_FAILED", **ended}, worker)
    failures.settle()
    text = "rank 3 exited with code 0 while other ranks still needed it"
    assert (failures.first and failures.first.describe()) == (text if is_named else None)


def test_the_last_line_of_a_job_names_the_culprit_and_not_the_victim() -> None:
    failures = failures_after({"culprit": "b", "cause": "rank 2 hangs"})
    failures._note(_failures.failure_of(Worker(0, 0), 1, [(RESET, 1.0, [])]))
    assert failures.final_text() == "rank 2 hangs"


def test_an_exception_whose_clean_up_blocks_is_in_the_evidence_and_in_the_log(
    start: Start,
    caplog: pytest.LogCaptureFixture,
) -> None:
    worker, _ = start("try: raise MemoryError('CUDA out of memory')\nfinally: input()")
    found = evidence_when(worker, lambda found: "MemoryError" in found.get("exception", ""))
    assert found["exception"] == "MemoryError: CUDA out of memory (train.py:2 in <module>)"
    failures_after({"kind": "NODE_LOST"}, worker).settle()
    assert 'train.py", line 2, in <module>' in caplog.text and "MemoryError: CUDA out of memory" in caplog.text


def test_an_exception_is_in_the_log_although_its_clean_up_has_communicated(
    start: Start,
    caplog: pytest.LogCaptureFixture,
) -> None:
    worker, _ = start("try: raise OSError('Operation timed out after 30000 milliseconds')\nfinally: input()")
    evidence_when(worker, lambda found: "timed out" in found.get("exception", ""))
    worker.communicated_after = time.monotonic() + 5
    failures_after({"kind": "NODE_LOST"}, worker).settle()
    assert "OSError: Operation timed out after 30000 milliseconds" in caplog.text


def entry(name: str, number: int, is_done: bool, group: str = "0") -> dict[str, Any]:
    fields = {"process_group": [group, ""], "profiling_name": name, "collective_seq_id": number, "retired": is_done}
    return {**fields, "is_p2p": " " in name or "coalesced" in name, "input_sizes": [[8]], "input_dtypes": ["Float"]}


def evidence_of(entries: list[dict[str, Any]], **fields: Any) -> tuple[dict[str, Any], list[str]]:
    """Returns the evidence of rank 0, and its unfinished operations."""
    answer = {"is_joining": False, "call": None, "groups": [("0", [0, 1, 2, 3], 9)], "stacks": [ITEM], **fields}
    answer["recorders"] = [json.dumps({"entries": entries}).encode()]
    evidence = NodeEvidence(4)
    evidence.add(Worker(0, 0, answer=answer, last_answer=answer), has_moved=False)
    (found,), groups = evidence.message["workers"], evidence.message["groups"]
    waits = [one for one in found["operations"] if not one.get("is_finished")]
    return found, [
        f"{one['name']} {one.get('peer', one.get('sequence'))} in {groups[one['group']]['name']}" for one in waits
    ]


def test_the_parts_of_a_batch_end_with_it_and_leave_room_for_collectives() -> None:
    parts, queued = (
        [entry("nccl:send 0->1", 8, False), entry("nccl:recv 0<-3", 8, False)],
        entry("nccl:barrier", 9, False),
    )
    assert evidence_of([*parts, entry("nccl:coalesced", 8, True)])[1] == []
    assert evidence_of([*parts, entry("nccl:all_reduce", 9, True)])[1] == ["send 1 in 0", "recv 3 in 0"]
    assert evidence_of([entry("nccl2:send 0->1", 8, False), entry("nccl2:all_reduce", 9, True)])[1] == []
    waits = evidence_of([*parts, entry("nccl:coalesced", 8, False)] * 20 + [queued])[1]
    assert waits == ["barrier 9 in 0", "send 1 in 0", "recv 3 in 0", "coalesced None in 0"]


def test_the_halves_of_a_mixed_group_count_separately() -> None:
    gather = entry("gloo:all_gather", 2, False)
    assert evidence_of([gather])[1] == ["all_gather 2 in 0"]
    assert evidence_of([gather], mixed_groups=["0"])[1] == ["all_gather 2 in 0 (gloo)"]
    found, waits = evidence_of([entry("nccl:all_reduce", 9, True), gather])
    assert waits == ["all_gather 2 in 0 (gloo)"] and [one["entered"] for one in found["positions"]] == [1, 2, 9]


def test_a_rank_that_destroys_its_group_does_not_wait_for_a_collective() -> None:
    call = {"name": "destroy_process_group", "group": None, "peer": None}
    stacks = [[("/site-packages/torch/distributed/distributed_c10d.py", 1, call["name"]), *ITEM]]
    for entries in ([], [entry("nccl:all_reduce", 9, True)]):
        found, waits = evidence_of(entries, call=call, stacks=stacks)
        assert (found["knows_operations"], found["in_communication"], waits) == (True, False, [])


def test_the_use_of_the_cpu_is_left_out_if_cuda_may_spin(start: Start) -> None:
    worker, process = start(
        "import types; input(); sys.modules['torch.cuda'] = types.SimpleNamespace(_initialized=True); input()"
    )
    evidence_when(worker, lambda found: "cpu_percent" in found)
    os.write(process.stdin.fileno(), b"\n")
    evidence_when(worker, lambda found: found["state"] == "STILL" and "cpu_percent" not in found)


@pytest.mark.parametrize("own", [{}, {"TORCH_FR_BUFFER_SIZE": "0"}, {"TORCH_NCCL_TRACE_BUFFER_SIZE": "50"}])
def test_the_flight_recorder_is_on_before_the_first_round_unless_the_user_has_set_it(own: dict[str, str]) -> None:
    with mock.patch.dict(os.environ, own, clear=True):
        diagnosis = _hangs.Diagnosis(types.SimpleNamespace(run="train"), None)
        assert dict(os.environ) == own if own else os.environ["TORCH_FR_BUFFER_SIZE"] == "2000"
        diagnosis.close()
        assert dict(os.environ) == own


@pytest.mark.parametrize(("shell", "is_warned"), [('PYTHONPATH=/code exec "$0" "$1"', True), ('exec "$0" "$1"', False)])
def test_the_agent_says_that_stall_timeout_needs_the_probe(
    start: Start,
    caplog: pytest.LogCaptureFixture,
    shell: str,
    is_warned: bool,
) -> None:
    worker, process = start("print(flush=True); input()", shell=shell)
    process.stdout.readline()
    watch = _hangs._HangWatch(mock.Mock(run="train", end_cause="over"), [worker], None)
    for now in (0.0, 10.0, 20.0):
        watch._check_probes(now)
    assert caplog.text.count("stall_timeout cannot work for rank 3") == is_warned


def test_an_inquiry_after_a_signal_gets_the_evidence_from_before_it(start: Start) -> None:
    worker, process = start("def read_batch(): print(flush=True); time.sleep(600)\nread_batch()")
    process.stdout.readline()
    evidence_when(worker, lambda found: "in read_batch" in found.get("location", ""))
    membership = mock.Mock(run="train", end_cause=None, wants_stall_limit=False, **{"round.world_size": 4})
    membership.was_just_frozen.return_value = membership.state.workers.stopped_first = False
    with mock.patch("threading.Thread"):
        watch = _hangs._HangWatch(membership, [worker], None)

    def answer(inquiry: int) -> Any:
        watch._step({"inquiry": inquiry, "stack_bytes_max": 10_000}, 10.0)
        return inquiry and membership.call.call_args.args[1]["evidence"]["workers"][0]

    before = answer(1)
    membership.state.workers.stopped_first = True
    process.terminate()
    process.wait(60)
    time.sleep(0.1)
    after = answer(2)
    assert "in read_batch" in after["location"] and after["still_ms"] >= before["still_ms"] + 100
    answer(0)
    assert "location" not in answer(3)
