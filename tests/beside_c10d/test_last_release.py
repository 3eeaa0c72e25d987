"""An agent of the last release (node b) and a new one (node a) work in one job."""

import json
import os
import pathlib
import signal
import subprocess
from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest
from cluster import REPOSITORY, Cluster, wait_for
from scenario_job import WAIT_SECONDS, ScenarioJob
from scenario_table import Keeper, Scenario
from training import Training


@pytest.fixture(scope="module")
def released() -> dict[str, str]:
    """The variables that give an agent and its workers the package from the source tree of the released server."""
    if not (binary := os.environ.get("RALLYPOINT_RELEASED_BINARY")):
        pytest.skip("needs RALLYPOINT_RELEASED_BINARY")
    build = pathlib.Path(binary).resolve().parent
    package, library = build.parent.parent / "client/python", build / "librallypoint_c.so"
    assert (package / "rallypoint").is_dir(), f"{binary} must lie in build/release of the release's source tree"
    if not library.exists():
        subprocess.run(["cmake", "--build", build, "--target", "rallypoint_c"], check=True)
    return {"PYTHONPATH": str(package), "RALLYPOINT_C_LIBRARY": str(library)}


def test_both_agents_restart_after_failures_and_agree_on_a_save(
    make_cluster: Callable[[int], Cluster], released: dict[str, str], binary: str, tmp_path: pathlib.Path
) -> None:
    endpoint = f"127.0.0.1:{make_cluster(1).nodes[0].client_port}"
    script = [str(REPOSITORY / "tests/support/saving_worker.py"), str(tmp_path), "saved", "plain", "1000000"]
    # These workers survive SIGTERM, for which torchrun would wait 30 s.
    training = Training(tmp_path, 2, endpoint, launcher=["--shutdown_timeout=1"], script=script)
    (tmp_path / "events").touch()

    def wait_for_both(what: str, round_: int) -> dict[str, Any]:
        def by_node() -> dict[str, Any] | None:
            events = map(json.loads, (tmp_path / "events").read_text().split("\n")[:-1])
            found = {event["node"]: event for event in events if (event["what"], event["round"]) == (what, round_)}
            return found if len(found) == 2 else None

        return wait_for(f"the event {what} of both nodes in round {round_}", by_node, WAIT_SECONDS)

    try:
        training.start_agent("a")
        training.start_agent("b", **released)
        for round_, victim in enumerate("ab", start=1):
            wait_for_both("step", round_)
            command = [binary, "--endpoints", endpoint, "job", "save", training.run]
            subprocess.run(command, check=True, timeout=WAIT_SECONDS)
            steps = {event["step"] for event in wait_for_both("saved", round_).values()}
            assert len(steps) == 1
            os.kill(wait_for_both("start", round_)[victim]["pid"], signal.SIGKILL)
            assert {event["step"] for event in wait_for_both("start", round_ + 1).values()} == steps
    finally:
        print(training.log_tail())
        training.stop()


def test_the_old_agent_waits_beyond_its_timeouts_for_a_save(
    make_cluster: Callable[[int], Cluster],
    released: dict[str, str],
    loads: Callable[[pathlib.Path], bool],
    tmp_path: pathlib.Path,
) -> None:
    # In an elastic job, the first agent cannot time out while the second one starts. And the old agent would get a
    # round of its own if the cluster did not wait for the save.
    scenario = Scenario("torch_save", "killed", Keeper.PLUG_IN, "elastic restarts")
    member, conf = make_cluster(1).nodes[0], "join_timeout=8,rejoin_timeout=6"
    with closing(ScenarioJob(scenario, tmp_path, "rallypoint", member, conf, save_seconds=25)) as job:
        job.run(**released)
        assert loads(job.checkpoint), "the save was cut off"
        assert job.training.agents["b"].poll() is None, "the old agent has given up"
        for rank in (0, 1):
            job.wait_for_event(f"restarted.{rank}")
            restart = job.events.get(f"restarted.{rank}")
            assert restart["world_size"] == 2
            assert restart["time"] > job.checkpoint.stat().st_mtime, "the next round began during the save"
            assert restart["package"].startswith(released["PYTHONPATH"]) == (rank == 1)
