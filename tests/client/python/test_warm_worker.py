"""A waiting interpreter becomes a worker that cannot be told from a cold one. These interpreters import no torch."""

import gzip
import os
import pathlib
import signal
import subprocess
import sys
import sysconfig
import textwrap
from collections.abc import Callable, Iterator
from types import SimpleNamespace

import pytest
import rallypoint
from cluster import wait_for
from programs import PACKAGE
from rallypoint import _torch_versions, conf
from rallypoint._agent import warm as _warm
from training import command_line
from warm_interpreters import is_waiting

Result = tuple[int, str, str]  # exit code, output and error output


class Scene:
    """The folder `code` has train.py, and the module `library`, which the interpreter imports early."""

    def __init__(self, script: str, library: str, arguments: tuple[str, ...], first: tuple[str, ...]) -> None:
        pathlib.Path("code").mkdir()
        pathlib.Path("code/train.py").write_text(textwrap.dedent(script))
        pathlib.Path("code/library.py").write_text(textwrap.dedent(library))
        self.command = (sys.executable, "-u", *arguments)
        self.environment = {**os.environ, "RALLYPOINT_OLD": "1", "PYTHONDONTWRITEBYTECODE": "1"}
        module = "code.library" if arguments[0] == "-m" else "library"
        if arguments[0] == "-m":
            pathlib.Path("code/__init__.py").touch()
        self.interpreter = _warm._Interpreter(self.command, self.environment, [*first, module])
        del self.environment["RALLYPOINT_OLD"]
        self.environment.update(RANK="3", RALLYPOINT_LARGE="\udcff" * 100_000)

    def wait_until_ready(self) -> None:
        wait_for("the imports have ended", lambda: is_waiting(self.interpreter.process.pid), 60)

    def _result(self, start: Callable[[int, int], subprocess.Popen[bytes]]) -> Result:
        with open("out", "w") as output, open("err", "w") as errors:
            process = start(output.fileno(), errors.fileno())
        return process.wait(60), pathlib.Path("out").read_text(), pathlib.Path("err").read_text()

    def cold(self) -> Result:
        return self._result(
            lambda out, err: subprocess.Popen(self.command, env=self.environment, stdout=out, stderr=err)
        )

    def warm(self) -> Result:
        def start(output: int, errors: int) -> subprocess.Popen[bytes]:
            self.interpreter.hand_over(self.environment, output, errors)
            return self.interpreter.process

        return self._result(start)


Prepare = Callable[..., Scene]


@pytest.fixture
def prepare(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Prepare]:
    monkeypatch.chdir(tmp_path)
    scenes = []

    def make(
        script: str,
        library: str = "",
        arguments: tuple[str, ...] = ("code/train.py",),
        wait: bool = True,
        first: tuple[str, ...] = (),
    ) -> Scene:
        scenes.append(Scene(script, library, arguments, first))
        if wait:
            scenes[-1].wait_until_ready()
        return scenes[-1]

    yield make
    for scene in scenes:
        scene.interpreter.kill()


SELF_PORTRAIT = """
    import multiprocessing, os, pickle, signal, subprocess, sys, warnings
    class Thing:
        pass
    def child(queue):
        queue.put((Thing(), os.environ["RANK"], sys.argv))
    if __name__ == "__main__":
        print(sys.argv, getattr(sys, "orig_argv", None) if sys.version_info >= (3, 10) else "", sys.path, sys.flags)
        print(sorted(globals()), __file__, __package__, __spec__ and __spec__.name, type(__loader__), __builtins__)
        print(ascii(sorted(os.environ.items())), subprocess.check_output(["sh", "-c", "echo $RANK $RALLYPOINT_OLD"]))
        print(sorted(os.listdir("/proc/self/fd")), open("/proc/self/comm").read())
        print(sys.warnoptions, warnings.filters)
        print([signal.getsignal(number) for number in range(1, 32)])
        sys.stdout.reconfigure(errors="replace")
        for method in ("fork", "spawn"):
            context = multiprocessing.get_context(method)
            queue = context.SimpleQueue()
            process = context.Process(target=child, args=(queue,))
            process.start()
            thing, *rest = queue.get()
            process.join()
            print(type(thing) is Thing, rest, process.exitcode)
"""


@pytest.mark.parametrize("target", [("code/train.py",), ("-m", "code.train")])
def test_a_warm_worker_sees_what_a_cold_one_sees(prepare: Prepare, target: tuple[str, ...]) -> None:
    scene = prepare(SELF_PORTRAIT, arguments=(*target, "--rate", "a b", ""), first=("multiprocessing",))
    cold = scene.cold()
    assert cold[0] == 0 and cold[1].count("True ['3',") == 2, cold[2]
    assert scene.warm() == cold


LAST_WORDS = """
    import atexit, gzip, os, signal, sys, threading
    plain, packed = open("plain", "w"), gzip.open("packed", "wt")
    for file in (plain, packed):
        file.write("kept")
    atexit.register(print, "at exit")
    threading.Thread(target=lambda: (threading.main_thread().join(), print("thread"))).start()
"""


@pytest.mark.parametrize("end", ["pass", "1 / 0", "sys.exit(7)", "sys.exit('text')", "sys.exit(256)"])
def test_a_warm_worker_ends_as_a_cold_one_does(prepare: Prepare, end: str) -> None:
    scene = prepare(f"{LAST_WORDS}    {end}")
    warm = scene.warm()
    assert (pathlib.Path("plain").read_text(), gzip.decompress(pathlib.Path("packed").read_bytes())) == (
        "kept",
        b"kept",
    )
    assert warm == scene.cold() and warm[1] == "thread\nat exit\n"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP])
def test_signals_that_the_agent_ignored_at_first_end_the_worker(prepare: Prepare, number: signal.Signals) -> None:
    before = signal.getsignal(number)
    start = subprocess.Popen

    def start_ignoring(*arguments: object, **named: object) -> subprocess.Popen[bytes]:
        return start(*arguments, **named, preexec_fn=lambda: signal.signal(number, signal.SIG_IGN))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(subprocess, "Popen", start_ignoring)
        scene = prepare(f"import signal; signal.raise_signal({int(number)})")
    scene.interpreter.process.signals_sent.add(number)  # The harness expects this end then.
    assert scene.warm()[0] == (0 if before == signal.SIG_IGN else -number)


def test_what_the_imports_print_reaches_the_worker(prepare: Prepare, capfd: pytest.CaptureFixture[str]) -> None:
    library = "import os, sys; print('out'); print('err', file=sys.stderr); os.environ.copy()"
    scene = prepare("import sys; print('library' in sys.modules)", library)
    assert scene.warm() == (0, "out\nTrue\n", "err\n")
    assert capfd.readouterr() == ("", "")


def test_a_changed_script_runs_warm_and_a_changed_module_cold(prepare: Prepare) -> None:
    scene = prepare("print('old')", "VALUE = 1")
    pathlib.Path("code/train.py").write_text("import library; print(library.VALUE)")
    pathlib.Path("code/library.py").write_text("VALUE = 22")
    status, output, errors = scene.warm()
    assert (status, output) == (0, "22\n") and errors.endswith("code/library.py has changed\n")


def assert_same_as_cold(scene: Scene, reason: str | None) -> None:
    """Without a reason, the worker must stay warm."""
    (status, output, errors), cold = scene.warm(), scene.cold()
    assert (status, output, "") == cold and status == 0, errors
    assert f"this worker starts cold, because {reason}" in errors if reason else errors == ""


def write_files(files: dict[str, str]) -> None:
    """Python finds them in the folder `path`."""
    os.environ["PYTHONPATH"] = os.path.abspath("path")
    for name, text in files.items():
        pathlib.Path("path", name).parent.mkdir(parents=True, exist_ok=True)
        pathlib.Path("path", name).write_text(text)


# Like a native library, this one reads a variable where Python cannot see it.
NATIVE = """
import ctypes
getenv = ctypes.CDLL(None).getenv
getenv.restype = ctypes.c_char_p
VALUE = getenv(b"UNLISTED")
"""
CHANGES = "it changes UNLISTED before it imports"


@pytest.mark.parametrize(
    ("first_line", "reason"),
    [
        ("os.environ['UNLISTED'] = 'own'", CHANGES),
        ("os.environb[b'UNLISTED'] = b'own'", CHANGES),
        ("os.putenv('UNLISTED', 'own')", CHANGES),
        ("import posix; posix.putenv('UNLISTED', 'own')", CHANGES),
        ("import ctypes; ctypes.CDLL(None).setenv(b'UNLISTED', b'own', 1)", CHANGES),
        ("import ctypes; ctypes.CDLL(None).unsetenv(b'UNLISTED')", CHANGES),
        ("del os.environ['UNLISTED']", CHANGES),
        ("os.environ = {**os.environ, 'UNLISTED': 'own'}", CHANGES),
        ("os.chdir('code'); os.environ['UNLISTED'] = 'own'", CHANGES),
        ("import early; os.environ['UNLISTED'] = 'own'", CHANGES + " library"),
        ("import early; early.call(lambda: os.putenv('UNLISTED', 'own'))", CHANGES + " library"),
        ("import setter", CHANGES),
        ("os.environ['UNLISTED'] = 'given'; os.environ.setdefault('UNLISTED', 'own'); os.unsetenv('ABSENT')", None),
        ("import early, library; os.environ['UNLISTED'] = 'own'", None),
        ("from library import VALUE; from early import call; os.environ['UNLISTED'] = 'own'", None),
        ("import importlib, library; importlib.import_module('early'); os.environ['UNLISTED'] = 'own'", None),
    ],
)
def test_any_change_of_the_environment_before_an_early_import_makes_the_start_cold(
    prepare: Prepare, first_line: str, reason: str | None
) -> None:
    os.environ["UNLISTED"] = "given"
    write_files({"early.py": "call = lambda function: function()", "setter.py": "import os; os.putenv('UNLISTED', '')"})
    script = f"import os\n{first_line}\nimport library\nprint(library.VALUE)"
    assert_same_as_cold(prepare(script, NATIVE, first=("early",)), reason)


@pytest.mark.parametrize(
    ("user", "reason"),
    [
        ("from . import native", None),
        ("import importlib; importlib.import_module('.native', __package__)", None),
        ("def later(): from . import native", "it changes UNLISTED before it imports package.native"),
    ],
)
def test_a_module_counts_as_imported_only_if_a_cold_worker_would_have_it(
    prepare: Prepare, user: str, reason: str | None
) -> None:
    write_files({"package/__init__.py": "", "package/native.py": NATIVE, "package/user.py": user})
    script = "import os, library; os.environ['UNLISTED'] = 'own'; from package import native; print(native.VALUE)"
    assert_same_as_cold(prepare(script, "import package.user", first=("package.native", "package.user")), reason)


def test_a_module_within_an_early_import_is_guarded_too(prepare: Prepare) -> None:
    write_files({"native.py": NATIVE})
    script = "import posix; posix.putenv('UNLISTED', 'own'); import native; print(native.VALUE)"
    assert_same_as_cold(prepare(script, "import native"), "it changes UNLISTED before it imports native")


@pytest.mark.parametrize(
    ("library", "reason"),
    [
        ("os.getenv('RANK')", "the import of library reads RANK"),
        ("os.environ['RANK']", "the import of library failed (KeyError: 'RANK')"),
        ("os.environ['UNLISTED'] = 'own'; import native", "the import of library changes UNLISTED"),
        ("os.putenv('UNLISTED', 'own'); import native; os.unsetenv('UNLISTED')", "the import of library changes"),
        ("import ctypes; ctypes.CDLL(None).setenv(b'UNLISTED', b'own', 1)", "the import of library changes UNLISTED"),
        ("os.environ['PATH'] = os.environ['PATH']", None),
    ],
)
def test_an_early_import_must_not_change_a_variable_or_read_one_of_the_round(
    prepare: Prepare, library: str, reason: str | None
) -> None:
    write_files({"native.py": NATIVE})
    scene = prepare("import library, native; print(native.VALUE)", f"import os; {library}", first=("native",))
    assert_same_as_cold(scene, reason)


@pytest.mark.parametrize(
    ("names", "reason"),
    [
        (["UNLISTED"], "the agent has changed UNLISTED"),
        (["MASTER_PORT", "TORCHELASTIC_RESTART_COUNT", "TORCHFT_LIGHTHOUSE", *_torch_versions.GLOO_SWITCHES], None),
    ],
)
def test_only_the_variables_of_the_round_may_come_late(prepare: Prepare, names: list[str], reason: str | None) -> None:
    scene = prepare("import library; print(library.VALUE)", NATIVE)
    scene.environment.update(dict.fromkeys(names, "1"))
    assert_same_as_cold(scene, reason)


# The real torch._dynamo sets TORCHINDUCTOR_CACHE_DIR and replaces torch.manual_seed() in this way.
DYNAMO = """
import os, torch
VALUE = os.environ.setdefault("CACHE", "default")
torch.manual_seed = lambda: __import__("torch._dynamo") and "replaced"
"""
TORCH = {"torch/__init__.py": "manual_seed = lambda: 'plain'", "torch/_dynamo.py": DYNAMO}


@pytest.mark.parametrize(
    ("first_line", "library", "reason"),
    [
        ("", "", None),
        ("import library", "import torch._dynamo", None),
        ("import library, torch._dynamo; os.environ.setdefault('CACHE', 'own')", "", None),
        ("import torch; os.environ.setdefault('CACHE', 'own')", "", "it changes CACHE before it imports torch._dynamo"),
        ("import torch, library; torch.manual_seed(); os.environ['OWN'] = '1'", "", "it changes OWN before it imports"),
        ("import library", "import os; os.environ.setdefault('CACHE', 'own')", "the import of library changes CACHE"),
    ],
)
def test_the_effects_of_torch_appear_when_the_script_imports_their_module(
    prepare: Prepare, first_line: str, library: str, reason: str | None
) -> None:
    write_files(TORCH)
    show = "import torch; print(os.getenv('CACHE'), torch.manual_seed()); os.system('echo $CACHE')"
    script = f"import os\n{first_line}\n{show}\nfrom torch._dynamo import VALUE\nprint(VALUE)\n{show}"
    assert_same_as_cold(prepare(script, library, first=("torch", "torch._dynamo")), reason)


def test_the_guard_is_absent_from_warnings_and_tracebacks(prepare: Prepare) -> None:
    write_files({"old.py": "import warnings; warnings.warn('old', DeprecationWarning, stacklevel=2)"})
    scene = prepare("import old\nimport missing")
    warm = scene.warm()
    assert warm == scene.cold() and "train.py:1: DeprecationWarning: old" in warm[2]


START_UP = "sitecustomize, usercustomize or a .pth file"


@pytest.mark.parametrize(
    ("file", "code", "reason"),
    [
        ("sitecustomize.py", "sys.seen = os.getenv('RANK')", f"{START_UP} reads RANK"),
        ("usercustomize.py", "sys.seen = 'RANK' in os.environ", f"{START_UP} reads RANK"),
        ("own.pth", "sys.seen = os.environb.get(b'RALLYPOINT_SAVES')", f"{START_UP} reads RALLYPOINT_SAVES"),
        ("own.pth", "sys.seen = os.environ.copy().get('RANK')", f"{START_UP} goes through all variables"),
        ("sitecustomize.py", "sys.seen = os.getenv('PYTHONPATH'), sys.path[:], sys.warnoptions[:]", None),
        ("own.pth", "sys.seen = os.environ.setdefault('OWN', '1'); os.environ['RANK'] = '0'", None),
    ],
)
def test_start_up_code_sees_what_it_sees_in_a_cold_worker(
    prepare: Prepare, monkeypatch: pytest.MonkeyPatch, file: str, code: str, reason: str | None
) -> None:
    monkeypatch.setattr(sys, "executable", sys._base_executable)  # A virtual environment has no user site.
    monkeypatch.delenv("PYTHONNOUSERSITE", raising=False)
    os.environ["PYTHONUSERBASE"] = os.path.abspath("user")
    folder = sysconfig.get_path("purelib", "posix_user", {"userbase": os.path.abspath("user")})
    write_files({file if file == "sitecustomize.py" else f"{folder}/{file}": f"import os, sys; {code}\n"})
    scene = prepare("import os, sys; print(sys.seen, os.getenv('OWN'), os.getenv('RANK'))")
    scene.environment["RALLYPOINT_SAVES"] = "1"
    assert_same_as_cold(scene, reason)


def test_an_interpreter_that_will_start_cold_imports_nothing(prepare: Prepare) -> None:
    write_files({"sitecustomize.py": "import os; os.getenv('RANK')"})
    assert prepare("", "open('imported', 'w').close()").warm()[0] == 0
    assert not os.path.exists("imported")


def test_changed_start_up_code_runs_cold(prepare: Prepare) -> None:
    write_files({"sitecustomize.py": ""})
    scene = prepare("")
    write_files({"sitecustomize.py": "print('new')"})
    assert_same_as_cold(scene, f"{os.path.abspath('path/sitecustomize.py')} has changed")


LIGHTNING_RANK = """
import os
def _get_rank():
    return int(os.environ.get("RANK", 0))
def rank_zero_only():
    pass
rank_zero_only.rank = _get_rank()
"""


@pytest.mark.parametrize(
    ("first_line", "library", "reason"),
    [
        ("", "", None),
        ("", "import lightning; print(lightning.rank_zero_only.rank)", "the import of library failed"),
        ("os.environ['RANK'] = '5'", "", "it changes RANK before it imports lightning"),
    ],
)
def test_lightning_gets_the_rank_of_the_round(
    prepare: Prepare, first_line: str, library: str, reason: str | None
) -> None:
    package = "from .fabric.utilities.rank_zero import rank_zero_only"
    write_files({"lightning/__init__.py": package, "lightning/fabric/utilities/rank_zero.py": LIGHTNING_RANK})
    script = f"import os\n{first_line}\nimport library, lightning\nprint(lightning.rank_zero_only.rank)"
    assert_same_as_cold(prepare(script, library, first=("lightning",)), reason)


@pytest.mark.parametrize(
    "work",
    [
        "sys.modules['torch.distributed.distributed_c10d'] = types.SimpleNamespace(_backend='gloo')",
        "child = subprocess.Popen(['cat'], stdin=subprocess.PIPE)",
        "time.monotonic = lambda now=time.monotonic: now() + 3600",
    ],
    ids=["it has had a process group", "it has a child", "it has run for long"],
)
def test_a_script_that_has_begun_its_work_does_not_run_twice(prepare: Prepare, work: str) -> None:
    write_files(TORCH)
    script = f"import os, subprocess, sys, time, types\nprint('ran')\n{work}\nfor n in '12': os.environ['CACHE'] = n"
    scene = prepare(f"{script}\nimport torch._dynamo, library\nprint(os.getenv('CACHE'))", first=("torch._dynamo",))
    status, output, errors = scene.warm()
    assert (status, output) == (0, "ran\n2\n") and errors.count("\n") == 1
    assert "the script changes CACHE before it imports torch._dynamo, which was loaded without that" in errors


@pytest.mark.parametrize("target", ["code/train.py", "missing.py", "code"])
def test_python_itself_handles_what_is_no_valid_script(prepare: Prepare, target: str) -> None:
    scene = prepare("def (", arguments=(target,))
    warm, cold = scene.warm(), scene.cold()
    assert warm[0] == cold[0] != 0 and warm[2].endswith(cold[2])


def test_a_round_can_come_during_the_imports(prepare: Prepare) -> None:
    library = "import os, time\nopen('importing', 'w').close()\nwhile not os.path.exists('out'): time.sleep(0.01)"
    scene = prepare("print('ran')", library, wait=False)
    wait_for("it imports", pathlib.Path("importing").exists, 60)
    assert scene.warm() == (0, "ran\n", "")


def test_an_interpreter_that_hangs_in_an_import_dies_with_its_agent(tmp_path: pathlib.Path) -> None:
    (tmp_path / "library.py").write_text("import time; open('importing', 'w').close(); time.sleep(300)")
    agent_code = """if True:
        import os, sys
        from rallypoint._agent import warm as _warm
        _warm.signals_process_groups = lambda: False  # saves the import of torch
        interpreter = _warm._Interpreter((sys.executable, "-u", "train.py"), dict(os.environ), ["library"])
        print(interpreter.process.pid, flush=True)
        input()
    """
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE)}
    with subprocess.Popen([sys.executable, "-c", agent_code], cwd=tmp_path, env=environment, **pipes) as agent:
        pid = int(agent.stdout.readline())
        wait_for("it imports", (tmp_path / "importing").exists, 60)
        agent.kill()
    wait_for("the interpreter is gone", lambda: not command_line(pid), 60)


def test_the_next_interpreters_start_sooner_on_idle_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(100_000))
    assert [_warm._is_refill_due(seconds, 8) for seconds in (1, 2, 5)] == [False, True, True]
    assert [_warm._is_refill_due(seconds, 100_000) for seconds in (1, 2, 5)] == [False, False, True]


def test_other_kinds_of_workers_start_cold() -> None:
    def obstacle(entrypoint: object, *args: str, **more: object) -> str:
        return _warm.obstacle(SimpleNamespace(entrypoint=entrypoint, args=args, **more)) or ""

    assert not obstacle(sys.executable, "-u", "train.py") and not obstacle(sys.executable, "-u", "-m", "train")
    assert "--no_python" in obstacle("train.sh") and "--no_python" in obstacle(sys.executable, "-u", "-c", "pass")
    assert "PYTHON_EXEC" in obstacle("/other/python", "-u", "train.py")
    assert "--run_path" in obstacle(print, "train.py")
    assert "--numa-binding" in obstacle(sys.executable, "-u", "train.py", numa_options="node")


def test_the_options_are_checked() -> None:
    options = conf.check({"warm_restarts": " On", "warm_imports": "numpy+my.models; PIL:a b"})[1]
    assert options == {"warm_restarts": True, "warm_imports": ["numpy", "my.models", "PIL", "a", "b"]}
    for key, value in [("warm_restarts", "maybe"), ("warm_imports", "scikit-learn"), ("warm_imports", "model.py")]:
        with pytest.raises(rallypoint.InvalidArgument, match=key):
            conf.check({key: value})
