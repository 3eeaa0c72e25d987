"""Processes that remember which signals the tests sent them, so that a crash does not go unnoticed.

A test fails if one of its processes ended by a signal that nobody here sent, if a sanitizer reported something in it or in a
process that it started, or if a member of a cluster ended by itself. A test that expects a member to end by itself says so:
`process.may_end = True` (see Node.wait_ended_by_itself). Only a process that this one started can be judged by its exit status;
of others, such as the workers of an agent, only the sanitizers' reports are seen.
"""

import atexit
import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
from typing import Any

LOG_LINES = 40
REPORT_LINES = 80

_started: list["Process"] = []
_reports: pathlib.Path | None = None  # the folder of the sanitizers' reports


class Process(subprocess.Popen):  # type: ignore[type-arg]
    """A subprocess.Popen to be asked how it ended. Send signals through its methods, never by os.kill."""

    def __init__(self, args: Any, *arguments: Any, is_member: bool = False, **options: Any) -> None:
        self.signals_sent: set[int] = set()
        self.is_member = is_member  # of a cluster: serves until it is told to stop
        self.may_end = False
        names = [getattr(options.get(stream), "name", None) for stream in ("stderr", "stdout")]
        self.log_path = next((pathlib.Path(name) for name in names if isinstance(name, str)), None)
        self.said = ""  # what communicate() returned last
        super().__init__(args, *arguments, **options)
        _started.append(self)

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            self.signals_sent.add(number)
            super().send_signal(number)

    def kill_group(self) -> None:
        """kill -9 of the process and of what it started and left; it must have been started with start_new_session=True."""
        if self.poll() is None:
            self.signals_sent.add(signal.SIGKILL)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        self.wait()

    def communicate(self, *arguments: Any, **options: Any) -> Any:
        output = super().communicate(*arguments, **options)
        self.said = "\n".join(
            part.decode(errors="replace") if isinstance(part, bytes) else part for part in output if part
        )
        return output

    def unexpected_end(self) -> str | None:
        """What was wrong with its end; None if nothing was, or if it runs."""
        status = self.poll()
        if status is None:
            return None
        if status < 0 and -status not in self.signals_sent:
            return f"ended by {_signal_name(-status)}, which no test sent"
        if self.is_member and not self.may_end:
            if not self.signals_sent & {signal.SIGTERM, signal.SIGINT, signal.SIGKILL}:
                return f"ended by itself with exit status {status}"
            if status > 0:
                return f"ended with exit status {status} when it was told to stop"
        return None

    def log_tail(self) -> str:
        text = self.said
        if self.log_path is not None and self.log_path.is_file():
            text = self.log_path.read_text(errors="replace")
        return "\n".join(text.splitlines()[-LOG_LINES:]) or "(it said nothing)"


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"


def watch_all() -> None:
    """From now on every subprocess of this process is a Process, and sanitizers write their reports to files that are read here."""
    global _reports
    subprocess.Popen = Process  # type: ignore[misc]
    _reports = pathlib.Path(tempfile.mkdtemp(prefix="rallypoint-reports-"))
    atexit.register(shutil.rmtree, _reports, ignore_errors=True)
    for name, defaults in (
        ("ASAN_OPTIONS", "abort_on_error=1"),
        ("UBSAN_OPTIONS", "print_stacktrace=1:halt_on_error=1"),
        ("TSAN_OPTIONS", ""),
    ):
        os.environ[name] = ":".join(filter(None, [defaults, os.environ.get(name), f"log_path={_reports}/report"]))


def take_unexpected_ends() -> list[str]:
    """A description of each process that ended since the last call in a way that no test asked for, and of each sanitizer's report."""
    found = []
    for process in list(_started):
        if process.poll() is None:
            continue
        _started.remove(process)
        if reason := process.unexpected_end():
            command = " ".join(map(str, process.args)) if isinstance(process.args, (list, tuple)) else str(process.args)
            program = os.path.basename(command.partition(" ")[0])
            found.append(f"{program}[{process.pid}] {reason}\n{command}\nThe end of its log:\n{process.log_tail()}")
    for report in sorted(_reports.iterdir()) if _reports else []:
        text = report.read_text(errors="replace").splitlines()
        report.unlink()
        what = next((line for line in text if "Sanitizer: " in line or "runtime error: " in line), "")
        found.append("\n".join([f"a sanitizer's report: {what}", *text[:REPORT_LINES]]))
    return found
