"""The user's check command, which decides whether this node may get a seat.

The command runs before each join, when the node has no workers. A node that fails it reports itself as unhealthy and
then joins all the same. So it gets no seat, but everybody sees the reason, and its agent hears when the job ends.

While a node waits, the command runs again: soon after a failure, and rarely after a success. A spare that gets a seat
relies on its last result, so that the restart does not wait for it.

The thread of torch's agent calls all methods; cancel() may also be called when the agent ends.
"""

from __future__ import annotations

import contextlib
import logging
import time
from typing import Any, Protocol

from .._torch_versions import rendezvous_api
from ..errors import NotFound, RallypointError
from .command import Command, Outcome
from .known_texts import CHECK_FAILED, is_failed_check

log = logging.getLogger("rallypoint.torchrun")

_CHECK_SECONDS = 300.0  # the default of check_timeout
_CHECK_SECONDS_MAX = 86_000.0  # The cluster takes promises for at most a day.
_REPEAT_SECONDS = 600.0
# The first retry comes soon, because the GPUs of workers that were just killed may still be busy.
_RETRY_SECONDS_MIN, _RETRY_SECONDS_MAX = 2.0, 300.0
_PROMISE_AFTER_SECONDS = 1.0
_QUIET_SECONDS = 5.0  # The user is told of a check that takes longer.
_MARGIN_SECONDS = 60.0  # Promises and reports last this much longer than they have to.
_REASON_LINES, _REASON_CHARACTERS_MAX = 3, 300


def _reason_of(outcome: Outcome) -> str:
    """Tools print their result last."""
    lines = [" ".join(line.split()) for line in outcome.output.splitlines() if line.strip()]
    said = " | ".join(lines[-_REASON_LINES:])[-_REASON_CHARACTERS_MAX:]
    said = "".join(character for character in said if character.isprintable())
    return f"{CHECK_FAILED} ({outcome.failure})" + (said and f": {said}")


class Node(Protocol):
    """All that the steps before a join need of the membership. They change none of these fields."""

    run: str
    name: str
    incarnation: int
    join_seconds: float

    @property
    def has_seat(self) -> bool:
        """The node may lose its seat while the command runs."""

    @property
    def end_cause(self) -> str | None:
        """None until the node's last round is over."""

    def call(self, method: str, request: dict[str, Any], timeout: float) -> dict[str, Any]: ...

    def call_patiently(self, method: str, request: dict[str, Any]) -> dict[str, Any]: ...


class NodeCheck:
    def __init__(self, node: Node, job_key: str, options: dict[str, Any]) -> None:
        """Without a check_command, this object only withdraws what an earlier agent of the node has reported."""
        self.failure = ""  # the reason, if the last result was a failure
        self._node, self._job_key = node, job_key
        self._text = str(options.get("check_command", "")).strip()
        self._seconds: float = min(options.get("check_timeout", _CHECK_SECONDS), _CHECK_SECONDS_MAX)
        self._command: Command | None = None
        self._is_reported = True  # The cluster knows the last result.
        self._next_at = 0.0
        self._retry_seconds = _RETRY_SECONDS_MIN
        self._forming_since: float | None = None  # The run has had no round since then, and the check has failed.

    @property
    def is_enabled(self) -> bool:
        return bool(self._text)

    def start(self) -> None:
        """Starts the command unless it runs. The node must have no workers."""
        if not self._text or self._command is not None:
            return
        variables = {"RALLYPOINT_RUN": self._node.run, "RALLYPOINT_NODE": self._node.name}
        try:
            self._command = Command(self._text, self._seconds, variables)
            self._command.end_with_agent()
        except OSError as error:
            self._take(Outcome("it did not start", str(error)))

    def cancel(self) -> None:
        command, self._command = self._command, None
        if command is not None:
            command.close()

    def before_join(self, last_round: int) -> None:
        """Runs the command. Returns when the node has passed, or when the cluster knows that it has failed."""
        node = self._node
        self.start()
        # While the round lasts, the other nodes may not know yet that they have to stop their workers.
        self._wait(0.0 if node.end_cause is None else _PROMISE_AFTER_SECONDS)
        if self._command is not None and node.has_seat:
            self._promise(last_round, self._command.seconds_left + _MARGIN_SECONDS)
        self._wait(_QUIET_SECONDS)
        if self._command is not None:
            text = "run %s: this node joins when its check_command has ended, in at most %.0f s"
            log.warning(text, node.run, self._command.seconds_left)
        while self._command is not None:
            self._wait(self._seconds)
        self._report()

    def while_waiting(self) -> None:
        """Must be called often while the node waits for a seat."""
        self._advance()
        self._report()

    def report_again(self) -> None:
        self._is_reported = False
        self._report()

    def observe(self, run: dict[str, Any], own: dict[str, Any] | None) -> None:
        """Takes the rows of the run and of this agent from an answer to Describe."""
        if own and not self.failure and is_failed_check(own["health_reason"]):
            self.report_again()  # An earlier agent of this node has failed the check.
        if self.failure and run["state"] == "FORMING":
            self._check_patience()
        else:
            self._forming_since = None

    def _check_patience(self) -> None:
        """An unhealthy node has no join timeout in the cluster. Beside a running job it may wait, as spares do."""
        self._forming_since = self._forming_since or time.monotonic()
        waited = time.monotonic() - self._forming_since
        if waited >= self._node.join_seconds:
            text = f"node {self._node.name} has had no seat for {waited:.0f} s (join_timeout): {self.failure}"
            raise rendezvous_api().RendezvousTimeoutError(text)

    def _advance(self) -> None:
        if time.monotonic() >= self._next_at:
            self.start()
        self._wait(0.0)

    def _wait(self, seconds: float) -> None:
        if self._command is not None and (outcome := self._command.wait(seconds)) is not None:
            self._command = None
            self._take(outcome)

    def _take(self, outcome: Outcome) -> None:
        run, had_failed = self._node.run, bool(self.failure)
        self.failure = outcome.failure and _reason_of(outcome)
        if self.failure or had_failed:
            self._is_reported = False
        if not self.failure:
            if had_failed:
                log.warning("run %s: this node has passed its check and can get a seat again", run)
            self._next_at, self._forming_since = time.monotonic() + _REPEAT_SECONDS, None
            return
        self._retry_seconds = min(2 * self._retry_seconds, _RETRY_SECONDS_MAX) if had_failed else _RETRY_SECONDS_MIN
        self._next_at = time.monotonic() + self._retry_seconds
        text = "run %s: this node gets no seat, because %s; check_command (%s) runs again in %.0f s"
        log.warning(text, run, self.failure, self._text, self._retry_seconds)

    def _promise(self, stopped_round: int, seconds: float) -> None:
        """Makes the next round wait for this node beyond rejoin_timeout."""
        node = self._node
        request = {"run": node.run, "node": node.name, "incarnation": node.incarnation}
        request.update(for_ms=int(seconds * 1000), reason="its check runs", stopped_round=stopped_round)
        with contextlib.suppress(RallypointError):  # The node may have lost its seat.
            node.call("Rendezvous/Promise", request, 5.0)

    def _report(self) -> None:
        """Tells the cluster the last result. Only a failure creates the run."""
        if self._is_reported:
            return
        node = self._node
        request = {"run": node.run, "node": node.name, "healthy": not self.failure}
        if self.failure:
            valid_ms = int((self._retry_seconds + self._seconds + _MARGIN_SECONDS) * 1000)
            request.update(reason=self.failure, valid_ms=valid_ms, create_for_job_key=self._job_key)
        with contextlib.suppress(NotFound):
            node.call_patiently("Rendezvous/Health", request)
        self._is_reported = True
