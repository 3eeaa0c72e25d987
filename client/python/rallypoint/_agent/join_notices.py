"""What an agent tells its user about a join: where the console shows the job, what the agent waits for, which
settings are ignored, and which nodes differ. Torchrun shows only warnings unless the program configures logging.
"""

from __future__ import annotations

import logging
import shlex
import time
import urllib.parse
from typing import Any

from ..conf import as_written

log = logging.getLogger("rallypoint.torchrun")

Message = dict[str, Any]
_ENDS = {"broken": "the round has ended", "closed": "the job has ended", "lost": "this node has lost its seat"}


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
        "The settings of the first agent apply to all; job.configure() changes them"
    )


def _standby_text(description: Message, own: Message, undrain_command: str) -> str:
    """Says why the node is not meant to get a seat soon. Returns nothing for a node that simply waits."""
    if own.get("drained"):
        return f"this node is drained, and gets no seat until '{undrain_command}'"
    if own["state"] != "SPARE" or own["unhealthy"] or int(own["excluded_until_us"]) != 0:
        return ""
    if own["blames"]:  # Only a cluster that counts blames has more to say.
        return str(description["waiting_for"])
    sizes = description["newest"]["nodes"], description["run"]["config"]["max_nodes"]
    return "already running on {} of {} nodes; this node is a spare".format(*sizes)


def console_url(urls: list[str], job: str) -> str:
    """Returns the job's page at the first endpoint that a browser can open, or nothing."""
    for url in urls:
        scheme, _, address = url.strip().rpartition("://")
        if scheme.lower() in ("", "http", "https") and address.rpartition(":")[2].isdigit():
            address = ("localhost" if address.startswith(":") else "") + address.replace("%", "%25")
            name = urllib.parse.quote(job, errors="replace")  # as in server/clients/console/web/state/route.ts
            return f"{scheme.lower() or 'http'}://{address}/console/#/job?id={name}"
    return ""


class JoinNotices:
    def __init__(self, run: str, config: Message) -> None:
        self.are_settings_confirmed = False  # The run was seen with the settings of this agent.
        self._run, self._config = run, config
        self._ignored = self._differences = self._access = ""
        self.begin()

    def announce_console(self, urls: list[str], token: str = "") -> None:
        """The member that has answered must be the first of `urls`. Embedded members need the token."""
        self._access = f" --endpoints={shlex.quote(','.join(urls))} --token={token}" if token else ""
        if url := console_url(urls, self._run):
            log.warning("run %s: the console shows this job at %s%s", self._run, url, token and f"&token={token}")

    def command(self, *words: str) -> str:
        """Returns a command that the user can paste."""
        return f"rallypoint {shlex.join(words)}{self._access}"

    def begin(self) -> None:
        """A join begins."""
        self._began, self._warn_at, self._standby = time.monotonic(), 10.0, ""

    def waiting(self, description: Message, own: Message | None) -> None:
        """Takes an answer to Describe, and this agent's row in it."""
        waited = time.monotonic() - self._began
        before, self._standby = self._standby, ""
        if own:
            self._standby = _standby_text(description, own, self.command("node", "undrain", own["node"]["name"]))
        if self._standby and self._standby != before:
            log.warning("run %s: %s", self._run, self._standby)
        elif waited >= self._warn_at:
            self._warn_at = 2 * waited
            reason = self._standby if own and own.get("drained") else description["waiting_for"]
            log.warning("run %s: no workers here after %.0f s%s", self._run, waited, reason and f": {reason}")

    def news(self, news: Message) -> None:
        """Takes news of the round."""
        if news["what"] in _ENDS:
            log.info("run %s: %s%s", self._run, _ENDS[news["what"]], news["text"] and f": {news['text']}")
        elif news["what"] == "note":
            log.warning("run %s: %s", self._run, news["text"])
        elif news["what"] == "newcomers":
            log.info("run %s: new nodes that wait for a seat: %d", self._run, news["count"])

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
