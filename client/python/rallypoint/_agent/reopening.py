"""Opens the run of an ended job for a new launch.

A late node must not run a finished job again. So after a success, the cluster opens the run for the same command only
when new agents fill the maximum of --nnodes (ReopenRequest in rendezvous/rendezvous.proto).
"""

from __future__ import annotations

import contextlib
import math
import time
from typing import Any

from ..errors import DeadlineExceeded, Unavailable
from .driver import log
from .node_check import Node

_REPEAT_SECONDS = 1.0  # The cluster counts an agent for 5 s.
_LAST_CALL_SECONDS_MIN = 60.0
_QUIET_SECONDS = 5.0


def reopen_run(node: Node, settings: dict[str, Any], join_seconds: float, is_forced: bool) -> str:
    """`settings` are those of rp_agent_open. Returns why the run stays closed, or nothing."""
    config, began, limit, has_told = settings["config"], time.monotonic(), math.inf, False
    request = {"run": node.run, "by": node.name, "nodes": 0 if is_forced else config["max_nodes"]}
    request.update(job_key=settings["job_key"], command_key=settings["command_key"])
    while (answer := node.call_patiently("Rendezvous/Reopen", request))["run"]["state"] == "CLOSED":
        waited, count = time.monotonic() - began, answer["applicants"]
        text = f"this command runs it again only on all {config['max_nodes']} nodes, and it has {count}"
        if count >= config["min_nodes"]:  # Such a launch may be complete, so its user should not wait for long.
            limit = min(limit, waited + max(config.get("last_call_ms", 0) / 1000, _LAST_CALL_SECONDS_MIN))
        if waited >= min(limit, join_seconds):
            return text
        if waited >= _QUIET_SECONDS and not has_told:
            has_told = True
            log.warning("run %s: the job has succeeded; %s (reopen=true would start it now)", node.run, text)
        with contextlib.suppress(DeadlineExceeded, Unavailable):
            node.call("Rendezvous/Watch", {"run": node.run, "seen": answer["run"]["serial"]}, _REPEAT_SECONDS)
    return ""
