"""Each scenario runs under PyTorch's c10d backend and under the plug-in, which must keep whatever c10d keeps."""

import pathlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from cluster import Cluster
from scenario_job import ScenarioJob
from scenario_table import SCENARIOS, Keeper, Scenario

ROWS = [pytest.param(row, id=row.name, marks=[pytest.mark.current_torch] if row.is_sample else []) for row in SCENARIOS]


@pytest.mark.parametrize("scenario", ROWS)
def test_no_work_is_lost(
    scenario: Scenario,
    make_cluster: Callable[[int], Cluster],
    loads: Callable[[pathlib.Path], bool],
    figure: Callable[[str], None],
    tmp_path: pathlib.Path,
) -> None:
    work = {"checkpoint", "workers"} if scenario.fault == "suspended" else {"checkpoint"}

    def kept_by(job: ScenarioJob) -> set[str]:
        results = {"checkpoint": loads(job.checkpoint), "workers": job.has_kept_workers()}
        return {name for name in work if results[name]}

    with (
        closing(ScenarioJob(scenario, tmp_path / "c10d", None)) as c10d,
        closing(ScenarioJob(scenario, tmp_path / "plug_in", make_cluster(1).nodes[0])) as plug_in,
    ):
        with ThreadPoolExecutor() as pool:
            list(pool.map(ScenarioJob.run, (c10d, plug_in)))
        theirs, ours = kept_by(c10d), kept_by(plug_in)
        figure(f"c10d keeps {sorted(theirs)}, the plug-in keeps {sorted(ours)}")
        if scenario.keeper in (Keeper.BOTH, Keeper.C10D):
            assert theirs == work, f"the row proves nothing, because c10d has lost {sorted(work - theirs)}"
        if scenario.keeper is Keeper.C10D:
            assert not ours, "the plug-in keeps this work now; change the row to BOTH"
        else:
            assert ours >= theirs, f"the plug-in has lost {sorted(theirs - ours)}, which c10d keeps"
        if scenario.keeper is Keeper.PLUG_IN:
            assert ours == work, "the plug-in has cut off a save that it promises to spare"
        # A job must not stay behind a completed save. But one that has written its final model needs no further round.
        if scenario.has_next_round and scenario.moment != "final_model":
            plug_in.wait_for_event("restarted.0")
