"""Follows one worker from the end of its round to its own end, and gives the facts for ending_rule.py."""

from __future__ import annotations

import ast
import functools
import math
import re
import time
import warnings

from .ending_rule import WorkerState
from .evidence import is_library
from .processes import descendants
from .victims import CLEAN_UP_SECONDS, uncaught
from .worker import Answer, Worker, cpu_seconds_below
from .writes import QUIET_SECONDS, Kind, Writes, Writing

_BLOCKED_SECONDS = 1.5  # A worker must stand at one instruction for so long. NCCL notes the end of a wait sooner.
_GAP_SECONDS = 2.0  # A save may pause for so long between two files.
_ALL_GAPS_SECONDS = 10.0  # A worker that pauses for longer in total begins one save after another.
_TRAINING_STEPS = 3  # Fewer steps may have been under way when the round ended.
_CPU_WINDOW_SECONDS = 1.0
# The shares of a core from which all threads, or the main thread, are at work. The first is above what the probe uses.
# The second is low, because a worker gets little of an overloaded machine.
_BUSY_SHARES = (0.1, 0.025)
# A child that uploads uses this share of a core, and one that waits for other ranks uses less.
_UPLOAD_SHARE, _UPLOAD_WINDOW_SECONDS = 0.01, 5.0
_PLANNED_SAVE = "makes a planned save"
_SAVING_CALL = re.compile(r"(^|\.)(?!\w*(load|restore|resume))\w*(save|checkpoint|ckpt|snapshot)\w*$", re.IGNORECASE)
_CATCHES_PEER_ERROR = re.compile(r"\b(BaseException|Exception|RuntimeError|Dist\w*Error)\b")


@functools.lru_cache(maxsize=64)
def _lines_that_save_on_error(path: str) -> list[range]:
    """Returns the `try` statements of a file whose `except` or `finally` blocks call something that saves."""
    try:
        with open(path, "rb") as file, warnings.catch_warnings():
            warnings.simplefilter("ignore")
            statements = [node for node in ast.walk(ast.parse(file.read())) if isinstance(node, ast.Try)]
    except (OSError, SyntaxError, ValueError, RecursionError):
        return []
    found = []
    for statement in statements:
        handlers = [h for h in statement.handlers if not h.type or _CATCHES_PEER_ERROR.search(ast.unparse(h.type))]
        nodes = [node for block in [*handlers, *statement.finalbody] for node in ast.walk(block)]
        if any(isinstance(node, ast.Call) and _SAVING_CALL.search(ast.unparse(node.func)) for node in nodes):
            found.append(range(statement.lineno, (statement.end_lineno or 0) + 1))
    return found


def _saves_on_error(answer: Answer) -> bool:
    own = [(path, line) for path, line in answer["lines"] if not is_library(path)]
    return any(line in lines for path, line in own for lines in _lines_that_save_on_error(path))


def _is_background_upload(answer: Answer, writing: Writing | None) -> bool:
    """Such a save writes no file, and goes on while the main thread waits for other ranks."""
    if not answer or answer["other_thread_waits"]:
        return False
    return bool(answer["save_call"]) or (writing is not None and writing.thread not in (0, answer["pid"]))


class _SaveWatch:
    """Joins the signs of a save, which come and go, into one save."""

    def __init__(self, worker: Worker) -> None:
        self.written_at = worker.moved_at  # or when the save was first seen
        self.is_announced = False
        self.writes = Writes(worker.pid)
        self._began = self._looked_at = time.monotonic()
        self._is_first_look = True
        self._text, self._seen_at = "", 0.0  # of the last sign
        self._last_step = math.inf  # A later one shows that a save of the main thread is over.
        self._gap_seconds = 0.0
        self._children_cpu = -math.inf, 0.0  # when it was read, and its seconds

    def look(self, sign: str, steps: int, answer: Answer) -> str:
        """`sign` is one that needs no file. `steps` are those since the round's end. Returns how the worker saves."""
        writing, now = self.writes.look(), time.monotonic()
        before, self._looked_at = self._looked_at, now
        is_first, self._is_first_look = self._is_first_look, False
        self.is_announced = writing is not None and writing.kind == Kind.ANNOUNCEMENT
        is_in_call = bool(sign and answer.get("saves_on_main_thread"))
        if steps >= _TRAINING_STEPS and self._is_routine(writing, is_in_call, now) and sign != _PLANNED_SAVE:
            return ""
        if writing and writing.written_at:
            self.written_at = max(self.written_at, writing.written_at)
        elif not is_in_call and _is_background_upload(answer, writing) and self._is_uploading(answer, now):
            self.written_at = now
        if writing and writing.is_on_trial and not sign:
            return writing.text
        if writing or sign:
            if not self._text and not is_first:
                self.written_at = now
            self._text, self._seen_at = writing.text if writing else sign, now
            self._last_step = steps if is_in_call else math.inf
        elif self._text:
            self._gap_seconds += min(now - before, _GAP_SECONDS)
            is_over = now - self._seen_at >= _GAP_SECONDS or self._gap_seconds >= _ALL_GAPS_SECONDS
            if is_over or steps > self._last_step:
                self._text = ""
        return self._text

    def _is_routine(self, writing: Writing | None, is_in_call: bool, now: float) -> bool:
        """A worker that trains on may begin one save after another, or write data in each step."""
        limit = self._began + QUIET_SECONDS
        if now < limit or self.is_announced:
            return False
        if writing is None:
            return is_in_call
        return writing.kind == Kind.UNKNOWN or (is_in_call and writing.found_at >= limit)

    def _is_uploading(self, answer: Answer, now: float) -> bool:
        """The probe cannot see whether a child process that saves waits for other ranks."""
        if not answer["saves_in_child"] or self.is_announced:
            return True
        read_at, before = self._children_cpu
        if now - read_at < _UPLOAD_WINDOW_SECONDS:
            return False
        self._children_cpu = now, cpu_seconds_below(answer["pid"])
        return read_at == -math.inf or self._children_cpu[1] - before >= _UPLOAD_SHARE * (now - read_at)

    def end(self) -> None:
        """The worker has confirmed its save, so no further file follows."""
        self._text = ""

    def note_freeze(self) -> None:
        self.written_at = self._seen_at = self._looked_at = time.monotonic()


class WorkerWatch:
    def __init__(self, worker: Worker) -> None:
        self.worker = worker
        known = (worker.last_answer or {}).get("pid", worker.pid)
        # The worker may be a shell that has started the script.
        self.script_pid: int = known if known in descendants(worker.pid) else worker.pid
        self._save = _SaveWatch(worker)
        self._answer: Answer = {}  # the newest one
        self._state, self._stopped_at = WorkerState(has_stopped_work=True), 0.0  # The state is from before a stop.
        self._steps = 0
        self._busy_at = self._moved_at = self._signalled_at = self._answered_at = time.monotonic()
        self._cpu = self._busy_at, worker.cpu_seconds()
        self._signalled_instruction: int | None = None

    def follow(self, script: Worker) -> None:
        """The shell has ended, and its script runs on."""
        self.worker, self._save.writes.pid = script, script.pid

    def may_be_obeying(self) -> bool:
        """Returns whether it saved, ran a signal handler or was exiting at the last look."""
        return bool(self._state.save or self._answer.get("is_in_handler") or self._answer.get("is_exiting"))

    def note_signal(self) -> None:
        """A worker that leaves its instruction after the signal has run its handler."""
        self._signalled_instruction = self._answer.get("instruction")
        self._signalled_at = self._moved_at = time.monotonic()

    def note_freeze(self) -> None:
        """The time of a freeze does not count against the worker."""
        self._busy_at = self._moved_at = time.monotonic()
        self._save.note_freeze()

    def look(self, answer: Answer | None, has_planned_save: bool, has_saved: bool) -> WorkerState:
        """Takes the probe's answer to the question "t"."""
        now = time.monotonic()
        if self.worker.is_process_stopped():  # The guard may have stopped it, and may be about to continue it.
            self._stopped_at = self._stopped_at or now
            self.note_freeze()
            return self._state if now - self._stopped_at < CLEAN_UP_SECONDS else WorkerState(has_stopped_work=True)
        self._stopped_at = 0.0
        self._note(answer, now)
        if has_saved:
            self._save.end()
        known = self._answer if now - self._answered_at < QUIET_SECONDS else {}  # A save may keep the GIL.
        call = "" if has_saved or self.worker.end() else known.get("save_call", "")
        sign = _PLANNED_SAVE if has_planned_save else call and f"is in {call}()"
        save = self._save.look(sign, self._steps, known)
        raised_at = [link[1] for link in uncaught(self.worker, answer["exception"])] if answer else []
        self._state = WorkerState(
            save=save,
            quiet_seconds=now - self._save.written_at,
            idle_seconds=now - self._busy_at,
            waits=bool(answer and answer["waits"]),
            has_stopped_work=bool((self.worker.record() or {}).get("is_final")),
            has_saved=has_saved,
            is_announced=has_planned_save or self._save.is_announced,
            trains_on=self._steps >= _TRAINING_STEPS,
            saves_on_error=bool(answer and (answer["has_peers"] or raised_at) and _saves_on_error(answer)),
            error_seconds=now - min(raised_at) if raised_at else None,
            is_blocked=answer is not None and self._is_blocked(answer, raised_at, now),
        )
        return self._state

    def _note(self, answer: Answer | None, now: float) -> None:
        read_at, cpu_seconds = self._cpu
        if now - read_at >= _CPU_WINDOW_SECONDS:
            self._cpu = now, self.worker.cpu_seconds()
            shares = [(after - before) / (now - read_at) for before, after in zip(cpu_seconds, self._cpu[1])]
            # A wait for NCCL uses the CPU too, and only the probe can tell the two apart.
            if answer and any(share >= least for share, least in zip(shares, _BUSY_SHARES)):
                self._busy_at = now
        if answer is None or answer["position"] != self._answer.get("position"):
            self._moved_at = now
        if answer is not None:
            self._steps += max(0, answer["steps"] - self._answer.get("steps", answer["steps"]))
            self._answer, self._answered_at, self.script_pid = answer, now, answer["pid"]

    def _is_blocked(self, answer: Answer, raised_at: list[float], now: float) -> bool:
        if not answer["waits"] or not answer["needs_main_thread"] or answer["is_in_handler"]:
            return False
        if answer["instruction"] != self._signalled_instruction or now - self._moved_at < _BLOCKED_SECONDS:
            return False
        # SystemExit may be no failure, and then has no time of its own.
        times = [*raised_at, self._signalled_at] if answer["is_exiting"] else raised_at
        return all(now >= at + CLEAN_UP_SECONDS for at in times)
