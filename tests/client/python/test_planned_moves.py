"""Planned saves and moves under torchrun. The workers import no torch, and no agent has a restart to spend."""

import os
import pathlib
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import pytest
import rallypoint
from cluster import wait_for
from moving_job import MovingJob
from rallypoint._agent import saves
from rallypoint._agent.core.values import UNIMPLEMENTED
from rallypoint._agent.processes import descendants
from rallypoint._agent.save_links import SaveLinks
from rallypoint._worker.save_point import VARIABLE, SavePoint
from training import PYTHON, command_line

UNCONFIRMED = "the save is not confirmed, because a worker did not call job.saved()"
Start = Callable[..., MovingJob]


@pytest.fixture
def start(endpoints: str, client: rallypoint.Client, tmp_path: pathlib.Path) -> Iterator[Start]:
    made = []

    def start_job(
        size: str, names: str, workers: int = 1, code: int = 0, shell: bool = False, **options: Any
    ) -> MovingJob:
        launcher = ("--max_restarts=0", f"--nproc_per_node={workers}")
        job = MovingJob(tmp_path, client, endpoints, size, launcher=launcher, **options)
        made.append(job)
        if shell:
            job.script = ["--no_python", "sh", "-c", '"$@"; exit', "sh", PYTHON, *job.script]
        job.environment = {**job.environment, "CODE": str(code)}
        for name in names:
            job.start_agent(name)
        job.wait_for_steps(1, workers * min(len(names), int(size[-1])))
        return job

    yield start_job
    for job in made:
        print(job.log_tail())
        job.stop()


def check_move(job: MovingJob, round_number: int, savers: int, workers: int) -> None:
    """All workers of the round have saved at one step, and those of the next round go on from there."""
    job.wait_for_steps(round_number + 1, workers)
    saved = job.steps_of("saved", round_number)[-savers:]
    assert saved == [saved[0]] * savers
    assert job.steps_of("start", round_number + 1) == [saved[0]] * workers
    assert job.describe()["failures"] == 0


def seated_node(job: MovingJob, round_number: int, rank: int) -> str:
    return str(next(event["node"] for event in job.events("start", round_number) if event["rank"] == rank))


@pytest.mark.main
@pytest.mark.sample
def test_a_save_a_drain_and_a_signal_lose_no_step(start: Start) -> None:
    job = start("2", "abc", workers=2)
    assert job.save()["save"]["phase"] == "SAVED"
    assert len(set(job.steps_of("saved", 1))) == 1 and len(job.events("saved")) == 4
    assert [event["to"] for event in job.job.history()][-2:] == ["CHECKPOINTING", "RUNNING"]

    drained = seated_node(job, 1, 0)
    job.wait_for_spare(*set("abc") - {drained, seated_node(job, 1, 2)})
    job.drain(drained)
    check_move(job, 1, savers=4, workers=4)
    assert drained not in {event["node"] for event in job.events("start", 2)}
    job.drain(drained, False)

    preempted = seated_node(job, 2, 0)
    job.agents[preempted].terminate()
    check_move(job, 2, savers=4, workers=4)
    job.agents[preempted].wait(30)
    assert job.causes() == [
        f"node {drained} is drained; all workers saved first",
        f"node {preempted} was told to stop; all workers saved first",
    ]
    assert not job.events("signal"), "no handler runs in a worker that has saved"


@pytest.mark.main
@pytest.mark.parametrize(("names", "style"), [("ab", "saved"), ("b", "next"), ("b", "exit")])
def test_a_signal_to_every_process_of_a_node_loses_no_step(start: Start, names: str, style: str) -> None:
    job = start("2", "ab", style=style)
    for pid in [pid for name in names for pid in reversed(descendants(job.agents[name].pid))]:
        os.kill(pid, signal.SIGTERM)
    for name in names:
        job.agents[name].wait(60)
    outcome = "all workers saved first" if style == "saved" else UNCONFIRMED
    assert job.causes()[0].endswith(f"was told to stop; {outcome}")
    assert job.steps_of("saved", 1) == [int((job.directory / "checkpoint").read_text())] * 2
    assert len(job.events("signal")) == (2 if style == "saved" else 0)


def test_a_script_saves_although_its_shell_ends_before_the_agent_has_the_signal(start: Start) -> None:
    job = start("1", "a", shell=True)
    pids = descendants(job.agents["a"].pid)[1:]
    for pid in pids:
        os.kill(pid, signal.SIGTERM)
    time.sleep(0.3)  # The agent polls its workers meanwhile.
    job.agents["a"].terminate()
    job.agents["a"].wait(60)
    assert job.causes() == ["node a was told to stop; all workers saved first"]
    wait_for("the end of all processes", lambda: not any(map(command_line, pids)), 30)
    assert "agent has ended during a planned save" not in job.output()


def test_an_unconfirmed_save_fails_but_a_resize_goes_ahead(start: Start) -> None:
    job = start("1:2", "a", style="next", conf="last_call_timeout=0")
    run = job.save()
    assert (run["save"]["phase"], run["save"]["saved_number"], run["save_failure"]) == ("CALLED_OFF", 0, UNCONFIRMED)
    job.start_agent("b")
    check_move(job, 1, savers=1, workers=2)
    assert job.causes() == [f"the job grows by node b; {UNCONFIRMED}"]
    assert "saved" not in job.output().replace("saved()", "")


@pytest.mark.parametrize("style", ["next", "none"])
def test_a_drain_knows_whether_the_workers_of_the_round_can_save(start: Start, style: str) -> None:
    job = start("1", "ab", workers=2, style=style)
    for round_number in (1, 2):
        job.wait_for_steps(round_number, 2)
        node = seated_node(job, round_number, 0)
        if style == "none":
            assert not job.would_save(node)
        else:
            wait_for("the agent's report", lambda: job.would_save(node), 30)  # noqa: B023
        job.drain(node)


def test_an_exit_after_a_save_does_not_finish_the_job(start: Start) -> None:
    job = start("2", "ab", style="exit")
    job.save()
    check_move(job, 1, savers=2, workers=2)
    job.end_at(max(job.steps_of("step", 2)) + 200)
    assert [agent.wait(60) for agent in job.agents.values()] == [0, 0]
    assert (job.job.state, job.job.show().round) == ("SUCCEEDED", 2)


@pytest.mark.parametrize("code", [0, 143])
def test_exits_after_a_signal_lead_to_one_new_round(start: Start, code: int) -> None:
    job = start("1:2", "ab", style="signal", code=code)
    job.agents["b"].terminate()
    check_move(job, 1, savers=2, workers=1)
    job.end_at(0)
    assert job.agents["a"].wait(60) == 0
    assert (job.job.state, job.job.show().round) == ("SUCCEEDED", 2)


def test_an_option_lets_such_exits_finish(start: Start) -> None:
    job = start("1:2", "ab", style="signal", conf="restart_after_signal=false")
    job.agents["b"].terminate()
    assert job.agents["a"].wait(60) == 1 and "has not succeeded" in job.output()
    assert len(job.events("saved")) == len(job.events("start")) == 2


def test_a_script_without_the_call_is_moved_all_the_same(start: Start) -> None:
    job = start("1", "ab", style="none")
    first = seated_node(job, 1, 0)
    assert job.save()["save_failure"] == f"on node {first}, rank 0 has not called job.should_save()"
    job.drain(first)
    job.wait_for_steps(2, 1)
    assert job.causes() == [
        f"node {first} is drained; nothing was saved: on node {first}, rank 0 has not called job.should_save()"
    ]


def test_the_ordinary_restart_follows_a_save_that_takes_too_long(start: Start) -> None:
    job = start("1:2", "ab", style="stuck", conf="save_timeout=2")
    leaving = job.agents[seated_node(job, 1, 1)]
    leaving.terminate()
    wait_for("rank 1 has saved", lambda: job.events("saved"), 30)
    leaving.terminate()
    job.wait_for_steps(2, 1)
    assert job.steps_of("start", 2) == [0] and job.describe()["failures"] == 0
    assert job.causes()[0].endswith("its planned save was not completed")
    assert "save_timeout" in job.output(), "the second signal has not ended the wait"


def test_workers_go_on_after_a_save_that_some_cannot_confirm(start: Start) -> None:
    job = start("1", "a", workers=2, style="mixed", conf="save_timeout=1")
    assert "did not save within 1.0 s" in job.save()["save_failure"]
    saved = job.steps_of("saved", 1)[0]
    wait_for("further steps", lambda: max(job.steps_of("step", 1)) > saved + 1, 30)


def test_a_worker_that_dies_in_a_save_is_blamed(start: Start) -> None:
    job = start("2", "ab", style="stuck")
    job.drain(seated_node(job, 1, 1))
    wait_for("rank 1 has saved", lambda: job.events("saved") and job.job.state == "CHECKPOINTING", 30)
    with job.job.checkpointing():
        pass
    assert job.job.state == "CHECKPOINTING", "a block of the script does not end the planned save"
    os.kill(next(event["pid"] for event in job.events("start") if event["rank"] == 0), signal.SIGKILL)
    end = job.job.wait(60)
    assert end.state == "FAILED" and "rank 0 was killed by SIGKILL" in end.cause


# ---- One agent and its workers in this process


@pytest.fixture
def links() -> Iterator[SaveLinks]:
    made = SaveLinks([0, 1])
    yield made
    made.close()


def connected(links: SaveLinks, rank: int, calls: int) -> SavePoint:
    point = SavePoint()
    with mock.patch.dict(os.environ, {VARIABLE: links.address, "RANK": str(rank)}):
        assert not any(point.should_save() for _ in range(calls))
    return point


def test_a_held_worker_passes_no_call_before_the_decision(links: SaveLinks) -> None:
    slow, _ = connected(links, 0, 3), connected(links, 1, 5)
    assert links.hold(1, 10).calls == 5
    assert not slow.count_if_ordinary()
    answers: list[bool] = []
    thread = threading.Thread(target=lambda: answers.extend(slow.should_save() for _ in range(3)))
    thread.start()
    thread.join(0.1)
    assert answers == []
    links.release(6)
    thread.join(10)
    assert answers == [False, False, True]


@pytest.mark.parametrize("says_so", [True, False])
def test_a_failed_save_is_not_confirmed(links: SaveLinks, says_so: bool) -> None:
    def work(point: SavePoint, fails: bool) -> None:
        assert point.should_save()
        if not fails:
            point.saved()
        elif says_so:
            point.save_failed("disk\nfull")
        else:
            point.should_save()

    points, outcomes = [connected(links, rank, 1) for rank in (0, 1)], []
    for number in (1, 2):
        links.release(links.hold(number, 10).calls + 1)
        threads = [threading.Thread(target=work, args=(points[rank], (rank, number) == (1, 2))) for rank in (0, 1)]
        for thread in threads:
            thread.start()
        outcome = links.wait_until_saved(time.monotonic() + 10)
        outcomes.append((outcome.have_all, outcome.failure))
        links.resume()
        for thread in threads:
            thread.join(10)
    reason = "disk full" if says_so else "it has skipped saved()"
    assert outcomes == [(True, ""), (False, f"rank 1 could not save: {reason}")]


def test_a_worker_does_not_go_on_without_the_decision(links: SaveLinks) -> None:
    point, _ = connected(links, 0, 1), connected(links, 1, 1)
    links.hold(1, 10)
    links.close()
    with pytest.raises(rallypoint.errors.Unavailable, match="agent has ended during a planned save"):
        point.should_save()


def test_a_refusal_names_the_rank_and_strangers_are_no_workers(links: SaveLinks) -> None:
    connected(links, 0, 1)
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as stranger:
        stranger.connect("\0" + links.address.partition(":")[0])
        stranger.send(b"hello guess 1")
        assert links.refusal() == "rank 1 has not called job.should_save()"
    connected(links, 1, 1)
    connected(links, 1, 1)
    assert links.hold(1, 10).refusal == "several processes of rank 1 call job.should_save()"


def test_the_ability_to_save_is_reported_until_the_cluster_answers(links: SaveLinks) -> None:
    for last in ({}, rallypoint.errors.error_of(UNIMPLEMENTED, "it needs cluster version 9")):
        membership = mock.Mock(run="job")
        membership.name, membership.call.side_effect = "a", [rallypoint.errors.Unavailable("away"), last]
        thread = threading.Thread(target=saves._report_ability, args=(membership, links, 3))
        with mock.patch.object(saves, "_RETRY_SECONDS", 0):
            thread.start()
            if not last:
                connected(links, 0, 1)
                thread.join(0.2)
                assert not membership.call.called, "rank 1 has not called should_save()"
                connected(links, 1, 1)
            thread.join(10)
        call = mock.call("Rendezvous/CanSave", {"run": "job", "node": "a", "round": 3})
        assert membership.call.mock_calls == [call, call] and not thread.is_alive()


def test_outside_the_plug_in_no_call_asks_for_a_save(shared: rallypoint.Client) -> None:
    job = rallypoint.Job(shared, "alone")
    assert not any(job.should_save() for _ in range(3))
    job.saved()
