#!/usr/bin/python3
"""Jobs of plain_training.py under torchrun. As a program, it writes the README's pictures into server/clients/console/."""

import io
import itertools
import json
import pathlib
import statistics
import sys
import tempfile
import time
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))

from cluster import REPOSITORY, Cluster, wait_for
from console_browser import Browser
from training import Training

SCRIPT = pathlib.Path(__file__).with_name("plain_training.py")
PAUSE_SECONDS = 10  # The manual says that a longer time without a step is a pause.


class RealJob(Training):
    def __init__(self, cluster: Cluster, folder: pathlib.Path, name: str, nodes: str, conf: str = "") -> None:
        endpoints = ",".join(f"127.0.0.1:{node.client_port}" for node in cluster.nodes)
        super().__init__(folder / name, nodes, endpoints, name, conf=conf, script=[str(SCRIPT), str(folder / name)])
        self.environment = {**self.environment, "GLOO_SOCKET_IFNAME": "lo"}

    def begin(self, fault: str, text: str = "") -> None:
        (self.directory / "new").write_text(text)
        (self.directory / "new").rename(self.directory / fault)

    def end(self, fault: str) -> None:
        (self.directory / fault).unlink()

    def steps(self) -> list[dict[str, Any]]:
        texts = [path.read_text().rpartition("\n")[0] for path in self.directory.glob("steps-*.jsonl")]
        return sorted((json.loads(line) for text in texts for line in text.splitlines()), key=lambda one: one["time"])

    def train_for(self, seconds: float) -> None:
        """Waits for a step, and then until the steps of so many seconds are logged."""
        began = time.time()

        def has_trained() -> bool:
            time.sleep(0.5)
            times = [one["time"] for one in self.steps() if one["time"] > began]
            return bool(times) and times[-1] - times[0] >= seconds

        wait_for(f"{seconds} s of steps of {self.run}", has_trained, 300)

    def wait_idle(self, seconds: float) -> None:
        wait_for("a pause", lambda: time.sleep(0.5) or time.time() - self.steps()[-1]["time"] >= seconds, 300)

    def lost_by_log(self) -> tuple[float, float]:
        """Returns the seconds in which the job has paused, and those in which it has restarted or repeated steps."""
        paused = restarted = 0.0
        steps = self.steps()
        usual = statistics.median(after["time"] - before["time"] for before, after in itertools.pairwise(steps))
        for (before, after), reached in zip(
            itertools.pairwise(steps), itertools.accumulate((one["step"] for one in steps), max)
        ):
            seconds = after["time"] - before["time"]
            if after["pid"] != before["pid"] or after["step"] <= reached:
                restarted += seconds
            elif seconds >= PAUSE_SECONDS:
                paused += seconds - usual
        return paused, restarted


def write_screenshots(address: str, job: str) -> None:
    from PIL import Image

    browser = Browser()
    try:
        browser.resize(1200, 872, scale=1.5)
        browser.open(address, "job", id=job)
        browser.wait_refreshes()
        for scheme in ("light", "dark"):
            browser.set_scheme(scheme)
            browser.wait_refreshes(0)
            picture = Image.open(io.BytesIO(browser.driver.get_screenshot_as_png())).convert("RGB")
            small = picture.quantize(256, Image.Quantize.MAXCOVERAGE, kmeans=1, dither=Image.Dither.NONE)
            small.save(REPOSITORY / "server/clients/console" / f"job-{scheme}.png", optimize=True)
    finally:
        browser.driver.quit()


def main() -> None:
    with Cluster(3) as cluster, tempfile.TemporaryDirectory() as folder:
        job = RealJob(cluster, pathlib.Path(folder), "ddp-example", "4")
        try:
            for number in range(1, 5):
                job.start_agent(f"node-{number}")
            job.train_for(50)
            job.begin("hang")
            job.wait_idle(15)
            job.end("hang")
            job.start_agent("node-5")
            job.train_for(70)
            job.kill_agent("node-3")
            job.train_for(75)
            write_screenshots(cluster.nodes[0].client_url, job.run)
        finally:
            job.stop()


if __name__ == "__main__":
    main()
