"""The results of the job service. JSON carries 64-bit numbers as strings, which become int here."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

FINAL = ("SUCCEEDED", "FAILED", "CANCELLED")

_NUMBERS = ("attempt", "events", "number", "reporter", "round", "step", "steps", "ms", "us")  # a name's last word
_STATES = ("state", "from", "to")


def converted(fields: dict[str, Any]) -> dict[str, Any]:
    """Converts the fields of a Job, JobEvent or Worker."""
    numbers = {name: int(value) for name, value in fields.items() if name.rpartition("_")[2] in _NUMBERS}
    return {**fields, **numbers, **{name: fields[name].removeprefix("JOB_") for name in _STATES if name in fields}}


class JobInfo(dict[str, Any]):
    """The fields of rallypoint.v1.Job, as items and as attributes.

    state: QUEUED, FORMING, RUNNING, DEGRADED, CHECKPOINTING, RESTARTING, SUCCEEDED, FAILED or CANCELLED.
    cause, culprit: why the job came into this state, and through which node.
    """

    id: str
    state: str
    cause: str
    culprit: str
    round: int
    attempt: int
    events: int
    data: str
    created_wall_us: int
    changed_wall_us: int
    ended_us: int
    keep_ms: int
    forgotten_us: int
    degraded: bool
    hang_ms: int
    straggler_steps: int
    hang_from_us: int
    checkpoint_until_us: int
    succeeded_round: int
    no_agents: bool
    queued_until_us: int

    if not TYPE_CHECKING:  # Type checkers should find misspelled names.

        def __getattr__(self, name):
            try:
                return self[name]
            except KeyError:
                raise AttributeError(name) from None

    @property
    def ended(self) -> bool:
        """True if the job has succeeded, failed or was cancelled."""
        return self.state in FINAL
