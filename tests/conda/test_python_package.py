"""The Python package with a library that was built with the environment's shared protobuf."""

import os
import subprocess
import sys

from torch_job import package_environment

USE = """
import rallypoint
with rallypoint.Server(run_id="job") as server:
    server.get_client().put("key", "value")
    print(server.get_client().get("key").decode())
"""


def run_python(script: str) -> subprocess.CompletedProcess[str]:
    environment = dict(os.environ, **package_environment())
    return subprocess.run([sys.executable, "-c", script], env=environment, capture_output=True, text=True, check=False)


def test_it_works() -> None:
    done = run_python(USE)
    assert done.stdout == "value\n", done.stderr


def test_it_refuses_the_other_protobuf_of_pytorch_and_does_not_crash() -> None:
    done = run_python("import torch" + USE)
    assert done.returncode == 1 and "install a portable wheel" in done.stderr, done.stderr
