"""Which agents of an embedded job belong to one launch. tests/embedded/test_launches.py runs real ones."""

import dataclasses
import pathlib
import sys
from typing import Any

import pytest
from rallypoint._agent import torch_adapter
from rallypoint._agent.embedded.commands import command_hash, command_text
from rallypoint._agent.embedded.launch_rule import (
    SPREAD_SECONDS,
    Agent,
    Job,
    Scene,
    Step,
    SurvivorStep,
    next_step,
    survivor_step,
)
from torch.distributed import run
from torch.distributed.elastic.rendezvous import registry

JOIN, WAIT, CLOSE, FAIL = Step.JOIN, Step.WAIT, Step.CLOSE_OLD_LAUNCH, Step.FAIL
THERE = Agent("old", 1, is_earlier=True)
HERE = dataclasses.replace(THERE, is_here=True)
SURVIVOR = dataclasses.replace(HERE, is_survivor=True)
SIBLING, SIBLING_WITH_RIVAL = Agent("new"), Agent("new", has_rival=True)
STARTING = Job(2, present=frozenset({1}))
STUCK = dataclasses.replace(STARTING, is_new=False)  # It has never had a round.
WAITING = dataclasses.replace(STUCK, seats=frozenset({1, 2}), gone=frozenset({2}))
SAVING = dataclasses.replace(WAITING, has_workers=True)
RESTARTING = dataclasses.replace(WAITING, present=frozenset({1, 2}), gone=frozenset())
RUNNING = dataclasses.replace(RESTARTING, is_running=True, has_workers=True)
ENDED = dataclasses.replace(WAITING, is_closed=True, present=frozenset(), gone=frozenset({1, 2}))

# What an agent with the command "new" sees -> its step at once, and after the wait for the rest of its launch.
ROWS = {
    "the same command": (Scene("new", 2, [dataclasses.replace(HERE, command="new")], RUNNING), JOIN, JOIN),
    "only agents of 0.4.0": (Scene("new", 2, [], RUNNING), JOIN, JOIN),
    "arguments for each node": (Scene("new", 2, [THERE], STARTING), JOIN, JOIN),
    "arguments for each agent of a host": (Scene("new", 2, [HERE], STARTING), JOIN, JOIN),
    "the second of them is late": (Scene("new", 2, [HERE], STUCK), WAIT, JOIN),
    "one of them returns": (Scene("new", 2, [HERE], WAITING, True, frozenset({"old"})), JOIN, JOIN),
    "a replacement with known arguments": (Scene("new", 2, [THERE], WAITING, True), JOIN, JOIN),
    "a replacement with other arguments": (Scene("new", 2, [THERE], WAITING), WAIT, JOIN),
    "a spare with other arguments": (Scene("new", 2, [THERE], RUNNING), WAIT, JOIN),
    "two spares on one host": (
        Scene("new", 2, [THERE, Agent("x", 7, is_here=True, is_earlier=True)], RUNNING),
        WAIT,
        JOIN,
    ),
    "a relaunch": (Scene("new", 2, [HERE], WAITING), CLOSE, CLOSE),
    "a relaunch beside a job with another id": (Scene("new", 2, [HERE], WAITING, has_guests=True), FAIL, FAIL),
    "a relaunch on another host": (Scene("new", 2, [THERE, SIBLING_WITH_RIVAL], WAITING), WAIT, WAIT),
    "a whole relaunch before the first round": (Scene("new", 2, [HERE, SIBLING], STUCK), CLOSE, CLOSE),
    "an elastic relaunch before the first round": (Scene("new", 4, [HERE, SIBLING], STUCK), CLOSE, CLOSE),
    "a running round with a spare that has outlived its members": (
        Scene("new", 2, [dataclasses.replace(SURVIVOR, is_here=False), SIBLING_WITH_RIVAL], RUNNING),
        FAIL,
        FAIL,
    ),
    "a running round": (Scene("new", 2, [HERE], RUNNING), FAIL, FAIL),
    "a running round on another host": (Scene("new", 2, [THERE, SIBLING_WITH_RIVAL], RUNNING), FAIL, FAIL),
    "a restart": (Scene("new", 2, [HERE], RESTARTING), FAIL, FAIL),
    "a save": (Scene("new", 2, [HERE], SAVING), WAIT, FAIL),
    "the later of two jobs": (Scene("new", 1, [Agent("old", is_here=True, is_earlier=True)], Job(1)), FAIL, FAIL),
    "the earlier of two jobs": (Scene("new", 1, [Agent("old", is_here=True)], Job(1)), JOIN, JOIN),
    "a job that has ended": (Scene("new", 2, [HERE], ENDED), JOIN, JOIN),
    "a job that gives way": (Scene("new", 2, [THERE], dataclasses.replace(ENDED, is_giving_way=True)), WAIT, WAIT),
    "a survivor of lost members": (Scene("new", 2, [SURVIVOR], STARTING), WAIT, WAIT),
    "a survivor on another host": (
        Scene("new", 2, [dataclasses.replace(SURVIVOR, is_here=False), SIBLING_WITH_RIVAL], STARTING),
        JOIN,
        JOIN,
    ),
}


@pytest.mark.parametrize("row", ROWS)
def test_an_arriving_agent_takes_the_step_of_its_row(row: str) -> None:
    scene, *steps = ROWS[row]
    assert [next_step(scene, 0), next_step(scene, SPREAD_SECONDS)] == steps


@pytest.mark.parametrize(
    ("others", "first", "last"),
    [
        ([Agent("old", is_here=True)], SurvivorStep.START, SurvivorStep.START),
        ([Agent("x", is_survivor=True), Agent("x", is_here=True)], SurvivorStep.START, SurvivorStep.START),
        ([Agent("new")], SurvivorStep.WAIT, SurvivorStep.START),
        ([Agent("new", is_here=True)], SurvivorStep.GIVE_WAY, SurvivorStep.GIVE_WAY),
    ],
)
def test_a_survivor_gives_way_only_to_a_new_command_on_its_host(others: list[Agent], first: Any, last: Any) -> None:
    assert [survivor_step("old", others, waited) for waited in (0, SPREAD_SECONDS)] == [first, last]


def test_a_script_counts_by_its_name_and_contents(tmp_path: pathlib.Path) -> None:
    texts = []
    for folder, contents in (("a", "pass"), ("b", "pass"), ("c", "other")):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "train.py").write_text(contents)
        texts.append(command_text([str(tmp_path / folder / "train.py"), "--lr=1"]))
    assert texts[0] == texts[1] != texts[2]
    assert command_text(["x", "a b"]) != command_text(["x", "a", "b"])


def test_the_hash_is_salted_slow_and_short() -> None:
    assert command_hash(b"pin=1234", b"salt") == "a8803e2e" != command_hash(b"pin=1234", b"other")


@pytest.mark.main
@pytest.mark.parametrize(
    ("option", "words"),
    [
        ("--role=x", ["train", "-u"]),
        ("--no_python", ["train", "-u"]),
        ("--run_path", ["train", "-u"]),
        ("-m", ["-m", "train", "-u"]),
    ],
)
def test_the_command_is_found_without_its_interpreter(option: str, words: list[str], monkeypatch: Any) -> None:
    torch_adapter.repair_redirects()
    monkeypatch.setattr("os.environ", {})
    monkeypatch.setattr(registry, "get_rendezvous_handler", lambda _: sys.exit(torch_adapter.launched_command()))
    with pytest.raises(SystemExit) as raised:
        run.main([option, "train", "-u"])
    assert raised.value.code == words
    assert torch_adapter.launched_command() is None
