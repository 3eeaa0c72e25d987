"""Checkpoints that are written slowly, so that each fault hits them in the middle, however busy the machine is.

As a program, it reads paths from its input, and answers for each whether the checkpoint is complete and loads.
"""

import io
import pathlib
import socket
import sys
import time
from collections.abc import Callable
from typing import Any

import torch
from scenario_events import Events

_TICK_SECONDS = 0.1
_TICK_BYTES = 8192
_WEIGHTS = 4 << 20  # A slow write of these takes 200 s.
_SHARDS = 4


def model() -> dict[str, torch.Tensor]:
    return {"weights": torch.arange(_WEIGHTS, dtype=torch.int32)}


class _Throttle:
    """Passes data on in small pieces, until it has done so for `seconds` after the event `noticed`."""

    def __init__(self, events: Events, seconds: float) -> None:
        self._events, self._ticks_left = events, round(seconds / _TICK_SECONDS)

    def write(self, write: Callable[[memoryview], object], data: Any) -> int:
        rest = memoryview(data).cast("B")
        size = len(rest)
        while self._ticks_left and len(rest) > _TICK_BYTES:
            write(rest[:_TICK_BYTES])
            rest = rest[_TICK_BYTES:]
            self._events.tell("saving")
            self._events.tell("ready.0")
            time.sleep(_TICK_SECONDS)
            self._ticks_left -= bool(self._events.get("noticed"))
        write(rest)
        return size


class _SlowFile(io.FileIO):
    def __init__(self, path: pathlib.Path, throttle: _Throttle) -> None:
        super().__init__(path, "wb")
        self._throttle = throttle

    def write(self, data: Any) -> int:
        return self._throttle.write(super().write, data)


class Writer:
    """Each method writes FOLDER/checkpoint in another way."""

    def __init__(self, folder: pathlib.Path, seconds: float) -> None:
        self._path, self._events, self._seconds = folder / "checkpoint", Events(folder), seconds
        self._throttle = _Throttle(self._events, seconds)

    def save(self) -> None:
        with _SlowFile(self._path, self._throttle) as file:
            torch.save(model(), file)
        self._events.tell("saved")

    def save_shards(self) -> None:
        draft = self._path.with_suffix(".tmp")
        draft.mkdir()
        for number in range(_SHARDS):
            with _SlowFile(draft / f"{number}.pt", _Throttle(self._events, self._seconds / _SHARDS)) as file:
                torch.save(model(), file)
        draft.rename(self._path)
        self._events.tell("saved")

    def upload(self, port: int) -> None:
        content = io.BytesIO()
        torch.save(model(), content)
        with socket.create_connection(("127.0.0.1", port)) as connection:
            self._throttle.write(connection.sendall, content.getvalue())
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1)  # The receiver closes the connection when it has stored the file.
        self._events.tell("saved")

    def begin_async_save(self) -> Any:
        from torch.distributed import checkpoint

        storage = checkpoint.FileSystemWriter(self._path, sync_files=False)
        storage.fs.create_stream = lambda path, _: _SlowFile(path, self._throttle)
        # No backend could complete a save that needs a collective with the victim.
        future = checkpoint.async_save(model(), storage_writer=storage, no_dist=True)
        future.add_done_callback(lambda _: future.exception() or self._events.tell("saved"))
        return future


def _answer_questions() -> None:
    import torch.distributed.run  # This caches the byte code of the agents.
    from torch.distributed import checkpoint

    def load(path: pathlib.Path) -> list[dict[str, torch.Tensor]]:
        if (path / ".metadata").exists():
            state = {"weights": model()["weights"].zero_()}
            checkpoint.load(state, checkpoint_id=path, no_dist=True)
            return [state]
        files = [path / f"{number}.pt" for number in range(_SHARDS)] if path.is_dir() else [path]
        return [torch.load(file) for file in files]

    for line in sys.stdin:
        try:
            is_complete = all(state["weights"].equal(model()["weights"]) for state in load(pathlib.Path(line[:-1])))
        except (Exception, checkpoint.CheckpointException):  # noqa: BLE001 (The error depends on where a file ends.)
            is_complete = False
        print(is_complete, flush=True)


if __name__ == "__main__":
    _answer_questions()
