"""The job's report. The job's history ends with its members, so this is all that stays of it.

`rallypoint job report` words it and writes its files (client/cli/job_report.h). That is another process, so a folder
that stalls can hold up no thread of the agent.

That process tries for a minute, but an agent that exits waits at most 1.3 s for it. If hanging workers ignore their
signal, the report is printed after 10 s, so that it comes before a scheduler's SIGKILL.
"""

from __future__ import annotations

import contextlib
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable

from ... import _native
from ...client import Client
from ...errors import RallypointError
from ..driver import start_thread
from ..membership import Membership, Message, log
from .hosts import Host
from .member import start_binary
from .settings import Settings

_POLL_SECONDS = 1.0
_REFRESH_SECONDS = 60.0  # Saved steps and times are at most so old.
_REST_FACTOR = 4  # After a save, the next one waits for so many times its length. It matters in large jobs.
_READ_SECONDS = 6.0  # The members have just answered.
_WRITE_SECONDS = 1.0  # A slower folder gets its files after the agent's exit.
_OUTDATED_SECONDS = 0.3  # for a save that the last one replaces; if it is killed, its temporary file may stay
# A scheduler sends SIGKILL some 30 s after its signal, and workers that hang may take as long to end.
_EARLY_REPORT_SECONDS = 10.0
_ID_LETTERS_MAX = 100
_EXIT_IO = 6  # The command could not write its files.
_SIGNAL_TEXTS: dict[int, str] = {
    signal.SIGINT: "SIGINT (Ctrl-C)",
    signal.SIGTERM: "SIGTERM, as at a scheduler's time limit",
}
_SCHEDULERS_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2)


def file_name(summary: Message) -> str:
    """All agents of a launch find the same name. A later launch has new members, or begins with a later round."""
    seconds, microseconds = divmod(int(summary["created_wall_us"]), 10**6)
    job = re.sub(r"[^A-Za-z0-9-]", "_", summary["id"])[:_ID_LETTERS_MAX]
    name = f"rallypoint-{job}-{time.strftime('%Y%m%d-%H%M%S', time.gmtime(seconds))}-{microseconds:06}"
    first_round = int(summary["round"]) - summary["restarts"] if summary.get("lost") else int(summary["round"]) + 1
    return name if first_round == 1 else f"{name}-round-{first_round}"


def _news_in(detail: Message) -> object:
    """The files are saved when this changes."""
    summary, hang = detail["summary"], (detail.get("diagnosis") or {}).get("verdict", {})
    slow_node = (summary.get("slow_rank") or {}).get("node")
    return detail["events"], summary["status"], slow_node, hang.get("rank"), hang.get("location")


class _Command:
    """One run of `job report`. Raises OSError or RallypointError if it cannot start."""

    def __init__(self, settings: Settings, endpoints: list[str], options: list[str]) -> None:
        self.text, self.outcome = "", ""  # the report, and what the command has said after it
        self.seconds = 0.0  # its length, once it has ended
        self.has_text, self.has_ended = threading.Event(), threading.Event()
        command = [_native.binary_path(), "job", "report", f"--endpoints={','.join(endpoints)}", *options]
        secret = {"RALLYPOINT_TOKEN": settings.key}
        self.process = start_binary(
            [*command, "--", settings.run], secret, _SCHEDULERS_SIGNALS, stdin=subprocess.DEVNULL
        )
        start_thread("report-output", self._read)

    def _read(self) -> None:
        began = time.monotonic()
        with self.process:
            lines = (line.decode(errors="replace") for line in self.process.stdout or ())
            first = next(lines, "")
            if first.startswith("job "):
                self.text, first = (first + "".join(iter(lambda: next(lines, "\n"), "\n"))).rstrip(), ""
            self.has_text.set()
            self.outcome = " ".join((first + "".join(lines)).removeprefix("Error: ").split())
        self.seconds = time.monotonic() - began
        self.has_ended.set()


class Reporter:
    """Its thread saves the report whenever there is news. Only the thread of torch's agent may call its methods."""

    def __init__(self, client: Client, settings: Settings, membership: Membership, is_due: Callable[[], bool]) -> None:
        """`is_due` says whether this agent is one that reports."""
        self._settings = settings
        self._client, self._membership, self._is_due = client, membership, is_due
        self._run, self._folder = settings.run, settings.report_dir
        self._endpoints = [str(host) for host in settings.hosts]
        self._is_closed = threading.Event()
        self._lock = threading.Lock()  # No save in the background starts after close().
        self._saving: _Command | None = None
        self._has_reported = self._has_printed_early = self._has_warned = False
        start_thread("report", self._follow)

    def close(self) -> None:
        with self._lock:
            self._is_closed.set()
            saving, self._saving = self._saving, None
        if saving is not None and not saving.has_ended.wait(_OUTDATED_SECONDS):
            saving.process.kill()

    def report(self, client: Client, signal_number: int | None) -> None:
        """Call it at the job's end. Each agent that does saves the files, and only the first one prints."""
        with contextlib.suppress(RallypointError):
            summary = self._read_detail(client)["summary"]
            cause = f"the agent on node {self._membership.name} ended"  # It counts only if the job has no final state.
            if signal_number:
                name = _SIGNAL_TEXTS.get(signal_number) or signal.Signals(signal_number).name
                cause = f"the agent on node {self._membership.name} got {name}"
            self._report_end(summary, client.put_if_absent(self._key(summary), ""), self._endpoints, cause)

    def report_without_quorum(self, own: Host) -> None:
        """The own member still knows the last state."""
        with contextlib.suppress(RallypointError), self._settings.connect([own], 0.5) as client:
            summary = self._read_detail(client, allow_stale=True)["summary"]
            if not client.range(self._key(summary), serializable=True):
                cause = "most of its listed hosts were lost or stopped"
                self._report_end(summary, True, [str(own)], cause, "--command-timeout=300ms")

    def _key(self, summary: Message) -> str:
        return f"rallypoint/embedded/reports/{self._run}/{summary['round']}"

    def _read_detail(self, client: Client, **more: bool) -> Message:
        detail: Message = client.call("/rallypoint.v1.JobStatus/Detail", {"job": self._run, **more}, repeatable=True)
        return detail

    def _save_options(self, summary: Message) -> list[str]:
        return [f"--save={self._folder}", f"--name={file_name(summary)}"] if self._folder else []

    def _report_end(self, summary: Message, prints: bool, endpoints: list[str], cause: str, *options: str) -> None:
        self.close()
        if self._has_reported or not (prints or self._folder):
            return
        self._has_reported = True
        words = [*options, *self._save_options(summary), f"--stopped-by={cause}"]
        if (command := self._print(endpoints, words, prints)) is None or not self._folder:
            return
        if not command.has_ended.wait(_WRITE_SECONDS):
            log.warning("run %s: %s is slow, so the report may be saved there later, or not", self._run, self._folder)
        elif prints or self._has_printed_early or (command.process.returncode and not self._has_warned):
            log.warning("run %s: %s", self._run, command.outcome)

    def _print(self, endpoints: list[str], options: list[str], prints: bool = True) -> _Command | None:
        """Returns None if the command has no report."""
        try:
            command = _Command(self._settings, endpoints, options)
        except (OSError, RallypointError) as error:
            log.warning("run %s: there is no report: %s", self._run, error)
            return None
        if command.has_text.wait(_READ_SECONDS) and command.text:
            if prints:
                log.warning("%s", command.text)
            return command
        command.has_ended.wait(_OUTDATED_SECONDS)
        command.process.kill()
        log.warning("run %s: there is no report: %s", self._run, command.outcome or "the members do not answer")
        return None

    # ---- the thread ----

    def _follow(self) -> None:
        """It never waits for a save, because a stalled folder is a common cause of the hang that it must print."""
        saved: object = None
        refresh_at, rest_until, stopping_seconds = 0.0, 0.0, 0.0
        while not self._is_closed.wait(_POLL_SECONDS):
            state, now = self._membership.state, time.monotonic()
            if state.workers.stopped_first or state.outcome.has_notice:
                stopping_seconds += _POLL_SECONDS
            else:
                stopping_seconds = 0.0
            if (ended := self._take_ended_save()) is not None:
                rest_until = now + min(_REST_FACTOR * ended.seconds, _REFRESH_SECONDS) - _POLL_SECONDS
            may_save = bool(self._folder) and self._saving is None and now >= rest_until
            is_late = stopping_seconds >= _EARLY_REPORT_SECONDS
            if not (may_save or is_late) or not self._is_due():
                continue
            with contextlib.suppress(RallypointError):  # The job does not exist yet, or the members are away.
                detail = self._read_detail(self._client)
                summary, told = detail["summary"], []
                if stopping_seconds and (detail.get("diagnosis") or {}).get("round") == summary["round"]:
                    told = [f"--stopped-by=the agent on node {self._membership.name} was told to stop"]
                if is_late and told and self._client.put_if_absent(self._key(summary), ""):
                    self._has_printed_early = True
                    self._print(self._endpoints, told)
                if may_save and ((news := (_news_in(detail), told)) != saved or now >= refresh_at):
                    saved, refresh_at = news, now + _REFRESH_SECONDS
                    self._start_save([*self._save_options(summary), *told])

    def _start_save(self, options: list[str]) -> None:
        try:
            with self._lock:
                if not self._is_closed.is_set():
                    self._saving = _Command(self._settings, self._endpoints, options)  # It gives up by itself.
        except (OSError, RallypointError) as error:
            self._warn_once(f"the report cannot be saved: {error}")

    def _take_ended_save(self) -> _Command | None:
        with self._lock:
            if (command := self._saving) is None or not command.has_ended.is_set():
                return None
            self._saving = None
        stall = f"the report cannot be saved in {self._folder}: the folder does not answer"
        if failure := {_EXIT_IO: command.outcome, -signal.SIGALRM: stall}.get(command.process.returncode):
            self._warn_once(failure)
        return command

    def _warn_once(self, failure: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning("run %s: %s; the job goes on", self._run, failure)
