"""--rdzv_conf takes times as people write them, and explains the usual mistakes."""

import pytest
from rallypoint import conf
from rallypoint.errors import InvalidArgument


@pytest.mark.parametrize(("text", "ms"), [("90", 90_000), ("10m", 600_000), ("1h30m", 5_400_000), ("1.5 S", 1500)])
def test_a_time_may_have_units(text: str, ms: int) -> None:
    assert conf.check({"stall_timeout": text, "check_timeout": text}) == ({"stall_ms": ms}, {"check_timeout": ms / 1000})


@pytest.mark.parametrize(
    ("given", "advice"),
    [
        ({"stall_timeout": "10x"}, "is not a number"),
        ({"max_rounds_without_step": "101"}, "is not a whole number from 0 to 100"),
        ({"stall_timout": "60"}, "Did you mean stall_timeout"),
        ({"check_command": "nvidia-smi --query-gpu=name", "memory.total --format": "csv"}, "A comma ends a value"),
    ],
)
def test_a_mistake_is_explained(given: dict[str, str], advice: str) -> None:
    with pytest.raises(InvalidArgument, match=advice):
        conf.check(given)
