"""Runs short scripts in the interpreter that has PyTorch."""

import os
import subprocess
import textwrap

from torch_job import PYTHON, lacks_libuv

WITHOUT_LIBUV = """
import functools, sys, torch.distributed as dist
dist.TCPStore = sys.modules["torch.distributed.rendezvous"].TCPStore = functools.partial(dist.TCPStore, use_libuv=False)
"""


def torch_command(script: str) -> list[str]:
    return [PYTHON, "-c", (WITHOUT_LIBUV if lacks_libuv() else "") + textwrap.dedent(script)]


def run_torch(script: str, *arguments: object, seconds: float = 60, **environment: str) -> str:
    done = subprocess.run(
        [*torch_command(script), *map(str, arguments)],
        capture_output=True,
        text=True,
        check=False,
        timeout=seconds,
        env=dict(os.environ, OMP_NUM_THREADS="1", **environment),
    )
    assert done.returncode == 0, done.stderr
    return done.stdout
