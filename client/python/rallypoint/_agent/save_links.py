"""The agent's connections to the workers of one round that call should_save(). save_point.py has the messages."""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import secrets
import selectors
import signal
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterable

from .._visible import visible
from .._worker.deferral import Child, Mode, prepare_for_sigterm
from .._worker.save_point import MESSAGE_BYTES_MAX
from .core.effects import Offer, Saved
from .driver import log, start_thread
from .writes import Writes

_STRANGERS_MAX = 256  # connections that have not said hello; the oldest is closed beyond that
_LOOK_SECONDS = 0.05
_PAUSE_SECONDS = 0.5  # A writer may have no open file for so long between two files.


class _State(enum.Enum):
    FREE = enum.auto()
    HELD = enum.auto()
    DUE = enum.auto()  # It knows the call at which it must save.
    SAVING = enum.auto()
    WRITING = enum.auto()  # It waits, but its save may go on in the background.
    SAVED = enum.auto()


@dataclasses.dataclass
class _Link:
    connection: socket.socket
    pid: int
    rank: int | None = None  # None until its hello
    state: _State = _State.FREE
    offer: tuple[int, int] = (0, 0)  # the number of a save, and the worker's calls
    failure: str = ""  # why its save has failed; it then waits like one that has saved
    is_unconfirmed: bool = False  # Its script has left the present save without saved().
    has_busy_writers: bool = False  # They have outlasted an unconfirmed save, so only a move waits for them.
    wrapper_exit_code: int | None = None  # set if SIGTERM has ended a shell above this process

    def send(self, message: str) -> None:
        with contextlib.suppress(OSError):  # The worker has ended.
            self.connection.send(message.encode(), socket.MSG_NOSIGNAL)


class SaveLinks:
    """Thread-safe. Only one save at a time may use hold() and the methods after it."""

    def __init__(self, ranks: Iterable[int]) -> None:
        """Raises OSError if there is no socket."""
        self._ranks = set(ranks)
        name, self._secret = "rallypoint-" + secrets.token_hex(8), secrets.token_hex(16)
        self.address = f"{name}:{self._secret}"
        self._changed = threading.Condition()  # protects all fields below
        self._links: list[_Link] = []  # the open ones
        self._held: list[_Link] = []  # those that take part in the present save
        self._is_move = False  # The workers end after the present save.
        self._exit_codes: dict[int, int] = {}  # by rank
        self._exited_after_save: set[int | None] = set()  # ranks that have exited with 0 in place of confirming
        self._deferring: list[Child] = []  # the processes that can defer SIGTERM
        self._mode = Mode.READY  # theirs
        self._is_closed = False
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._listener.bind("\0" + name)
        self._listener.listen(socket.SOMAXCONN)
        self._listener.setblocking(False)
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._listener, selectors.EVENT_READ)
        start_thread("saves", self._serve)

    # ---- connections ----

    def _serve(self) -> None:
        while not self._is_closed:
            self._selector.select()
            with self._changed:
                self._read_all()
        with self._changed:
            for connection in [self._listener, *(link.connection for link in self._links)]:
                connection.close()
            self._deferring = []
            self._selector.close()

    def _read_all(self) -> None:
        """Others call this too before they decide, so that they know all that the workers have sent."""
        if self._is_closed:
            return
        self._accept()
        for link in list(self._links):
            try:
                while self._take(link, link.connection.recv(MESSAGE_BYTES_MAX).decode(errors="ignore").split()):
                    pass
            except BlockingIOError:
                continue
            except (OSError, ValueError):
                pass
            self._drop(link)
        self._changed.notify_all()

    def _accept(self) -> None:
        while True:
            try:
                connection = self._listener.accept()[0]
            except BlockingIOError:
                return
            except OSError:  # No descriptor is left. The pause keeps the thread from spinning.
                self._changed.wait(0.1)
                return
            connection.setblocking(False)
            credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
            self._links.append(_Link(connection, struct.unpack("3i", credentials)[0]))
            self._selector.register(connection, selectors.EVENT_READ)
            strangers = [link for link in self._links if link.rank is None]
            if len(strangers) > len(self._ranks) + _STRANGERS_MAX:
                self._drop(strangers[0])

    def _drop(self, link: _Link) -> None:
        self._links.remove(link)
        self._selector.unregister(link.connection)
        link.connection.close()
        if link.rank is not None and link.wrapper_exit_code is not None:
            self._exit_codes.setdefault(link.rank, link.wrapper_exit_code)

    def _take(self, link: _Link, words: list[str]) -> bool:
        """Returns False if the link must be closed. Raises ValueError for a malformed message."""
        if link.rank is None:
            greeting, secret, *rank = words
            if not secrets.compare_digest(secret.encode(), self._secret.encode()):
                return False
            if greeting == "signals":
                self._deferring.append(Child(link.connection.dup(), link.pid))
                self._deferring[-1].tell(self._mode)
                return False
            (link.rank,) = map(int, rank)
        elif words[:1] == ["calls"]:
            _, number, calls = words
            link.offer = int(number), int(calls)
        elif words == ["saving"]:
            link.state = _State.SAVING
        elif words and link.state in (_State.SAVING, _State.WRITING):  # Otherwise the worker was told to go on.
            self._take_progress(link, words[0], " ".join(words[1:]))
        return bool(words)

    def _take_progress(self, link: _Link, what: str, text: str) -> None:
        if what == "writing":
            link.state = _State.WRITING
        elif what == "awaits":  # A full pipe must not block the holder of the lock.
            start_thread("log", log.warning, "rank %d %s", link.rank, visible(text))
        elif what in ("quiet", "written"):
            link.is_unconfirmed, link.has_busy_writers = True, what == "quiet"
        elif what == "failed":
            link.state, link.failure = _State.SAVED, f"rank {link.rank} could not save: {text or 'it gives no reason'}"
        if what in ("saved", "written") and link.state == _State.WRITING:
            start_thread("writes", self._await_files, link, link.offer)
        elif what == "saved":
            link.state = _State.SAVED

    def _await_files(self, link: _Link, offer: tuple[int, int]) -> None:
        """Waits until the worker writes no file. `offer` tells this save from later ones."""
        writes, written_at, has_told = Writes(link.pid), time.monotonic(), False
        while True:
            time.sleep(_LOOK_SECONDS)
            if writing := writes.look():
                if not has_told and link.is_unconfirmed:
                    log.warning("rank %d has not called job.saved(), and still %s", link.rank, visible(writing.text))
                written_at, has_told = time.monotonic(), True
            with self._changed:
                self._read_all()
                if self._is_closed or link not in self._links or (link.state, link.offer) != (_State.WRITING, offer):
                    return
                if time.monotonic() >= written_at + _PAUSE_SECONDS:
                    link.state = _State.SAVED
                    self._changed.notify_all()
                    return

    def note_exit(self, rank: int, exit_code: int) -> None:
        with self._changed:
            self._read_all()
            survivor = next((link for link in self._links if link.rank == rank), None)
            if survivor and exit_code in (-signal.SIGTERM, 128 + signal.SIGTERM):
                survivor.wrapper_exit_code = exit_code
                return
            is_saving = any(link.rank == rank and link.state == _State.SAVING for link in self._held)
            if self._exit_codes.setdefault(rank, exit_code) == 0 and is_saving:
                self._exited_after_save.add(rank)
            self._changed.notify_all()

    def saving_ranks(self) -> set[int]:
        return set(self._pids(_State.SAVING, _State.WRITING))

    def script_pids(self) -> list[int]:
        with self._changed:
            return [link.pid for link in self._links if link.rank is not None and not self._is_closed]

    def saved_pids(self) -> dict[int, int]:
        """The pid is 0 in a namespace that this process cannot see."""
        return {rank: pid for rank, pid in self._pids(_State.SAVED).items() if pid > 0}

    def _pids(self, *states: _State) -> dict[int, int]:
        with self._changed:
            self._read_all()
            links = [link for link in self._links if link.state in states and not link.failure and not self._is_closed]
            return {link.rank: link.pid for link in links if link.rank is not None}

    def defer_sigterm(self) -> None:
        """A SIGTERM that the workers have got, or will get, takes no effect before stop()."""
        with self._changed:
            self._mode = max(self._mode, Mode.DEFERRING)
            for child in self._deferring:
                child.tell(Mode.DEFERRING)

    def stop(self, with_sigterm: bool) -> None:
        """Call it before the workers get the agent's signal. The caller kills those that have saved."""
        with self._changed:
            # The end of its loaders would raise an error in such a worker.
            saved, self._mode = self.saved_pids().values(), Mode.RELEASED
            children = [child for child in self._deferring if child.pid not in saved]
            self._deferring = [child for child in self._deferring if child.pid in saved]
        for child in children:
            child.tell(Mode.RELEASED)
        if with_sigterm:
            prepare_for_sigterm(children)

    def wait_for_orphans(self, ended: dict[int, int], seconds: float) -> None:
        """Waits while a process outlives the shell above it. `ended` has the pids of ended workers, by rank."""

        def have_ended() -> bool:
            return not any(link.rank == rank and link.pid != pid for link in self._links for rank, pid in ended.items())

        with self._changed:
            self._changed.wait_for(have_ended, seconds)

    def close(self) -> None:
        with self._changed:
            if not self._is_closed:
                self._is_closed = True
                self._listener.shutdown(socket.SHUT_RDWR)  # This wakes the thread.
                self._changed.notify_all()

    # ---- one save ----

    def refusal(self) -> str:
        """Returns nothing if exactly one process of each worker calls should_save()."""
        with self._changed:
            self._read_all()
            if self._is_closed or self._mode == Mode.RELEASED:
                return "the workers are being stopped"
            known = [link.rank for link in self._links]
            for rank in sorted(self._ranks):
                if rank in self._exit_codes:
                    return f"rank {rank} has ended"
                if rank not in known:
                    return f"rank {rank} has not called job.should_save()"
                if known.count(rank) > 1:
                    return f"several processes of rank {rank} call job.should_save()"
            return ""

    def wait_until_able(self) -> bool:
        """Waits until there is no refusal. Returns False if the links are closed first."""
        with self._changed:
            self._changed.wait_for(lambda: self._is_closed or not self.refusal())
            return not self._is_closed

    def hold(self, number: int, seconds: float) -> Offer:
        """Keeps the workers from further calls, and offers their highest count. release() must follow in any case."""
        with self._changed:
            self._held, self._is_move = [], False
            if refusal := self.refusal():
                return Offer(refusal=refusal)
            self._held = [link for link in self._links if link.rank in self._ranks]
            for link in self._held:
                link.state, link.failure, link.is_unconfirmed, link.has_busy_writers = _State.HELD, "", False, False
                link.send(f"hold {number}")

            def late() -> list[_Link]:
                return [link for link in self._held if link.offer[0] != number]

            self._changed.wait_for(lambda: self._is_closed or all(link not in self._links for link in late()), seconds)
            if silent := late():
                return Offer(refusal=f"rank {silent[0].rank} did not answer; it has ended, is stopped or keeps the GIL")
            return Offer(max(link.offer[1] for link in self._held))

    def release(self, call: int, is_move: bool = True) -> None:
        """With call 0, no save is due. Without `is_move`, the workers go on after the save, and so do their threads."""
        with self._changed:
            self._is_move |= is_move  # expect_move() may have overtaken the agreement.
            for link in self._held:
                link.state = _State.DUE if call else _State.FREE
                link.send(f"release wait {call}")

    def expect_move(self) -> None:
        """Makes the present save one before a move, at any time after hold(). Any thread may call it."""
        with self._changed:
            self._is_move = True

    def has_exit_after_save(self) -> bool:
        with self._changed:
            return bool(self._exited_after_save)

    def _failure(self) -> str:
        return next((link.failure for link in self._held if link.failure), "")

    def _is_done(self, link: _Link) -> bool:
        may_go_on = link.has_busy_writers and not self._is_move
        return link.state == _State.SAVED or link.rank in self._exited_after_save or may_go_on

    def _wait(self, condition: Callable[[], bool], deadline: float) -> bool:
        """Returns False at the deadline, if a worker has failed or ended without saving, or if the round is over."""

        def is_hopeless() -> bool:
            has_ended = any(link.rank in self._exit_codes and not self._is_done(link) for link in self._held)
            return has_ended or self._is_closed or bool(self._failure())

        with self._changed:
            is_decided = self._changed.wait_for(lambda: is_hopeless() or condition(), deadline - time.monotonic())
            return is_decided and not is_hopeless()

    def wait_until_saving(self, deadline: float) -> bool:
        return self._wait(lambda: any(link.state != _State.DUE for link in self._held), deadline)

    def wait_until_saved(self, deadline: float) -> Saved:
        with self._changed:
            return Saved(
                have_all=self._wait(lambda: all(map(self._is_done, self._held)), deadline),
                is_unconfirmed=self.has_exit_after_save() or any(link.is_unconfirmed for link in self._held),
                has_exit=self.has_exit_after_save(),
                failure=self._failure(),
                has_busy_writers=any(link.has_busy_writers for link in self._held),
            )

    def resume(self, is_round_over: Callable[[], bool] = lambda: False) -> None:
        """Lets each worker go on as soon as it has saved, unless the round is over. Returns when none owes its save.

        A worker whose save has failed goes on in any case, because its handler for SIGTERM may still save.
        """
        with self._changed:
            while not self._is_closed:
                must_stay = self._mode == Mode.RELEASED or any(self._exit_codes.values()) or is_round_over()
                for link in self._held:
                    if link.state in (_State.WRITING, _State.SAVED) and (link.failure or not must_stay):
                        link.state = _State.FREE
                        link.send("continue")
                if all(link.state == _State.FREE or link.rank in self._exit_codes for link in self._held):
                    return
                self._changed.wait()
