"""The commands of "Secure three members" in the manual work as written, and so do the jobs that continue them."""

import collections
import json
import os
import pathlib
import re
import subprocess

import pytest
from cluster import REPOSITORY, free_ports
from processes import Process
from torch_job import lacks_libuv, stock_backend_environment
from training import TORCHRUN, python_environment

PAGES = ("docs/operations/security.md", "docs/reference/permissions.md")
LOOPBACK_ADDRESSES = {"0100007F", "00000000000000000000000001000000"}  # as in /proc/net/tcp and tcp6
TRAIN = """
import os, torch.distributed
torch.distributed.init_process_group("gloo")
torch.distributed.barrier()
with open(os.environ["TORCHELASTIC_RUN_ID"] + ".trained", "w") as file:
    for line in [*open("/proc/net/tcp"), *(open("/proc/net/tcp6") if os.path.exists("/proc/net/tcp6") else [])]:
        address, _, state = line.split()[1:4]
        if state == "0A" and address.endswith(":%04X" % int(os.environ["MASTER_PORT"])):
            print(address.split(":")[0], file=file)
"""


def run_guide(binary: str, directory: pathlib.Path, steps: int, client: str) -> None:
    text = "".join((REPOSITORY / page).read_text() for page in PAGES)
    blocks = re.findall(r"```sh\n(.*?)```", text, re.DOTALL)
    assert len(blocks) == 5
    ports: dict[str, int] = collections.defaultdict(lambda: free_ports(1)[0])
    script = re.sub(r":23\d\d", lambda port: f":{ports[port[0]]}", "".join(blocks[:steps]))
    script = script.replace("rallypoint --endpoints", f"{client} --endpoints")
    (directory / "rallypoint").symlink_to(binary)
    environment = dict(python_environment(), PATH=f"{directory}:{os.path.dirname(TORCHRUN)}:{os.environ['PATH']}")
    if steps == len(blocks):  # The last block starts torchrun.
        environment.update(stock_backend_environment())
    command = ["bash", "-ec", f"{script}kill $(jobs -p); wait"]
    shell = Process(command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, start_new_session=True)
    try:
        assert shell.wait(180) == 0
    finally:
        shell.kill_group()
    records = [json.loads(line) for path in directory.glob("*.audit") for line in path.read_text().splitlines()]
    seen = {(record["action"], record["result"]) for record in records if record.get("user") == "vision"}
    assert {("/etcdserverpb.KV/Put", "OK"), ("/etcdserverpb.KV/Range", "PermissionDenied")} <= seen


@pytest.mark.sample
def test_etcdctl_takes_the_same_commands(binary: str, tmp_path: pathlib.Path) -> None:
    run_guide(binary, tmp_path, 4, "etcdctl")


@pytest.mark.main
def test_the_guide_works_up_to_training(binary: str, tmp_path: pathlib.Path) -> None:
    (tmp_path / "train.py").write_text(TRAIN)
    run_guide(binary, tmp_path, 5, "rallypoint")
    assert sorted(path.stem for path in tmp_path.glob("*.trained")) == ["vision-1", "vision-2"]
    listeners = set((tmp_path / "vision-1.trained").read_text().split())
    assert lacks_libuv() or (listeners and listeners <= LOOPBACK_ADDRESSES)
