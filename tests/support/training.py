"""Runs of client/python/examples/elastic_training.py under torchrun with our backend, whose agents are processes of their own.

RALLYPOINT_TORCH_PYTHON: an interpreter that has torchrun and the package (deploy/plug-in-env). Without it, this interpreter
must be one. Agents then take the package from the source, so that a test by hand sees each change.
"""
import contextlib
import functools
import os
import pathlib
import re
import signal
import subprocess
import time

from cluster import WaitTimeout, wait_for
from shared_torch import start_agent
from torch_job import PACKAGE, PYTHON, package_environment

TORCHRUN = str(pathlib.Path(PYTHON).with_name(os.environ.get("RALLY_TORCHRUN", "torchrun")))
EXAMPLE = PACKAGE / "examples" / "elastic_training.py"


@functools.cache
def python_environment():
    """Of a process that imports the package."""
    # Unbuffered: torch's agent passes on what its workers print, and the tests wait for that.
    environment = {**os.environ, "OMP_NUM_THREADS": "1", "LOGLEVEL": "INFO", "PYTHONUNBUFFERED": "1"}
    if "RALLYPOINT_TORCH_PYTHON" not in os.environ:
        environment.update(package_environment())
    return environment


class Training:
    def __init__(self, directory, nodes, endpoints, run="training", steps=300, pause=0.02, conf="", launcher=(), script=None):
        self.directory = pathlib.Path(directory)
        self.directory.mkdir(parents=True, exist_ok=True)
        self.nodes, self.endpoints, self.run, self.conf, self.launcher = nodes, endpoints, run, conf, list(launcher)
        self.script = script or [str(EXAMPLE), "--steps", str(steps), "--pause", str(pause), "--checkpoint", str(self.directory / "checkpoint.pt")]
        self.agents, self.names = {}, 0
        self.environment = python_environment()
        self.torchrun = [TORCHRUN]

    def start_agent(self, name=None, named=True, **environment):
        """named: it tells the cluster this name; else it is only ours for it."""
        name = name or f"node{self.names}"
        conf = ",".join(filter(None, [named and f"node_name={name}", self.conf]))
        options = ["--rdzv_backend=rallypoint", f"--rdzv_endpoint={self.endpoints}", f"--rdzv_id={self.run}", f"--rdzv_conf={conf}"]
        return self.start_torchrun(name, options, environment)

    def start_torchrun(self, name, options, environment, host=()):
        """`options` choose the rendezvous. `host` is the beginning of a command that runs on another host."""
        self.names += 1
        command = [*host, *self.torchrun, f"--nnodes={self.nodes}", "--nproc_per_node=1", *options, "--max_restarts=50", "--monitor_interval=1",
                   "-t", "1", "--log_dir", str(self.directory / f"workers_{name}_{self.names}"), *self.launcher, *self.script]
        with open(self.directory / f"agent_{name}.log", "ab") as log:
            self.agents[name] = start_agent(command, {**self.environment, **environment}, log)
        return name

    def kill_agent(self, name):
        """kill -9 of the agent and its workers, as if their machine had gone."""
        self._end_group(self.agents.pop(name))

    def kill_agent_alone(self, name):
        """kill -9 of the agent, but not of its workers."""
        agent = self.agents.pop(name)
        agent.kill()
        agent.wait()
        return agent.pid

    def members(self, client):
        """What the cluster takes each agent for."""
        try:
            found = client._call("/rallypoint.v1.Rendezvous/Describe", {"run": self.run}, repeatable=True)["members"]
        except KeyError:
            return {}
        return {member["node"]["name"]: member["state"] for member in found}

    def workers(self, name):
        return [pid for pid in _children(self.agents[name].pid) if b"elastic_training" in command_line(pid) and b"--nnodes" not in command_line(pid)]

    def kill_worker(self, name):
        pids = wait_for(f"a worker of {name}", lambda: self.workers(name), 60)
        os.kill(pids[0], signal.SIGKILL)

    @staticmethod
    def _end_group(agent):
        """And those of its workers: newer torch gives each its own."""
        workers = _children(agent.pid)
        agent.kill_group()
        for pid in workers:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)

    def stop(self):
        for agent in self.agents.values():
            self._end_group(agent)

    def starts(self):
        """(round, world, step that it went on from) of each start of the workers, in order, as rank 0 told."""
        return sorted(set(tuple(map(int, found)) for found in re.findall(r"round (\d+): world of (\d+), from step (\d+)", self.output())))

    def worlds(self):
        return [world for _, world, _ in self.starts()]

    def weights(self):
        # torchrun may put its prefix "[default0]:" before a newline that it reads separately.
        found = sorted((int(number), text) for number, text in re.findall(r"round (\d+): weights ([^[\n]*)", self.output()))
        return [[float(weight) for weight in text.split()] for _, text in found]

    def output(self):
        """Of all agents and, through them, their workers; torch's own files are emptied at some restarts."""
        return "\n".join(path.read_text(errors="replace") for path in self.directory.glob("agent_*.log"))

    def finish(self, seconds):
        """All agents end well. Returns the weights."""
        deadline = time.monotonic() + seconds
        for name, agent in list(self.agents.items()):
            try:
                status = agent.wait(max(0.1, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                raise WaitTimeout(f"agent {name} did not end within {seconds:g} s\n{self.log_tail()}") from None
            assert status == 0, f"agent {name} exited with {status}\n{self.log_tail()}"
        weights = self.weights()
        assert weights, f"nobody printed weights\n{self.log_tail()}"
        return weights[-1]

    def log_tail(self, lines=25):
        parts = []
        for path in sorted(self.directory.glob("agent_*.log")):
            parts += [f"--- {path.relative_to(self.directory)}", *path.read_text(errors="replace").splitlines()[-lines:]]
        return "\n".join(parts)


def _children(pid):
    try:
        return [int(child) for child in pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    except OSError:
        return []


def command_line(pid):
    try:
        return pathlib.Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""
