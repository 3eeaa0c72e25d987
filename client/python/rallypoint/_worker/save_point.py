"""The worker's side of planned saves. It counts the calls of should_save(), and a thread answers the agent (saves.py).

    agent                      worker
                       <--     hello SECRET RANK     at the first call
    hold NUMBER        -->                           No further call returns.
                       <--     calls NUMBER COUNT
    release wait CALL  -->                           0 means that the save was called off.
                       <--     saving                That call returns True.
                       <--     saved                 The worker waits. If the job moves, the agent ends it here.
                       <--     failed REASON         In place of "saved".
                       <--     writing               It waits for its writers (writers.py). The next three may follow.
                       <--     awaits TEXT           It names the busy ones, for the log.
                       <--     quiet                 It will not confirm, so only a move needs to wait for them.
                       <--     written               In place of "saved", if the script has not confirmed its save.
    continue           -->

After "writing", the agent also waits for open files, and may send "continue" at any time. Older agents ignore "awaits".
Agents of 0.3.0 leave out "wait", and get "saved" in place of the last four. A second connection begins with
"signals SECRET", and then belongs to deferral.py. Those agents close it, so nothing is deferred.

The thread answers, because the training thread may wait in a collective for a rank that is held already.
"""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable

from ..errors import Unavailable
from .children import exempt_own_signals, include_children
from .deferral import DEFERRAL
from .sigterm_catcher import blocking
from .writers import Writers

VARIABLE = "RALLYPOINT_SAVES"  # the agent's abstract socket and a secret, with a colon between them
MESSAGE_BYTES_MAX = 256
_NEVER = sys.maxsize
_POLL_SECONDS = 0.05
_IDLE_LOOKS = 4  # Work that passes from one thread to another is in neither for a moment.

log = logging.getLogger("rallypoint")


def _open(name: str, greeting: str) -> socket.socket:
    link = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    try:
        link.settimeout(None)
        link.connect("\0" + name)
        link.send(greeting.encode(), socket.MSG_NOSIGNAL)
    except OSError:
        link.close()
        raise
    return link


def has_agent_ended() -> bool:
    """True if the agent's socket for this round is gone. Unlike a connection, the test does not wake the agent."""
    if name := os.environ.get(VARIABLE, "").partition(":")[0]:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as probe:
            probe.bind("\0" + name)
            return True
    return False


class SavePoint:
    """One thread of the script may use it at a time."""

    def __init__(self, defers_sigterm: bool = False) -> None:
        self._defers_sigterm = defers_sigterm
        self._link: socket.socket | None = None
        self._reset()
        os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        if self._link is not None:
            self._link.close()
        self._link, self._has_tried = None, False
        self._lock = threading.Lock()  # protects the next two fields; the thread has it during an agreement
        self._calls = 0
        self._special_call = 1  # From this call on there is more to do than to count.
        self._is_saving = self._is_cut_off = self._calls_saved = self._agent_waits = False
        self.writers = Writers()
        self._may_continue = threading.Event()

    def should_save(self) -> bool:
        DEFERRAL.wrap_handler()
        with self._lock:
            self._calls += 1
            if self._calls < self._special_call:
                return False
        return self._make_special_call()

    def count_if_ordinary(self) -> bool:
        """Makes a call of should_save() if that returns False without waiting. Returns whether it has."""
        DEFERRAL.wrap_handler()
        if not self._lock.acquire(blocking=False):
            return False
        is_ordinary = self._calls + 1 < self._special_call
        self._calls += is_ordinary
        self._lock.release()
        return is_ordinary

    def connect(self) -> None:
        """Tells the agent that this worker will call should_save(). The first call does that by itself."""
        if self._has_tried:
            return
        self._has_tried, self._special_call = True, _NEVER
        name, _, secret = os.environ.get(VARIABLE, "").partition(":")
        if not name:
            return
        try:
            if self._defers_sigterm:
                include_children()
                exempt_own_signals()
                DEFERRAL.follow_agent(_open(name, f"signals {secret}"))
            link = _open(name, f"hello {secret} {os.environ.get('RANK')}")
        except OSError as error:
            log.warning("should_save() is always False, because this worker cannot reach its agent: %s", error)
            return
        self._link = link
        with blocking(*signal.valid_signals()):  # The script's signals keep going to its own threads.
            threading.Thread(target=self._answer, args=(link,), name="rallypoint-saves", daemon=True).start()

    def saved(self) -> None:
        self._calls_saved = self._calls_saved or self._is_saving
        self._end_save("saved")

    def save_failed(self, reason: str) -> None:
        self._end_save(f"failed {reason}")

    def await_writers(self, tasks: Callable[[], list[str]] = list, will_confirm: bool = True) -> bool:
        """Also waits until `tasks` names none. Returns False if the save is over before that."""
        self._send("writing")
        why = "will call job.saved(), but waits" if will_confirm else "has not called job.saved(), so a move waits"
        looks = idle_looks = next_line = 0
        while idle_looks < _IDLE_LOOKS and self._is_saving and not self._may_continue.wait(_POLL_SECONDS):
            busy = ", ".join(self.writers.look() or tasks())
            looks, idle_looks = looks + 1, 0 if busy else idle_looks + 1
            if busy and looks >= next_line:
                next_line = 2 * looks + 100  # The log gets a line after 5 s, and then ever more seldom.
                self._send(f"awaits {why} for {busy}")
                if not will_confirm:
                    self._send("quiet")
        return idle_looks == _IDLE_LOOKS

    def _end_save(self, message: str) -> None:
        if not self._is_saving:
            return
        self._is_saving = False
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(AttributeError, OSError, ValueError):
                stream.flush()
        if not self._may_continue.is_set():
            self._send(message)
        self._may_continue.wait()
        self._may_continue.clear()
        DEFERRAL.is_saving = False
        self._check_agent()

    def _make_special_call(self) -> bool:
        self._check_agent()
        if not self._has_tried:
            self.connect()
            return False
        if self._is_saving:
            if self._calls_saved:  # Then the script has caught an error of this save.
                self.save_failed("it has skipped saved()")
            elif self._agent_waits:
                self.await_writers(will_confirm=False)
            self._end_save("written" if self._agent_waits else "saved")
            return False
        self._is_saving = DEFERRAL.is_saving = True
        if not self._calls_saved:
            self.writers.begin_save()
        self._send("saving")
        return True

    def _check_agent(self) -> None:
        if self._is_cut_off:
            raise Unavailable("this worker's agent has ended during a planned save, so the round is over")

    def _send(self, message: str) -> None:
        assert self._link is not None
        with contextlib.suppress(OSError):  # The thread notices that the agent has ended.
            self._link.send(message.encode(errors="replace")[:MESSAGE_BYTES_MAX], socket.MSG_NOSIGNAL)

    @staticmethod
    def _receive(link: socket.socket) -> list[str]:
        """Returns the words of the agent's next message."""
        message = link.recv(MESSAGE_BYTES_MAX)
        if not message:
            raise ConnectionResetError
        return message.decode().split()

    def _receive_or_cut_off(self, link: socket.socket) -> list[str]:
        try:
            return self._receive(link)
        except OSError:
            self._is_cut_off, self._special_call = True, 0
            raise

    def _answer(self, link: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                self._take_part(link, self._receive(link)[-1])
        self._may_continue.set()

    def _take_part(self, link: socket.socket, number: str) -> None:
        with self._lock:
            self._send(f"calls {number} {self._calls}")
            # No time limit may end this wait, because other ranks may have heard that they must save.
            words = self._receive_or_cut_off(link)
            due, self._agent_waits = int(words[-1]), "wait" in words
            self._special_call = due or _NEVER
        if not due:
            return
        self._receive_or_cut_off(link)
        self._special_call = _NEVER
        self._may_continue.set()


POINT = SavePoint(defers_sigterm=True)
# An interpreter that waits for a warm restart must not read the variable, or its imports would be discarded.
if "_warm_variables" in sys.modules or VARIABLE in os.environ:
    include_children()
