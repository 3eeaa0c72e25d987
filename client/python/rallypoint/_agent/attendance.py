"""Carries the roll calls of one round (core/roll_call.py) through the TCPStore of rank 0's agent.

Each agent overwrites one key with its newest arrival. Rank 0 reads these keys, and overwrites one with the newest
result. So the store does not grow, and a request that is repeated on a new connection counts once. The agents poll,
because torch cannot cancel a wait, and logs each timeout.

PyTorch 1.13 lacks multi_get(), so rank 0 makes one request for each agent there.
"""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from .. import _torch_versions
from .core.events import Attend, RollCallHeard
from .core.roll_call import Call, Mark, RollCall, Tally, Work
from .driver import Driver, start_thread

_TICK_SECONDS = 0.1
_POLL_SECONDS_MIN, _POLL_SECONDS_MAX = 0.01, 0.25
_POLL_SECONDS_PER_NODE = 0.0005  # The nodes of a large job ask less often.
_CONNECT_SECONDS = 2.0
_TORCH_CONNECT_SECONDS = 30.0  # Torch also looks up the name of the address, which can be slow.
_RETRY_SECONDS = 0.5
_IDLE_SECONDS = 30.0  # Firewalls drop a connection that is not used.
_LAST_RESULT_SECONDS = 5.0  # Rank 0 keeps its store for so long if an agent has not read the last result.
_STORE_ERRORS = (RuntimeError, OSError, ValueError)
_NO_CALL = "0"


def _encode(call: Call) -> str:
    """The text is one number, so that add() can read it."""
    return str(100 * call.number + 10 * call.work + call.marks)


def _parse(value: bytes | int) -> Call:
    number, rest = divmod(int(value), 100)
    return Call(number, Work(rest // 10), Mark(rest % 10))


class Place(NamedTuple):
    host: str
    port: int
    prefix: str  # of the keys; it is random, because ports and the numbers of rounds can repeat


class Attendance:
    """Create it when the round has roll calls, and before the workers start. Its thread uses the store."""

    def __init__(self, core: Driver, place: Place) -> None:
        self._core, self._place, self._round = core, place, core.state.seat.round
        self._rank, self._nodes = self._round.rank, self._round.nodes
        self._tally = Tally(0, self._nodes)
        self._store: Any = None
        self._has_made_keys = False
        self._used_at = time.monotonic()
        with contextlib.suppress(*_STORE_ERRORS):
            self._connect(lambda: True)
        self._thread = start_thread("roll-call", self._run)

    @property
    def roll_call(self) -> RollCall:
        state = self._core.state
        if state.seat.serial == self._round.serial and state.fence.roll_call is not None:
            return state.fence.roll_call
        (over := RollCall()).withdraw()  # The agent has another round.
        return over

    @property
    def is_over(self) -> bool:
        return self.roll_call.has_withdrawn or self.roll_call.result.work != Work.RUNNING

    def wait_closed(self) -> None:
        """A thread that returns from torch while the interpreter ends would abort the process."""
        self._thread.join(_LAST_RESULT_SECONDS + _TORCH_CONNECT_SECONDS)

    def _run(self) -> None:
        while not self.is_over:
            try:
                self._attend()
            except _STORE_ERRORS:
                self._store = None
                time.sleep(_RETRY_SECONDS)
        if self.roll_call.result.work != Work.RUNNING:
            with contextlib.suppress(*_STORE_ERRORS):
                self._confirm_last_result()
        self._store = None  # In PyTorch 1.13, a client whose server has gone keeps a thread spinning.

    def _attend(self) -> None:
        """Takes part in one call, or pauses if none is due."""
        pause = _POLL_SECONDS_MIN + _POLL_SECONDS_PER_NODE * self._nodes
        while arrival := self._due_arrival():
            self._core.post(RollCallHeard(self._round, self._exchange(arrival)))
            if self.roll_call.arrival is None:
                return
            time.sleep(pause)
            pause = max(pause, min(1.5 * pause, _POLL_SECONDS_MAX))
        if self._store is not None and time.monotonic() - self._used_at >= _IDLE_SECONDS:
            self._read("result")
        time.sleep(_TICK_SECONDS)

    def _due_arrival(self) -> Call | None:
        if not self._core.state.is_cluster_away or self.is_over:
            return None
        if self._store is None and not (self._is_idle() and self._connect(self._is_idle)):
            return None
        self._core.post(Attend(self._round))
        roll_call = self.roll_call
        return None if roll_call.has_withdrawn else roll_call.arrival

    def _is_idle(self) -> bool:
        state = self._core.state
        return state.fence.frozen_since is not None or state.outcome.work != Work.RUNNING

    def _connect(self, is_idle: Callable[[], bool]) -> bool:
        """Older versions of PyTorch hold the GIL while they connect. That would delay a freeze, so no worker may run."""
        host, port, _ = self._place
        socket.create_connection((host, port), _CONNECT_SECONDS).close()  # Torch would log each failure at length.
        if is_idle():
            self._store = _torch_versions.connect(port, _TORCH_CONNECT_SECONDS, host)
        return self._store is not None

    def _exchange(self, arrival: Call) -> Call:
        """Returns the newest result. It writes each time, because a late write of an old connection may undo one."""
        self._write(self._rank, arrival)
        if self._rank == 0:
            self._write("result", self._count(arrival.number) or self.roll_call.result)
        return self._read("result")

    def _count(self, number: int) -> Call | None:
        if self._tally.number != number:
            self._tally = Tally(number, self._nodes)
        ranks = sorted(self._tally.missing)
        for rank, arrival in zip(ranks, self._read_arrivals(ranks)):
            self._tally.count(rank, arrival)
            if rank in self._tally.missing:
                break
        return self._tally.result()

    def _read_arrivals(self, ranks: list[int]) -> Iterator[Call]:
        """One request for each agent takes seconds on a busy machine, but old versions of PyTorch have no other way."""
        if not ranks or not hasattr(self._store, "multi_get"):
            return map(self._read, ranks)
        keys = list(map(self._key, ranks))
        if not self._has_made_keys:  # multi_get() would wait for them. Agents that have arrived write again.
            self._store.multi_set(keys, [_NO_CALL] * len(keys))
            self._has_made_keys = True
        return map(_parse, self._store.multi_get(keys))

    def _confirm_last_result(self) -> None:
        """The store ends with rank 0's agent. This further call gets no result, so it gives no lease."""
        last = Call(self.roll_call.result.number + 1, self._core.state.outcome.work)
        self._write(self._rank, last)
        deadline = time.monotonic() + _LAST_RESULT_SECONDS
        while self._rank == 0 and not self._count(last.number) and time.monotonic() < deadline:
            time.sleep(_TICK_SECONDS)

    def _key(self, name: int | str) -> str:
        return f"{self._place.prefix}/{name}"

    def _write(self, name: int | str, call: Call) -> None:
        self._store.set(self._key(name), _encode(call))

    def _read(self, name: int | str) -> Call:
        self._used_at = time.monotonic()
        # get() would wait for a missing key, and compare_set() of PyTorch 1.13 allocates without the GIL.
        return _parse(self._store.add(self._key(name), 0))
