"""The numbered steps of docs/tutorial.md run as typed in one shell, and print what the page shows.

A block `sh` is followed by a block `text` with its output, or prints nothing. Only the ports differ from the page.
"""

import contextlib
import os
import pathlib
import re
import shlex
import subprocess
import time
from collections.abc import Iterator

import pytest
from cluster import REPOSITORY, WaitTimeout, free_ports, wait_for
from processes import Process
from training import TORCHRUN, python_environment

PAGE = REPOSITORY / "docs" / "tutorial.md"
BLOCK_SECONDS = 120
#: These change nothing. Like the reader, the test repeats them until the cluster has got that far.
REPEATABLE = re.compile(r"(rallypoint (endpoint health|job show|job list)|grep)\b.*\n")
#: What may differ from the page: a pattern for the page's text, and one for the real output in its place.
VARYING = [
    (r"^\.\.\.\n", r"(?:.*\n)*"),
    (r"\.\.\.", r".*"),
    (r"[\d.]+ s\b|[\d.]+ms\b", r"(?:[\d.]+ ?(?:[mµ]?s|min) ?)+"),
    (r"(?<=step )[1-9]\d*", r"[1-9]\d*"),
    (r"(?<=seated \d \d )\d+", r"\d+"),  # the column STEP
    (r"[\d.]+(?= per second| % of a core)", r"[\d.]+"),
    (r"(?<=entered all_reduce) ", r" (?:#\d+ )?"),
    (r"(?<=train\.py:)22", r"2[12]"),  # The loop in which rank 1 hangs has two lines.
]


def steps_of(page: str) -> list[tuple[str, str]]:
    """Returns the commands and the output of each block."""
    numbered = page[page.index("\n## 1. ") :]
    steps = re.findall(r"```sh\n(.*?)```\n(?:\n```text\n(.*?)```\n)?", numbered, re.DOTALL)
    assert sum(2 if output else 1 for _, output in steps) == numbered.count("```") // 2, "a block would not be tested"
    return steps


def without_alignment(text: str) -> str:
    return "".join(" ".join(line.split()) + "\n" for line in text.splitlines())


def matches(shown: str, printed: str) -> bool:
    def translate(part: re.Match[str]) -> str:
        return VARYING[part.lastindex - 1][1] if part.lastindex else re.escape(part[0])

    parts = "".join(f"({pattern})|" for pattern, _ in VARYING) + r".|\n"
    pattern = re.sub(parts, translate, without_alignment(shown), flags=re.MULTILINE)
    return re.fullmatch(pattern, without_alignment(printed)) is not None


class Shell:
    """The reader's terminal. It starts in a folder that looks like the repository, with the package's commands in PATH."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder, self.temporary = folder, folder / "tmp"
        self.temporary.mkdir()
        (folder / "client").symlink_to(REPOSITORY / "client")
        self.endpoint, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
        environment = {
            **python_environment(),
            "PATH": f"{os.path.dirname(TORCHRUN)}:{os.environ['PATH']}",
            "LOGLEVEL": "WARNING",
            "TMPDIR": str(self.temporary),
            "RALLYPOINT_ENDPOINTS": self.endpoint,
            "RALLYPOINT_LISTEN_CLIENT_URLS": f"http://{self.endpoint}",
            "RALLYPOINT_LISTEN_PEER_URLS": f"http://{peer}",
        }
        self.process = Process(
            ["bash"], stdin=subprocess.PIPE, bufsize=0, cwd=folder, env=environment, start_new_session=True
        )

    def run(self, commands: str) -> str:
        output, done = self.folder / "output", self.folder / "done"
        done.unlink(missing_ok=True)
        typed = f"{{\n{commands}}} </dev/null >{shlex.quote(str(output))} 2>&1; : >{shlex.quote(str(done))}\n"
        assert self.process.stdin
        self.process.stdin.write(typed.encode())
        wait_for(f"the end of\n{commands}", done.exists, BLOCK_SECONDS)
        printed = re.sub(r"(?m)^Waiting for .*\n", "", output.read_text())  # A terminal erases these lines of progress.
        # A command that the program suggests names the endpoint only if that is not the default one.
        return printed.replace(f" --endpoints={self.endpoint}", "")

    def repeat_until(self, commands: str, shown: str) -> str:
        printed = ""

        def has_matched() -> bool:
            nonlocal printed
            time.sleep(0.2)  # The workers need the CPU more than these commands do.
            printed = self.run(commands)
            return matches(shown, printed)

        with contextlib.suppress(WaitTimeout):
            wait_for("the output", has_matched, BLOCK_SECONDS)
            return printed
        raise WaitTimeout(self.describe(commands, shown, printed))

    def describe(self, commands: str, shown: str, printed: str) -> str:
        logs = "".join(f"--- {log.name}\n{log.read_text()[-2000:]}" for log in self.temporary.glob("*/*.log"))
        return f"the output differs from the page: {commands}--- page\n{shown}--- output\n{printed}{logs}"


@pytest.fixture
def shell(tmp_path: pathlib.Path) -> Iterator[Shell]:
    made = Shell(tmp_path)
    yield made
    made.process.kill_group()  # The agents' guards end workers that have a session of their own.


@pytest.mark.main
def test_the_commands_print_what_the_page_shows(shell: Shell) -> None:
    transcript = ""
    for commands, shown in steps_of(PAGE.read_text().replace("127.0.0.1:2379", shell.endpoint)):
        printed = shell.repeat_until(commands, shown) if REPEATABLE.fullmatch(commands) else shell.run(commands)
        assert matches(shown, printed), shell.describe(commands, shown, printed)
        transcript += printed
    assert re.search(r"has saved step (\d+)\nrank 0 of 1 starts after step \1\n", transcript), "the drain lost a step"
    assert shell.run("jobs -r\n") == ""
    assert not list(shell.temporary.glob("*/train.py"))
