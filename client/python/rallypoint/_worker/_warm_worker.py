"""The program of a waiting interpreter. It imports modules, waits for a round, and then becomes that round's worker.

    python -u -W... _warm_worker.py AGENT,CHANNEL,STDOUT,STDERR MODULE,... [-m] SCRIPT ARGUMENT...

AGENT is a process id, and the next three are descriptors. The last two collect what the imports print. Over the channel
come three more descriptors: a JSON file that describes the round, and the worker's output and error output. The
option -W loads _warm_variables.py.

If the start-up code or the early imports could give the script another result than a cold start, this process replaces
itself with a cold worker. It keeps its id, so the agent need not know. This file does not import the package, which the
script may lack.

A worker starts cold in these cases:

- The file of an imported module has changed.
- A module of warm_imports cannot be imported, or reads a variable of the round. LOCAL_RANK is known early, and
  Lightning gets its rank when the round begins.
- The start-up code reads a variable of the round, or iterates over the environment.
- The script sets a variable before an import that reads or changes it. os.environ.setdefault() counts too.
- The script reads a variable before an import that changes it.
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
import itertools
import json
import os
import runpy
import select
import signal
import socket
import sys
import threading
import time
import traceback
import types
import warnings
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NoReturn

if TYPE_CHECKING:
    from ._warm_variables import Uses

READY_NAME = b"rallypoint-warm"  # in ps and top, from the end of the imports until the round
# Optimizers and DDP import the last one, which takes longer than torch itself. PyTorch 1.13 lacks it.
TORCH_MODULES = ("torch", "torch.distributed", "torch._dynamo")
_PR_SET_PDEATHSIG, _PR_SET_NAME, _PR_GET_NAME = 1, 15, 16
# Native code reads these when it is loaded, and Python does not see that.
_NATIVE_PREFIXES = ("OMP_", "GOMP_", "KMP_", "MKL_", "OPENBLAS_", "GOTO_", "BLIS_", "ATEN_", "TORCH_CPP_")
_NATIVE_NAMES = ("TORCH_DISTRIBUTED_DEBUG", "PYTORCH_CUDA_ALLOC_CONF", "PYTORCH_HIP_ALLOC_CONF", "PYTORCH_ALLOC_CONF")
# The driver reads these at its first call. Torch makes none while it is imported, but other modules do.
_DEVICE_NAMES = ("CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES")
# Lightning reads RANK while it is imported, but only to set one attribute. A worker sets that again and stays warm.
_LIGHTNING_PACKAGES = ("lightning.", "pytorch_lightning.", "lightning_fabric.", "rallypoint.lightning.")
_LIGHTNING_RANK_MODULES = ("lightning.fabric.utilities.rank_zero", "lightning_fabric.utilities.rank_zero")
_CLOSE_SECONDS_MAX = 2.0  # Another thread may hold the lock of a file for ever.
_RERUN_SECONDS_MAX = 60.0  # A script that has run for longer is past its first lines.
_START_UP_CODE = "sitecustomize, usercustomize or a .pth file"
_VARIABLES_MODULE = "_warm_variables"
_PROBE = os.path.join(os.path.dirname(__file__), "_probe")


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


def _native_environment() -> set[bytes]:
    """Returns the entries NAME=VALUE of the C library. os.environ lacks the changes that native code makes."""
    entries = ctypes.POINTER(ctypes.c_char_p).in_dll(ctypes.CDLL(None), "environ")
    return set(itertools.takewhile(bool, map(entries.__getitem__, itertools.count()))) if entries else set()


def _lightning_rank_modules() -> list[Any]:
    return [sys.modules[name] for name in _LIGHTNING_RANK_MODULES if name in sys.modules]


class Imports:
    """Imports modules, and remembers the variables and files on which the result depends."""

    def __init__(self, watch: Callable[[], Uses]) -> None:
        self.failure: str | None = None
        self.writers: dict[str, str] = {}  # variable -> the named module whose import first set or removed it
        self._watch = watch
        self._readers: dict[str, list[str]] = {}  # variable -> the named modules whose imports read it
        self._rank_readers: list[str] = []  # those that read RANK only for Lightning's attribute
        self._modules: dict[str, str] = {}  # module -> the named module whose import loaded it
        self._needed: set[str] = set()  # named modules that a cold worker would have by now
        self._early: set[str] = set()  # all modules that the interpreter had before the script
        self._files: dict[str, tuple[int, int, int] | None] = {}
        self._note_files(set(sys.modules) - {"__main__"})  # of the start-up code

    def add(self, name: str) -> None:
        known, native = set(sys.modules), _native_environment()
        uses = self._watch()
        try:
            importlib.import_module(name)
        except BaseException as error:  # noqa: BLE001 (a module may also call sys.exit)
            self.failure = f"the import of {name} failed ({type(error).__name__}: {error}); check warm_imports"
        finally:
            uses.stop()
        if f"{name}.".startswith(_LIGHTNING_PACKAGES) and uses.read.get("RANK") == {"_get_rank"}:
            del uses.read["RANK"]
            self._rank_readers.append(name)
            for module in _lightning_rank_modules():  # An import that uses the rank then fails, and the start is cold.
                vars(module.rank_zero_only).pop("rank", None)
        changed = {os.fsdecode(entry.partition(b"=")[0]) for entry in native ^ _native_environment()}
        # Native code may have read what it has changed.
        for variable in {*uses.read, *(changed - uses.written), *(() if name in TORCH_MODULES else _DEVICE_NAMES)}:
            self._readers.setdefault(variable, []).append(name)
        for variable in uses.written:
            self.writers.setdefault(variable, name)
        loaded = set(sys.modules) - known - {"__mp_main__"}
        self._modules.update(dict.fromkeys(loaded, name))
        self._note_files(loaded)

    def _note_files(self, modules: set[str]) -> None:
        self._early |= modules
        for name in modules:
            if isinstance(path := _names_of(sys.modules[name]).get("__file__"), str):
                self._files[path] = _identity(path)

    def renew_rank(self) -> None:
        """Call it when the environment has the round's variables."""
        for module in _lightning_rank_modules() if self._rank_readers else ():
            module.rank_zero_only.rank = module._get_rank() or 0
        self._readers.setdefault("RANK", []).extend(self._rank_readers)  # The script may still change the variable.

    def readers_of(self, variable: str) -> list[str]:
        is_native = variable.startswith(_NATIVE_PREFIXES) or variable in _NATIVE_NAMES
        return ["torch"] if is_native else self._readers.get(variable, [])

    def changed_file(self) -> str | None:
        return next((path for path, identity in self._files.items() if _identity(path) != identity), None)

    def would_be_loaded(self, module: str) -> bool:
        """Guesses from the running code and its global names whether a cold worker would have the module by now."""
        if module in self._needed:
            return True
        values: list[object] = []
        frame: types.FrameType | None = sys._getframe()
        is_called_by_script = False  # Frames further out, as of torch's decorator @record, did not make this call.
        while frame is not None:
            name = str(frame.f_globals.get("__name__"))
            if name in self._modules and not is_called_by_script:
                return True  # An imported library uses the variable for itself.
            if name not in self._early and frame.f_globals is not globals():
                is_called_by_script = is_called_by_script or name.partition(".")[0] not in self._early
                values += frame.f_globals.values()
            frame = frame.f_back
        self._needed.update(named for named in set(self._modules.values()) if _is_among(named, values))
        if module in self._needed or self._has_user(module):
            self._needed.add(module)
        return module in self._needed

    def _has_user(self, module: str) -> bool:
        """True if a module that the script has imported uses this one, as Transformers uses torch._dynamo."""
        own = module.partition(".")[0]  # Its parents refer to it in any case.
        for name, other in reversed([*sys.modules.items()]):
            is_imported = name not in self._early or self._modules.get(name) in self._needed
            if is_imported and name.partition(".")[0] != own and _is_among(module, [*_names_of(other).values()]):
                return True
        return False


def _names_of(module: object) -> dict[str, Any]:
    """A lazy module would load itself for an ordinary look-up."""
    try:
        return dict(object.__getattribute__(module, "__dict__"))
    except (AttributeError, TypeError):
        return {}


def _is_among(module: str, values: list[object]) -> bool:
    """True if one of the values is the module, or comes from it."""
    for value in values:
        if issubclass(kind := type(value), types.ModuleType):
            origin = object.__getattribute__(value, "__dict__").get("__name__")
        elif issubclass(kind, type):
            origin = type.__getattribute__(value, "__dict__").get("__module__")
        else:
            origin = getattr(value if kind is types.FunctionType else kind, "__module__", "")
        if isinstance(origin, str) and f"{origin}.".startswith(module + "."):
            return True
    return False


def _is_undone_later() -> bool:
    """Hugging Face's Accelerate removes all variables for a moment, to learn the defaults of its options."""
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
    places = ((frame.f_globals.get("__name__"), frame.f_code.co_name) for frame in frames)
    return ("accelerate.utils.environment", "clear_environment") in places


class EnvironmentGuard:
    """A script may set OMP_NUM_THREADS or the like before it imports torch. In a warm worker that is too late.

    It may also ask for a variable that an import sets, as setdefault() does, and would get the import's value.
    """

    def __init__(self, imports: Imports, initial: dict[str, str], start_cold: Callable[[str], NoReturn]) -> None:
        """`initial` is the environment with which the script of a cold worker begins."""
        self._imports, self._start_cold = imports, start_cold
        self._pid, self._children, self._deadline = os.getpid(), _children(), time.monotonic() + _RERUN_SECONDS_MAX
        self._warned: set[str] = set()
        # What a cold worker has in place of the imports' values. An entry goes when the script sets the variable.
        self._replaced = {
            name: initial.get(name) for name in imports.writers if initial.get(name) != os.environ.get(name)
        }
        self._get = type(os.environ).__getitem__
        self._copier: tuple[object, int] | None = None  # the instruction that has last asked for the keys

    def install(self) -> None:
        get, get_keys, put, unset = self._get, type(os.environ).keys, os.putenv, os.unsetenv
        replaced = frozenset(self._replaced)

        def getitem(environment: Any, key: Any) -> Any:
            # torch.compile traces this function, so other variables must take a plain path.
            name = key if isinstance(key, str) else os.fsdecode(key)
            if name not in replaced or not self._is_hidden(name, sys._getframe(1)):
                return get(environment, key)
            if (value := self._replaced.get(name)) is None:
                raise KeyError(key)
            return value if isinstance(key, str) else os.fsencode(value)

        def keys(environment: Any) -> Any:
            self._copier = sys._getframe(1).f_code, sys._getframe(1).f_lasti
            return get_keys(environment)

        def putenv(key: Any, value: Any, /) -> None:
            self._check_write(os.fsdecode(key), os.fsdecode(value))
            put(key, value)

        def unsetenv(key: Any, /) -> None:
            self._check_write(os.fsdecode(key), None)
            unset(key)

        vars(os).update(putenv=putenv, unsetenv=unsetenv)  # os.environ calls these.
        for hook, name in ((getitem, "__getitem__"), (keys, "keys")) if replaced else ():
            setattr(type(os.environ), name, hook)

    def _is_hidden(self, name: str, caller: types.FrameType) -> bool:
        """Returns whether this read must not get the value of the import."""
        function, writer = caller.f_code.co_name, self._imports.writers[name]
        is_pass = function == "__iter__" or (caller.f_code, caller.f_lasti) == self._copier  # as for a log
        if name not in self._replaced or os.getpid() != self._pid or is_pass:
            return False
        if _is_undone_later() or self._imports.would_be_loaded(writer):
            return False
        is_default = function == "__contains__" and caller.f_back and caller.f_back.f_code.co_name == "setdefault"
        if not is_default or self._replaced[name] is not None:  # Otherwise the write that follows decides.
            self._object(name, f"reads {name}", writer, "changed")
        # The guess may be wrong, so only a caller that expects a missing variable is told of one.
        return function in ("setdefault", "get", "__contains__")

    def _check_write(self, name: str, value: str | None) -> None:
        if os.getpid() != self._pid or _is_undone_later():
            return
        try:
            is_new = self._get(os.environ, name) != value
        except KeyError:
            is_new = value is not None
        writer = self._imports.writers.get(name)
        users = [(reader, "read") for reader in self._imports.readers_of(name) if is_new or name in self._replaced]
        if writer and is_new:  # In a cold worker, the import would overwrite the script's value.
            users.append((writer, "changed"))
        for module, use in users:
            if name not in self._warned and not self._imports.would_be_loaded(module):
                self._object(name, f"sets {name}", module, use)
        self._replaced.pop(name, None)

    def _object(self, name: str, action: str, module: str, use: str) -> None:
        """Starts cold if that is still possible, and warns otherwise."""
        if name in self._warned:
            return
        advice = "set that in torchrun's environment"
        # The script's first lines can run again, as after any restart. Its calls to other ranks cannot, and its
        # children would run twice.
        if not _has_had_group() and _children() <= self._children and time.monotonic() < self._deadline:
            self._start_cold(f"it {action} before it imports {module}; {advice}")
        self._warned.add(name)
        print(f"rallypoint: the script {action}, but {module} has {use} it already; {advice}", file=sys.stderr)


def _end_start_up() -> Uses | None:
    """Returns what .pth files, sitecustomize and usercustomize have used, or None if nothing has watched them."""
    uses: Uses | None = getattr(sys.modules.get(_VARIABLES_MODULE), "START_UP", None)
    if uses:
        uses.stop()
    filters: Any = warnings.filters
    filters[:] = [each for each in filters if each[2].__module__ != _VARIABLES_MODULE]
    return uses


class Worker:
    def __init__(self, arguments: list[str]) -> None:
        """Gives the interpreter the arguments, the search path and the module __main__ of a cold worker."""
        self._command = [sys.executable, "-u", *arguments]
        self._module = arguments[1] if arguments[0] == "-m" else None
        self._working_folder = os.getcwd()
        self._script = os.path.join(self._working_folder, arguments[0])
        self._start_up = _end_start_up()
        # With this one a cold worker starts, as far as it is known. The start-up code then changes it to the next.
        self._environment = self._start_up.before if self._start_up else {}
        self._initial = dict(os.environ)
        self._imports = Imports(lambda: sys.modules[_VARIABLES_MODULE].Uses())
        self._folder = self._script_folder()
        sys.argv = ["-m", *arguments[2:]] if self._module else list(arguments)
        vars(sys)["orig_argv"] = list(self._command)
        if not getattr(sys.flags, "safe_path", False):
            sys.path[0] = self._folder
        # Nothing else may refer to this module, or its open files would be closed too late at the exit.
        main = sys.modules["__main__"] = types.ModuleType("__main__")
        vars(main).update(__builtins__=builtins)
        if sys.version_info < (3, 14):  # Later, this would hide the script's annotations, which are computed on demand.
            vars(main).update(__annotations__={})
        if not self._module:
            loader = importlib.machinery.SourceFileLoader("__main__", self._script)
            vars(main).update(__file__=self._script, __loader__=loader)
            if sys.version_info < (3, 15):
                vars(main).update(__cached__=None)

    def _script_folder(self) -> str:
        return os.getcwd() if self._module else os.path.dirname(os.path.realpath(self._script))

    def prepare(self, modules: list[str], has_round: Callable[[], bool]) -> None:
        """Imports the modules. Once the round has come, the script itself imports those that it needs."""
        for name in modules:
            if self._will_start_cold() or has_round():
                return
            self._imports.add(name)
        if not has_round():
            gc.collect()  # Otherwise the script's start pays for a full collection.

    def _will_start_cold(self) -> bool:
        """Further imports would then only take memory, and delay a round that comes meanwhile."""
        if self._imports.failure or not self._start_up:
            return True
        return self._start_up.has_listed or "RANK" in self._start_up.read or bool(self._imports.readers_of("RANK"))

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
        if self._start_up is None:
            self._start_cold(f"this Python does not show which variables {_START_UP_CODE} reads")
        for name in changed:
            if "RALLYPOINT_PROBE" in environment and name in ("RALLYPOINT_PROBE", "PYTHONPATH"):
                continue  # The probe undoes these changes.
            late = "which is known only when the round begins"
            if name in self._start_up.read:
                self._start_cold(f"{_START_UP_CODE} reads {name}, {late}")
            if self._start_up.has_listed:
                self._start_cold(f"{_START_UP_CODE} goes through all variables, among them {name}, {late}")
            for reader in self._imports.readers_of(name):
                self._start_cold(f"the import of {reader} reads {name}, {late}")
        if path := self._imports.changed_file() or (self._folder != self._script_folder() and self._script):
            self._start_cold(f"{path} has changed")
        # In a cold worker, the start-up code and the imports come after the agent. So what they have set stays.
        for name in set(changed) - self._start_up.written:
            for target in (self._initial,) if name in self._imports.writers else (self._initial, os.environ):
                if name in environment:
                    target[name] = environment[name]
                else:
                    target.pop(name, None)
        self._imports.renew_rank()
        importlib.invalidate_caches()

    def _start_cold(self, reason: str | None) -> NoReturn:
        if reason:
            print(f"rallypoint: this worker starts cold, because {reason}", file=sys.stderr)
        with contextlib.suppress(OSError):  # The script or an import may have left the folder.
            os.chdir(self._working_folder)
        os.execve(sys.executable, self._command, self._environment)

    def run(self) -> None:
        code = None if self._module else self._compile()
        _arm_diagnosis()
        EnvironmentGuard(self._imports, self._initial, self._start_cold).install()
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
    for name in ("_rallypoint_steps", "_rallypoint_probe"):
        specification = importlib.util.spec_from_file_location(name, os.path.join(_PROBE, name + ".py"))
        if "RALLYPOINT_PROBE" in os.environ and specification and specification.loader:
            module = sys.modules[name] = importlib.util.module_from_spec(specification)
            specification.loader.exec_module(module)
            module.arm()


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
