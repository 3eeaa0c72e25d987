"""Keeps two launches apart. It reads the facts for launch_rule.py, and does what that decides.

The keys of a run:

    salt                  for the hashes; another value shows that the members are new
    agents/HASH/NAME      an Agent, for as long as its lease lasts
    known/HASH/           The job has admitted this command.
    known/HASH/OTHER      It has admitted these two commands on one host.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import logging
import secrets
import socket
import threading
import time

from ... import node_name
from ..._torch_versions import rendezvous_api
from ..._worker.compat import Compat, read_compat
from ...client import Client, Lease
from ...errors import NotFound, RallypointError
from ..membership import Message, log
from .commands import command_hash
from .launch_rule import SPREAD_SECONDS, Agent, Job, Scene, Step, SurvivorStep, next_step, survivor_step
from .presence_keys import has_guests
from .settings import Settings

_LEASE_SECONDS = 20  # The key of a refused agent stays so long, and the rest of its launch fails too.
_PAUSE_SECONDS = 0.25
_CLOSER = "a new launch"
_SAID_FIELDS = ("incarnation", "has_rival", "is_survivor")
_OTHER_COMMAND = "another script or other arguments"


class OtherLaunch(Exception):
    """The job belongs to another launch, which goes on."""


def job_of(description: Message, now: float) -> Job:
    """Takes a RunResponse, and the time of day. A wrong clock changes only a wait."""
    run, rows = description["run"], description["members"]
    incarnations = {int(row["node"]["incarnation"]): row["state"] for row in rows if row.get("node")}
    present = frozenset(one for one, state in incarnations.items() if state != "MEMBER_STATE_UNSPECIFIED")
    return Job(
        min_nodes=int(run["config"]["min_nodes"]),
        is_closed=run["state"] == "CLOSED",
        is_giving_way=run["closed_by"] == _CLOSER,
        is_running=run["state"] == "RUNNING",
        has_workers=any(row["state"] == "SEATED" or int(row["hold_until_us"]) for row in rows),
        is_new=not int(run["last_round"]) and now - int(run["created_wall_us"]) / 1e6 < SPREAD_SECONDS,
        seats=frozenset(int(seat["node"]["incarnation"]) for seat in description.get("newest", {}).get("seats", ())),
        present=present,
        gone=frozenset(incarnations) - present - {0},
    )


class Launch:
    """One agent's part. Any thread may call publish(); the rest is for the thread of torch's agent."""

    def __init__(self, client: Client, settings: Settings, command: bytes | None) -> None:
        """With None, the command is unknown, and this agent is never separated."""
        self.client, self._settings, self._text = client, settings, command if read_compat() == Compat.NONE else None
        self._prefix, self._name = f"rallypoint/embedded/launches/{settings.run}\0", secrets.token_hex(8)
        # Agents with different values of --node_rank are never rivals, so each rank counts as a host of its own.
        self._place = f"{settings.static.node_rank}/" if settings.static else ""
        self._mark = node_name.claim(f"launch/{self._place}{self._name}")  # Unlike a lease, it ends with the process.
        self._host_key = f"launches/{self._place}{settings.run}/{sorted(map(str, settings.hosts))}"
        self._host_mark: socket.socket | None = None  # The first admitted agent of a host has it.
        self.excused_seconds = 0.0  # The wait for the rest of a launch does not count against a timeout.
        self._has_companion = False
        self._is_closed = threading.Event()
        self._lock = threading.Lock()  # protects the remaining fields
        self._own = Agent("")
        self._written: Agent | None = None
        self._lease: Lease | None = None
        self._salt = b""
        self._arrived_at = 0.0

    def close(self) -> None:
        """This agent no longer stands for its launch. It takes no lock, because a signal handler may call it."""
        self._is_closed.set()
        for mark in filter(None, (self._mark, self._host_mark)):
            mark.close()

    # ---- the own key ----

    @property
    def key(self) -> str:
        return f"{self._prefix}agents/{self._own.command}/{self._name}"

    def publish(self) -> None:
        """Writes the key if it has changed, or the members have lost it."""
        with contextlib.suppress(RallypointError):
            self._write()

    def note_incarnation(self, incarnation: int) -> None:
        if self._text is not None:
            self._host_mark = node_name.claim(self._host_key)
        with contextlib.suppress(RallypointError):
            self._write(incarnation=incarnation)

    def _write(self, checks_salt: bool = False, **changes: int) -> None:
        with self._lock:
            self._own = dataclasses.replace(self._own, **changes)  # type: ignore[arg-type]
            if self._text is None or self._is_closed.is_set():
                return
            if checks_salt or self._lease is None or self._lease.lost:
                self._read_salt(self._text)
            if self._lease is None or self._lease.lost:
                self._lease, self._written = self.client.lease(_LEASE_SECONDS), None
            if self._written != self._own:
                if self._own.incarnation:
                    self.client.put(f"{self._prefix}known/{self._own.command}/", "")
                said = {field: getattr(self._own, field) for field in _SAID_FIELDS}
                self.client.put(self.key, json.dumps(said), self._lease)
                self._written = self._own

    def _read_salt(self, text: bytes) -> None:
        while (salt := self.client.get(self._prefix + "salt")) is None:
            self.client.put_if_absent(self._prefix + "salt", secrets.token_hex(16))
        if salt == self._salt:
            return
        # New members do not know which commands shared a host, so such an agent could mistake its companion.
        is_survivor = bool(self._salt and self._own.incarnation) and not self._has_companion
        self._own = Agent(command_hash(text, salt), self._own.incarnation, is_survivor=is_survivor)
        if self._lease is not None:
            self._lease.close()
        self._salt, self._lease, self._arrived_at = salt, None, time.monotonic()

    # ---- the other agents ----

    def _are_all_alike(self) -> bool:
        """Most jobs need no more than this, whatever their size."""
        alike = self.client.count(f"{self._prefix}agents/{self._own.command}/", prefix=True)
        return alike == self.client.count(f"{self._prefix}agents/", prefix=True)

    def _is_neighbour_unknown(self) -> bool:
        """An agent that has outlived its members writes its key again when it finds its lease lost."""
        is_due = time.monotonic() - self._arrived_at < _LEASE_SECONDS and node_name.is_held(self._host_key)
        return is_due and not any(agent.is_here for agent in self._read_others())

    def _read_others(self) -> list[Agent]:
        others, is_before_own = [], True
        for item in self.client.range(f"{self._prefix}agents/", prefix=True, sort_by="create_revision"):
            command, name = item.key.decode().split("/")[-2:]
            if name == self._name:
                is_before_own = False
                continue
            said = json.loads(item.value)
            is_here = node_name.is_held(f"launch/{self._place}{name}")
            is_earlier = is_before_own or bool(said["incarnation"])
            others.append(
                Agent(command, **{key: said[key] for key in _SAID_FIELDS}, is_here=is_here, is_earlier=is_earlier)
            )
        return others

    def _read_known(self) -> set[str]:
        """Returns the companions of the own command, and an empty text if the job has admitted it."""
        prefix = f"{self._prefix}known/{self._own.command}/"
        return {item.key.decode().removeprefix(prefix) for item in self.client.range(prefix, prefix=True)}

    def _read_scene(self) -> Scene:
        others, known, request = self._read_others(), self._read_known(), {"run": self._settings.run}
        try:
            job = job_of(self.client.call("/rallypoint.v1.Rendezvous/Describe", request, repeatable=True), time.time())
        except NotFound:
            job = Job(self._settings.min_nodes)
        static = self._settings.static
        if static and not job.seats:  # Such nodes often differ in their arguments, and come one by one.
            job = dataclasses.replace(job, is_new=True)
        elif static and not static.awaits_lost_nodes:  # Agents that wait for a rank will not let this job go on.
            others = [agent for agent in others if agent.incarnation or agent.command == self._own.command]
        scene = Scene(self._own.command, self._settings.max_nodes, others, job, "" in known, frozenset(known - {""}))
        return dataclasses.replace(scene, has_guests=has_guests(self.client, self._settings.run))

    # ---- decisions ----

    def find_obstacle(self) -> str:
        """Returns an empty text if this agent may join. Raises OtherLaunch, or the error of a call."""
        self._write(checks_salt=True)
        if self._text is not None and self._is_neighbour_unknown():
            self.excused_seconds = _LEASE_SECONDS + SPREAD_SECONDS
            return "another agent of this host has not found the new members yet"
        if self._text is None or self._are_all_alike():
            return ""
        scene, run = self._read_scene(), self._settings.run
        self.excused_seconds = _LEASE_SECONDS + SPREAD_SECONDS
        step = next_step(scene, time.monotonic() - self._arrived_at)
        self._write(has_rival=bool(scene.rivals) and step != Step.JOIN)
        if step == Step.JOIN:
            self._admit(scene)
            return ""
        if step == Step.FAIL:
            state = "serves another job, and waits" if scene.has_guests else "may still be saving"
            option = "--master_port" if self._settings.static else "port in --rdzv_endpoint"
            raise OtherLaunch(
                f"job {run} at this endpoint {'still runs' if scene.can_job_go_on else state} with "
                f"{_OTHER_COMMAND}, and has an agent on {'this host' if scene.rivals else 'a host of this launch'}; "
                f"stop that job or wait for its end, or give this one another {option}"
                + ("" if self._settings.static else ". If both commands belong to one job, set RALLYPOINT_COMPAT=0.4")
            )
        if step == Step.CLOSE_OLD_LAUNCH:
            reason = f"it had too few nodes, and gave way to a launch with {_OTHER_COMMAND} on {socket.gethostname()}"
            request = {"run": run, "by": _CLOSER, "reason": reason}
            self.client.call("/rallypoint.v1.Rendezvous/Close", request)
            log.warning("run %s: an earlier launch with %s only waited for nodes, so it ends", run, _OTHER_COMMAND)
        if scene.rivals or scene.job.is_closed:
            return f"an earlier launch with {_OTHER_COMMAND} has not ended yet"
        return f"the job has {_OTHER_COMMAND}, so this agent waits in case it is part of a new launch"

    def wait_for_other_launch(self) -> None:
        with contextlib.suppress(RallypointError):
            while self._read_scene().strangers:
                time.sleep(_PAUSE_SECONDS)

    def _admit(self, scene: Scene) -> None:
        strangers = [] if scene.job.is_closed else scene.strangers
        for other in {agent.command for agent in strangers if agent.is_here and agent.is_earlier}:
            self.client.put(f"{self._prefix}known/{scene.command}/{other}", "")
            self.client.put(f"{self._prefix}known/{other}/{scene.command}", "")
        if any(agent.incarnation not in scene.job.gone for agent in strangers):  # A key outlasts its agent.
            self._warn_of_difference()

    def _warn_of_difference(self) -> None:
        text = "run %s: the commands differ: other agents of this job have %s. A separate job needs another port"
        log.log(logging.INFO if self._settings.static else logging.WARNING, text, self._settings.run, _OTHER_COMMAND)

    def check_round(self) -> None:
        """Call it with a new seat, before workers start. Raises torch's RendezvousError if this agent gives way."""
        with contextlib.suppress(RallypointError):
            self._write(checks_salt=True)
            if self._text is not None and self._own.is_survivor:
                self._decide_as_survivor()
            if self._text is not None and not self._has_companion:
                self._has_companion = bool(self._read_known() - {""})
        with contextlib.suppress(RallypointError):
            self._write(is_survivor=False)

    def _decide_as_survivor(self) -> None:
        began = time.monotonic()
        while True:
            others = self._read_others()
            step = survivor_step(self._own.command, others, time.monotonic() - began)
            if step == SurvivorStep.GIVE_WAY:
                raise rendezvous_api().RendezvousError(
                    f"this agent has outlived the members of job {self._settings.run}, and gives way to a launch with "
                    f"{_OTHER_COMMAND} on this host"
                )
            if step == SurvivorStep.START:
                break
            time.sleep(_PAUSE_SECONDS)
        if any(agent.command != self._own.command for agent in others):
            self._warn_of_difference()
