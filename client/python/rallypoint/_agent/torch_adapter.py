"""The only code of the agent that uses private names of PyTorch, or relies on where a class is defined.

TorchAgent checks the names at the start. A missing one switches its feature off, with one warning. The code in workers
cannot import this module, and works without any of its names, so those are only checked here.
"""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import enum
import functools
import logging
import os
import pkgutil
import signal
import sys
import types
from collections.abc import Callable, Mapping
from typing import Any

from .._torch_versions import lacks_libuv, version
from .._worker.compat import Compat, read_compat
from ..errors import FailedPrecondition

log = logging.getLogger("rallypoint.torchrun")

Method = Callable[..., Any]
MASTER_ADDR, MASTER_PORT = "127.0.0.1", 29500  # the defaults of torchrun's options
_ELASTIC = "torch.distributed.elastic"
_API = f"{_ELASTIC}.agent.server.api:"
_PROCESSES = f"{_ELASTIC}.multiprocessing.api:"
_C10D = "torch.distributed.distributed_c10d:"
_AGENT_CLASS = _API + "SimpleElasticAgent"
_PROCESS_FAILURE = f"{_ELASTIC}.multiprocessing.errors:ProcessFailure"
_SHUTDOWN_SECONDS, _EXIT_BARRIER_SECONDS = 30, 300.0  # torch's defaults
_MISSING: Any = object()


class Feature(enum.Enum):
    """The value says what happens without it."""

    SUPERVISION = "workers cannot be frozen, diagnosed or asked to save"
    RANK_EXCHANGE = "this agent fails if a node is lost while the agents exchange their ranks"
    EXCUSES = "each failure of a worker counts against --max_restarts, also after the loss of another node"
    STOP = "torch's health check may end while workers complete a save"
    NOTICE = "a signal to this agent starts no planned save"
    EXIT = "a node that has finished waits in torch's own exit barrier"
    EXIT_TIMEOUT = "a node that has finished waits 300 s for the others"
    PROCESSES = "the workers' error files are not read, and torch ends workers 30 s after their signal"
    WARM_RESTARTS = "warm_restarts has no effect"
    LOADERS = "a signal to every process may end a DataLoader's processes before the save"
    OPERATIONS = "verdicts on hangs lack the workers' collectives"


# A name without a module is an attribute of the agent. The first one is the method that the feature wraps, if any.
NAMES = {
    Feature.SUPERVISION: ("_start_workers",),
    Feature.RANK_EXCHANGE: ("_rendezvous",),
    Feature.EXCUSES: (
        "_monitor_workers",
        "_remaining_restarts",
        _API + "RunResult",
        _API + "WorkerState",
        _PROCESS_FAILURE,
    ),
    Feature.STOP: ("_stop_workers",),
    Feature.NOTICE: ("_shutdown", _PROCESSES + "SignalException"),
    Feature.EXIT: ("_exit_barrier",),
    Feature.EXIT_TIMEOUT: ("_exit_barrier_timeout",),
    Feature.PROCESSES: ("_pcontext", _PROCESSES + "PContext.pids", _PROCESSES + "PContext.close"),
    Feature.WARM_RESTARTS: (
        _PROCESSES + "SubprocessHandler._popen",
        _PROCESSES + "SubprocessHandler.close.__code__",
        f"{_ELASTIC}.utils:macros.substitute",
    ),
    Feature.LOADERS: (
        "torch.utils.data._utils.signal_handling:_set_worker_signal_handlers",
        "torch.storage:UntypedStorage._share_filename_cpu_",
        "torch.storage:UntypedStorage._new_using_filename_cpu",
    ),
    Feature.OPERATIONS: (
        _C10D + "_pg_names",
        _C10D + "_pg_group_ranks",
        _C10D + "ProcessGroup._get_sequence_number_for_group",
    ),
}


def _find(name: str, default: Any = _MISSING) -> Any:
    try:
        return pkgutil.resolve_name(name)
    except (ImportError, AttributeError):
        return default


def _report(missing: dict[Feature, str], is_fenced: bool) -> None:
    if is_fenced and (name := missing.get(Feature.SUPERVISION)):
        raise FailedPrecondition(
            f"PyTorch {version()} lacks {name}, so workers cannot be frozen, and two of them could run with one rank; "
            "upgrade Rallypoint, or accept that with --rdzv_conf=on_lost=continue"
        )
    for feature, name in missing.items():
        log.warning("PyTorch %s lacks %s, so %s; upgrade Rallypoint", version(), name, feature.value)


# ---- before there is an agent ----


def check_agent_class(is_fenced: bool) -> None:
    if _find(_AGENT_CLASS + ".get_worker_group") is _MISSING:
        _report({Feature.SUPERVISION: "SimpleElasticAgent.get_worker_group"}, is_fenced)


@functools.cache
def call_before_each_run(introduce: Callable[[Any], None]) -> None:
    """From now on `introduce` gets each of torch's agents before it runs."""
    original = _find(_AGENT_CLASS + ".run", None)
    if original is None or _find(_AGENT_CLASS + ".get_worker_group") is _MISSING:
        return

    @functools.wraps(original)
    def run(agent: Any, *arguments: Any, **named: Any) -> Any:
        introduce(agent)
        return original(agent, *arguments, **named)

    _find(_AGENT_CLASS).run = run


def _find_in_callers(name: str) -> Any:
    """Returns the nearest variable of this class in the call stack, or None. Torch passes few facts to a handler."""
    kind, frame = _find(name, ()), sys._getframe().f_back
    while frame is not None:
        for value in list(frame.f_locals.values()):
            if isinstance(value, kind):
                return value
        frame = frame.f_back
    return None


def calling_agent() -> Any:
    agent = _find_in_callers(_AGENT_CLASS)
    return agent if hasattr(agent, "get_worker_group") else None


def workers_per_node() -> int | None:
    return getattr(_find_in_callers("torch.distributed.launcher.api:LaunchConfig"), "nproc_per_node", None)


def _variables_of(module: str, function: str) -> tuple[Mapping[str, Any], Mapping[str, Any]]:
    """Returns the local and the global variables of a caller. With `python -m`, its module is not imported by name."""
    frame = sys._getframe().f_back
    while frame is not None:
        if frame.f_code.co_name == function and getattr(frame.f_globals.get("__spec__"), "name", "") == module:
            return dict(frame.f_locals), frame.f_globals  # Since Python 3.13, f_locals is no dict.
        frame = frame.f_back
    return {}, {}


def given_log_dir() -> str | None:
    """Returns torchrun's --log_dir. Its LaunchConfig does not tell that from a temporary folder."""
    return getattr(_variables_of("torch.distributed.run", "run")[0].get("args"), "log_dir", None)


@dataclasses.dataclass(frozen=True)
class StaticOptions:
    """The options that torchrun passes only to its backend `static`. None stands for one that was not given."""

    node_rank: int | None = None
    master_addr: str | None = None
    master_port: int | None = None
    max_restarts: int = 0


def static_options() -> StaticOptions:
    """Reads the arguments of torch.distributed.run.run(), which torch.distributed.launch and Accelerate call too.

    Jobs for release 0.4.0 have none of them.
    """
    variables, names = _variables_of("torch.distributed.run", "run")
    if (args := variables.get("args")) is None or "get_args_parser" not in names or read_compat() != Compat.NONE:
        return StaticOptions()
    own_words = sys.argv[1 : len(sys.argv) - len(getattr(args, "training_script_args", ()))]
    options = {word[2:].partition("=")[0].replace("-", "_") for word in own_words if word.startswith("--")} - {""}

    def number(name: str, default: int) -> int | None:
        value = int(getattr(args, name, None) or 0)  # Accelerate passes texts.
        is_named = f"PET_{name.upper()}" in os.environ or any(name.startswith(option) for option in options)
        return value if value != default or is_named else None

    # An address that somebody has given is another object than the default, even if it is equal to it.
    address, default = getattr(args, "master_addr", None), names["get_args_parser"]().get_default("master_addr")
    has_address = "PET_MASTER_ADDR" in os.environ or address is not default
    return StaticOptions(
        node_rank=number("node_rank", 0),
        master_addr=address if has_address and address not in ("", "None") else None,
        master_port=number("master_port", MASTER_PORT),
        max_restarts=int(getattr(args, "max_restarts", 0)),
    )


def launched_command() -> list[str] | None:
    """Returns the script and its arguments, without the interpreter. With None, torch's launcher is not the caller."""
    variables, _ = _variables_of("torch.distributed.launcher.api", "launch_agent")
    if not {"entrypoint", "args"} <= variables.keys():
        return None
    entry, words = variables["entrypoint"], [_as_word(value) for value in variables["args"]]
    name = _as_word(entry)
    if name == os.environ.get("PYTHON_EXEC", sys.executable) and words[:1] == ["-u"]:
        return words[1:]
    return words if name == "run_script_path" else [name, *words]


def _as_word(value: Any, depth: int = 6) -> str:
    """Other objects count by their names, because their text may hold an address, which differs in each process."""
    if isinstance(value, (str, int, float, os.PathLike)):
        return str(value)
    if isinstance(value, functools.partial):
        value = value.func, value.args, value.keywords
    elif isinstance(value, (argparse.Namespace, types.SimpleNamespace)) or dataclasses.is_dataclass(type(value)):
        value = getattr(value, "__dict__", value)
    if isinstance(value, Mapping) and depth:
        return str(sorted(_as_word(item, depth - 1) for item in value.items()))
    if isinstance(value, (list, tuple)) and depth:
        return str([_as_word(item, depth - 1) for item in value])
    return str(getattr(value, "__qualname__", type(value).__name__))


def dialect() -> str:
    """Agents exchange their ranks under other keys since 2.4, so they would wait for older agents in vain."""
    if lacks_libuv():  # Its workers use another store.
        return "PyTorch without libuv"
    return "PyTorch from 2.4 on" if _find(_AGENT_CLASS + "._share_and_gather") is _MISSING else "PyTorch before 2.4"


def sorts_hosts_by_number() -> bool:
    """Returns whether c10d of this PyTorch puts gpu9 before gpu10."""
    return _find(f"{_ELASTIC}.rendezvous.dynamic_rendezvous:_natural_sort_key") is not _MISSING


def repair_redirects() -> None:
    """PyTorch 1.13 on Python 3.11 or later fails to parse --redirects 0 and --tee 0, which are the defaults."""
    parse = _find(_PROCESSES + "Std.from_str", None)
    if parse is not None and parse("0") is None:
        parse.__self__.from_str = classmethod(lambda kind, text: kind(int(text)) if text.isdigit() else parse(text))


def signal_errors() -> tuple[type[BaseException], ...]:
    """Returns the exceptions that a signal raises in the agent."""
    return _find(_PROCESSES + "SignalException", KeyboardInterrupt), KeyboardInterrupt


def handled_signals() -> list[int]:
    """Returns the signals that torch will catch when it has workers."""
    names = (
        os.environ.get("TORCHELASTIC_SIGNALS_TO_HANDLE", "SIGTERM,SIGINT,SIGHUP,SIGQUIT").replace(" ", "").split(",")
    )
    return [number for number in signal.Signals if number.name in set(names) - {"SIGKILL", "SIGSTOP"}]


def signal_of(error: BaseException | None) -> int | None:
    return getattr(error, "sigval", signal.SIGINT if isinstance(error, signal_errors()) else None)


# ---- results of a poll, for Feature.EXCUSES ----


def healthy_result() -> Any:
    return _find(_API + "RunResult")(state=_find(_API + "WorkerState").HEALTHY)


def failed_result(rank: int, local_rank: int, pid: int, error_file: str) -> Any:
    failures = {rank: _find(_PROCESS_FAILURE)(local_rank, pid, 1, error_file)}
    return _find(_API + "RunResult")(state=_find(_API + "WorkerState").FAILED, failures=failures)


# ---- the start of processes, for Feature.WARM_RESTARTS ----


@functools.cache
def intercept_starts(take: Callable[[tuple[str, ...], dict[str, str], int, int], Any]) -> None:
    """`take` gets a worker's command, environment, output and error output. It returns a Popen, or None."""
    kind = _find(_PROCESSES + "SubprocessHandler")
    original = kind._popen

    @functools.wraps(original)
    def popen(handler: Any, args: tuple[str, ...], env: dict[str, str], *more: Any, **named: Any) -> Any:
        output, errors = handler._stdout, handler._stderr
        descriptors = output.fileno() if output else 1, errors.fileno() if errors else 2
        return take(args, env, *descriptors) or original(handler, args, env, *more, **named)

    kind._popen = popen


def signals_process_groups() -> bool:
    return "killpg" in _find(_PROCESSES + "SubprocessHandler").close.__code__.co_names


def _missing_handler_field() -> str | None:
    """These fields exist only when a worker starts, so the constructor's code is searched."""
    assigned = _find(_PROCESSES + "SubprocessHandler.__init__.__code__.co_names", ())
    return next((f"SubprocessHandler.{name}" for name in ("_stdout", "_stderr") if name not in assigned), None)


class TorchAgent:
    """One of torch's agents. Raises FailedPrecondition if it must freeze workers and cannot."""

    def __init__(self, agent: Any, is_fenced: bool, unused: set[Feature]) -> None:
        self.group = agent.get_worker_group()
        self._agent = agent
        self._originals: dict[str, Any] = {}  # what the object itself had under each wrapped name
        self._missing = {feature: name for feature in Feature if (name := self._missing_name(feature))}
        if not isinstance(agent, _find(f"{_ELASTIC}.agent.server.local_elastic_agent:LocalElasticAgent", ())):
            unused = unused | {Feature.PROCESSES}
        _report({feature: name for feature, name in self._missing.items() if feature not in unused}, is_fenced)

    def _missing_name(self, feature: Feature) -> str | None:
        for name in NAMES[feature]:
            if (_find(name) if ":" in name else getattr(self._agent, name, _MISSING)) is _MISSING:
                return name.rpartition(":")[2]
        return _missing_handler_field() if feature == Feature.WARM_RESTARTS else None

    def has(self, feature: Feature) -> bool:
        return feature not in self._missing

    def wrap(self, feature: Feature, wrapper: Method) -> None:
        """`wrapper` gets the feature's method, and then its arguments."""
        if self.has(feature):
            name = NAMES[feature][0]
            self._originals.setdefault(name, vars(self._agent).get(name, _MISSING))
            setattr(self._agent, name, functools.partial(wrapper, getattr(self._agent, name)))

    def detach(self) -> None:
        """Restores the agent. Without the reference cycle, its store is freed as soon as torch drops it."""
        for name, original in self._originals.items():
            vars(self._agent).pop(name, None)
            if original is not _MISSING:
                setattr(self._agent, name, original)
        self._agent = self.group = None

    # ---- the workers of the present round ----

    @property
    def _context(self) -> Any:
        return getattr(self._agent, "_pcontext", None) if self.has(Feature.PROCESSES) else None

    def worker_pids(self) -> list[int] | None:
        """Returns None for another kind of agent, whose workers need not be processes of this machine."""
        return list(self._context.pids().values()) if self._context else None

    def error_file(self, local_rank: int) -> str:
        return getattr(self._context, "error_files", {}).get(local_rank) or ""

    def error_output(self, local_rank: int) -> str:
        return getattr(self._context, "stderrs", {}).get(local_rank) or ""

    def call_before_close(self, end: Callable[[int, float], None]) -> bool:
        """Wherever torch would end these workers, `end` first gets the signal and the time for it."""
        if (context := self._context) is None:
            return False
        original = context.close

        def close(*arguments: Any, **named: Any) -> None:
            given = {**dict(zip(("death_sig", "timeout"), arguments)), **named}
            end(given.get("death_sig") or signal.SIGTERM, given.get("timeout", _SHUTDOWN_SECONDS))
            vars(context).pop("close", None)  # The reference cycle would keep the workers' logs open.
            original(*arguments, **named)

        context.close = close
        return True

    def close_workers(self) -> None:
        self._context.close()

    # ---- settings and counters ----

    @property
    def restarts_left(self) -> int | None:
        return getattr(self._agent, "_remaining_restarts", None)

    @property
    def exit_barrier_seconds(self) -> float:
        return getattr(self._agent, "_exit_barrier_timeout", _EXIT_BARRIER_SECONDS)

    @property
    def shutdown_seconds(self) -> float:
        return getattr(self._agent, "_shutdown_timeout", _SHUTDOWN_SECONDS)  # Older versions lack it.

    def has_shutdown_timeout(self) -> bool:
        """Returns whether the user has chosen how long workers get for SIGTERM. Torch keeps only the number."""
        return (
            self.shutdown_seconds != _SHUTDOWN_SECONDS
            or any(name in os.environ for name in ("TORCH_ELASTIC_SHUTDOWN_TIMEOUT", "PET_SHUTDOWN_TIMEOUT"))
            or any(word.startswith(("--shutdown-timeout", "--shutdown_timeout")) for word in sys.argv)
        )

    def enter_exit_barrier(self) -> None:
        self._agent._in_exit_barrier = True  # Torch's health check then expects no sign of life from workers.

    def worker_command(self, local_rank: int) -> tuple[str, ...]:
        arguments = _find(f"{_ELASTIC}.utils:macros.substitute")(list(self.group.spec.args), str(local_rank))
        return (self.group.spec.entrypoint, *map(str, arguments))

    def set_local_rank(self, environment: dict[str, str], local_rank: int) -> None:
        """--virtual-local-rank gives each worker its own visible device. Older versions lack it."""
        if hasattr(self._agent, "_set_local_rank_env"):
            with contextlib.suppress(ValueError):  # Torch raises it again when it starts the workers.
                self._agent._set_local_rank_env(environment, local_rank, self.group.spec)
