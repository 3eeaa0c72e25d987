"""Whom a job under torchrun blames for hangs and exceptions, in scripts that know nothing of Rallypoint."""

import pathlib
from typing import Any

import pytest
from cluster import REPOSITORY, wait_for
from obedient_workers import Nodes, Start, start  # noqa: F401 (fixture)
from probed_workers import RESET

# These run inside the workers of support/obedient_workers.py. Each `pause` lasts until the test creates a file.
PAUSE = """
def pause(name):
    pathlib.Path(f"{sys.argv[1]}/{name}.began").touch()
    while not os.path.exists(f"{sys.argv[1]}/{name}.over"):
        time.sleep(0.05)
"""
TRAINING = """
def load_data(): pause("data")
def evaluate(): pause("evaluation")
def stick(): pause("for ever")
is_late = os.environ["RANK"] == "1"
if is_late: load_data()
dist.init_process_group("gloo")
dist.all_reduce(torch.ones(1))
if not is_late: evaluate()
dist.all_reduce(torch.ones(1))
if is_late: stick()
dist.all_reduce(torch.ones(1))
"""
# Both ranks have a handler for SIGTERM, as with Lightning. Neither can run it.
OUT_OF_MEMORY = f"""
sys.path.append("{REPOSITORY}/tests/support")
import torch, torch.distributed as dist, nccl_like
signal.signal(signal.SIGTERM, lambda *_: None)
dist.init_process_group(nccl_like.BACKEND)
dist.barrier()
try:
    if dist.get_rank() == 1:
        raise MemoryError("CUDA out of memory")
    dist.all_reduce(torch.ones(1))
    nccl_like.synchronize()
finally:
    dist.destroy_process_group()
"""


def begin(nodes: Nodes, node: str, code: str) -> None:
    nodes.worker(node)
    (nodes.directory / "draft").write_text(PAUSE + code)
    (nodes.directory / "draft").rename(nodes.directory / f"{node}.1.code")


def diagnosis_of(nodes: Nodes) -> dict[str, Any]:
    answer = nodes.job._client._call("/rallypoint.v1.JobStatus/Detail", {"job": "train"}, repeatable=True)
    return answer.get("diagnosis") or {}


@pytest.mark.main
def test_hangs_are_shown_and_only_the_limit_of_the_user_ends_one(start: Start) -> None:  # noqa: F811
    nodes = start("2", "ab", conf="suspect_after=1")
    names = nodes.by_rank()
    for name in names:  # A verdict on a slow import would stand until its next refresh.
        begin(nodes, name, "import torch, torch.distributed as dist")
    wait_for("the imports", lambda: not list(nodes.directory.glob("*.code")), 240)
    for name in names:
        begin(nodes, name, TRAINING)

    def is_named(rank: int, function: str) -> bool:
        found = diagnosis_of(nodes)
        verdict = found.get("verdict", {})
        is_right = (verdict.get("rank"), verdict.get("node")) == (rank, names[rank])
        return is_right and found["is_suspected"] and f" in {function}\n" in found["stacks"][0]["text"]

    wait_for("the rank that is late for init_process_group()", lambda: is_named(1, "load_data"), 240)
    (nodes.directory / "data.over").touch()
    wait_for("the rank that evaluates", lambda: is_named(0, "evaluate"), 120)
    nodes.wait_for_output("a hang is suspected: ")
    (nodes.directory / "evaluation.over").touch()
    wait_for("the rank that is stuck", lambda: is_named(1, "stick"), 120)
    assert nodes.job.show().round == 1

    nodes.job.configure(stall_timeout=2)
    # The agents have no restart, but a hang needs none.
    assert [nodes.worker(name, 2)["TORCHELASTIC_RESTART_COUNT"] for name in names] == ["0", "0"]
    assert next(event["culprit"] for event in nodes.job.history() if event["to"] == "RESTARTING") == names[1]


def test_with_nccl_an_exception_is_named_though_its_clean_up_blocks(start: Start) -> None:  # noqa: F811
    nodes = start("2", "ab", conf="suspect_after=1")
    names = nodes.by_rank()
    for name in names:
        begin(nodes, name, "import torch, torch.distributed as dist")
    wait_for("the imports", lambda: not list(nodes.directory.glob("*.code")), 240)
    for name in names:
        begin(nodes, name, OUT_OF_MEMORY)
    nodes.wait_for_output("it has raised MemoryError: CUDA out of memory")
    assert diagnosis_of(nodes)["verdict"]["rank"] == 1
    nodes.job.configure(stall_timeout=2)
    nodes.worker(names[0], 2)
    assert "rank 1 has raised an exception, and still handles it or cleans up" in nodes.output()
    assert "rank 0 waits for other ranks and cannot obey SIGTERM" in nodes.output()


def test_the_first_worker_to_raise_is_the_cause_though_it_exits_last(start: Start) -> None:  # noqa: F811
    nodes = start("2", "ab")
    first, second = nodes.by_rank()
    begin(nodes, first, "try:\n    raise ValueError('loss is nan')\nfinally:\n    pause('clean-up')")
    wait_for("it cleans up", (nodes.directory / "clean-up.began").exists, 60)
    nodes.execute(second, f"raise RuntimeError({RESET[14:]!r})")
    wait_for("the round is over", lambda: nodes.job.state != "RUNNING", 60)
    (nodes.directory / "clean-up.over").touch()
    end = nodes.job.wait(60)
    assert (end.state, end.round) == ("FAILED", 1)
    assert end.cause.startswith(f"node {first} may not restart its workers (--max_restarts=0): rank 0 ")
    assert end.cause.endswith("ValueError: loss is nan")
    assert all(agent.wait(60) != 0 for agent in nodes.agents.values())


def test_every_round_keeps_its_logs_and_diagnosis_can_be_off(start: Start, tmp_path: pathlib.Path) -> None:  # noqa: F811
    nodes = start("1", "", conf="diagnosis=off", restarts=1)
    nodes.launcher.append("--redirects=2")
    nodes.start_agent("a")
    for number in (1, 2, 3):
        nodes.execute("a", f"assert '_rallypoint_probe' not in sys.modules; print('round {number}')", number)
        if number == 1:  # The agent does not count this restart, because its worker has not failed.
            nodes.job._client._call("/rallypoint.v1.Rendezvous/Fail", {"run": "train", "node": "a", "round": 1})
        elif number == 2:
            nodes.execute("a", "raise KeyError('lr')", number)
    logs = {path.parts[-3]: path.read_text() for path in tmp_path.glob("workers_a_*/*/*/0/stdout.log")}
    assert logs == {"attempt_0_round_1": "round 1\n", "attempt_0": "round 2\n", "attempt_1": "round 3\n"}
    assert "rank 0 ended with exit code 1: KeyError: 'lr'; workers restart" in nodes.output()
