"""With on_lost=continue, a worker survives its agent. Only job.report() then tells it to free its GPU."""

import pathlib

from cluster import wait_for
from training import Training

SCRIPT = """
import pathlib, sys, time, rallypoint
folder, job = pathlib.Path(sys.argv[1]), rallypoint.Job.current()
try:
    while not (folder / "end").exists():
        job.report(1)
        (folder / "reported").touch()
        time.sleep(0.1)
except rallypoint.FailedPrecondition:
    (folder / "told").touch()
"""


def test_a_report_raises_after_the_death_of_the_agent(endpoints: str, tmp_path: pathlib.Path) -> None:
    (tmp_path / "train.py").write_text(SCRIPT)
    script = [str(tmp_path / "train.py"), str(tmp_path)]
    training = Training(tmp_path, 1, endpoints, conf="on_lost=continue", script=script)
    try:
        training.start_agent("a")
        wait_for("a report", (tmp_path / "reported").exists, 120)
        training.kill_agent_alone("a")
        wait_for("the error", (tmp_path / "told").exists, 60)
    finally:
        (tmp_path / "end").touch()
        print(training.log_tail())
        training.stop()
