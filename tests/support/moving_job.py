"""A job of saving_worker.py under torchrun, and what can be done to it."""

import json
import pathlib
from typing import Any

import rallypoint
from cluster import wait_for
from training import Training

WORKER = pathlib.Path(__file__).with_name("saving_worker.py")
Event = dict[str, Any]


class MovingJob(Training):
    def __init__(
        self,
        folder: pathlib.Path,
        client: rallypoint.Client,
        endpoints: str,
        nodes: str,
        style: str = "saved",
        kind: str = "plain",
        steps: int = 10**9,
        conf: str = "",
        launcher: tuple[str, ...] = ("--max_restarts=0",),
    ) -> None:
        script = [str(WORKER), str(folder), style, kind, str(steps)]
        options = ["--monitor_interval=0.1", *launcher]
        super().__init__(folder, nodes, endpoints, folder.name[-40:], conf=conf, launcher=options, script=script)
        self.client, self.job = client, rallypoint.Job(client, self.run)
        self._events: list[Event] = []
        self._read = 0

    def events(self, what: str, round_number: int | None = None) -> list[Event]:
        with open(self.directory / "events", "a+b") as file:
            file.seek(self._read)
            lines = file.read().rpartition(b"\n")[0].splitlines()
        self._read += sum(len(line) + 1 for line in lines)
        self._events += map(json.loads, lines)
        return [event for event in self._events if event["what"] == what and round_number in (None, event["round"])]

    def wait_for_steps(self, round_number: int, workers: int) -> None:
        """Returns when each worker of the round has called should_save()."""

        def have_stepped() -> bool:
            return len({event["rank"] for event in self.events("step", round_number)}) == workers

        wait_for(f"the steps of round {round_number}", have_stepped, 120)

    def wait_for_spare(self, name: str) -> None:
        wait_for(f"{name} is a spare", lambda: self.members(self.client).get(name) == "SPARE", 120)

    def steps_of(self, what: str, round_number: int) -> list[int]:
        return [event["step"] for event in self.events(what, round_number)]

    def describe(self) -> dict[str, Any]:
        return dict(self.client.call("/rallypoint.v1.Rendezvous/Describe", {"run": self.run, "brief": True})["run"])

    def save(self) -> dict[str, Any]:
        """Asks for a save, and returns the run when the save has ended."""
        self.client.call("/rallypoint.v1.Rendezvous/Save", {"run": self.run})
        return self.wait_for_save()

    def wait_for_save(self) -> dict[str, Any]:
        def ended() -> dict[str, Any] | None:
            run = self.describe()
            return run if run["save"]["phase"] in ("SAVED", "CALLED_OFF") else None

        return dict(wait_for("the end of the save", ended, 60))

    def drain(self, node: str, is_drained: bool = True) -> None:
        self.client.call("/rallypoint.v1.Drains/Set", {"nodes": [node], "drained": is_drained})

    def would_save(self, node: str) -> bool:
        plan = self.client.call("/rallypoint.v1.Drains/Preview", {"nodes": [node]})
        return bool(next(use for use in plan["uses"] if use["run"] == self.run)["saves"])

    def end_at(self, step: int) -> None:
        (self.directory / "last.new").write_text(str(step))
        (self.directory / "last.new").rename(self.directory / "last")

    def causes(self) -> list[str]:
        return [event["cause"] for event in self.job.history() if event["to"] == "RESTARTING"]
