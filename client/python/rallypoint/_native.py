"""The library's channel, streams, agents and TCPStore ports as Python objects. Messages are protobuf's JSON."""

from __future__ import annotations

import contextlib
import json
import math
import os
import sys
from collections.abc import Iterable
from typing import Any, Union

from ._library import END, TIMEOUT, Handle, checked, invoke, lib, packaged_path, take_text
from ._waiting import Backoff, Deadline, call_slots, in_background, readable, run
from .errors import Cancelled, DeadlineExceeded, InvalidArgument, RallypointError, Unavailable, error_of
from .security import Security

Message = dict[str, Any]
Endpoints = Union[str, Iterable[str], None]
IdempotencyKey = Union[str, bool, None]  # With True, the library chooses the key.

_DEFAULT_PORT = 2379


def binary_path() -> str:
    """Returns the path of the server: RALLYPOINT_BINARY, or the one in the package."""
    return packaged_path("RALLYPOINT_BINARY", "rallypoint")


def main() -> None:
    """The command `rallypoint`."""
    os.execv(binary_path(), ["rallypoint", *sys.argv[1:]])


def endpoints_of(
    host: str | None = None, port: int | None = None, members: Endpoints = None, endpoints: Endpoints = None
) -> list[str]:
    """Returns the members, which may be given as host and port, as a list, or as text with commas."""
    given = members if members is not None else endpoints
    if given is not None and host is not None:
        raise InvalidArgument("give either host and port, or a list of members")
    if given is None:
        given = [host or os.environ.get("RALLYPOINT_ENDPOINTS") or "127.0.0.1"]
    if isinstance(given, str):
        given = given.split(",")
    found = []
    for text in given:
        for part in str(text).split(","):
            part = part.strip().rstrip("/")
            if part.lower().startswith(("unix://", "unixs://")):
                found.append(part)
            elif "@" in part:  # The message must not repeat the password.
                raise InvalidArgument("an endpoint contains '@'; pass the user and password as credentials instead")
            elif part:
                bare = part.split("://", 1)[-1]
                has_port = bare.rsplit("]", 1)[-1].count(":") == 1 if bare.startswith("[") else bare.count(":") == 1
                found.append(part if has_port else f"{part}:{port or _DEFAULT_PORT}")
    return found


def _encoded(message: Message) -> bytes:
    return json.dumps(message).encode()


class Native:
    """A channel to a cluster. It is thread-safe, and each process opens its own connection at the first use."""

    def __init__(
        self,
        endpoints: list[str],
        for_agents: bool = False,
        call_timeout: float = 10.0,
        security: Security | None = None,
    ) -> None:
        self._handles: dict[int, Handle] = {}  # by process
        self.endpoints, self.security = list(endpoints), security or Security()
        self.timeout = math.inf if call_timeout <= 0 else float(call_timeout)
        self._for_agents = for_agents
        Deadline(self.timeout)  # This rejects nan.

    def __reduce__(self) -> tuple[Any, ...]:
        return Native, (self.endpoints, self._for_agents, self.timeout, self.security)

    @property
    def handle(self) -> Handle:
        pid = os.getpid()
        return self._handles.get(pid) or self._handles.setdefault(pid, self._open_channel())

    def _open_channel(self) -> Handle:
        timeout_ms = 0 if self.timeout == math.inf else self.timeout * 1000
        options = {
            "endpoints": self.security.urls(self.endpoints),
            "for_agents": self._for_agents,
            "dial_timeout_ms": 2000,
            "call_timeout_ms": timeout_ms,
        }
        pointer, text = invoke(lib().rp_open, _encoded({**options, **self.security.channel_options()}))
        if not pointer:
            raise error_of(InvalidArgument.code, text, lib().rp_last_reason().decode())
        return Handle(pointer, lib().rp_close, lib().rp_shutdown)

    def close(self) -> None:
        """Closes the channel for good in this process. Open calls end with Cancelled."""
        self.handle.release()

    def endpoint(self) -> str:
        with self.handle as pointer:
            return take_text(lib().rp_endpoint(pointer))

    def probe(self, timeout: float) -> None:
        """Returns when a member answers. Raises Unavailable as soon as each endpoint has failed once."""
        with self.handle as pointer:
            checked(lib().rp_probe, pointer, timeout)

    def open(
        self,
        function: Any,
        *arguments: Any,
        free: Any,
        wake: Any = None,
        error: type[RallypointError] = InvalidArgument,
    ) -> Handle:
        """Creates a stream, an agent or a port. It keeps the channel from being freed."""
        channel = self.handle
        client, pointer = channel.__enter__(), 0
        try:
            pointer, text = invoke(function, client, *arguments)
        finally:
            if not pointer:
                channel.__exit__()
        if not pointer:
            raise error(text)
        return Handle(pointer, free, wake, channel)

    def stream(self, method: str, first: Message) -> Stream:
        return Stream(self, lib().rp_stream_open, method.encode(), _encoded(first))

    def watch(self, request: Message) -> Stream:
        return Stream(self, lib().rp_watch_start, _encoded(request))

    def _start(
        self, method: str, request: Message, timeout: float | None, repeatable: bool, key: IdempotencyKey
    ) -> Stream:
        key_text = key.encode() if isinstance(key, str) else b"" if key else None
        return Stream(
            self, lib().rp_call_start, method.encode(), _encoded(request), timeout or 0.0, repeatable, key_text
        )

    async def request(
        self,
        method: str,
        request: Message,
        timeout: float | None = None,
        repeatable: bool = False,
        key: IdempotencyKey = None,
    ) -> Message:
        """Makes one call. The timeout None is the client's, and a negative one means no limit."""
        slots = call_slots() if timeout is None else None
        if slots is None:
            return await self._start(method, request, timeout, repeatable, key).answer()
        async with slots:
            return await self._start(method, request, timeout, repeatable, key).answer()

    def call(
        self,
        method: str,
        request: Message,
        timeout: float | None = None,
        repeatable: bool = False,
        key: IdempotencyKey = None,
    ) -> Message:
        """Like request(), but blocks the thread."""
        return run(self.request(method, request, timeout, repeatable, key))

    async def hold(self, method: str, request: Message, timeout: float | None, key: IdempotencyKey = None) -> Message:
        """Makes a call that the cluster answers when something happens. Repeats it while the cluster is away."""
        deadline, backoff = Deadline(timeout), Backoff(0.05)
        while True:
            try:
                return await self.request(method, request, deadline.call_timeout, True, key)
            except Unavailable:
                if not deadline.left:
                    raise DeadlineExceeded(f"{method}: no answer in time") from None
            await backoff.pause()

    async def give_back(self, method: str, request: Message, patience: float | None = None) -> None:
        """Makes a write that releases something. It goes on if the caller is cancelled or its patience ends."""
        call = self._start(method, request, None, False, True)
        try:
            await call.receive(patience)
        finally:
            with contextlib.suppress(Cancelled):
                in_background(call.handle, call.close)


class Stream:
    """The messages of a call, a watch or another stream."""

    def __init__(self, native: Native, function: Any, *arguments: Any) -> None:
        self.handle = native.open(function, *arguments, free=lib().rp_stream_close, wake=lib().rp_stream_cancel)

    def take(self) -> Message | None:
        """Returns a message, or None if none has arrived. Raises the error that ended the stream."""
        return self._fetch(lib().rp_stream_next, 0.0)

    def read(self, index: int) -> Message | None:
        """Like take(), for a reader that goes on after an interrupt: a message stays until a later one is read."""
        return self._fetch(lib().rp_stream_read, index)

    def _fetch(self, function: Any, argument: float) -> Message | None:
        with self.handle as pointer:
            code, text = invoke(function, pointer, argument)
        if code == TIMEOUT:
            return None
        if code not in (0, END):
            raise error_of(code, text)
        message: Message = json.loads(text)
        if code == END:
            text = message["message"] or "the stream ended"
            raise error_of(message["code"] or Unavailable.code, text, message.get("reason", ""))
        return message

    async def receive(self, timeout: float | None = None) -> Message:
        deadline = Deadline(timeout)
        while True:
            await readable(self.handle, deadline.left)
            if (message := self.take()) is not None:
                return message
            if not deadline.left:
                raise DeadlineExceeded("nothing came in time")

    async def answer(self) -> Message:
        """Returns the only message. The call is cancelled if the wait is interrupted."""
        try:
            return await self.receive()
        finally:
            self.close()

    def close(self) -> None:
        """Any thread may call this. Waiting callers get Cancelled."""
        self.handle.release()


class Agent:
    """An agent of a run (client/rendezvous_client.h). It is thread-safe."""

    def __init__(self, native: Native, settings: Message) -> None:
        self._handle = native.open(lib().rp_agent_open, _encoded(settings), free=lib().rp_agent_close)

    def join(self) -> None:
        with self._handle as pointer:
            lib().rp_agent_join(pointer, 0.0)

    def next_news(self) -> Message | None:
        """Returns None once the agent was stopped. Signals do not end the wait, so use a background thread."""
        with self._handle as pointer:
            code, text = invoke(lib().rp_agent_next, pointer, -1.0)
        return None if code == END else json.loads(text)

    def do(self, action: str, timeout: float = 10.0, **arguments: Any) -> Any:
        with self._handle as pointer:
            return json.loads(checked(lib().rp_agent_do, pointer, action.encode(), _encoded(arguments), timeout))


class StorePort:
    """A TCPStore port in front of a run's worker store. `settings` are those of rp_store_open."""

    def __init__(self, native: Native, settings: Message) -> None:
        self._handle = native.open(
            lib().rp_store_open, _encoded(settings), free=lib().rp_store_close, error=Unavailable
        )
        self.port: int = lib().rp_store_port(self._handle.pointer)

    def use_bare_keys(self) -> None:
        """Drops the slash that torch's client puts before each key. Call it before begin()."""
        with self._handle as pointer:
            lib().rp_store_use_bare_keys(pointer)

    def errors(self) -> dict[str, str]:
        """Why the port has closed connections since the last call. It maps each message to its reason."""
        with self._handle as pointer:
            refusals = json.loads(take_text(lib().rp_store_refusals(pointer)))
        return {refusal["message"]: refusal["reason"] for refusal in refusals}

    def begin(self, attempt: int) -> None:
        with self._handle as pointer:
            lib().rp_store_begin(pointer, attempt)

    def forward_to(self, port: int) -> None:
        """Later connections of this attempt lead to another store, on loopback."""
        with self._handle as pointer:
            lib().rp_store_forward(pointer, port)

    def close(self) -> None:
        self._handle.release()
