"""Runs a command of public_table.py once, on hosts in network namespaces. It needs root."""

import contextlib
import dataclasses
import json
import pathlib
import shutil
import subprocess
import time
from typing import Any

from cluster import REPOSITORY
from lan_job import LanJob
from processes import Process
from public_table import HEAD_ALIAS, Launch
from training import PYTHON

WRAPPERS = REPOSITORY / "build/wrappers"
SITE_PACKAGES = "import sysconfig; print(sysconfig.get_path('platlib'))"
PROGRAMS = {
    "torchrun": "from torch.distributed.run import main\nmain()",
    # torchtune has too many dependencies to install it here. This is how its `tune run` calls torchrun.
    "tune": "import sys\nfrom torch.distributed import run\noptions = run.parse_args(sys.argv[2:])\n"
    "options.module, options.standalone = True, not options.rdzv_endpoint\nrun.run(options)",
}


def install_wrappers() -> None:
    """Makes an environment that adds Accelerate and DeepSpeed to the packages of PYTHON."""
    python = WRAPPERS / "bin/python"
    subprocess.run([PYTHON, "-m", "venv", "--system-site-packages", "--without-pip", WRAPPERS], check=True)
    own, base = (subprocess.check_output([each, "-c", SITE_PACKAGES], text=True).strip() for each in (python, PYTHON))
    pathlib.Path(own, "torch.pth").write_text(f"import site; site.addsitedir({base!r})")
    rows = map(str.split, (REPOSITORY / "deploy/packages.txt").read_text().splitlines())
    pinned = [row[1] for row in rows if row[:1] == ["pypi-launchers"]]
    wanted = [package for package in pinned if package.startswith(("accelerate=", "deepspeed="))]
    subprocess.run([python, "-m", "pip", "install", "--quiet", "--no-compile", *wanted], check=True)
    for name, code in PROGRAMS.items():
        (WRAPPERS / "bin" / name).write_text(f"#!{python}\n{code}\n")
        (WRAPPERS / "bin" / name).chmod(0o755)


@dataclasses.dataclass(frozen=True)
class Result:
    workers: list[dict[str, Any]]  # what each one saved, in the order of the ranks
    first_step_seconds: float  # from the start of the commands until the last worker has done its step

    @property
    def uses_plug_in(self) -> bool:
        return all("RALLYPOINT_ENDPOINTS" in worker for worker in self.workers)

    def values(self, names: list[str]) -> dict[str, list[Any]]:
        return {name: [worker.get(name) for worker in self.workers] for name in names}


def start_node(job: LanJob, hosts: str, rank: int, launch: Launch, command: str) -> None:
    host = hosts[rank]
    home = job.folder / host
    places = {"rank": rank, "head": hosts[0], "ip": f"10.9.0.{ord(hosts[0])}"}
    if launch.accelerate_config:
        (home / "accelerate").mkdir()
        (home / "accelerate/default_config.yaml").write_text(launch.accelerate_config.format(**places))
    own = {"HOST": host, "GLOO_SOCKET_IFNAME": "eth0", "PATH": f"{WRAPPERS}/bin:{job.environment['PATH']}"}
    own |= dict.fromkeys(["HOME", "HF_HOME", "TMPDIR"], str(home))
    with open(job.folder / f"{host}.log", "ab") as log:
        job.agents[host] = Process(
            [*job.on(host), "sh", "-c", command.format(**places)],
            stdout=log,
            stderr=log,
            env=job.environment | own,
            start_new_session=True,
        )


def run(launch: Launch, command: str, folder: pathlib.Path) -> Result:
    """Also checks that the command succeeds on each node, and leaves no process behind."""
    # Node 0 has the last name, so ranks that follow the names differ from those that follow --node_rank.
    hosts = "abc"[: launch.nodes][::-1]
    folder.mkdir()
    shutil.copy(pathlib.Path(__file__).with_name("public_worker.py"), folder / "train.py")
    with contextlib.closing(LanJob(folder, hosts)) as job:
        with open(folder / "hosts", "a") as file:
            file.write(f"10.9.0.{ord(hosts[0])} {HEAD_ALIAS}\n")
        started = time.time()
        for rank in range(launch.nodes):
            start_node(job, hosts, rank, launch, command)
        try:
            assert job.exit_codes() == [0] * launch.nodes
            job.wait_until_clean(hosts)
        finally:
            print(f"$ {command}\n{job.output()}")
    workers = [json.loads(path.read_text()) for path in sorted(folder.glob("[0-9].json"))]
    assert {worker["sum"] for worker in workers} == {len(workers)}
    return Result(workers, max(worker["time"] for worker in workers) - started)
