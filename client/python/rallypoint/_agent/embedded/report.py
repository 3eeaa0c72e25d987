"""The report at a job's end. The job's history ends with its members, so this is all that stays of it."""

from __future__ import annotations

import contextlib

from ..._visible import visible
from ...client import Client
from ...errors import RallypointError
from ..membership import Message, log


def _duration(microseconds: int) -> str:
    seconds = microseconds / 1e6
    if seconds < 100:
        return f"{seconds:.1f} s"
    return f"{seconds / 60:.0f} min" if seconds < 6000 else f"{seconds / 3600:.1f} h"


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


def _goodput(summary: Message) -> str:
    if summary.get("goodput") is None or summary["goodput_certainty"] == "UNKNOWN":
        return "unknown"
    bound = "at most " if summary["goodput_certainty"] == "AT_MOST" else ""
    return f"{bound}{100 * summary['goodput']:.0f} % of {_duration(int(summary['elapsed_us']))}"


def _round_line(record: Message) -> str:
    text = f"  round {record['round']} ran on {_count(record['nodes'], 'node')}"
    if record["end"] == "NOT_ENDED":
        return text + ", and has not ended"
    cause = "the workers finished" if record["end"] == "FINISHED" else visible(record["cause"])
    return f"{text} for {_duration(int(record['ended_us']) - int(record['began_us']))}: {cause}"


def report_text(summary: Message, rounds: list[Message]) -> str:
    """Takes a JobSummary, and its RoundRecords with the newest first."""
    verbs = {"JOB_SUCCEEDED": "succeeded", "JOB_FAILED": "failed", "JOB_CANCELLED": "was cancelled"}
    verb, count = verbs.get(summary["state"], "stopped"), _count(int(summary["round"]), "round")
    head = f"job {visible(summary['id'])} {verb} after {count}; goodput: {_goodput(summary)}"
    cause = [f"  cause of the end: {visible(summary['why'])}"] if summary["state"] == "JOB_FAILED" else []
    return "\n".join([head, *map(_round_line, reversed(rounds)), *cause])


def print_report(client: Client, run: str) -> None:
    """Of the agents that call this for one end, only the first prints."""
    with contextlib.suppress(RallypointError):
        summary = client.call("/rallypoint.v1.JobStatus/Detail", {"job": run}, repeatable=True)["summary"]
        rounds: list[Message] = []
        request = {"job": run}
        while request.get("page") != "":
            answer = client.call("/rallypoint.v1.JobStatus/Rounds", request, repeatable=True)
            rounds += answer["rounds"]
            request["page"] = answer["next_page"]
        if rounds and client.put_if_absent(f"rallypoint/embedded/reports/{run}/{summary['round']}", ""):
            log.warning("%s", report_text(summary, rounds))
