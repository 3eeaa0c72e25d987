"""The agent's part in the diagnosis of hangs. The cluster gives the verdict and ends the round.

docs/reference/workers.md has the rules for users.

a worker stands still --> the agent suspects --> the cluster opens an inquiry --> all agents send evidence
                                                                                         |
a worker moves again  <-- one or two agents log it    <-- the cluster judges  <----------+
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from typing import Any

from .._torch_versions import version
from .._worker import _probe
from ..errors import DeadlineExceeded, FailedPrecondition, NotFound, RallypointError
from .evidence import NodeEvidence
from .failures import log_exception
from .hooks import WorkerHooks
from .membership import Membership, Message, log
from .processes import descendants, read_proc
from .samples import Sampler
from .victims import has_lost_peers, is_consequence, open_exception
from .worker import Worker, observe

_PROBE = os.path.dirname(os.path.abspath(_probe.__file__))
_FOLDER_BYTES_MAX = 90  # The path of a Unix socket has at most 107.
_POLL_SECONDS = 1.0
_SAMPLE_SECONDS = 0.3  # A worker moves if it makes progress within this time.
_HOLD_SECONDS = 300.0
_RETRY_SECONDS_MAX = 60.0
_PYTHON_START_SECONDS = 5.0  # An interpreter has started its probe by then.
_WRAPPER_SECONDS = 60.0  # A wrapper may prepare for so long before it starts Python.
_RECORDER_VARIABLES = ("TORCH_FR_BUFFER_SIZE", "TORCH_NCCL_TRACE_BUFFER_SIZE")
_RECORDER_ENTRIES = "2000"  # the default of the versions that have it on
_NO_PROBE = (
    "run %s: stall_timeout cannot work for rank %d, which has no probe. A wrapper must keep PYTHONPATH and "
    "RALLYPOINT_PROBE, and start Python without -I, -E or -S; other programs need job.report() and hang_timeout"
)
_MAY_BE_SLOW = (
    "run %s: the workers keep running, because they may only be slow. stall_timeout or hang_timeout would restart "
    "them; '%s' has their stacks"
)
_DOES_NOT_EXIT = (
    "run %s: a thread or a child process may keep it alive. Only stall_timeout ends it, and the job then fails "
    "without a restart; '%s' has its stacks"
)
environment_lock = threading.RLock()  # Agents in threads of one process share os.environ.


def _is_python(entry_point: object) -> bool:
    if not isinstance(entry_point, str):  # a function
        return True
    return entry_point == sys.executable or bool(re.fullmatch(r"python[\d.]*t?", os.path.basename(entry_point)))


def _programs(worker: Worker) -> list[list[str]]:
    """Returns the command lines of the worker's processes."""
    commands = filter(None, (read_proc(pid, "cmdline") for pid in descendants(worker.pid)))
    return [os.fsdecode(command).split("\0") for command in commands]


def _recorder_variables() -> tuple[str, ...]:
    """PyTorch knows the first name since 2.8, and has since then printed a warning for the second one."""
    is_new = "torch" in sys.modules and tuple(map(int, re.findall(r"\d+", version())[:2])) >= (2, 8)
    return _RECORDER_VARIABLES[:1] if is_new else _RECORDER_VARIABLES


class Diagnosis(WorkerHooks):
    """Gives the workers of each round their probes, and watches them."""

    def __init__(self, membership: Membership, suspect_seconds: float | None) -> None:
        self.folder = ""  # of the probes of this round; only this user may enter it
        self._membership, self._suspect_seconds = membership, suspect_seconds
        self._watch: _HangWatch | None = None
        self._own_variables: tuple[str, ...] = ()
        with environment_lock:  # Warm interpreters start before the first round.
            self._switch_recorder_on()

    def _switch_recorder_on(self) -> None:
        """Without the flight recorder, a rank that waits for NCCL looks like one that works."""
        if not any(name in os.environ for name in _RECORDER_VARIABLES):
            self._own_variables = _recorder_variables()
            os.environ.update(dict.fromkeys(self._own_variables, _RECORDER_ENTRIES))

    @contextlib.contextmanager
    def starting(self, agent: Any, group: Any) -> Iterator[None]:
        self.stopped()
        with environment_lock:
            self._switch_recorder_on()  # Another agent of this process may have ended.
            path = os.environ.get("PYTHONPATH")
            # A shell script may do something else if the variable is empty, as in ${PYTHONPATH:-/code}.
            if path or _is_python(group.spec.entrypoint) or self._membership.asks_for_diagnosis:
                self._make_folder()
            if not self.folder:
                yield
                return
            os.environ.update(RALLYPOINT_PROBE=self.folder, PYTHONPATH=_PROBE + os.pathsep + path if path else _PROBE)
            try:
                yield
            finally:
                for name in ("RALLYPOINT_PROBE", "PYTHONPATH"):
                    os.environ.pop(name, None)
                os.environ.update({} if path is None else {"PYTHONPATH": path})

    def _make_folder(self) -> None:
        try:
            is_short = len(os.fsencode(tempfile.gettempdir())) + len("/rallypoint-12345678") <= _FOLDER_BYTES_MAX
            self.folder = tempfile.mkdtemp(prefix="rallypoint-", dir=None if is_short else "/tmp")
        except OSError as error:
            log.warning("run %s: hangs are not diagnosed: %s; set TMPDIR", self._membership.run, error)

    def watch(self, workers: list[Worker]) -> None:
        self._watch = _HangWatch(self._membership, workers, self._suspect_seconds)

    def stopped(self) -> None:
        if self._watch is not None:
            self._watch.stop()
        if self.folder:
            shutil.rmtree(self.folder, ignore_errors=True)
        self._watch, self.folder = None, ""

    def close(self) -> None:
        self.stopped()
        with environment_lock:
            for name in self._own_variables:
                os.environ.pop(name, None)
            self._own_variables = ()


class _HangWatch:
    """Two threads for one round: one holds the call for inquiries, and the other one observes the workers."""

    def __init__(self, membership: Membership, workers: list[Worker], suspect_seconds: float | None) -> None:
        self._membership, self._workers, self._suspect_seconds = membership, workers, suspect_seconds
        self._round = membership.round
        self._job = {"job": membership.run, "attempt": self._round.attempt}
        self._news: Message | None = None  # the newest InquiryResponse; None if the cluster gives no verdicts
        self._answered = 0  # the inquiry that has this node's evidence
        self._evidence: tuple[Message, float] | None = None  # with its time; None once its suspicion is dismissed
        self._still: dict[int, float] = {}  # by rank: when the workers that stood still in that evidence had moved
        self._suspect_at = 0.0
        self._has_explained = False
        self._sampler = Sampler(membership, workers)
        self._unseen: dict[tuple[int, bool], float] | None = {}  # see _check_probes(); None after its warning
        self._changed, self._is_stopped = threading.Event(), threading.Event()
        for target in (self._listen, self._observe):
            threading.Thread(target=target, name="rallypoint-diagnosis", daemon=True).start()

    def stop(self) -> None:
        self._is_stopped.set()
        self._changed.set()

    def _is_over(self) -> bool:
        membership = self._membership
        return self._is_stopped.is_set() or membership.end_cause is not None or membership.round is not self._round

    def _listen(self) -> None:
        known: Message = {}
        logged, pause = "", 0.5
        while not self._is_over():
            try:
                news = self._membership.call("Jobs/Inquiry", {**self._job, **known}, _HOLD_SECONDS)
            except (FailedPrecondition, NotFound):  # The round is over, or the run has no job.
                return
            except RallypointError as error:
                self._is_stopped.wait(0.5 if isinstance(error, DeadlineExceeded) else pause)
                pause = min(2 * pause, _RETRY_SECONDS_MAX)
                continue
            self._news, pause = news, 0.5
            self._changed.set()
            verdict = news.get("verdict")
            known = {"seen": news["inquiry"], "knows_verdict": verdict is not None}
            if news.get("sample") is not None:
                known["seen_sample"] = news["sample"]
            # The node with rank 0 may have finished, so the named node speaks too.
            if verdict is not None and self._round.rank != 0 and verdict["node"] != self._membership.name:
                continue
            if verdict is not None and (found := repr([verdict.get(key) for key in ("kind", "rank")])) != logged:
                logged = found
                log.warning("run %s: a hang is suspected: %s", self._membership.run, verdict["text"])
                if not self._has_explained:
                    self._has_explained = True
                    run, text = self._membership.run, _DOES_NOT_EXIT if verdict["kind"] == "ENDED" else _MAY_BE_SLOW
                    log.warning(text, run, self._membership.command("job", "show", run))
            elif logged and not int(news["inquiry"]):
                logged = ""
                log.warning("run %s: the workers move again", self._membership.run)

    def _observe(self) -> None:
        while not self._is_over():
            news = self._news
            limit = self._limit(news)
            try:
                self._step(news, limit)
            except RallypointError:  # The next step tries again.
                pass
            except Exception:  # noqa: BLE001 (A newer PyTorch may write another format.)
                log.exception("run %s: the workers could not be diagnosed", self._membership.run)
                self._is_stopped.wait(_RETRY_SECONDS_MAX)
            self._changed.wait(max(0.05, min(_POLL_SECONDS, limit / 3)))
            self._changed.clear()

    def _limit(self, news: Message | None) -> float:
        """Returns the seconds after which a worker that stands still is suspected."""
        if news is None:
            return float("inf")
        return self._suspect_seconds or int(news["suspect_after_ms"]) / 1000

    def _step(self, news: Message | None, limit: float) -> None:
        observe(self._workers)
        now, inquiry = time.monotonic(), int(news["inquiry"]) if news else 0
        if self._membership.wants_stall_limit and not self._membership.is_frozen:
            self._check_probes(now)
        # What workers do after a signal neither begins a hang nor ends one. The report needs the verdict as it was.
        is_stopping = self._membership.state.workers.stopped_first and not self._membership.wants_stall_limit
        if self._membership.was_just_frozen():  # The fence has stopped them, which is no hang.
            for worker in self._workers:
                worker.moved_at = now
        elif news is None or not inquiry:
            self._evidence = None
            is_suspect = any(worker.is_visible and now - worker.moved_at >= limit for worker in self._workers)
            if is_suspect and now >= self._suspect_at and not is_stopping:
                self._suspect_at = now + int(self._send(suspects=True)["retry_ms"]) / 1000
            elif news is not None and news.get("sample") is not None:
                self._sampler.follow(int(news["sample"]))
        elif inquiry != self._answered and is_stopping and self._evidence is not None:
            self._repeat_evidence(inquiry, *self._evidence)
        elif inquiry != self._answered:
            self._give_evidence(inquiry, news["stack_bytes_max"])
        elif self._has_hang_ended() and not is_stopping:
            self._send(inquiry=inquiry, moved=True)
            self._still = {}

    def _check_probes(self, now: float) -> None:
        """Warns once in a round. `_unseen` has the time since which a rank has had no probe, with or without Python."""
        if self._unseen is None:
            return
        before, self._unseen = self._unseen, {}
        for worker in self._workers:
            programs = [] if worker.is_visible or not worker.is_alive() or worker.probed_pids() else _programs(worker)
            # A warm interpreter that has got its round starts the probe after its imports.
            if not programs or any(word.endswith("/_warm_worker.py") for word in programs[0]):
                continue
            runs_python = any(_is_python(words[0]) for words in programs)
            since = self._unseen[worker.rank, runs_python] = before.get((worker.rank, runs_python), now)
            if now - since >= (_PYTHON_START_SECONDS if runs_python else _WRAPPER_SECONDS):
                log.warning(_NO_PROBE, self._membership.run, worker.rank)
                self._unseen = None
                return

    def _has_hang_ended(self) -> bool:
        """A collective also ends by its timeout. Then the verdict must stand, because it names the cause."""
        has_moved = any(self._still.get(worker.rank, worker.moved_at) != worker.moved_at for worker in self._workers)
        return has_moved and not any(map(has_lost_peers, self._workers))

    def _give_evidence(self, inquiry: int, stack_bytes_max: int) -> None:
        began = time.monotonic()
        self._is_stopped.wait(min(_SAMPLE_SECONDS, self._suspect_seconds or _SAMPLE_SECONDS))
        observe(self._workers, with_details=True)
        evidence = NodeEvidence(self._round.world_size)
        for worker in self._workers:
            evidence.add(worker, has_moved=worker.moved_at > began)
            if worker.moved_at <= began and (link := open_exception(worker)) and not is_consequence(worker, link):
                log_exception(self._membership.run, worker, link[0], link[2])
        if not self._membership.was_just_frozen() and not self._is_over():
            message = evidence.fitted(stack_bytes_max)
            self._send(inquiry=inquiry, evidence=message)
            self._answered, self._evidence = inquiry, (message, time.monotonic())
            self._still = {
                worker.rank: worker.moved_at
                for worker in self._workers
                if worker.is_visible and worker.moved_at <= began
            }

    def _repeat_evidence(self, inquiry: int, message: Message, sent_at: float) -> None:
        """The waits grow by the time since then, so that the hang keeps its beginning."""
        age_ms = int(1000 * (time.monotonic() - sent_at))
        workers = [{**worker, "still_ms": worker.get("still_ms", 0) + age_ms} for worker in message["workers"]]
        self._send(inquiry=inquiry, evidence={**message, "workers": workers})
        self._answered = inquiry

    def _send(self, **fields: object) -> Message:
        return self._membership.call("Jobs/Evidence", {**self._job, "node": self._membership.name, **fields}, 10.0)
