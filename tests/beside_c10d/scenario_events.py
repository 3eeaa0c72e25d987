"""The events by which a test and its workers wait for each other. Each is a file, and happens once.

alone             The first node of an elastic job has a round of its own.
ready.RANK        The worker has reached the moment.
fault             The test asks for the fault.
struck            The victim is about to raise, to be killed, to hang, to wait or to spin.
noticed           The fault has taken effect. A save ends only some seconds after this event.
saving, saved     The writer has written its first bytes, or has completed the checkpoint.
done.RANK         The worker has reached the end of its script. The field `place` has its ranks and its master.
restarted.RANK    A worker has started after the fault.
decided           It is certain which work the job has kept. Workers that have started after the fault then exit.
keeps_sockets     A child of the victim holds its connections open.
"""

import json
import os
import pathlib
import time
from typing import Any


class Events:
    def __init__(self, folder: pathlib.Path) -> None:
        self._folder = folder / "events"
        self._folder.mkdir(exist_ok=True)

    def tell(self, name: str, **fields: object) -> None:
        if not self.get(name):
            draft = self._folder / f".{name}.{os.getpid()}"
            draft.write_text(json.dumps({"pid": os.getpid(), "time": time.time(), **fields}))
            draft.rename(self._folder / name)

    def get(self, name: str) -> dict[str, Any]:
        """Returns no fields if the event has not happened."""
        path = self._folder / name
        return json.loads(path.read_text()) if path.exists() else {}

    def wait(self, name: str) -> None:
        while not self.get(name):
            time.sleep(0.1)

    def places(self) -> list[dict[str, str]]:
        """Both workers must be done."""
        return [self.get(f"done.{rank}")["place"] for rank in (0, 1)]

    def in_order(self) -> dict[str, dict[str, Any]]:
        events = [(path.name, self.get(path.name)) for path in self._folder.glob("[!.]*")]
        return dict(sorted(events, key=lambda event: event[1]["time"]))
