"""Chooses the parts that shorten the time from a fault to the next round's workers."""

from __future__ import annotations

from typing import Any

from . import warm
from .hooks import WorkerHooks
from .membership import Membership, log
from .torch_adapter import Feature, Method, TorchAgent

_POLL_PAUSE_SECONDS = 0.01  # keeps torch's loop from spinning after the end of a round


class _PromptPolls(WorkerHooks):
    """Ends torch's pause between two looks at its workers when the round ends. Old versions pause for 5 s."""

    def __init__(self, agent: TorchAgent, membership: Membership) -> None:
        self._spec = agent.group.spec
        self._interval: float = self._spec.monitor_interval
        self._spec.monitor_interval = min(self._interval, _POLL_PAUSE_SECONDS)
        pause = self._interval - self._spec.monitor_interval

        def monitor_after_pause(monitor: Method, group: Any) -> Any:
            membership.wait_for_round_end(pause)
            return monitor(group)

        agent.wrap(Feature.EXCUSES, monitor_after_pause)

    def close(self) -> None:
        self._spec.monitor_interval = self._interval


def wants_warm_restarts(options: dict[str, Any]) -> bool:
    return bool(options.get("warm_restarts", "warm_imports" in options))


def restart_hooks(agent: TorchAgent, membership: Membership, options: dict[str, Any]) -> list[WorkerHooks]:
    """`options` are the checked keys of --rdzv_conf. The agent must have its Supervisor already."""
    hooks: list[WorkerHooks] = [_PromptPolls(agent, membership)] if agent.has(Feature.EXCUSES) else []
    if wants_warm_restarts(options) and agent.has(Feature.WARM_RESTARTS):
        if reason := warm.obstacle(agent.group.spec):
            log.warning("--rdzv_conf: warm_restarts has no effect, because %s", reason)
        else:
            hooks.append(warm.WarmInterpreters(agent, membership, options.get("warm_imports", [])))
    return hooks
