"""The program of a waiting interpreter. It imports modules, waits for a round, and then becomes that round's worker.

    python -u _warm_worker.py AGENT,CHANNEL,STDOUT,STDERR MODULE,... [-m] SCRIPT ARGUMENT...

AGENT is a process id, and the next three are descriptors. The last two collect what the imports print. Over the channel
come three more descriptors: a JSON file that describes the round, and the worker's output and error output.

If the early imports could give the script another result than a cold start, this process replaces itself with a cold
worker. It keeps its id, so the agent need not know. This file imports nothing of the package, which the script may lack.
"""

from __future__ import annotations

import atexit
import builtins
import contextlib
import ctypes
import gc
import importlib.machinery
import importlib.util
import io
import json
import os
import runpy
import select
import signal
import socket
import sys
import threading
import time
import types
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

READY_NAME = b"rallypoint-warm"  # in ps and top, from the end of the imports until the round
# Optimizers and DDP import the last one, which takes longer than torch itself. PyTorch 1.13 lacks it.
TORCH_MODULES = ("torch", "torch.distributed", "torch._dynamo")
_PR_SET_PDEATHSIG, _PR_SET_NAME, _PR_GET_NAME = 1, 15, 16
# Native code reads these when it is loaded, and Python does not see that.
_NATIVE_PREFIXES = ("OMP_", "GOMP_", "KMP_", "MKL_", "OPENBLAS_", "GOTO_", "BLIS_", "ATEN_", "TORCH_CPP_")
_NATIVE_NAMES = ("TORCH_DISTRIBUTED_DEBUG", "PYTORCH_CUDA_ALLOC_CONF", "PYTORCH_HIP_ALLOC_CONF", "PYTORCH_ALLOC_CONF")
# The driver reads these at its first call. Torch makes none while it is imported, but other modules do.
_DEVICE_NAMES = ("CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES")
_CLOSE_SECONDS_MAX = 2.0  # Another thread may hold the lock of a file for ever.
_RERUN_SECONDS_MAX = 60.0  # A script that has run for longer is past its first lines.
_PROBE = os.path.join(os.path.dirname(__file__), "_probe", "_rallypoint_probe.py")


def _prctl(option: int, argument: Any) -> None:
    ctypes.CDLL(None).prctl(option, argument, *[ctypes.c_ulong(0)] * 3)


def _identity(path: str) -> tuple[int, int, int] | None:
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns


def _children() -> set[str]:
    found: set[str] = set()
    with contextlib.suppress(OSError):
        for task in os.listdir("/proc/self/task"):
            with contextlib.suppress(OSError), open(f"/proc/self/task/{task}/children") as file:
                found.update(file.read().split())
    return found


def _has_had_group() -> bool:
    """Torch keeps this variable after destroy_process_group()."""
    backend = getattr(sys.modules.get("torch.distributed.distributed_c10d"), "_backend", None)
    return backend not in (None, "undefined")


class Imports:
    """Imports modules, and remembers the variables and files on which the result depends."""

    def __init__(self) -> None:
        self.failure: str | None = None
        self._readers: dict[str, str] = {}  # variable -> the named module whose import read it first
        self._modules: set[str] = set()
        self._files: dict[str, tuple[int, int, int] | None] = {}

    def add(self, name: str) -> None:
        kind, known = type(os.environ), set(sys.modules)
        read = kind.__getitem__

        def noting_read(environment: Any, key: Any) -> Any:
            # A pass over the whole environment, such as a copy for a child process, uses no single variable.
            if sys._getframe(1).f_code.co_name not in ("__iter__", "copy"):
                self._readers.setdefault(os.fsdecode(key), name)
            return read(environment, key)

        for variable in _DEVICE_NAMES if name not in TORCH_MODULES else ():
            self._readers.setdefault(variable, name)
        kind.__getitem__ = noting_read  # type: ignore[method-assign]
        try:
            importlib.import_module(name)
        except BaseException as error:  # noqa: BLE001 (a module may also call sys.exit)
            self.failure = f"the import of {name} failed ({type(error).__name__}: {error}); check warm_imports"
        finally:
            kind.__getitem__ = read  # type: ignore[method-assign]
        for loaded, module in list(sys.modules.items()):
            if loaded not in known and loaded != "__mp_main__":
                self._modules.add(loaded)
                # A lazy module would load itself for an ordinary look-up.
                with contextlib.suppress(AttributeError, KeyError, TypeError):
                    path = object.__getattribute__(module, "__dict__")["__file__"]
                    self._files[path] = _identity(path)

    def reader_of(self, variable: str) -> str | None:
        is_native = variable.startswith(_NATIVE_PREFIXES) or variable in _NATIVE_NAMES
        return "torch" if is_native else self._readers.get(variable)

    def changed_file(self) -> str | None:
        return next((path for path, identity in self._files.items() if _identity(path) != identity), None)

    def would_be_loaded(self, module: str) -> bool:
        """Guesses from the running code and its global names whether a cold worker would have the module by now."""
        frame: types.FrameType | None = sys._getframe()
        while frame is not None:
            if frame.f_globals.get("__name__") in self._modules:
                return True  # An imported library sets the variable for its own use.
            for value in list(frame.f_globals.values()):
                if issubclass(type(value), types.ModuleType):
                    origin = object.__getattribute__(value, "__dict__").get("__name__")
                else:
                    origin = getattr(
                        value if type(value) in (type, types.FunctionType) else type(value), "__module__", ""
                    )
                if f"{origin}.".startswith(module + "."):
                    return True
            frame = frame.f_back
        return False


class Worker:
    def __init__(self, arguments: list[str]) -> None:
        """Gives the interpreter the arguments, the search path and the module __main__ of a cold worker."""
        self._command = [sys.executable, "-u", *arguments]
        self._module = arguments[1] if arguments[0] == "-m" else None
        self._working_folder = os.getcwd()
        self._script = os.path.join(self._working_folder, arguments[0])
        self._environment = dict(os.environ)  # of a cold worker, as far as it is known
        self._imports = Imports()
        self._folder = self._script_folder()
        self._pid = os.getpid()
        sys.argv = ["-m", *arguments[2:]] if self._module else list(arguments)
        vars(sys)["orig_argv"] = list(self._command)
        if not getattr(sys.flags, "safe_path", False):
            sys.path[0] = self._folder
        # Nothing else may refer to this module, or its open files would be closed too late at the exit.
        main = sys.modules["__main__"] = types.ModuleType("__main__")
        vars(main).update(__builtins__=builtins, __annotations__={})
        if not self._module:
            loader = importlib.machinery.SourceFileLoader("__main__", self._script)
            vars(main).update(__file__=self._script, __cached__=None, __loader__=loader)

    def _script_folder(self) -> str:
        return os.getcwd() if self._module else os.path.dirname(os.path.realpath(self._script))

    def prepare(self, modules: list[str], has_round: Callable[[], bool]) -> None:
        """Imports the modules. Once the round has come, the script itself imports those that it needs."""
        for name in modules:
            if self._imports.failure or has_round():
                return
            self._imports.add(name)
        if not has_round():
            gc.collect()  # Otherwise the script's start pays for a full collection.

    def take_round(self, environment: dict[str, str], ignored_signals: list[int]) -> None:
        """Applies the round's environment, or starts cold."""
        before, self._environment = self._environment, environment
        changed = sorted(name for name in {*before, *environment} if before.get(name) != environment.get(name))
        # Torch's agent installs handlers just before it starts workers, so they inherit fewer ignored signals.
        for number in _IGNORED_AT_START - {*ignored_signals, signal.SIGPIPE, signal.SIGXFSZ}:
            if signal.getsignal(number) == signal.SIG_IGN:
                signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)
        if self._imports.failure:
            self._start_cold(self._imports.failure)
        for name in changed:
            is_for_probe = name == "PYTHONPATH" and "RALLYPOINT_PROBE" in environment  # The probe undoes that change.
            if not is_for_probe and (reader := self._imports.reader_of(name)):
                self._start_cold(f"the import of {reader} reads {name}, which is known only when the round begins")
        if path := self._imports.changed_file() or (self._folder != self._script_folder() and self._script):
            self._start_cold(f"{path} has changed")
        for name in changed:  # What the imports have set themselves stays.
            if name in environment:
                os.environ[name] = environment[name]
            else:
                os.environ.pop(name, None)
        importlib.invalidate_caches()

    def _start_cold(self, reason: str | None) -> NoReturn:
        if reason:
            print(f"rallypoint: this worker starts cold, because {reason}", file=sys.stderr)
        with contextlib.suppress(OSError):  # The script or an import may have left the folder.
            os.chdir(self._working_folder)
        os.execve(sys.executable, self._command, self._environment)

    def _watch_environment(self) -> None:
        """A script may set OMP_NUM_THREADS or the like before it imports torch. Here that would be too late."""
        put, unset = os.putenv, os.unsetenv
        children, deadline = _children(), time.monotonic() + _RERUN_SECONDS_MAX
        warned: set[str] = set()

        def check(key: Any, value: Any) -> None:
            name, text = os.fsdecode(key), None if value is None else os.fsdecode(value)
            reader = self._imports.reader_of(name)
            if reader is None or os.environ.get(name) == text or os.getpid() != self._pid:
                return
            if name in warned or self._imports.would_be_loaded(reader):
                return
            advice = "set that in torchrun's environment"
            # The script's first lines can run again, as after any restart. Its calls to other ranks cannot, and its
            # children would run twice.
            if not _has_had_group() and _children() <= children and time.monotonic() < deadline:
                self._start_cold(f"it sets {name} before it imports {reader}; {advice}")
            warned.add(name)
            print(f"rallypoint: the script sets {name}, but {reader} has read it already; {advice}", file=sys.stderr)

        def putenv(key: Any, value: Any, /) -> None:
            check(key, value)
            put(key, value)

        def unsetenv(key: Any, /) -> None:
            check(key, None)
            unset(key)

        vars(os).update(putenv=putenv, unsetenv=unsetenv)  # os.environ calls these.

    def run(self) -> None:
        code = None if self._module else self._compile()
        _arm_diagnosis()
        self._watch_environment()
        try:
            if code is None:
                vars(runpy)["_run_module_as_main"](self._module)  # as python -m does
            else:
                exec(code, vars(sys.modules["__main__"]))  # noqa: S102
            return
        except SystemExit as error:
            if not error.code or not isinstance(error.code, int):
                raise
            status = error.code & 0xFF
        except KeyboardInterrupt:  # Python ends by SIGINT then.
            raise
        except BaseException as error:  # noqa: BLE001
            failure, status = error, None
        if status is None:
            _show(failure)
        _exit_after_failure(1 if status is None else status)

    def _compile(self) -> types.CodeType:
        try:
            with open(self._script, "rb") as file:
                return compile(file.read(), self._script, "exec", dont_inherit=True)
        except (OSError, SyntaxError, ValueError):  # Python runs a folder or an archive, or it explains the error.
            self._start_cold(None)


def _arm_diagnosis() -> None:
    """A cold worker does this in its sitecustomize."""
    specification = importlib.util.spec_from_file_location("_rallypoint_probe", _PROBE)
    if "RALLYPOINT_PROBE" in os.environ and specification and specification.loader:
        probe = sys.modules[specification.name] = importlib.util.module_from_spec(specification)
        specification.loader.exec_module(probe)
        probe.arm()


def _show(error: BaseException) -> None:
    """Reports an uncaught exception as Python does, without the frame of this file."""
    trace = error.__traceback__ and error.__traceback__.tb_next
    vars(sys).update(last_type=type(error), last_value=error, last_traceback=trace)
    sys.excepthook(type(error), error.with_traceback(trace), trace)


def _exit_after_failure(status: int) -> NoReturn:
    """Ends as Python does, but does not free the modules. That takes torch a second, for which all ranks would wait."""
    try:
        vars(threading)["_shutdown"]()
        atexit._run_exitfuncs()
        closer = threading.Thread(target=_close_files, daemon=True)
        closer.start()
        closer.join(_CLOSE_SECONDS_MAX)
    finally:
        os._exit(status)


def _close_files() -> None:
    base = io.IOBase.__base__ or io.IOBase  # The class in C is much quicker to test for.
    files = [each for each in gc.get_objects() if issubclass(type(each), base)]
    # A file must close before the one into which it writes: text, compression, buffer, descriptor.
    order: dict[Any, int] = {io.TextIOWrapper: 0, io.BufferedWriter: 2, io.BufferedRandom: 2, io.FileIO: 3}
    for file in sorted(files, key=lambda each: order.get(type(each), 1)):
        with contextlib.suppress(Exception):
            if file.writable():
                file.close()
    ctypes.CDLL(None).fflush(None)


@contextlib.contextmanager
def _named(name: bytes) -> Iterator[None]:
    before = ctypes.create_string_buffer(16)
    _prctl(_PR_GET_NAME, before)
    _prctl(_PR_SET_NAME, name)
    yield
    _prctl(_PR_SET_NAME, before)


def _redirect(target: int, descriptor: int, collected: int) -> None:
    """Points `target` to the worker's output, and writes there what the imports have printed."""
    os.dup2(descriptor, target)
    os.close(descriptor)
    with open(collected, "rb") as source, contextlib.suppress(OSError), open(target, "wb", closefd=False) as sink:
        source.seek(0)
        sink.write(source.read())


def _main(numbers: str, modules: str, *arguments: str) -> None:
    agent, channel_number, *collected = map(int, numbers.split(","))
    # The channel closes with the agent too, but an import may take long or hang.
    _prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    if os.getppid() != agent:
        return
    for target, descriptor in enumerate(collected, 1):
        os.dup2(descriptor, target)
    for descriptor in (channel_number, *collected):
        os.set_inheritable(descriptor, False)
    worker = Worker(list(arguments))
    with socket.socket(fileno=channel_number) as channel:
        poller = select.poll()
        poller.register(channel, select.POLLIN)
        worker.prepare(modules.split(","), lambda: bool(poller.poll(0)))
        with _named(READY_NAME):
            descriptors = socket.recv_fds(channel, 1, 3)[1]
        with contextlib.suppress(OSError):
            channel.shutdown(socket.SHUT_RDWR)  # An import may have forked a child that has the socket too.
    if len(descriptors) != 3:
        os._exit(0)
    _prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(0))  # From here on, on_lost decides whether it survives the agent.
    with open(descriptors[0], "rb") as file:
        request = json.load(file)
    for target in (1, 2):
        _redirect(target, descriptors[target], collected[target - 1])
    worker.take_round(**request)
    worker.run()


def ignored_signals() -> list[int]:
    return [number for number in signal.valid_signals() if signal.getsignal(number) == signal.SIG_IGN]


_IGNORED_AT_START = set(ignored_signals())

if __name__ == "__main__":
    _main(*sys.argv[1:])
