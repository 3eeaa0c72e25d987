"""The launch commands of public projects run with the plug-in, and their workers see what they see without it."""

import os
import pathlib
import statistics
from collections.abc import Callable

import public_job
import pytest
from public_table import LAUNCHES, MASTER, Launch

COMPARED = ["HOST", "RANK", "LOCAL_RANK", "--local_rank", "WORLD_SIZE", "GROUP_RANK", "master's ip", *MASTER]
TIMED = [launch for launch in LAUNCHES if launch.name in ("timm", "fairseq", "pytorch-tutorial")]
PAIRS = 5


@pytest.fixture(scope="module", autouse=True)
def wrappers() -> None:
    if os.geteuid() != 0:
        pytest.skip("namespaces need root")
    public_job.install_wrappers()


@pytest.mark.parametrize("launch", LAUNCHES, ids=lambda launch: launch.name)
def test_the_workers_get_the_same_ranks_and_address(launch: Launch, tmp_path: pathlib.Path) -> None:
    names = [name for name in COMPARED if name not in launch.differences]
    plain = public_job.run(launch, launch.command, tmp_path / "plain")
    assert not plain.uses_plug_in
    changed = public_job.run(launch, launch.command_with_plug_in, tmp_path / "changed")
    if launch.remedy:
        assert not changed.uses_plug_in or changed.values(names) != plain.values(names), "the remedy is not needed"
        changed = public_job.run(launch, launch.command_with_plug_in.replace(*launch.remedy), tmp_path / "remedied")
    assert changed.uses_plug_in
    assert changed.values(names) == plain.values(names)


@pytest.mark.alone
@pytest.mark.parametrize("launch", TIMED, ids=lambda launch: launch.name)
def test_the_delay_of_the_first_step_is_measured(
    launch: Launch, tmp_path: pathlib.Path, figure: Callable[[str], None]
) -> None:
    plain, delays = [], []
    for pair in range(PAIRS):
        commands = [launch.command, launch.command_with_plug_in]
        seconds = {}
        for index in (1, 0) if pair % 2 else (0, 1):  # A load that rises or falls must favor neither.
            result = public_job.run(launch, commands[index], tmp_path / f"{pair}-{index}")
            assert result.uses_plug_in == bool(index)
            seconds[index] = result.first_step_seconds
        plain.append(seconds[0])
        delays.append(seconds[1] - seconds[0])
    figure(
        f"the first step comes after {statistics.median(plain):.2f} s, and with the plug-in "
        f"{statistics.median(delays):+.2f} s later (medians; the {PAIRS} delays range from {min(delays):+.2f} "
        f"to {max(delays):+.2f} s; the load is {os.getloadavg()[0]:.1f})"
    )
