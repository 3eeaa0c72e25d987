"""What an agent tells its user about a join: what it waits for, which settings are ignored, and which nodes differ."""

from __future__ import annotations

import logging
import time
from typing import Any

from .conf import as_written

log = logging.getLogger("rallypoint.torchrun")

Message = dict[str, Any]


def _nnodes(config: Message) -> str:
    least = int(config.get("min_nodes", 1))
    most = int(config.get("max_nodes", least))
    return f"--nnodes={least}" if least == most else f"--nnodes={least}:{most}"


def ignored_settings(own: Message, of_run: Message) -> str:
    """Compares two RunConfig messages. Returns a sentence, or nothing if the run has all of the own settings."""
    of_run = {"stall_ms": 0, **of_run}  # The cluster fills in the defaults of all other settings.
    pairs = [(_nnodes(own), _nnodes(of_run))]
    fields = [field for field in own if field in of_run and field not in ("min_nodes", "max_nodes")]
    pairs += [(as_written(field, int(own[field])), as_written(field, int(of_run[field]))) for field in fields]
    pairs = [(asked, used) for asked, used in pairs if asked != used]
    if not pairs:
        return ""
    asked, used = (", ".join(side) for side in zip(*pairs))
    return (
        f"{asked} of this agent {'is' if len(pairs) == 1 else 'are'} ignored, because the run has {used}. "
        "The settings of the first agent hold for all; job.configure() changes them"
    )


class JoinNotices:
    def __init__(self, run: str, config: Message) -> None:
        self.are_settings_confirmed = False  # The run was seen with the settings of this agent.
        self._run, self._config = run, config
        self._ignored = self._differences = ""
        self.begin()

    def begin(self) -> None:
        """A join begins."""
        self._began, self._warn_at, self._is_spare = time.monotonic(), 10.0, False

    def waiting(self, description: Message, own: Message | None) -> None:
        """Takes an answer to Describe, and this agent's row in it."""
        was_spare, waited = self._is_spare, time.monotonic() - self._began
        is_parked = own is not None and (own["unhealthy"] or int(own["excluded_until_us"]) != 0)
        self._is_spare = own is not None and own["state"] == "SPARE" and not is_parked
        if self._is_spare and not was_spare:
            sizes = description["newest"]["nodes"], description["run"]["config"]["max_nodes"]
            text = "already running on {} of {} nodes; this node is a spare".format(*sizes)
            # Only a cluster that counts blames has more to say.
            log.warning("run %s: %s", self._run, description["waiting_for"] if own and own["blames"] else text)
        elif waited >= self._warn_at:
            self._warn_at = 2 * waited
            log.warning("run %s: after %.0f s: %s", self._run, waited, description["waiting_for"] or "waiting")

    def compare_settings(self, of_run: Message) -> None:
        before, self._ignored = self._ignored, ignored_settings(self._config, of_run)
        self.are_settings_confirmed = not self._ignored
        if self._ignored != before:
            text = self._ignored or "the run now has the settings of this agent"  # The earlier agents are gone.
            log.warning("run %s: %s", self._run, text)

    def seated(self, differences: str) -> None:
        if differences and differences != self._differences:
            log.warning("run %s: the nodes differ: %s", self._run, differences)
        self._differences = differences
