"""The interface of the plug-in's parts that take part in the start and the end of workers."""

from __future__ import annotations

import contextlib
from typing import Any

from .torch_adapter import TorchAgent


class WorkerHooks:
    """The Supervisor calls these methods on the thread of torch's agent. Each one does nothing by default."""

    def starting(self, agent: TorchAgent, group: Any) -> contextlib.AbstractContextManager[object]:
        """Returns a context in which torch starts the workers of a round."""
        return contextlib.nullcontext()

    def started(self, agent: TorchAgent, pids: dict[int, int]) -> None:
        """The workers run. `pids` has those that are processes of this machine, by local rank."""

    def stopped(self) -> None:
        """The workers have ended."""

    def close(self) -> None:
        """No more workers will start."""
