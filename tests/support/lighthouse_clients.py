"""torchft's side of the Lighthouse protocol without torchft, and the port of `rallypoint lighthouse serve`."""

import contextlib
import dataclasses
import json
from collections.abc import Iterable
from typing import Any

from cluster import Node, wait_for
from command_line import Cli
from grpc_client import Call, GrpcConnection, GrpcError, field, fields, first

QUORUM = "/torchft.LighthouseService/Quorum"
HEARTBEAT = "/torchft.LighthouseService/Heartbeat"


def member(replica_id: str, step: int = 1, shrink_only: bool = False, commit_failures: int = 0) -> bytes:
    """Encodes a QuorumMember as torchft does, which leaves out default values."""
    values = {1: replica_id, 2: f"http://{replica_id}:1", 4: step, 5: 1, 6: int(shrink_only), 8: commit_failures}
    return b"".join(field(number, value) for number, value in values.items() if value)


@dataclasses.dataclass(frozen=True)
class Quorum:
    id: int
    members: tuple[bytes, ...]

    @property
    def replica_ids(self) -> list[str]:
        return [first(encoded, 1).decode() for encoded in self.members]


class Replicas:
    """One connection to a Lighthouse, for any number of replicas."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.connection = GrpcConnection(port, timeout=60)

    def heartbeat(self, *replica_ids: str) -> None:
        for replica_id in replica_ids:
            self.connection.unary(HEARTBEAT, field(1, replica_id))

    def ask(self, requester: bytes, deadline: float | None = None) -> Call:
        return self.connection.start(QUORUM, field(1, requester), deadline)

    def answer(self, call: Call) -> Quorum:
        if self.connection.finish(call).status != 0:
            raise GrpcError(call.status, call.text)
        quorum = first(call.messages[0], 1)
        return Quorum(first(quorum, 1), tuple(value for number, value in fields(quorum) if number == 2))

    def cancel(self, call: Call) -> None:
        self.connection.http2.reset_stream(call.stream, 8)
        self.connection.flush()

    def quorum(self, *requesters: bytes) -> Quorum:
        """All replicas ask, and must get the same answer."""
        self.heartbeat(*(first(requester, 1).decode() for requester in requesters))
        (answer,) = {self.answer(call) for call in [self.ask(requester) for requester in requesters]}
        return answer


def cli_for(nodes: Iterable[Node]) -> Cli:
    members = list(nodes)
    return Cli(members[0].cluster.binary, ",".join(node.client_url for node in members))


def serve(stack: contextlib.ExitStack, cli: Cli, name: str, *options: str) -> Replicas:
    """Runs `lighthouse serve` until the stack is closed."""
    process = cli.start("lighthouse", "serve", name, "--port=0", "--command-timeout=60s", *options)
    stack.enter_context(process)
    stack.callback(process.terminate)
    assert process.stdout is not None and process.stderr is not None
    line = process.stdout.readline()
    assert line.startswith("TORCHFT_LIGHTHOUSE=http://127.0.0.1:"), process.stderr.read()
    replicas = Replicas(int(line.rpartition(":")[2]))
    stack.callback(replicas.connection.close)
    return replicas


def show(cli: Cli, name: str) -> Any:
    """Returns the answer of `lighthouse show`, or None if there is none."""
    code, out, _ = cli("lighthouse", "show", name, "-w", "json")
    return json.loads(out) if code == 0 else None


def wait_until_waiting(cli: Cli, name: str, replica_id: str) -> None:
    def is_waiting() -> bool:
        replicas = (show(cli, name) or {}).get("replicas", [])
        return any(row["replica_id"] == replica_id and row["state"] == "WAITING" for row in replicas)

    wait_for(f"the request of {replica_id}", is_waiting, 60)
