"""--threads decides whether the loops of a member share a thread."""

import os
import pathlib
import re
import subprocess
from typing import Any

import pytest
from blob_files import has_switched_to_compression
from cluster import wait_for


def thread_count(node: Any) -> int:
    return len(list(pathlib.Path(f"/proc/{node.process.pid}/task").iterdir()))


def test_the_loops_get_their_own_threads_from_three_on(make_cluster: Any) -> None:
    counts = {}
    for threads, loops in ((2, "shared"), (3, "separate"), (8, "separate")):
        node = make_cluster(1, f"--threads={threads}").nodes[0]
        node.wait_logged(f" threads={threads} loops={loops} ")
        assert node.put("/key", "value").status == 201
        wait_for("the switch to compression", lambda node=node: has_switched_to_compression(node.data_dir), 30)
        counts[threads] = thread_count(node)
    assert counts[2] < counts[3] < counts[8]


def test_the_default_is_the_number_of_cores(make_cluster: Any) -> None:
    node = make_cluster(1, environment={"RALLYPOINT_THREADS": ""}).nodes[0]
    node.wait_logged("ready to serve")
    assert re.search(r" threads=(\d+) loops=\w+ cores=\1\n", node.log_path.read_text())


def test_a_member_runs_in_the_mode_of_its_test(make_cluster: Any) -> None:
    make_cluster(1).nodes[0].wait_logged(f" threads={os.environ['RALLYPOINT_THREADS']} ")


@pytest.mark.parametrize("value", ["0", "-1", "many"])
def test_a_wrong_number_is_refused(binary: str, tmp_path: pathlib.Path, value: str) -> None:
    command = [binary, f"--threads={value}", f"--data-dir={tmp_path}"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode == 2 and "--threads" in ended.stderr and "8192" in ended.stderr
