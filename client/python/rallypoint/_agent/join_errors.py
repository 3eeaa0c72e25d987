"""The errors with which an agent gives up a join. Each says what has happened, and what the user can do."""

from __future__ import annotations

import sys
from typing import Any

from .._torch_versions import rendezvous_api
from .._visible import visible
from ..errors import AlreadyExists, Cancelled, DeadlineExceeded, PermissionDenied, RallypointError, Unavailable
from .core.values import JobEnd

OTHER_JOB = (
    "belongs to another job, which has another id, script, arguments, --nnodes or job_key; give this job another port, "
    "or give all nodes the same job_key in --rdzv_conf if they are one job"
)


def end_error(end: JobEnd, detail: str = "") -> Any:
    """A new launch opens a failed job by itself."""
    advice = "; to run it again, add --rdzv_conf=reopen=true" if end.state in ("CANCELLED", "SUCCEEDED") else ""
    return rendezvous_api().RendezvousClosedError(f"{end}{detail and '; '}{detail}{advice}")


def print_without_traceback(end: JobEnd) -> None:
    """Makes the program end with one line if torch's error reaches the top. A program can still catch that error."""
    print_exception, reason = sys.excepthook, end_error(end)

    def excepthook(kind: type[BaseException], error: BaseException, traceback: Any) -> None:
        if isinstance(error, type(reason)) or hasattr(error, "get_first_failure"):  # Workers fail when others end.
            print(f"{type(reason).__name__}: {reason}", file=sys.stderr)
        else:
            print_exception(kind, error, traceback)

    sys.excepthook = excepthook


def access_error(run: str, error: RallypointError) -> Any:
    advice = "check cacert, cert, key, user and password_file in --rdzv_conf"
    if isinstance(error, PermissionDenied):
        advice = f"the user needs the permission readwrite on the key /rallypoint/jobs/{run}"
    return rendezvous_api().RendezvousConnectionError(f"run {run}: {error}; {advice}")


def silence_error(endpoints: list[str], seconds: float, detail: object, status_command: str) -> Any:
    return rendezvous_api().RendezvousConnectionError(
        f"no member of the cluster has answered for {seconds:.0f} s ({', '.join(endpoints)}): {detail}; "
        f"check --rdzv_endpoint and '{status_command}'"
    )


def refusal_error(code: int, text: str, reason: str) -> Any:
    """Takes the status with which the cluster has refused a join."""
    api, text = rendezvous_api(), f"the member {OTHER_JOB}" if reason == "JOB_TOKEN_NEEDED" else visible(text)
    if code == DeadlineExceeded.code:
        return api.RendezvousTimeoutError(text)
    if code in (Cancelled.code, Unavailable.code):
        return api.RendezvousConnectionError(text)
    if code == AlreadyExists.code:
        text += "; give this agent another name with --rdzv_conf=node_name=NAME"
    return api.RendezvousError(text)
