"""Blocking access to jobs and their parameters. The logic is in rallypoint.aio.jobs."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

from . import aio
from ._forwarded import forwarded
from ._job_info import FINAL, JobInfo
from ._native import Message
from ._waiting import iterate, run
from ._worker.save_point import POINT
from .aio.jobs import worker_identity
from .client import Client

__all__ = ["FINAL", "Job", "JobInfo", "Params"]


class Params:
    """The parameters of a job: JSON values with versions, shared by its workers. Other content is read as text.

    `params["lr"]` reads, sets or deletes one as in a dict.
    """

    job: str = forwarded("job", "The id of the job.")

    def __init__(self, client: Client, job: str) -> None:
        self._aio = aio.Params(client._aio, job)

    def get(self, name: str, default: Any = None) -> tuple[Any, int]:
        """Returns the value and its version, or (default, 0) if the parameter does not exist."""
        return run(self._aio.get(name, default))

    def value(self, name: str, default: Any = None) -> Any:
        """Returns the value, or `default` if the parameter does not exist."""
        return run(self._aio.value(name, default))

    def set(self, name: str, value: Any) -> int:
        """Sets the parameter and returns its new version."""
        return run(self._aio.set(name, value))

    def compare_and_set(self, name: str, value: Any, version: int) -> int:
        """Like set(), but raises Aborted unless the parameter has this version. A missing one has version 0."""
        return run(self._aio.compare_and_set(name, value, version))

    def delete(self, name: str) -> None:
        """Deletes the parameter."""
        run(self._aio.delete(name))

    def items(self) -> dict[str, Any]:
        """Returns all values by name."""
        return run(self._aio.items())

    def wait_newer(self, name: str, version: int, timeout: float | None = None) -> tuple[Any, int]:
        """Waits for a version above `version`, or raises DeadlineExceeded. A deleted parameter has the value None."""
        return run(self._aio.wait_newer(name, version, timeout))

    def watch(self, name: str, version: int = 0) -> Iterator[tuple[Any, int]]:
        """Yields the newest value and its version whenever it has changed. With version 0, the present one is first."""
        return iterate(self._aio.watch(name, version))

    def __getitem__(self, name: str) -> Any:
        value, version = self.get(name)
        if version == 0:
            raise KeyError(name)
        return value

    def __setitem__(self, name: str, value: Any) -> None:
        self.set(name, value)

    def __delitem__(self, name: str) -> None:
        self.delete(name)

    def __iter__(self) -> Iterator[str]:
        return iter(self.items())


class Job:
    """A job, which has the id of its run. `params` has its parameters. A worker gets its job from Job.current()."""

    id: str = forwarded("id", "The id of the job, which is torchrun's --rdzv_id.")
    attempt: int | None = forwarded("attempt", "The attempt that reports and barriers belong to.")
    node: str | None = forwarded("node", "The name of this worker's node.")
    rank: int | None = forwarded("rank", "The rank of this worker.")

    def __init__(
        self, client: Client, job: str, attempt: int | None = None, node: str | None = None, rank: int | None = None
    ) -> None:
        self._client, self._aio = client, aio.Job(client._aio, job, attempt, node, rank)
        self.params = Params(client, job)

    @property
    def state(self) -> str:
        """The same as get_state(). Each access asks the cluster."""
        return self.get_state()

    @staticmethod
    def current(client: Client | None = None) -> Job:
        """Returns the job of this worker, which torchrun has started through the plug-in."""
        return Job(client or Client(), *worker_identity())

    def submit(self, data: Any = None, keep: float | None = None) -> JobInfo:
        """Creates the job before any agent joins. After its end it is kept for `keep` seconds, by default a week."""
        return run(self._aio.submit(data, keep))

    def show(self) -> JobInfo:
        """Returns the job's present state with its cause. Raises NotFound if there is no such job."""
        return run(self._aio.show())

    def get_state(self) -> str:
        """Returns the name of the job's present state, such as "RUNNING"."""
        return run(self._aio.get_state())

    def wait(self, timeout: float | None = None) -> JobInfo:
        """Waits until the job has ended, or raises DeadlineExceeded. The job need not exist yet."""
        return run(self._aio.wait(timeout))

    def watch(self) -> Iterator[JobInfo]:
        """Yields the job's present state, and then the newest one after each change, until it has ended."""
        return iterate(self._aio.watch())

    def history(self) -> list[Message]:
        """Returns the job's events, with number, from, to, cause, culprit, round, attempt and wall_us."""
        return run(self._aio.history())

    def cancel(self, cause: str = "", by: str = "") -> JobInfo:
        """Ends the job. Its agents stop their workers."""
        return run(self._aio.cancel(cause, by))

    @contextlib.contextmanager
    def checkpointing(self, cause: str = "writing a checkpoint", at_most: float = 600.0) -> Iterator[None]:
        """Inside the block no worker counts as hanging, and new nodes wait, for `at_most` seconds.

        Several ranks may enter it. The first one of a node that leaves ends it for that node.
        The block also runs if the cluster is away. If the round ends meanwhile, the agent lets the block finish.
        """
        block = self._aio.checkpointing(cause, at_most)
        with contextlib.ExitStack() as stack:
            run(block.__aenter__())
            stack.push(lambda *error: run(block.__aexit__(*error)))
            yield

    def should_save(self) -> bool:
        """Returns True on all workers at the same call if the job is about to move, or `rallypoint job save` asks.

        Every worker calls it once per step. An ordinary call makes no request. After True, write the checkpoint
        completely, and then call saved(). Otherwise the save is not confirmed, and a move waits for the next call.
        """
        return POINT.should_save()

    def saved(self) -> None:
        """Confirms the save that should_save() has asked for, and waits for all workers. After any other it does nothing.

        If the job moves, this call does not return: the agent ends the worker.
        """
        POINT.saved()

    def save_failed(self, reason: str = "") -> None:
        """Calls the save off in place of saved(), so that nobody takes the checkpoint for complete."""
        POINT.save_failed(reason)

    def configure(self, **settings: float) -> None:
        """Changes the run now. It takes min_nodes, max_nodes and the run's settings of --rdzv_conf."""
        run(self._aio.configure(**settings))

    def report_health(self, node: str, healthy: bool, reason: str = "", valid_for: float = 600.0) -> None:
        """Reports a node's own check. An unhealthy node gets no seat until it is well or `valid_for` seconds pass."""
        run(self._aio.report_health(node, healthy, reason, valid_for))

    def report(self, step: int = 0, data: Any = None, rank: int | None = None) -> None:
        """Reports this worker's progress. Raises FailedPrecondition if its attempt is over, so that it must end.

        If the cluster is away, one call waits for the client's timeout and logs a warning. Later calls return at
        once, and the newest report is delivered when the cluster is back. With on_lost=peers or on_lost=continue,
        no call waits that begins after the agent has noticed the outage.
        """
        run(self._aio.report(step, data, rank))

    def workers(self) -> list[Message]:
        """Returns the last report of each worker, with rank, node, step, data, attempt and behind."""
        return run(self._aio.workers())

    def barrier(self, name: str, size: int, party: str | None = None, timeout: float | None = None) -> int:
        """Waits until `size` different parties have arrived. A worker's party is its rank.

        Raises DeadlineExceeded if not all came in time. Then no party has passed.
        """
        return run(self._aio.barrier(name, size, party, timeout))
