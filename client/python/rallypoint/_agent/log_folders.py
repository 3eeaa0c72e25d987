"""Keeps the logs of every round in --log_dir.

Torch names the folder after its count of restarts, and empties it first. So a restart that is not counted would
delete the logs that show its cause.
"""

from __future__ import annotations

import contextlib
import os
from typing import Any

from .hooks import WorkerHooks
from .membership import Membership, log
from .torch_adapter import TorchAgent


class LogFolders(WorkerHooks):
    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._folder, self._round = "", 0  # of the workers that started last

    def starting(self, agent: TorchAgent, group: Any) -> contextlib.AbstractContextManager[object]:
        left = agent.restarts_left
        if left is not None and os.path.basename(self._folder) == f"attempt_{group.spec.max_restarts - left}":
            try:
                os.rename(self._folder, f"{self._folder}_round_{self._round}")
            except OSError as error:
                log.warning("run %s: the logs of round %d are not kept: %s", self._membership.run, self._round, error)
        self._folder = ""
        return contextlib.nullcontext()

    def started(self, agent: TorchAgent, pids: dict[int, int]) -> None:
        error_file = agent.error_file(0)
        self._folder, self._round = os.path.dirname(os.path.dirname(error_file)), self._membership.round.number
