"""The HTTP port of a Server that is attached to a cluster: the job's figures for Prometheus, and its state as JSON.

The series have the names and labels of the members' own (server/training/monitoring/job_metrics.cc), so the same queries work.
"""

from __future__ import annotations

import http.server
import json
import re
import socket
import threading
import urllib.parse
from collections.abc import Iterator
from typing import Any

from .errors import NotFound, RallypointError
from .jobs import Job

_UNIMPLEMENTED = 12  # gRPC's code
_PROMETHEUS_TYPE = "text/plain; version=0.0.4; charset=utf-8"

Message = dict[str, Any]
_Family = tuple[str, str, dict[str, float]]  # the end of its name, its help, and its values by further labels


def _summary_of(job: Job) -> Message:
    """Returns a JobSummary. Older clusters give only its state."""
    try:
        answer = job._aio._native.call("/rallypoint.v1.JobStatus/Detail", {"job": job.id}, repeatable=True)
        return dict(answer["summary"])
    except RallypointError as error:
        if error.code != _UNIMPLEMENTED:
            raise
    return {"state": job.show().state}


def _families(summary: Message) -> Iterator[_Family]:
    state = summary["state"].removeprefix("JOB_").lower()
    yield "state", "1 for the state that the job is in.", {f',state="{state}"': 1}
    if "nodes" not in summary:
        return
    yield "nodes", "Nodes in the job's round, or ready for the round that forms.", {"": summary["nodes"]}
    yield "min_nodes", "Nodes that a round needs.", {"": summary["min_nodes"]}
    yield "max_nodes", "Nodes that a round may have.", {"": summary["max_nodes"]}
    yield "restarts_total", "Restarts since the job was launched.", {"": summary["restarts"]}
    status = summary["status"]
    yield "stalled", "Whether workers have made no step for much longer than usual.", {"": status == "stalled"}
    yield "slow", "Whether the job has a straggler or runs at less than half of its usual rate.", {"": status == "slow"}
    if summary["trouble"] != "NONE":
        help_text = "1 for a job that needs attention, with the status that the console shows."
        yield "needs_attention", help_text, {f',status="{status}"': 1}
    if "goodput" in summary and summary.get("goodput_certainty") != "UNKNOWN":
        help_text = "The share of the job's time that was not lost. It is missing while it is unknown."
        yield "goodput_ratio", help_text, {"": summary["goodput"]}
    if lost := summary.get("lost"):
        parts = ("detection", "rendezvous", "startup", "repeated", "paused")
        seconds = {f',part="{part}"': int(lost.get(f"{part}_us", 0)) / 1e6 for part in parts}
        yield "lost_seconds", "Time that was lost since the job was launched, by part.", seconds
    if steps := summary.get("steps"):
        median = int(steps["median"])
        yield "step", "The median step of the workers.", {"": median}
        if not steps.get("is_counted"):
            yield "lag_steps", "How far the slowest worker is behind the median.", {"": median - int(steps["lowest"])}
        yield "steps_per_second", "The recent rate of the median step.", {"": steps["per_second"]}
        yield "step_age_seconds", "The time since any worker made a step.", {"": int(steps["age_us"]) / 1e6}


def prometheus_page(job: Job | None) -> str:
    if job is None:
        return ""
    try:
        summary = _summary_of(job)
    except NotFound:  # The cluster has forgotten the job.
        return ""
    # A terminal executes control characters. server/common/obs/metrics_page.h explains this rule.
    run = re.sub(r"[\x00-\x09\x0b-\x1f\x7f-\x9f]|\\(?=x)", lambda found: f"\\x{ord(found[0]):02x}", job.id)
    run = run.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    lines = []
    for end, help_text, values in _families(summary):
        name = f"rallypoint_job_{end}"
        lines += [f"# HELP {name} {help_text}", f"# TYPE {name} {'counter' if end.endswith('_total') else 'gauge'}"]
        lines += [f'{name}{{run="{run}"{labels}}} {float(value):.15g}' for labels, value in values.items()]
    return "\n".join(lines) + "\n"


class _Handler(http.server.BaseHTTPRequestHandler):
    server: JobPages
    timeout = 30  # A client that sends nothing must not keep its thread.

    def _wants_prometheus(self) -> bool:
        if urllib.parse.urlsplit(self.path).path.rstrip("/") != "/metrics":
            return False
        accepted = self.headers.get("Accept", "")
        if "application/json" in accepted:
            return False
        return not self.server.prefers_json or "text/plain" in accepted or "openmetrics" in accepted

    def do_GET(self) -> None:
        job, kind, status = self.server.job, "application/json", 200
        try:
            if self._wants_prometheus():
                body, kind = prometheus_page(job), _PROMETHEUS_TYPE
            else:
                body = json.dumps({"run_id": job and job.id, "job": job and dict(job.show())})
        except RallypointError as error:
            body, status = json.dumps({"error": str(error)}), 503
        data = body.encode()
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, *_: object) -> None:
        pass


class JobPages(http.server.ThreadingHTTPServer):
    def __init__(self, host: str, port: int, job: Job | None, prefers_json: bool) -> None:
        """Serves in the background. With `prefers_json`, /metrics is JSON unless a client accepts Prometheus' format."""
        self.job, self.prefers_json = job, prefers_json
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            super().__init__((host, port), _Handler)
        except OSError as error:
            text = f"metrics_port={port} on {host}: {error.strerror}; choose another port"
            raise OSError(error.errno, text) from None
        threading.Thread(target=self.serve_forever, name="rallypoint-metrics", daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()
