"""The program of a waiting interpreter. It imports modules, waits for a round, and then becomes that round's worker.

    python -u -W... _warm_worker.py AGENT,CHANNEL,STDOUT,STDERR MODULE,... [-m] SCRIPT ARGUMENT...

AGENT is a process id, and the next three are descriptors. The last two collect what the imports print. Over the channel
come three more descriptors: a JSON file that describes the round, and the worker's output and error output. The
option -W loads _warm_variables.py.

If the start-up code or the early imports could give the script another result than a cold start, this process replaces
itself with a cold worker. It keeps its id, so the agent need not know. This file does not import the package, which the
script may lack. docs/reference/workers.md lists the causes of a cold start.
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
import re
import runpy
import select
import signal
import socket
import sys
import threading
import time
import types
import warnings
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, NoReturn

if TYPE_CHECKING:
    from ._warm_variables import Uses

READY_NAME = b"rallypoint-warm"  # in ps and top, from the end of the imports until the round
# Optimizers and DDP import the last one, which takes longer than torch itself. PyTorch 1.13 lacks it.
TORCH_MODULES = ("torch", "torch._dynamo")
# The agent sets these for each round, so no early import can have seen them. PyTorch's native code reads none of them
# while it is loaded. Any other late variable costs a cold start, and no wrong result.
_ROUND_VARIABLES = re.compile(
    r"(GROUP_|ROLE_)?(RANK|WORLD_SIZE)|ROLE_NAME|MASTER_(ADDR|PORT)|(TORCHELASTIC|RALLYPOINT)_\w+|TORCHFT_LIGHTHOUSE"
    r"|(TORCH_)?NCCL_ASYNC_ERROR_HANDLING|GLOO_ENABLE_(STORE_V2_API|RANK_AS_SEQUENCE_NUMBER)|TORCH_GLOO_LAZY_INIT"
)
_PR_SET_PDEATHSIG, _PR_SET_NAME, _PR_GET_NAME = 1, 15, 16
# Lightning reads RANK while it is imported, but only to set one attribute. A worker sets that again and stays warm.
_LIGHTNING_PACKAGES = ("lightning.", "pytorch_lightning.", "lightning_fabric.", "rallypoint.lightning.")
_LIGHTNING_RANK_MODULES = ("lightning.fabric.utilities.rank_zero", "lightning_fabric.utilities.rank_zero")
_CLOSE_SECONDS_MAX = 2.0  # Another thread may hold the lock of a file for ever.
_RERUN_SECONDS_MAX = 60.0  # A script that has run for longer is past its first lines.
_ADVICE = "give torchrun that value in its environment"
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


def _files_of(modules: set[str]) -> dict[str, tuple[int, int, int] | None]:
    files = {}
    for name in modules:
        with contextlib.suppress(AttributeError, TypeError):  # A lazy module would load itself for getattr().
            if isinstance(path := object.__getattribute__(sys.modules[name], "__dict__").get("__file__"), str):
                files[path] = _identity(path)
    return files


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


def _native_environment() -> dict[str, str]:
    """Returns the variables of the C library. os.environ lacks the changes that native code and os.putenv() make."""
    array = ctypes.POINTER(ctypes.c_char_p).in_dll(ctypes.CDLL(None), "environ")
    entries = itertools.takewhile(bool, map(array.__getitem__, itertools.count())) if array else ()
    return {name: value for name, _, value in (os.fsdecode(entry).partition("=") for entry in entries)}


def _differences(old: dict[str, str], new: dict[str, str]) -> dict[str, str | None]:
    """Returns the changes that turn `old` into `new`. None removes a variable."""
    return {name: new.get(name) for name in sorted({*old, *new}) if old.get(name) != new.get(name)}


def _apply(changes: dict[str, str | None]) -> None:
    for name, value in changes.items():
        os.environ[name] = value or ""  # If only the C library has a variable, os.environ cannot remove it.
        if value is None:
            del os.environ[name]


def _observe(owner: object, name: str, observer: Callable[..., None]) -> Callable[[], None]:
    """Calls the observer before each call of a module's function, with its arguments. Returns what ends that."""
    function = getattr(owner, name)

    def hook(*arguments: Any, **named: Any) -> Any:
        with contextlib.suppress(TypeError, ValueError, ImportError):  # The function reports wrong arguments itself.
            observer(*arguments, **named)
        try:
            return function(*arguments, **named)
        except BaseException as error:
            error.__traceback__ = error.__traceback__ and error.__traceback__.tb_next  # without this frame
            raise

    # A warning skips frames with this file name, so a deprecated module still blames the one that imports it.
    hook.__code__ = hook.__code__.replace(co_filename="<frozen importlib._bootstrap>")
    setattr(owner, name, hook)
    return lambda: setattr(owner, name, function) if getattr(owner, name) is hook else None


def _lightning_rank_modules() -> list[Any]:
    return [sys.modules[name] for name in _LIGHTNING_RANK_MODULES if name in sys.modules]


class EnvironmentGuard:
    """Reports each change of the environment that comes before an early import would have run in a cold worker.

    Python cannot see which variables native code reads while it is loaded, so all variables count. The guard notes what
    each early module imports. From that and from the script's imports, it knows which modules a cold worker would have
    by now. An import that it does not see only makes it report for longer.

    The guard undoes two effects of torch's own imports, and repeats them when the script imports the module. They set
    variables, and torch._dynamo replaces torch.manual_seed() with a function that imports torch._dynamo.
    """

    def __init__(self) -> None:
        self._imports: dict[str, set[str]] = {}  # early module -> the modules that it imported while it was loaded
        self._effects: dict[str, dict[str, str | None]] = {}  # named module -> the changes that its import made
        self._patches: list[tuple[str, object, object]] = []  # a name in torch, and its old and new function
        self._reached: set[str] = set()  # modules that a cold worker would have by now
        self._expected: tuple[dict[str, str], dict[str, str]] = {}, {}  # of the C library and of os.environ
        self._report: Callable[[str, str | None], None] | None = None  # None while changes are not reported
        self._is_loading = False  # An early import is running.
        self._hooks: list[Callable[[], None]] = []

    def load(self, module: str) -> str | None:
        """Imports the module as if no other had come before. Returns a variable that it has changed and must not."""
        before, known = _native_environment(), set(sys.modules)
        torch = getattr(sys.modules.get("torch"), "__dict__", {})
        functions = {name: value for name, value in torch.items() if callable(value) and module in TORCH_MODULES}
        changed: list[str] = []
        self._is_loading = True
        self.start(lambda variable, _: changed.append(variable))
        try:
            importlib.import_module(module)
        finally:
            self._stop()
            self._is_loading = False
        self._imports.update({name: self._imports.get(name, set()) for name in {module, *sys.modules.keys() - known}})
        effects = self._effects[module] = self._changes()
        _apply(_differences(_native_environment(), before))
        self._patches += [(key, old, torch[key]) for key, old in functions.items() if torch.get(key, old) is not old]
        torch.update({key: old for key, old, new in self._patches if torch.get(key) is new})
        # A cold worker may load torch before or after another module's change. Torch's own modules have a fixed order.
        return None if module in TORCH_MODULES else next(iter([*changed, *effects]), None)

    def start(self, report: Callable[[str, str | None], None]) -> None:
        """`report` gets the variable and None before a write. At an import, it gets all changed ones and the module."""
        self._reached, self._report, self._expected = set(), report, (_native_environment(), dict(os.environ))
        self._hooks = [
            _observe(builtins, "__import__", self._note_statement),
            _observe(importlib, "import_module", self._note_import),
            _observe(os, "putenv", self._note_write),  # os.environ calls these two.
            _observe(os, "unsetenv", self._note_write),
        ]

    def _stop(self) -> None:
        self._report = None
        while self._hooks:
            self._hooks.pop()()

    def missing(self) -> str | None:
        """Returns the first named module that a cold worker would not have yet."""
        return next((module for module in self._effects if module not in self._reached), None)

    def _changes(self) -> dict[str, str | None]:
        native, mapping = self._expected
        return {**_differences(mapping, dict(os.environ)), **_differences(native, _native_environment())}

    def _note_write(self, key: str | bytes, value: str | bytes | None = None) -> None:
        name, text = os.fsdecode(key), None if value is None else os.fsdecode(value)
        if self._report and (self._is_loading or self.missing()) and self._expected[0].get(name) != text:
            self._report(name, None)

    def _note_statement(
        self, name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0
    ) -> None:
        self._note_import("." * level + name, (globals or {}).get("__package__") if level else None, fromlist or ())

    def _note_import(self, name: str, package: str | None = None, members: Iterable[str] = ()) -> None:
        if not self._report:
            return
        name = importlib.util.resolve_name(name, package)
        modules = {*itertools.accumulate(name.split("."), "{}.{}".format), *(f"{name}.{each}" for each in members)}
        if self._is_loading:
            frame = sys._getframe()
            while frame.f_back and frame.f_code.co_name != "<module>":
                frame = frame.f_back
            if (importer := frame.f_globals.get("__name__", "__main__")) != "__main__":
                self._imports.setdefault(importer, set()).update(modules)
        new: set[str] = set()
        while modules := (modules & self._imports.keys()) - self._reached - new:
            new |= modules
            modules = {module for each in modules for module in self._imports[each]}
        if new and (not self._is_loading or new & self._effects.keys()):
            self._reach(new, name)
        self._reached |= new
        if not self._is_loading and not self.missing():
            self._stop()

    def _reach(self, modules: set[str], name: str) -> None:
        """The import of `name` would now load these early modules in a cold worker."""
        report, self._report, changes = self._report, None, self._changes()
        if report and changes:
            report(", ".join(changes), name)
        for module in filter(modules.__contains__, self._effects):
            _apply({key: value for key, value in self._effects[module].items() if key not in changes})
        if "torch._dynamo" in modules:
            torch = vars(sys.modules["torch"])
            torch.update({key: new for key, old, new in self._patches if torch.get(key) is old})
        self._report, self._expected = report, (_native_environment(), dict(os.environ))


class Worker:
    def __init__(self, arguments: list[str]) -> None:
        """Gives the interpreter the arguments, the search path and the module __main__ of a cold worker."""
        self._command = [sys.executable, "-u", *arguments]
        self._module = arguments[1] if arguments[0] == "-m" else None
        self._working_folder = os.getcwd()
        self._script = os.path.join(self._working_folder, arguments[0])
        # What .pth files, sitecustomize and usercustomize have used, or None if nothing has watched them.
        self._start_up: Uses | None = getattr(sys.modules.get(_VARIABLES_MODULE), "START_UP", None)
        if self._start_up:
            self._start_up.stop()
        vars(warnings)["filters"][:] = [each for each in warnings.filters if each[2].__module__ != _VARIABLES_MODULE]
        # With this one a cold worker starts, as far as it is known.
        self._environment = self._start_up.before if self._start_up else {}
        self._guard = EnvironmentGuard()
        self._failure: str | None = None  # why an early import is of no use
        self._users: dict[str, str] = {}  # variable -> the first named module whose Python code used it
        self._files = _files_of(set(sys.modules) - {"__main__"})  # of the start-up code, and then of the imports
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
        for name in dict.fromkeys(modules):
            if self._will_start_cold() or has_round():
                return
            self._import(name)
        if not has_round():
            gc.collect()  # Otherwise the script's start pays for a full collection.

    def _import(self, name: str) -> None:
        known = set(sys.modules)
        uses: Uses = sys.modules[_VARIABLES_MODULE].Uses()
        try:
            if variable := self._guard.load(name):
                self._failure = f"the import of {name} changes {variable}; {_ADVICE}"
        except BaseException as error:  # noqa: BLE001 (a module may also call sys.exit)
            self._failure = f"the import of {name} failed ({type(error).__name__}: {error}); check warm_imports"
        uses.stop()
        if f"{name}.".startswith(_LIGHTNING_PACKAGES) and uses.read.get("RANK") == {"_get_rank"}:
            del uses.read["RANK"]
            for module in _lightning_rank_modules():  # An import that uses the rank then fails, and the start is cold.
                vars(module.rank_zero_only).pop("rank", None)
        self._users = {**dict.fromkeys([*uses.read, *uses.written], name), **self._users}
        self._files.update(_files_of(set(sys.modules) - known - {"__mp_main__"}))

    def _will_start_cold(self) -> bool:
        """Further imports would then only take memory, and delay a round that comes meanwhile."""
        if self._failure or not self._start_up:
            return True
        return self._start_up.has_listed or "RANK" in self._start_up.read or "RANK" in self._users

    def take_round(self, environment: dict[str, str], ignored_signals: list[int]) -> None:
        """Applies the round's environment, or starts cold."""
        before, self._environment = self._environment, environment
        changes = _differences(before, environment)
        # Torch's agent installs handlers just before it starts workers, so they inherit fewer ignored signals.
        for number in _IGNORED_AT_START - {*ignored_signals, signal.SIGPIPE, signal.SIGXFSZ}:
            if signal.getsignal(number) == signal.SIG_IGN:
                signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)
        if self._failure:
            self._start_cold(self._failure)
        if self._start_up is None:
            self._start_cold(f"this Python does not show which variables {_START_UP_CODE} reads")
        for name in changes:
            if "RALLYPOINT_PROBE" in environment and name in ("RALLYPOINT_PROBE", "PYTHONPATH"):
                continue  # The probe undoes these changes.
            late = "which is known only when the round begins"
            if name in self._start_up.read:
                self._start_cold(f"{_START_UP_CODE} reads {name}, {late}")
            if self._start_up.has_listed:
                self._start_cold(f"{_START_UP_CODE} goes through all variables, among them {name}, {late}")
            if name in self._users:
                self._start_cold(f"the import of {self._users[name]} reads {name}, {late}")
            if not _ROUND_VARIABLES.fullmatch(name):
                self._start_cold(f"the agent has changed {name} since the early imports; {_ADVICE}")
        files = (path for path, identity in self._files.items() if _identity(path) != identity)
        if path := next(files, None) or (self._folder != self._script_folder() and self._script):
            self._start_cold(f"{path} has changed")
        # In a cold worker, the start-up code comes after the agent. So what it has set stays.
        _apply({name: value for name, value in changes.items() if name not in self._start_up.written})
        for module in _lightning_rank_modules():
            vars(module.rank_zero_only).setdefault("rank", module._get_rank() or 0)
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
        self._guard_environment()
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

    def _guard_environment(self) -> None:
        pid, children, deadline = os.getpid(), _children(), time.monotonic() + _RERUN_SECONDS_MAX

        def report(variables: str, module: str | None) -> None:
            reason = f"changes {variables} before it imports {module or self._guard.missing()}"
            # The script's first lines can run again, as after any restart. Its calls to other ranks cannot, and its
            # children would run twice.
            if os.getpid() == pid and not _has_had_group() and _children() <= children and time.monotonic() < deadline:
                self._start_cold(f"it {reason}; {_ADVICE}")
            if module:
                print(f"rallypoint: the script {reason}, which was loaded without that; {_ADVICE}", file=sys.stderr)

        self._guard.start(report)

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
