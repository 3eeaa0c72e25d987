"""Makes the plug-in's rendezvous handlers through PyTorch's registry, and lets them join."""

import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from rallypoint import torchrun
from torch.distributed.elastic import rendezvous
from torch.distributed.elastic.rendezvous import api
from torch.distributed.elastic.rendezvous.registry import get_rendezvous_handler

NEW = hasattr(api, "RendezvousInfo")


@pytest.fixture
def handler_of(endpoints: str) -> Iterator[Callable[..., Any]]:
    torchrun.register()
    made = []

    def make(name: str, min_nodes: int = 1, max_nodes: int = 3, run: str = "run", **conf: Any) -> Any:
        conf.setdefault("last_call_timeout", "0.3")
        parameters = rendezvous.RendezvousParameters(
            backend="rallypoint",
            endpoint=endpoints,
            run_id=run,
            min_nodes=min_nodes,
            max_nodes=max_nodes,
            node_name=name,
            **conf,
        )
        made.append(get_rendezvous_handler(parameters))  # by way of torch's registry
        return made[-1]

    yield make
    for handler in made:
        handler.shutdown()


def joined(*handlers: Any) -> list[Any]:
    """(store, rank, world size) of each; they join at once."""
    found = [None] * len(handlers)

    def join(i: int) -> None:
        try:
            answer = handlers[i].next_rendezvous()
            found[i] = (answer.store, answer.rank, answer.world_size) if NEW else answer
        except Exception as error:  # noqa: BLE001 (the test examines it)
            found[i] = error

    threads = [threading.Thread(target=join, args=(i,), daemon=True) for i in range(len(handlers))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    return found
