"""Runs one scenario under one backend, with real agents. Node a has rank 0, and hosts the store of c10d.

Node a also has the only embedded member. But if the scenario replaces node b, all three nodes have one, so that the
fault strikes a member too. Node c then runs from the start, and its check keeps it from joining before the fault.
"""

import contextlib
import glob
import http.client
import os
import pathlib
import re
import shlex
import shutil
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterable
from typing import Any

from cluster import Node, WaitTimeout, free_ports, wait_for
from rally import RallyError
from scenario_events import Events
from scenario_table import Keeper, Scenario
from training import Training, command_line
from v3 import post_json

EMBEDDED = "rallypoint-embedded"
WATCH_PATH = "/rallypoint/v1/rendezvous/watch"

# This is longer than the few seconds that an agent takes to end a worker, and far below the 30 s of torchrun's SIGTERM.
SAVE_SECONDS = 8
WAIT_SECONDS = 120
_EXIT_SECONDS = 45  # Agents that outlast the save for so long usually wait for a node until join_timeout.
_HEARTBEAT_SECONDS = 12  # the least that the plug-in allows; c10d has 15
_SUSPENSION_SECONDS = 17
_WORKER = pathlib.Path(__file__).with_name("scenario_worker.py")


def _send(pids: Iterable[int], number: int) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def _process_tree(root: int) -> list[int]:
    pids = [root]
    for pid in pids:
        for children in glob.glob(f"/proc/{pid}/task/*/children"):
            with contextlib.suppress(OSError):  # The thread has just ended.
                pids.extend(map(int, pathlib.Path(children).read_text().split()))
    return pids


def _free_port_pair() -> int:
    while True:
        first, second = free_ports(2)
        if second == first + 1:
            return int(first)


class ScenarioJob:
    def __init__(
        self,
        scenario: Scenario,
        folder: pathlib.Path,
        backend: str,
        member: Node | None = None,
        conf: str = "",
        save_seconds: float = SAVE_SECONDS,
    ) -> None:
        """Only the backend rallypoint takes a member. Call close() at the end."""
        self._scenario, self._folder, self.backend = scenario, folder, backend
        self._is_ours = backend != scenario.control
        self._has_three_members = backend == EMBEDDED and scenario.has("replaced") and not scenario.has("static")
        self.checkpoint = folder / "checkpoint"
        (upload_port,) = free_ports(1)
        self._ports = [member.client_port] if member else free_ports(1)
        if self._has_three_members:
            self._ports = [_free_port_pair() for _ in range(3)]
        self._conf = [conf, "last_call_timeout=2"]
        if self._is_ours and scenario.fault == "suspended":
            self._conf.append(f"heartbeat_timeout={_HEARTBEAT_SECONDS}")
        if self._is_ours and scenario.has("hang_timeout"):
            self._conf.append("hang_timeout=3")
        script = [_WORKER, folder, scenario.moment, scenario.fault, save_seconds, upload_port]
        self.training = Training(
            folder,
            nodes="1" if scenario.has("one_node") else "1:2" if scenario.has("elastic") else "2",
            endpoints=",".join(f"127.0.0.1:{port}" for port in self._ports),
            launcher=[
                f"--rdzv_backend={self.backend}",
                f"--nproc_per_node={2 if scenario.has('one_node') else 1}",
                f"--max_restarts={3 if scenario.has('restarts') else 0}",
                "--monitor_interval=0.1",  # torchrun's default
            ],
            script=[*map(str, script), *scenario.variants.split()],
        )
        self.events = Events(folder)
        self._exited_at: float | None = None  # when all agents were first seen to have exited
        self._victim_node = "a" if scenario.has("one_node") else "b"
        self._uploads = socket.create_server(("127.0.0.1", upload_port))
        threading.Thread(target=self._receive_upload, daemon=True).start()

    def close(self) -> None:
        """Kills all processes. Prints the events and logs, which pytest shows if the test fails."""
        events = self.events.in_order()
        began = min((event["time"] for event in events.values()), default=0)
        times = ", ".join(f"{name} {event['time'] - began:.1f}" for name, event in events.items())
        print(f"=== {self.backend} in {self._folder}: {times}\n{self.training.log_tail()}")
        self.training.stop()
        _send([event["pid"] for name, event in events.items() if self._is_alive(name)], signal.SIGKILL)
        with self._uploads:
            self._uploads.shutdown(socket.SHUT_RDWR)
        for path in self._folder.glob("checkpoint*"):  # Those of the whole table would take gigabytes.
            (shutil.rmtree if path.is_dir() else os.unlink)(path)

    def run(self, **victim_environment: str) -> None:
        """Returns as soon as it is certain which work the job has kept."""
        self._reach_moment(victim_environment)
        self._cause_fault()
        assert not self.events.get("saved") or self._saves_in_next_round(), f"{self.backend}: the save ended too early"
        self.events.tell("noticed")
        if self._scenario.has("replaced") and not self._has_three_members:
            self._start_agent("c")
        self.wait("the end of the save", self._is_decided)

    def wait_for_exit(self) -> tuple[float, bool]:
        """Call it after run(). Returns the seconds since the fault, and whether all agents had exited by then."""
        self.events.tell("decided")
        deadline = time.monotonic() + _EXIT_SECONDS
        self.wait("the exit of the agents", lambda: self._has_ended() or time.monotonic() >= deadline)
        return (self._exited_at or time.time()) - self.events.get("fault")["time"], self._exited_at is not None

    def has_kept_workers(self) -> bool:
        """True if the first workers have finished the job."""
        has_succeeded = all(agent.poll() == 0 for agent in self.training.agents.values())
        return has_succeeded and {"done.0", "done.1"} <= self.events.in_order().keys() and not self._has_restarted()

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        def look() -> object:
            self._has_ended()  # The agents may exit long before a child has saved.
            return condition() or time.sleep(0.1)  # The pause saves CPU time, because many jobs wait at once.

        wait_for(f"{self.backend}: {what}", look, WAIT_SECONDS)

    def wait_for_event(self, name: str) -> None:
        self.wait(f"the event {name}", lambda: self.events.get(name) or self._has_ended())
        assert self.events.get(name), f"{self.backend}: the agents have exited before the event {name}"

    def _start_agent(self, name: str, **environment: str) -> None:
        conf = list(self._conf)
        if self.backend != "rallypoint" and not self._has_three_members:
            conf.append(f"is_host={name == 'a'}")
        if self._has_three_members and name == "c":
            noticed = shlex.quote(str(self._folder / "events" / "noticed"))
            conf.append(f"check_command=until test -e {noticed}\ndo sleep 0.2\ndone")  # torch splits at a semicolon.
        self.training.conf = ",".join(filter(None, conf))
        if not self._is_ours and (self._scenario.has("elastic") or self._scenario.has("replaced")):
            # With its shared store, c10d never tells MASTER_ADDR to a node that joins after the first round.
            environment["TORCH_DISABLE_SHARE_RDZV_TCP_STORE"] = "1"
        address = f"127.0.0.{1 + 'abc'.index(name)}"  # c10d assigns the ranks in the order of the addresses.
        self.training.start_agent(name, self._is_ours, PET_LOCAL_ADDR=address, **environment)
        if not self._is_ours:  # An agent of c10d sometimes aborts while Python exits. Only its kept work is judged.
            self.training.agents[name].signals_sent.add(signal.SIGABRT)

    def _reach_moment(self, victim_environment: dict[str, str]) -> None:
        self._start_agent("a")
        if self._scenario.has("elastic"):  # Otherwise node b might form the first round, and keep rank 0.
            self.wait_for_event("alone")
        if self._victim_node == "b":
            self._start_agent("b", **victim_environment)
        if self._has_three_members:
            self._start_agent("c")
        self.wait_for_event("ready.0")
        self.wait_for_event("ready.1")
        assert self.events.get("ready.1")["agent"] == self.training.agents[self._victim_node].pid
        assert self._is_alive("ready.0") and self._is_alive("ready.1"), f"{self.backend}: a worker ended too early"
        assert not (self._is_ours and self._is_round_over()), "the round has ended before the fault"

    def _cause_fault(self) -> None:
        """Returns when the fault has taken effect."""
        scenario = self._scenario
        self.events.tell("fault")
        if scenario.ends_no_process:
            self._pause()
            return
        if scenario.fault == "dies":
            self.training.kill_agent(self._victim_node)
        elif scenario.fault == "preempted":
            self.training.agents[self._victim_node].terminate()
        elif scenario.fault == "cancelled":
            for agent in self.training.agents.values():
                agent.terminate()
        else:
            self.wait_for_event("struck")
        if scenario.fault == "spins":
            self.wait_for_event("saving")
        elif not scenario.has("hang_timeout"):
            self.wait("the end of the victim", lambda: not self._is_alive("ready.1"))
        # A preempted agent keeps its seat while its own worker saves.
        # The failure of a worker that saves in its `except` block is reported only after that save.
        is_saver_preempted = scenario.fault == "cancelled" or (
            scenario.fault == "preempted" and scenario.has("one_node")
        )
        keeps_round = scenario.fault == "spins" or is_saver_preempted
        if self._is_ours and not keeps_round:
            self.wait("the end of the round", self._is_round_over)
        if not self._is_ours and scenario.keeper is Keeper.NEITHER:
            # Otherwise a slow agent of c10d could keep the checkpoint by chance, and the test would demand it of ours.
            with contextlib.suppress(WaitTimeout):
                self.wait("the end of rank 0", lambda: not self._is_alive("ready.0"))

    def _pause(self) -> None:
        if self._scenario.fault == "none":
            return
        pids = [pid for agent in self.training.agents.values() for pid in _process_tree(agent.pid)]
        assert {self.events.get(f"ready.{rank}")["pid"] for rank in (0, 1)} <= set(pids)
        _send(reversed(pids), signal.SIGSTOP)
        time.sleep(_SUSPENSION_SECONDS)
        _send(pids, signal.SIGCONT)

    def _is_decided(self) -> bool:
        if self._scenario.ends_no_process:
            return self._has_restarted() or self._has_ended()
        if self.events.get("saved"):
            return True
        if self._saves_in_next_round():
            return self._has_ended()
        return not self._is_alive("ready.0")  # If a child writes, it has told this event.

    def _saves_in_next_round(self) -> bool:
        return self._scenario.moment in ("start", "step")

    def _is_round_over(self) -> bool:
        request = {"run": self.training.run, "round": self.events.get("ready.1")["round"]}
        news = self._watch(request)
        return self._has_ended() if news is None else bool(news.get("broken") or news.get("closed"))

    def _watch(self, request: dict[str, Any]) -> Any:
        """Returns None if no member answers."""
        for port in self._ports:
            # An embedded member ends with its agent, and the others may then have to elect a leader.
            with contextlib.suppress(OSError, http.client.HTTPException, RallyError):
                return post_json(port, WATCH_PATH, request, {"Authorization": self._token()}, WAIT_SECONDS, RallyError)
        return None

    def _token(self) -> str:
        """Only embedded members have one."""
        return "".join(re.findall(r"&token=(\S+)", self.training.output())[:1])

    def _is_alive(self, event: str) -> bool:
        """True if a worker or its child has told this event, and still runs."""
        return bytes(self._folder) in command_line(self.events.get(event)["pid"])

    def _has_restarted(self) -> bool:
        return bool(self.events.get("restarted.0") or self.events.get("restarted.1"))

    def _has_ended(self) -> bool:
        """Also notes since when. A replacement may start after all other agents have exited."""
        has_ended = all(agent.poll() is not None for agent in self.training.agents.values())
        self._exited_at = (self._exited_at or time.time()) if has_ended else None
        return has_ended

    def _receive_upload(self) -> None:
        with contextlib.suppress(OSError), self._uploads.accept()[0] as connection, connection.makefile("rb") as stream:
            self.checkpoint.write_bytes(stream.read())
