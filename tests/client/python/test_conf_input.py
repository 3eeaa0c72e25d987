"""--rdzv_conf takes times as people write them, and explains the usual mistakes."""

from pathlib import Path

import pytest
from rallypoint import conf
from rallypoint._agent import lighthouse as _lighthouse
from rallypoint._times import parse_seconds
from rallypoint.errors import InvalidArgument


@pytest.mark.parametrize(("text", "ms"), [("90", 90_000), ("10m", 600_000), ("1h30m", 5_400_000), ("1.5 S", 1500)])
def test_a_time_may_have_units(text: str, ms: int) -> None:
    assert conf.check({"stall_timeout": text, "check_timeout": text}) == (
        {"stall_ms": ms},
        {"check_timeout": ms / 1000},
    )


@pytest.mark.parametrize(
    ("given", "advice"),
    [
        ({"stall_timeout": "10x"}, "is not a number"),
        ({"max_rounds_without_step": "101"}, "is not a whole number from 0 to 100"),
        ({"rank_order": "natural"}, "is not one of text, numeric"),
        ({"stall_timout": "60"}, "Did you mean stall_timeout"),
        ({"check_command": "nvidia-smi --query-gpu=name", "memory.total --format": "csv"}, "A comma ends a value"),
    ],
)
def test_a_mistake_is_explained(given: dict[str, str], advice: str) -> None:
    with pytest.raises(InvalidArgument, match=advice):
        conf.check(given)


@pytest.mark.parametrize("key", ["reopen", "take_over", "is_host", "warm_restarts"])
def test_all_switches_take_the_same_words(key):
    for word, value in (("on", True), ("YES", True), ("1", True), ("off", False), (" False", False), ("n", False)):
        assert conf.check({key: word})[1] == {key: value}
    with pytest.raises(InvalidArgument, match=f"{key}='maybe' is not true or false"):
        conf.check({key: "maybe"})


def test_times_are_read_as_the_server_reads_them() -> None:
    table = Path(__file__).parents[2] / "raft/base/testdata/quantities.txt"
    rows = [line.split("|") for line in table.read_text(encoding="utf-8").splitlines() if line.startswith("time|")]
    expected = {text: result for _, text, result in rows}
    assert expected["1M"] == "refused"
    expected["1M"] = "60000000"

    def read(text: str) -> str:
        try:
            return str(round(parse_seconds(text) * 1e6))
        except ValueError:
            return "refused"

    assert {text: read(text) for text in expected} == expected


def test_the_times_of_c10d_and_the_lighthouse_may_have_units() -> None:
    assert conf.check({"keep_alive_interval": "1m"})[0] == {"heartbeat_ms": 180_000}
    given = {"lighthouse": "job", "lighthouse_min_replicas": "2", "lighthouse_join_timeout": "2m"}
    settings = {"min_replicas": 2, "knocks": True, "join_timeout_ms": 120_000}
    assert _lighthouse._settings_of(given) == {"job": "job", "settings": settings}
