"""The probe: a thread in each worker that answers the agent's questions and notes exceptions of the main thread.

A worker may lack this package, and its script must be the first to import torch. So this file uses only modules that
are built into the interpreter. It writes nothing to the worker's output, and no error of it reaches the script.

Files in the agent's private folder:

    PID.socket  takes one letter and answers one line, a Python literal
    PID.stacks  gets the stacks of all threads on SIGURG, which works while another thread keeps the GIL
    RANK.error  has the exception that ends the worker
    RANK.end    says when and how its script has ended

PyTorch's _WorkerServer is not used. It prints a warning, it aborts a worker whose forked child exits, and it serves
gloo's flight recorder only in the newest versions.
"""

from __future__ import annotations

import _operator
import _signal
import _socket
import atexit
import faulthandler
import gc
import itertools
import os
import sys

# Libraries such as gevent replace these functions in their modules later.
from _thread import allocate_lock, get_ident, get_native_id, start_new_thread
from time import monotonic, time_ns

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType
    from typing import Any, NoReturn

FOLDER_VARIABLE = "RALLYPOINT_PROBE"
_SAMPLE_SECONDS = 0.1  # An exception that a `finally` delays is dated with this precision.
_CALL_SECONDS = 2.0
_WAIT_SECONDS = 0.5  # Shorter waits for other ranks are part of any step.
_LONG_WAIT_SECONDS = 2.0
_RETIRE_SECONDS = 1.2  # NCCL's watchdogs look for finished operations at least once a second.
_FRAMES_MAX = 100  # The outer frames of a deeper stack are left out.
_CHAIN_MAX = 8  # Older exceptions of a chain are left out.
_TEXT_CHARACTERS_MAX = 2000
_C10D = "torch.distributed.distributed_c10d"
_TIMING_VARIABLES = ("TORCH_NCCL_ENABLE_TIMING", "NCCL_ENABLE_TIMING")  # the present name, and an older one
_SAVING_MODULES = ("torch.serialization", "torch.distributed.checkpoint", "safetensors")
_SAVED_THINGS = ("checkpoint", "ckpt", "model", "pretrained", "snapshot", "state", "state_dict", "weights")
_SAVING_FUNCTIONS = {"save", "save_file", *(f"{verb}_{thing}" for verb in ("save", "write") for thing in _SAVED_THINGS)}
_OUTERMOST_FRAMES = (("__main__", "<module>"), ("runpy", "_run_module_as_main"))  # of a script, and of python -m


def arm() -> None:
    """Starts the probe if the agent asks for it. Call it on the main thread. Never raises.

    It removes the agent's entries from the environment, so the worker's children get no probe.
    """
    folder = os.environ.pop(FOLDER_VARIABLE, None)
    if folder is None:
        return
    first, separator, rest = os.environ.get("PYTHONPATH", "").partition(os.pathsep)
    here = os.path.dirname(os.path.abspath(__file__))
    if first == here and not separator:
        del os.environ["PYTHONPATH"]
    elif separator:  # A shell may have added entries in front.
        os.environ["PYTHONPATH"] = os.pathsep.join(entry for entry in [first, *rest.split(os.pathsep)] if entry != here)
    try:
        _Probe(folder).start()
    except Exception:  # noqa: BLE001, S110 (The agent finds no socket, and goes by the state of the process.)
        pass


def _of_other_threads(function: Callable[[], dict[int, Any]]) -> dict[int, Any]:
    """Calls sys._current_frames() or its like, which can deadlock if they start the garbage collector (gh-106883).

    All calls are made by C code. So no other thread runs between them, and finds or changes the collector's switch.
    """
    call = _operator.methodcaller("__call__")
    plans = {True: (gc.disable, function, gc.enable), False: (int, function)}
    plan = itertools.chain.from_iterable(map(plans.__getitem__, map(call, (gc.isenabled,))))
    results: list[dict[int, Any]] = list(map(call, plan))
    results[1].pop(get_ident(), None)  # This frame would form a cycle, which keeps the variables of all others alive.
    return results[1]


def _chain(error: BaseException | None) -> list[BaseException]:
    """Returns the exception, then the one that was being handled when it was raised, and so on."""
    chain: list[BaseException] = []
    while error is not None and len(chain) < _CHAIN_MAX:
        chain.append(error)
        error = error.__cause__ or error.__context__
    return chain


def _fatal_exception() -> BaseException | None:
    """Returns the exception that has ended the script.

    C modules also set sys.last_value and call sys.excepthook when they print an error and go on (PyErr_Print).
    """
    error, entry = getattr(sys, "last_value", None), getattr(sys, "last_traceback", None)
    if entry is None:
        return error if isinstance(error, SyntaxError) else None
    frame, caller = entry.tb_frame, entry.tb_frame.f_back
    is_script = (frame.f_globals.get("__name__"), frame.f_code.co_name) in _OUTERMOST_FRAMES
    return error if is_script and (caller is None or caller.f_code.co_filename.endswith("/_warm_worker.py")) else None


def _traceback(error: BaseException) -> list[tuple[str, int, str]]:
    lines, entry = [], error.__traceback__
    while entry is not None:
        lines.append((entry.tb_frame.f_code.co_filename, entry.tb_lineno or 0, entry.tb_frame.f_code.co_name))
        entry = entry.tb_next
    return lines[::-1][:_FRAMES_MAX]


def _describe(error: BaseException) -> str:
    if isinstance(error, SystemExit):
        return error.code[:_TEXT_CHARACTERS_MAX] if isinstance(error.code, str) else ""
    try:
        text = str(error)
    except Exception:  # noqa: BLE001
        text = ""
    return f"{type(error).__name__}{text and ': '}{text}"[:_TEXT_CHARACTERS_MAX]


def _groups() -> list[tuple[Any, str]]:
    """Returns each process group of the worker and its name."""
    c10d = sys.modules.get(_C10D)
    names = getattr(getattr(c10d, "_world", None), "pg_names", None) or getattr(c10d, "_pg_names", {})
    return list(names.items())


def _ranks(group: Any) -> list[int]:
    """Returns global ranks, in the order of the group's own. group.size() can block or raise, as in torchft."""
    return list(getattr(sys.modules.get(_C10D), "_pg_group_ranks", {}).get(group, ()))


def _operations_begun(group: Any) -> int:
    try:
        return int(group._get_sequence_number_for_group())
    except Exception:  # noqa: BLE001 (Only some backends count.)
        return 0


def _backends(group: Any) -> set[str]:
    configuration = getattr(sys.modules.get(_C10D), "_pg_backend_config", {}).get(group, "gloo")
    return {part.rpartition(":")[2] for part in configuration.split(",")}


def _dump(function: str, with_entries: bool, *backend: str) -> bytes:
    try:
        dump: bytes = getattr(sys.modules["torch"]._C._distributed_c10d, function)(with_entries, False, *backend)
    except Exception:  # noqa: BLE001 (This PyTorch lacks the function or the backend.)
        return b"{}"
    return dump


def _recorders(with_entries: bool) -> list[bytes]:
    """Returns each flight recorder as JSON, that of gloo first. Since PyTorch 2.16 each backend has one."""
    if not _groups():
        return []
    backends = {backend for group, _ in _groups() for backend in _backends(group)} - {"gloo"}
    if "nccl" in backends:  # This name can stand for either of the others.
        backends.update(("nccl2", "nccl-lazy"))
    dumps = [_dump("_dump_fr_trace_json", with_entries), _dump("_dump_nccl_trace_json", with_entries)]
    return dumps + [_dump("_dump_fr_trace_json", with_entries, backend) for backend in sorted(backends)]


def _progress(recorders: list[bytes]) -> int:
    return hash((*(_operations_begun(group) for group, _ in _groups()), *recorders))


def _counters(recorder: bytes, name: bytes) -> list[bytes]:
    """Returns one counter of each group. The script must be the first to import json, too."""
    parts = recorder.split(b'"last_%s_collective"' % name)[1:]
    return [part.partition(b",")[0].partition(b"}")[0].strip(b'": ') for part in parts]


def _has_unfinished_operation(recorders: list[bytes]) -> bool:
    is_behind = [_counters(recorder, b"enqueued") != _counters(recorder, b"completed") for recorder in recorders]
    # Gloo finishes operations in any order, so only its entries can tell. Reading those of NCCL would query the device.
    return any(is_behind[1:]) or (any(is_behind) and b'"retired":false' in _dump("_dump_fr_trace_json", True))


def _lacks_durations(recorders: list[bytes]) -> bool:
    """Returns whether the worker uses NCCL without its timing. Reading the entries to see that would query the device."""
    is_timed = any(os.environ.get(name, "").lower() in ("1", "y", "yes", "t", "true") for name in _TIMING_VARIABLES)
    return not is_timed and any(b'"last_enqueued_collective"' in recorder for recorder in recorders[1:])


def _frames(frame: FrameType | None) -> list[FrameType]:
    """Returns the stack, innermost frame first."""
    frames: list[FrameType] = []
    while frame is not None and len(frames) < _FRAMES_MAX:
        frames.append(frame)
        frame = frame.f_back
    return frames


def _distributed_call(frames: list[FrameType]) -> dict[str, Any] | None:
    """Describes the function of torch.distributed that the script has called, if it is in one."""
    calls = [frame for frame in frames if frame.f_globals.get("__name__") == _C10D]
    if not calls:
        return None
    name, variables = calls[-1].f_code.co_name, calls[-1].f_locals
    group, peer = variables.get("group"), variables.get("src" if name == "recv" else "dst")
    group_name = next((known for candidate, known in _groups() if candidate is group), None)
    return {"name": name, "group": group_name, "peer": peer if isinstance(peer, int) else None}


def _is_signal_handler(frame: FrameType) -> bool:
    """A handler of any kind gets the frame that it has interrupted as an argument."""
    values = list(frame.f_locals.values())
    values += [item for value in values if type(value) is tuple and len(value) <= 3 for item in value]  # *args
    return frame.f_back is not None and any(value is frame.f_back for value in values)


def _saving_call(frames: list[FrameType], modules: tuple[str, ...] = ("",)) -> str:
    """Returns the outermost function of these modules whose name says that it saves."""
    for frame in reversed(frames):
        name, module = frame.f_code.co_name, str(frame.f_globals.get("__name__"))
        if module in ("torch.storage", "pickle"):  # They also call save() to copy or send an object.
            break
        if name.lstrip("_") in _SAVING_FUNCTIONS and module.startswith(modules):
            return name
    return ""


class _Probe:
    def __init__(self, folder: str) -> None:
        self._pid, self._main = os.getpid(), get_ident()
        self._path = os.path.join(folder, str(self._pid))
        self._busy = allocate_lock()  # The thread must not be inside torch when the interpreter shuts down.
        self._is_closed = False
        # When each exception in progress was first seen, by id. A reference would keep its frames and tensors alive.
        self._first_seen: dict[int, float] = {}
        self._has_recorded = self._has_failed = False
        self._rank = os.environ.get("RANK")
        # What the last question has found, and since when that holds.
        self._progress, self._position = (0, 0.0), (0, 0.0)
        self._is_queued: bool | None = None  # whether an operation is unfinished at that progress, once it is known

    def start(self) -> None:
        for path in (
            self._path + ".socket",
            self._rank_path("error"),
            self._rank_path("end"),
        ):  # of an earlier program of this worker
            if os.path.exists(path):
                os.unlink(path)
        # Without a handler SIGURG is ignored, so it cannot kill a worker that has executed another program.
        self._stacks = os.open(self._path + ".stacks", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        faulthandler.register(_signal.SIGURG, self._stacks, all_threads=True)
        self._listener: Any = _socket.socket(_socket.AF_UNIX)
        self._listener.bind(self._path + ".socket")
        self._listener.listen(16)
        self._listener.settimeout(_SAMPLE_SECONDS)
        atexit.register(self._close)
        self._hook_exits()
        # The thread inherits this mask, so the script's signals keep going to its own threads.
        mask = _signal.pthread_sigmask(_signal.SIG_SETMASK, _signal.valid_signals() - {_signal.SIGURG})
        try:
            start_new_thread(self._run, ())
        finally:
            _signal.pthread_sigmask(_signal.SIG_SETMASK, mask)

    # ---- exceptions ----

    def _hook_exits(self) -> None:
        print_exception, exit_ = sys.excepthook, sys.exit

        def excepthook(kind: type[BaseException], error: BaseException, traceback: Any) -> None:
            is_fatal = error is _fatal_exception()
            if is_fatal or error is sys.exc_info()[1]:  # A script that calls this hook itself may go on.
                self._record(error, is_final=is_fatal)
            print_exception(kind, error, traceback)

        def exit(status: Any = None, /) -> NoReturn:
            """Exit the interpreter by raising SystemExit(status)."""
            # Hydra and others print the exception themselves, and then call this function in the `except` block.
            if isinstance(status, (int, str)) and status != 0 and get_ident() == self._main:
                error = SystemExit(status)
                error.__context__ = sys.exc_info()[1]
                self._record(error, is_final=False)
            exit_(status)

        exit.__module__, exit.__qualname__ = "sys", "exit"  # for pickle
        sys.excepthook, sys.exit = excepthook, exit

    def _summary(self, error: BaseException) -> list[tuple[str, float, list[tuple[str, int, str]]]]:
        """Returns the text, the time and the traceback of each exception of the chain."""
        now = monotonic()
        return [(_describe(link), self._first_seen.get(id(link), now), _traceback(link)) for link in _chain(error)]

    def _rank_path(self, ending: str) -> str:
        # A worker that is a function gets its rank after the start.
        return os.path.join(os.path.dirname(self._path), f"{self._rank or os.environ.get('RANK')}.{ending}")

    def _write(self, ending: str, content: Callable[[], object]) -> None:
        try:
            with open(self._rank_path(ending), "wb") as file:
                file.write(ascii(content()).encode())
        except Exception:  # noqa: BLE001, S110
            pass

    def _record(self, error: BaseException, is_final: bool = True) -> None:
        if os.getpid() != self._pid or self._has_recorded:
            return
        self._has_recorded, self._has_failed = is_final, True
        self._write("error", lambda: {"chain": self._summary(error), "is_final": is_final})

    def _current_exception(self) -> BaseException | None:
        found = _of_other_threads(getattr(sys, "_current_exceptions", dict)).get(self._main)  # since Python 3.10
        error: BaseException | None = found[1] if isinstance(found, tuple) else found
        return error

    def _handled_exception(self) -> BaseException | None:
        """Returns the exception whose `finally`, `except`, `__exit__` or excepthook the main thread runs."""
        error = self._current_exception()
        is_failure = isinstance(error, Exception) or (isinstance(error, SystemExit) and error.code not in (None, 0))
        return error if is_failure else _fatal_exception()

    def _sample(self) -> None:
        chain, now = _chain(self._handled_exception()), monotonic()
        self._first_seen = {id(link): self._first_seen.get(id(link), now) for link in chain}

    def _close(self) -> None:
        if os.getpid() != self._pid:
            return
        self._is_closed = True
        self._busy.acquire(timeout=_CALL_SECONDS)
        if (error := _fatal_exception()) is not None:  # The script may have its own excepthook.
            self._record(error)
        self._write(
            "end", lambda: {"time": monotonic(), "has_failed": self._has_failed, "still_waits": self._waits_on()}
        )
        try:
            os.unlink(self._path + ".socket")
        except OSError:
            pass

    def _waits_on(self) -> bool:
        """Returns whether the script has failed during a long wait, and not just after it. That may take a second."""
        progress, since = self._progress
        if not self._has_failed or not self._is_queued or monotonic() - since < _LONG_WAIT_SECONDS:
            return False
        if _progress(_recorders(with_entries=False)) == progress:
            self._pause(_RETIRE_SECONDS)
        return _progress(_recorders(with_entries=False)) == progress

    # ---- answers ----

    def _run(self) -> None:
        while not self._is_closed:
            try:
                self._sample()
                self._answer(self._listener._accept()[0])
            except _socket.timeout:
                pass
            except OSError:  # The script has closed the socket, or has no descriptor left.
                self._pause(1.0)
            except Exception:  # noqa: BLE001 (The agent gets no answer.)
                self._pause(_SAMPLE_SECONDS)
        self._pause(-1)  # If the thread ended, the socket would be closed with a ResourceWarning.

    def _pause(self, seconds: float) -> None:
        lock = allocate_lock()
        lock.acquire()
        lock.acquire(timeout=seconds)

    def _answer(self, descriptor: int) -> None:
        connection = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM, 0, descriptor)
        try:
            connection.settimeout(_CALL_SECONDS)
            question = connection.recv(1)
            with self._busy:
                answer = self._status()
                if question == b"d":
                    answer.update(self._details())
                if question == b"t" or answer["has_ended"]:
                    answer.update(self._facts_for_ending())
            connection.sendall(ascii(answer).encode() + b"\n", getattr(_socket, "MSG_NOSIGNAL", 0))
        except OSError:  # The agent has stopped waiting.
            pass
        finally:
            connection.close()

    def _status(self) -> dict[str, Any]:
        """Returns what the agent asks for every few seconds. It touches no device.

        Frames and exceptions come last, here and in _details(), because torch's calls release the GIL. If a function
        returned while this thread has its frame, its files would stay open and its tensors allocated.
        """
        has_peers = any(len(_ranks(group)) > 1 for group, _ in _groups())
        recorders, now = _recorders(with_entries=False), monotonic()
        progress = _progress(recorders)
        if progress != self._progress[0]:
            self._progress, self._is_queued = (progress, now), None
        elif self._is_queued is None and now - self._progress[1] >= _WAIT_SECONDS:
            self._is_queued = _has_unfinished_operation(recorders)
        error = self._handled_exception()
        frames = _frames(_of_other_threads(sys._current_frames).get(self._main))
        position = hash((progress, *((id(frame.f_code), frame.f_lasti) for frame in frames)))
        if position != self._position[0]:
            self._position = position, now
        is_in_call = any(frame.f_globals.get("__name__") == _C10D for frame in frames)
        return {
            "thread": get_native_id(),
            "owns_signal": _signal.getsignal(_signal.SIGURG) in (_signal.SIG_DFL, None),
            "has_peers": has_peers,
            "is_joining": any(frame.f_code.co_name == "init_process_group" for frame in frames),
            "progress": progress,
            "steps": getattr(sys.modules.get("_rallypoint_steps"), "counted_steps", int)(),
            "position": position,
            "place": (frames[0].f_code.co_filename, frames[0].f_lineno) if frames else None,
            "waits": bool(self._is_queued) or (is_in_call and now - self._position[1] >= _WAIT_SECONDS),
            "has_recorder": any(b'"last_enqueued_collective"' in recorder for recorder in recorders),
            "lacks_durations": _lacks_durations(recorders),
            "exception": [] if error is None else self._summary(error),
            # The interpreter sets this before it waits for the other threads and runs the exit handlers.
            "has_ended": getattr(sys.modules.get("threading"), "_SHUTTING_DOWN", False) and not self._has_failed,
        }

    def _facts_for_ending(self) -> dict[str, Any]:
        handler = _signal.getsignal(_signal.SIGTERM)
        is_exiting = isinstance(self._current_exception(), (SystemExit, KeyboardInterrupt))
        threads = _of_other_threads(sys._current_frames)
        frames = _frames(threads.pop(self._main, None))
        others = list(map(_frames, threads.values()))
        # Another thread may wait for work in a function with such a name.
        calls = [_saving_call(frames), *(_saving_call(stack, _SAVING_MODULES) for stack in others)]
        innermost = {stack[0].f_globals.get("__name__") for stack, call in zip(others, calls[1:]) if call}
        return {
            "saves_in_child": innermost == {"multiprocessing.connection"},
            "other_thread_waits": any(frame.f_globals.get("__name__") == _C10D for stack in others for frame in stack),
            "save_call": next(filter(None, calls), ""),
            "saves_on_main_thread": bool(calls[0]),
            "lines": [(frame.f_code.co_filename, frame.f_lineno or 0) for frame in frames],
            # Otherwise a worker that has survived the signal has a handler in native code, or a thread for it.
            "needs_main_thread": callable(handler) or handler == _signal.SIG_IGN,
            "is_in_handler": any(map(_is_signal_handler, frames)),
            "is_exiting": is_exiting,
            "instruction": hash(tuple((id(frame.f_code), frame.f_lasti) for frame in frames)),
        }

    def _details(self) -> dict[str, Any]:
        groups = [(name, _ranks(group), _operations_begun(group)) for group, name in _groups()]
        mixed_groups = [name for group, name in _groups() if len(_backends(group)) > 1]
        # The recorders are read later, so they have all operations of these steps.
        step_times: list[tuple[int, float]] = getattr(sys.modules.get("_rallypoint_steps"), "last_step_times", list)()
        wall_offset_ns = time_ns() - round(monotonic() * 1e9)
        recorders = _recorders(with_entries=True)
        uses_cuda = vars(sys.modules.get("torch.cuda", sys)).get("_initialized") is True
        threads = _of_other_threads(sys._current_frames)
        main = _frames(threads.pop(self._main, None))
        return {
            "stacks": [
                [(frame.f_code.co_filename, frame.f_lineno or 0, frame.f_code.co_name) for frame in frames]
                for frames in [main, *map(_frames, threads.values())]
            ],
            "call": _distributed_call(main),
            "groups": groups,
            "mixed_groups": mixed_groups,
            "recorders": recorders,
            "uses_cuda": uses_cuda,
            "step_ends": [(count, round(at * 1e9) + wall_offset_ns) for count, at in step_times],  # like the entries
        }
