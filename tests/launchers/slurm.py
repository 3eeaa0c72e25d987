"""A real Slurm. Each node has its own address, /dev/shm and processes, so a test can switch it off."""

import shutil
import subprocess
from pathlib import Path

from cluster import wait_for
from processes import Process
from recipe_site import WAIT_SECONDS_MAX, Site

LOGIN_ADDRESS = "10.77.0.1"
NODES = {f"train-{index}": f"10.77.0.{10 + index}" for index in range(4)}  # as in slurm.conf
_STATE = Path("/run/slurm-nodes")


def _shell(script: str) -> str:
    return subprocess.check_output(["sh", "-ec", script], text=True)


class Slurm:
    def __init__(self, site: Site) -> None:
        """Call close() at the end."""
        self.site = site
        for folder in [Path("/run/munge"), *Path("/run").glob("slurm-*")]:  # An earlier test may have left them.
            shutil.rmtree(folder, ignore_errors=True)
        _shell(f"""mkdir /run/munge {_STATE}
            mungekey --keyfile=/run/munge/key
            ip link add slurm address 02:00:00:00:00:01 up type bridge
            ip address add {LOGIN_ADDRESS}/24 dev slurm""")
        names = {"localhost": "127.0.0.1", "login a b c": LOGIN_ADDRESS, **NODES}
        (_STATE / "hosts").write_text("".join(f"{address} {name}\n" for name, address in names.items()))
        site.start("login", "munged", "--foreground", "--key-file=/run/munge/key", "--seed-file=/run/munge/seed")
        wait_for("munged", Path("/run/munge/munge.socket.2").exists, WAIT_SECONDS_MAX)
        site.start("login", "slurmctld", "-D")
        self._nodes = {node: self._start_node(node) for node in NODES}

    def _start_node(self, node: str) -> Process:
        _shell(f"""mkdir {_STATE}/{node}
            ip netns add {node}
            ip link add {node} master slurm up type veth peer eth0 netns {node}""")
        boot = f"""ip link set lo up
            ip link set eth0 up
            ip address add {NODES[node]}/24 dev eth0
            mount --bind {_STATE}/hosts /etc/hosts
            mount --bind {_STATE}/{node} /dev/shm
            slurmd -D -N {node} &
            wait"""  # The shell stays as process 1, to reap orphans.
        enter = ["nsenter", f"--net=/run/netns/{node}", "unshare", "--pid", "--mount-proc", "--kill-child"]
        return self.site.start(node, *enter, "sh", "-ec", boot)

    def close(self) -> None:
        for node in NODES:
            _shell(f"ip link delete {node}; ip netns delete {node}")
        _shell("ip link delete slurm")

    def run(self, *command: str) -> None:
        assert self.site.start("login", *command).wait(WAIT_SECONDS_MAX) == 0

    def switch_off(self, node: str) -> None:
        """The node closes no connection. Slurm is told at once, because it would notice only after five minutes."""
        _shell(f"ip link set {node} down")
        self._nodes[node].kill_group()
        self.run("scontrol", "update", f"NodeName={node}", "State=DOWN", "Reason=off")

    def find_members(self) -> list[str]:
        """Returns the node of each embedded member."""
        programs = {node: _shell(f"ps -o comm= $(ip netns pids {node})").split() for node in NODES}
        return [node for node in NODES for program in programs[node] if program == "rallypoint"]

    def find_member_folders(self) -> list[Path]:
        return list(_STATE.glob("*/rallypoint*"))
