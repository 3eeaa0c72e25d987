"""The core of an agent with on_lost=peers that has a seat and workers, but no cluster."""

from rallypoint._agent.core import effects, events
from rallypoint._agent.core.values import Settings
from rallypoint._agent.driver import Driver


def seated_core(rank: int, nodes: int) -> Driver:
    core = Driver(Settings("train", str(rank), 1))
    core.execute_with(effects.Call, lambda _: {})
    seat = {"round": {"number": 1, "attempt": 1, "nodes": nodes, "world_size": nodes}, "seat": {"group_rank": rank}}
    for event in (
        events.News("joined", seat=seat),
        events.Seated(),
        events.WatchOutages(True),
        events.WorkersStarted(1),
    ):
        core.post(event)
    return core
