"""Each scenario runs under PyTorch's c10d backend and under both of ours, which must keep whatever c10d keeps.

A static row runs under plain torchrun and with embedded members.
"""

import os
import pathlib
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from cluster import Cluster, Node
from scenario_job import EMBEDDED, ScenarioJob
from scenario_results import Result, forget, record
from scenario_static import StaticJob
from scenario_table import SCENARIOS, Keeper, Scenario

ROWS = [
    pytest.param(row, backend, id=f"{row.name}-{column}", marks=[pytest.mark.main] if is_sample else [])
    for row in SCENARIOS
    for backend, column, is_sample in [
        ("rallypoint", "cluster", row.is_sample),
        (EMBEDDED, "embedded", row.is_embedded_sample),
    ]
    if backend == EMBEDDED or not row.has("static")
]


@pytest.mark.parametrize(("scenario", "backend"), ROWS)
def test_no_work_is_lost(
    scenario: Scenario,
    backend: str,
    make_cluster: Callable[[int], Cluster],
    loads: Callable[[pathlib.Path], bool],
    tmp_path: pathlib.Path,
) -> None:
    is_static, control = scenario.has("static"), scenario.control
    if is_static and os.geteuid() != 0:
        pytest.skip("namespaces need root")
    work = {"checkpoint", "workers"} if scenario.ends_no_process else {"checkpoint"}

    def make_job(folder: str, name: str, member: Node | None = None) -> ScenarioJob:
        path = tmp_path / folder
        job = StaticJob(scenario, path, name) if is_static else ScenarioJob(scenario, path, name, member)
        return stack.enter_context(closing(job))

    def kept_by(job: ScenarioJob) -> set[str]:
        results = {"checkpoint": loads(job.checkpoint), "workers": job.has_kept_workers()}
        return {name for name in work if results[name]}

    def run(job: ScenarioJob) -> tuple[float, bool]:
        job.run()
        return job.wait_for_exit()

    recorded = [backend] if backend == EMBEDDED and not is_static else [backend, control]
    for name in recorded:
        forget(scenario.name, name)
    with ExitStack() as stack:
        member = None if backend == EMBEDDED else make_cluster(1).nodes[0]
        plug_in = make_job("plug_in", backend, member)
        jobs = [plug_in]
        # The case with a cluster checks what the table says of c10d. It runs again only where its result sets the demand.
        if control in recorded or scenario.keeper is Keeper.NEITHER:
            jobs.append(make_job(control, control))
        with ThreadPoolExecutor() as pool:
            exits = dict(zip((job.backend for job in jobs), pool.map(run, jobs)))
        kept = {job.backend: kept_by(job) for job in jobs}
        for name in recorded:
            record(scenario.name, name, Result(sorted(kept[name]), *exits[name]))
        theirs, ours = kept.get(control, set() if scenario.keeper is Keeper.PLUG_IN else work), kept[backend]
        if scenario.keeper in (Keeper.BOTH, Keeper.C10D):
            assert theirs == work, f"the row proves nothing, because {control} has lost {sorted(work - theirs)}"
        if scenario.keeper is Keeper.C10D:
            assert ours != work, "the plug-in keeps this work now; change the row to BOTH"
        else:
            assert ours >= theirs, f"the plug-in has lost {sorted(theirs - ours)}, which {control} keeps"
        if scenario.keeper is Keeper.PLUG_IN:
            assert ours == work, "the plug-in has cut off a save that it promises to spare"
        if scenario.blamed_rank is not None:
            verdict = rf"rank {scenario.blamed_rank} on node \w, at scenario_worker.py"
            assert re.search(verdict, plug_in.training.output()), "the row proves nothing without its verdict"
            assert exits[backend][1], "the agents wait for a worker that will not save"
        assert exits[backend][1] or not is_static, "the agents of a static launch wait for a node that is gone"
        if is_static and "workers" in ours:
            assert plug_in.events.places() == jobs[1].events.places()
        # A job must not stay behind a completed save. But one that has written its final model needs no further round.
        if scenario.has_next_round and scenario.moment != "final_model":
            plug_in.wait_for_event("restarted.0")
