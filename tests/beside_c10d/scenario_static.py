"""Runs a row with the variant `static`. Both jobs have the same command, and ours has one more variable.

The hosts a and b are namespaces, so the ports are fixed and the network can be cut. Agent c is node b that returns.
"""

import json
import pathlib
import subprocess
import time
from typing import Any

from lan_job import LanJob
from scenario_job import WATCH_PATH, ScenarioJob
from scenario_table import Scenario

_MASTER_PORT, _MEMBER_PORT = 6000, 4987
_CUT_SECONDS, _LONG_CUT_SECONDS = 10, 45


class StaticJob(ScenarioJob):
    def __init__(self, scenario: Scenario, folder: pathlib.Path, backend: str) -> None:
        """It needs root. Call close() at the end."""
        super().__init__(scenario, folder, backend)
        self.training.run = "default"
        self._hosts = "ba" if scenario.has("node_0") else "ab"  # in the order of their ranks
        self._lan = LanJob(folder, self._hosts)

    def close(self) -> None:
        super().close()
        self._lan.close()

    def _start_agent(self, name: str, **environment: str) -> None:
        host = "a" if name == "a" else "b"
        options = f"--node_rank={self._hosts.index(host)} --master_addr={self._hosts[0]} --master_port={_MASTER_PORT}"
        environment["GLOO_SOCKET_IFNAME"] = "eth0"
        if self._is_ours:
            environment["PET_RDZV_BACKEND"] = self.backend
        self.training.start_torchrun(name, options.split(), environment, self._lan.on(host))

    def _pause(self) -> None:
        if self._scenario.fault != "cut_off":
            super()._pause()
            return
        self._lan.run("switch", "ip link set to-b nomaster")  # The host keeps its link, and so gets no error.
        time.sleep(_LONG_CUT_SECONDS if self._scenario.has("long") else _CUT_SECONDS)
        self._lan.run("switch", "ip link set to-b master lan")

    def _is_decided(self) -> bool:
        """Under plain torchrun, a returning node 0 waits for an agent that has already failed."""
        return self.training.agents["a"].poll() is not None or super()._is_decided()

    def _is_round_over(self) -> bool:
        has_lost_member = self._hosts[0] == "b" and "b" not in self.training.agents
        return has_lost_member or super()._is_round_over()

    def _watch(self, request: dict[str, Any]) -> Any:
        url = f"http://{self._hosts[0]}:{_MEMBER_PORT}{WATCH_PATH}"
        command = [
            *self._lan.on("a"),
            "curl",
            "--silent",
            "--fail",
            "--noproxy",
            "*",
            "--header",
            f"Authorization: {self._token()}",
            "--data",
            json.dumps(request),
            url,
        ]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout or "null")
