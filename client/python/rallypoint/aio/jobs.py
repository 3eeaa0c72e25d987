"""Jobs and their parameters."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import math
import os
import secrets
import warnings
from collections.abc import AsyncGenerator, AsyncIterator
from typing import TYPE_CHECKING, Any

from .. import conf
from .._job_info import JobInfo, converted
from .._native import Message
from .._reports import Reports, is_outage, log, reports_for
from .._waiting import run
from .._worker.announcement import announced_save
from .._worker.save_point import POINT, has_agent_ended
from ..errors import FailedPrecondition, InvalidArgument, NotFound, RallypointError
from ..keys import decode, encode_value
from ._base import CLEANUP_SECONDS, Ready, is_interruption
from .client import Client

_JOBS, _RENDEZVOUS = "/rallypoint.v1.Jobs/", "/rallypoint.v1.Rendezvous/"
_CHECKPOINT_END = -1  # its place among the pending reports, which are kept by rank


def _milliseconds(seconds: float | None) -> int:
    """A short time must not become 0, which means no limit."""
    if not seconds or seconds == math.inf:
        return 0
    return int(seconds * 1000) or 1


def _info(answer: Message) -> JobInfo:
    return JobInfo(converted(answer["job"]))


def _value_and_version(param: Message) -> tuple[Any, int]:
    text, version = decode(param["value"]).decode(errors="replace"), int(param["version"])
    try:
        return (None if param["erased"] else json.loads(text)), version
    except ValueError:
        return text, version


def worker_identity() -> tuple[str, int | None, str | None, int | None]:
    """Returns the run, attempt, node and rank from a worker's environment."""
    job, attempt, node, rank = map(os.environ.get, ("RALLYPOINT_RUN", "RALLYPOINT_ATTEMPT", "RALLYPOINT_NODE", "RANK"))
    if not job:
        raise InvalidArgument(
            "RALLYPOINT_RUN is not set: this process was not started through torchrun --rdzv_backend=rallypoint"
        )
    return job, int(attempt) if attempt else None, node, int(rank) if rank else None


class Params(Ready):
    """The parameters of a job: JSON values with versions, shared by its workers. Other content is read as text."""

    def __init__(self, client: Client, job: str) -> None:
        self._native, self.job = client._native, job

    async def get(self, name: str, default: Any = None) -> tuple[Any, int]:
        """Returns the value and its version, or (default, 0) if the parameter does not exist."""
        try:
            answer = await self._native.request(_JOBS + "GetParam", {"job": self.job, "name": name}, repeatable=True)
        except NotFound:
            return default, 0
        return _value_and_version(answer["param"])

    async def value(self, name: str, default: Any = None) -> Any:
        """Returns the value, or `default` if the parameter does not exist."""
        return (await self.get(name, default))[0]

    async def set(self, name: str, value: Any) -> int:
        """Sets the parameter and returns its new version."""
        return await self._set(name, value)

    async def compare_and_set(self, name: str, value: Any, version: int) -> int:
        """Like set(), but raises Aborted unless the parameter has this version. A missing one has version 0."""
        return await self._set(name, value, expected_version=version)

    async def delete(self, name: str) -> None:
        """Deletes the parameter."""
        await self._native.request(_JOBS + "SetParam", {"job": self.job, "name": name, "erase": True}, key=True)

    async def items(self) -> dict[str, Any]:
        """Returns all values by name."""
        answer = await self._native.request(_JOBS + "ListParams", {"job": self.job}, repeatable=True)
        return {param["name"]: _value_and_version(param)[0] for param in answer["params"]}

    async def wait_newer(self, name: str, version: int, timeout: float | None = None) -> tuple[Any, int]:
        """Waits for a version above `version`, or raises DeadlineExceeded. A deleted parameter has the value None."""
        request = {"job": self.job, "name": name, "after_version": version}
        return _value_and_version((await self._native.hold(_JOBS + "GetParam", request, timeout))["param"])

    async def watch(self, name: str, version: int = 0) -> AsyncGenerator[tuple[Any, int], None]:
        """Yields the newest value and its version whenever it has changed. With version 0, the present one is first."""
        while True:
            value, version = await self.wait_newer(name, version)
            yield value, version

    async def _set(self, name: str, value: Any, **more: Any) -> int:
        request = {"job": self.job, "name": name, "value": encode_value(json.dumps(value)), **more}
        return int((await self._native.request(_JOBS + "SetParam", request, key=True))["param"]["version"])


class Job(Ready):
    """A job, which has the id of its run. `params` has its parameters."""

    def __init__(
        self, client: Client, job: str, attempt: int | None = None, node: str | None = None, rank: int | None = None
    ) -> None:
        self.id, self.attempt, self.node, self.rank = job, attempt, node, rank
        self.params = Params(client, job)
        self._client, self._native = client, client._native
        # By these the cluster recognizes a report that comes twice. A forked child is another reporter.
        self._reporter, self._report_numbers = secrets.randbits(63), itertools.count(1)
        self._delivery = reports_for(job) if node else Reports()

    def __reduce__(self) -> tuple[Any, ...]:
        return Job, (self._client, self.id, self.attempt, self.node, self.rank)

    @staticmethod
    def current(client: Client | None = None) -> Job:
        """Returns the job of this worker, which torchrun has started through the plug-in."""
        return Job(client or Client(), *worker_identity())

    async def submit(self, data: Any = None, keep: float | None = None) -> JobInfo:
        """Creates the job before any agent joins. After its end it is kept for `keep` seconds, by default a week."""
        request = {"job": self.id, "data": "" if data is None else json.dumps(data), "keep_ms": _milliseconds(keep)}
        return _info(await self._native.request(_JOBS + "Submit", request, key=True))

    async def show(self) -> JobInfo:
        """Returns the job's present state with its cause. Raises NotFound if there is no such job."""
        return _info(await self._ask("Show"))

    async def get_state(self) -> str:
        """Returns the name of the job's present state, such as "RUNNING"."""
        return (await self.show()).state

    if not TYPE_CHECKING:

        @property
        def state(self):
            """Deprecated, because it blocks the event loop. Use `await job.get_state()`."""
            warnings.warn("Job.state blocks the event loop; use `await job.get_state()`", DeprecationWarning, 2)
            return run(self.get_state())

    async def wait(self, timeout: float | None = None) -> JobInfo:
        """Waits until the job has ended, or raises DeadlineExceeded. The job need not exist yet."""
        return await self._wait(timeout, ended=True)

    async def watch(self) -> AsyncGenerator[JobInfo, None]:
        """Yields the job's present state, and then the newest one after each change, until it has ended."""
        yield (info := await self._wait(None, seen=0))
        while not info.ended:
            yield (info := await self._wait(None, seen=info.events))

    async def history(self) -> list[Message]:
        """Returns the job's events, with number, from, to, cause, culprit, round, attempt and wall_us."""
        events: list[Message] = []
        while True:
            answer = await self._ask("History", after=events[-1]["number"] if events else 0)
            events.extend(map(converted, answer["events"]))
            if not answer["more"]:
                return events

    async def cancel(self, cause: str = "", by: str = "") -> JobInfo:
        """Ends the job. Its agents stop their workers."""
        return await self._move("JOB_CANCELLED", cause=cause, culprit=by)

    @contextlib.asynccontextmanager
    async def checkpointing(self, cause: str = "writing a checkpoint", at_most: float = 600.0) -> AsyncIterator[None]:
        """Inside the block no worker counts as hanging, and new nodes wait, for `at_most` seconds.

        Several ranks may enter it. The first one of a node that leaves ends it for that node.
        The block also runs if the cluster is away. If the round ends meanwhile, the agent lets the block finish.
        """
        pid, timeout = os.getpid(), None
        try:
            for_ms = _milliseconds(at_most)
            with announced_save(for_ms / 1000):
                await self._begin_checkpoint(cause, for_ms)
                yield
        except BaseException as error:
            timeout = CLEANUP_SECONDS if is_interruption(error) else None
            raise
        finally:
            if os.getpid() == pid:
                await self._delivery.send(_CHECKPOINT_END, lambda: self._end_checkpoint(timeout))

    async def should_save(self) -> bool:
        """Returns True on all workers at the same call if the job is about to move, or `rallypoint job save` asks.

        Every worker calls it once per step. An ordinary call makes no request. After True, write the checkpoint
        completely, and then call saved(). Otherwise the save is not confirmed, and a move waits for the next call.
        """
        return not POINT.count_if_ordinary() and await asyncio.to_thread(POINT.should_save)

    async def saved(self) -> None:
        """Confirms the save that should_save() has asked for, and waits for all workers. After any other it does nothing.

        If the job moves, this call does not return: the agent ends the worker.
        """
        await asyncio.to_thread(POINT.saved)

    async def save_failed(self, reason: str = "") -> None:
        """Calls the save off in place of saved(), so that nobody takes the checkpoint for complete."""
        await asyncio.to_thread(POINT.save_failed, reason)

    async def configure(self, **settings: float) -> None:
        """Changes the run now. It takes min_nodes, max_nodes and the run's settings of --rdzv_conf."""
        await self._native.request(
            _RENDEZVOUS + "Configure", {"run": self.id, "config": conf.of_run(settings)}, key=True
        )

    async def report_health(self, node: str, healthy: bool, reason: str = "", valid_for: float = 600.0) -> None:
        """Reports a node's own check. An unhealthy node gets no seat until it is well or `valid_for` seconds pass."""
        request = {"run": self.id, "node": node, "healthy": healthy, "reason": reason}
        await self._native.request(_RENDEZVOUS + "Health", {**request, "valid_ms": _milliseconds(valid_for)}, key=True)

    async def report(self, step: int = 0, data: Any = None, rank: int | None = None) -> None:
        """Reports this worker's progress. Raises FailedPrecondition if its attempt is over, so that it must end.

        If the cluster is away, one call waits for the client's timeout and logs a warning. Later calls return at
        once, and the newest report is delivered when the cluster is back. With on_lost=peers or on_lost=continue,
        no call waits that begins after the agent has noticed the outage.
        """
        rank = self.rank if rank is None else rank
        if rank is None:
            raise InvalidArgument("rank: this process has none (RANK is not set); name it")
        worker = {"rank": rank, "node": self.node or "", "step": step, "data": "" if data is None else json.dumps(data)}
        request = {"worker": worker, "reporter": self._reporter ^ os.getpid(), "number": next(self._report_numbers)}
        json.dumps(request)  # A wrong type must raise here, not in the thread that sends the report later.
        await self._delivery.send(rank, lambda: self._send_report(request))

    async def workers(self) -> list[Message]:
        """Returns the last report of each worker, with rank, node, step, data, attempt and behind."""
        workers = (await self._ask("Workers"))["workers"]
        return [{**converted(worker), "data": json.loads(worker["data"] or "null")} for worker in workers]

    async def barrier(self, name: str, size: int, party: str | None = None, timeout: float | None = None) -> int:
        """Waits until `size` different parties have arrived. A worker's party is its rank.

        Raises DeadlineExceeded if not all came in time. Then no party has passed.
        """
        if party is None and self.rank is None:
            raise InvalidArgument(
                "party: this process has no rank (RANK is not set); name it, differently from the others"
            )
        request = {"job": self.id, "attempt": await self._attempt(), "name": name, "size": size}
        request.update(party=str(self.rank) if party is None else party, timeout_ms=_milliseconds(timeout))
        # The cluster decides about the timeout for all parties, so its answer gets time to arrive.
        answer = await self._native.hold(_JOBS + "Barrier", request, None if timeout is None else timeout + 5.0)
        return int(answer["arrived"])

    async def _ask(self, method: str, **fields: Any) -> Message:
        return await self._native.request(_JOBS + method, {"job": self.id, **fields}, repeatable=True)

    async def _wait(self, timeout: float | None, **fields: Any) -> JobInfo:
        return _info(await self._native.hold(_JOBS + "Wait", {"job": self.id, **fields}, timeout))

    async def _move(self, to: str, timeout: float | None = None, **fields: Any) -> JobInfo:
        return _info(
            await self._native.request(_JOBS + "Move", {"job": self.id, "to": to, **fields}, timeout, key=True)
        )

    async def _attempt(self) -> int:
        if self.attempt is None:
            self.attempt = (await self.show()).attempt
        return self.attempt

    async def _send_report(self, request: Message) -> None:
        try:
            await self._ask("Report", **request, attempt=await self._attempt())
            is_own_job = self.node and self.id == os.environ.get("RALLYPOINT_RUN")
            if is_own_job and (number := os.environ.get("RALLYPOINT_ROUND")) and has_agent_ended():
                await self._check_round(number)
        except NotFound:
            if not self.node:  # A worker's run has no job if the cluster keeps too many.
                raise

    async def _check_round(self, number: str) -> None:
        """The cluster accepts reports in an interrupted round, as its agents may return. An ended agent will not."""
        news = await self._native.request(_RENDEZVOUS + "Watch", {"run": self.id, "round": number}, repeatable=True)
        if news["broken"]:
            raise FailedPrecondition(
                f"attempt {self.attempt} of job {self.id} is over, and this worker's agent has ended: {news['cause']}"
            )

    async def _begin_checkpoint(self, cause: str, for_ms: int) -> None:
        self._delivery.discard(_CHECKPOINT_END)
        if self._delivery.is_cluster_away():
            return
        try:
            await self._promise(for_ms, cause)
            await self._move("JOB_CHECKPOINTING", cause=cause, for_ms=for_ms)
        except FailedPrecondition:  # The job does not run, or another rank came first.
            pass
        except RallypointError as error:
            if not is_outage(error):
                raise
            log.warning("job %s: the start of a checkpoint was not reported: %s", self.id, error)

    async def _end_checkpoint(self, timeout: float | None) -> None:
        with contextlib.suppress(FailedPrecondition):
            await self._move("JOB_RUNNING", timeout)
        await self._promise(0, "", timeout)

    async def _promise(self, for_ms: int, reason: str, timeout: float | None = None) -> None:
        """Keeps the run from changing its size, on behalf of this worker's node."""
        if self.node:
            request = {"run": self.id, "node": self.node, "for_ms": for_ms, "reason": reason}
            with contextlib.suppress(NotFound, FailedPrecondition):
                await self._native.request(_RENDEZVOUS + "Promise", request, timeout, key=True)
