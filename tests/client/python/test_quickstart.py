"""deploy/quickstart runs to its end with an existing binary, and leaves nothing behind."""

import os
import pathlib
import re
import shutil
import subprocess
from collections.abc import Iterator

import pytest
from cluster import REPOSITORY, find_binary, free_ports
from training import PYTHON

PORT_SPAN = 22  # The members take P, P+10 and P+20, and the ports above these.
STOP_SCRIPT = "rallypoint-quickstart.*/stop"


def find_first_port() -> int:
    while True:
        ports = free_ports(PORT_SPAN)
        if ports[-1] - ports[0] == PORT_SPAN - 1:
            return int(ports[0])


def run_quickstart(folder: pathlib.Path, *arguments: str, **variables: str) -> str:
    relative = os.path.relpath(folder, REPOSITORY)  # The agents run in another folder, so it must be resolved first.
    environment = {**os.environ, "TMPDIR": relative, "RALLYPOINT_TORCH_PYTHON": PYTHON, **variables}
    command = [str(REPOSITORY / "deploy" / "quickstart"), "--port", str(find_first_port()), *arguments]
    done = subprocess.run(command, cwd=REPOSITORY, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    events = re.findall(r"the watch prints: (.*)", done.stdout)
    assert events == ["PUT demo/alive", "PUT demo/after", "DELETE demo/alive"]
    return done.stdout


@pytest.fixture
def folder(tmp_path: pathlib.Path) -> Iterator[pathlib.Path]:
    yield tmp_path
    for stop in tmp_path.glob(STOP_SCRIPT):
        subprocess.run([stop], check=True)


def test_the_plug_in_leads_and_the_stop_script_ends_the_kept_cluster(folder: pathlib.Path) -> None:
    binary = shutil.copy(find_binary(), folder / "my rallypoint")
    other_cluster = dict.fromkeys(("ETCDCTL_CACERT", "RALLYPOINT_CACERT"), "missing.crt")
    printed = run_quickstart(
        folder, "--keep", RALLYPOINT_LOG_FORMAT="json", RALLYPOINT_BINARY=str(binary), **other_cluster
    )
    assert "--rdzv_backend=rallypoint " in printed and "etcd-v2" not in printed
    assert re.search(r"verdict .*: rank 1 .* in load_batch", printed)
    put = re.findall(r"(?m)^ +(.* put greeting hello)$", printed)[0]
    assert subprocess.check_output(put, shell=True, text=True) == "OK\n"
    (stop,) = folder.glob(STOP_SCRIPT)
    assert '"level":"info"' in (stop.parent / "a.log").read_text(), "the members did not get the user's variable"
    subprocess.run([stop], check=True)
    assert not stop.parent.exists()
    assert subprocess.run(f"{put} --dial-timeout=1s", shell=True, capture_output=True, check=False).returncode != 0


@pytest.mark.variant
def test_a_binary_without_the_library_trains_with_pytorchs_backend(tmp_path: pathlib.Path) -> None:
    binary = shutil.copy(find_binary(), tmp_path)
    printed = run_quickstart(tmp_path, RALLYPOINT_BINARY=str(binary), RALLYPOINT_TORCH_PYTHON="", PYTHONPATH="")
    assert "--rdzv_backend=etcd-v2 " in printed and "left out: verdicts need the plug-in" in printed
    assert not list(tmp_path.glob("rallypoint-quickstart.*"))
