"""What stands between Slurm and this agent."""

from __future__ import annotations

import os

from .processes import descendants, read_proc

_SHELLS = ("sh", "bash", "dash", "ash", "ksh", "zsh", "csh", "tcsh", "fish")


def _task_pid() -> int | None:
    text = os.environ.get("SLURM_TASK_PID", "")
    return int(text) if text.isdecimal() else None


def is_task_of_step() -> bool:
    """Then nothing starts this agent again. A batch script is a task too, but belongs to no step."""
    return "SLURM_STEP_ID" in os.environ and _task_pid() == os.getpid()


def shell_warning() -> str:
    """Returns nothing unless a shell is the task. A person at a terminal sends signals to the agent itself."""
    pid = _task_pid()
    if pid is None or "SLURM_PTY_PORT" in os.environ or os.isatty(0) or os.getpid() not in descendants(pid)[1:]:
        return ""
    name = os.path.basename(os.fsdecode(read_proc(pid, "cmdline")).partition("\0")[0]).lstrip("-")
    text = (
        f"a shell ({name}) stands between Slurm and this agent. Slurm usually signals only that shell, so "
        "nothing is saved at a time limit or a preemption; start the agent with 'exec torchrun'"
    )
    return text if name in _SHELLS else ""
