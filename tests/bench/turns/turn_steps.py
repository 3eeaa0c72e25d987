"""The parts of which the scenes are made."""

import dataclasses
import enum
from collections.abc import Callable, Iterable
from typing import Any

from turn_client import Client, http_request, rpc_request


@dataclasses.dataclass(frozen=True)
class Step:
    """One row of the table. The first word of its name is the RPC."""

    name: str
    run: Callable[[Client], object]
    prepare: Callable[[Client], object] = lambda _: None  # It is not measured.


@dataclasses.dataclass(frozen=True)
class Scene:
    """Steps that run in their order on a new cluster."""

    name: str
    unit: str
    usual_size: int
    steps: Callable[[int], list[Step]]
    members: int = 1


class Answered(enum.Enum):
    AT_ONCE = enum.auto()
    LATER = enum.auto()  # A later step ends these calls.
    TOGETHER = enum.auto()  # The last of these calls ends them all, and those that earlier steps have left open.


def _sending(name: str, requests: Iterable[bytes], answered: Answered) -> Step:
    prepared: list[bytes] = []

    def run(client: Client) -> None:
        client.send_all(prepared, are_held=answered != Answered.AT_ONCE)
        prepared.clear()
        if answered == Answered.TOGETHER:
            client.finish_held()

    return Step(name, run, lambda _: prepared.extend(requests))


def many(name: str, bodies: Iterable[Any], answered: Answered = Answered.AT_ONCE) -> Step:
    return _sending(name, (rpc_request(name.split()[0], body) for body in bodies), answered)


def one(name: str, /, **body: Any) -> Step:
    return many(name, [body])


def in_turn(name: str, bodies: Iterable[Any]) -> Step:
    """Each call waits for the one before it."""
    return Step(name, lambda client: [client.call(name.split()[0], body) for body in bodies])


def v2(name: str, targets: Iterable[str], form: str = "", answered: Answered = Answered.AT_ONCE) -> Step:
    """The name begins with the HTTP method."""
    requests = (http_request(name.split()[0], f"/v2/{target}", form) for target in targets)
    return _sending(f"v2/{name}", requests, answered)
