"""An agent's start: it finds its hosts, starts its keeper, and waits until the members serve its launch."""

from __future__ import annotations

import contextlib
import dataclasses
import http.client
import re
import socket
import time
from collections.abc import Callable

from ..._torch_versions import rendezvous_api
from ..._visible import visible
from ...client import Client
from ...errors import DeadlineExceeded, NotFound, RallypointError, ResourceExhausted, Unauthenticated, Unavailable
from ...jobs import FINAL
from ..join_errors import OTHER_JOB
from ..membership import log
from .host_file import find_host
from .hosts import MEMBER_PREFIX, Host
from .keeper import Keeper
from .rank_claim import RankClaim
from .settings import Settings

_CALL_SECONDS = 2.0
_TRIES_BEFORE_START = 2
_FIRST_WARNING_SECONDS = 5.0
_OTHER_JOB_SECONDS = 3.0  # The last command of a batch script may be about to end.
_PAUSE_SECONDS_MIN, _PAUSE_SECONDS_MAX = 0.02, 0.25
_ENDED = "the members belong to a launch that has ended, and will stop soon"
_TRANSIENT = (Unavailable, DeadlineExceeded, ResourceExhausted)


@dataclasses.dataclass(frozen=True)
class _Answer:
    """What one listed host says. No quorum is needed for it."""

    connection_error: str = ""
    call_error: str = ""
    objection: str = ""  # why this agent must neither join that member nor add one to its cluster
    has_leader: bool = False
    serves_other_job: bool = False


class Arrival:
    def __init__(self, settings: Settings, resources: contextlib.ExitStack, may_claim: Callable[[], bool]) -> None:
        """`may_claim` is for the keeper. `resources` gets all that must be ended."""
        self.settings = settings
        self._resources, self._may_claim = resources, may_claim
        self._tries_left = _TRIES_BEFORE_START
        self._keeper: Keeper | None = None
        self._refused_since: float | None = None
        self.rank_claim: RankClaim | None = None
        if settings.static:
            name = settings.conf.get("node_name") or settings.local_address or socket.gethostname()
            client = resources.enter_context(settings.connect(settings.hosts, _CALL_SECONDS))
            self.rank_claim = RankClaim(client, settings.run, settings.static, name)

    def wait(self) -> Keeper:
        """Raises one of torch's rendezvous errors when the time is over, or as soon as the wait is in vain."""
        began, warn_at, seconds = time.monotonic(), _FIRST_WARNING_SECONDS, self.settings.arrival_seconds
        key = "join_timeout" if seconds == self.settings.join_seconds else "read_timeout"
        while obstacle := self._find_obstacle():
            waited = time.monotonic() - began
            if self._keeper is not None and self._keeper.failure:
                raise rendezvous_api().RendezvousConnectionError(self._keeper.failure)
            if waited >= seconds:
                raise rendezvous_api().RendezvousConnectionError(f"no start in {seconds:g} s ({key}): {obstacle}")
            if waited >= warn_at:
                warn_at = 3 * waited
                log.warning("run %s: no workers here after %.0f s: %s", self.settings.run, waited, obstacle)
            time.sleep(min(_PAUSE_SECONDS_MIN + waited / 20, _PAUSE_SECONDS_MAX))
        assert self._keeper is not None
        return self._keeper

    def _find_obstacle(self) -> str:
        """Returns an empty text if the agent can join."""
        if self.settings.host_file and not self.settings.is_host:  # The last answer may be of an earlier launch.
            host, is_host = find_host(self.settings.host_file, self.settings.local_address, self._resources)
            self.settings, self._keeper = dataclasses.replace(self.settings, hosts=[host], is_host=is_host), None
        answers = {host: _ask(host, self.settings) for host in self.settings.hosts}
        has_leader = any(answer.has_leader for answer in answers.values())
        foreign = [host for host, answer in answers.items() if answer.serves_other_job and not has_leader]
        self._refused_since = (self._refused_since or time.monotonic()) if foreign else None
        if self._refused_since is not None:
            refusal = f"the member at {foreign[0]} {OTHER_JOB}"
            if time.monotonic() >= self._refused_since + _OTHER_JOB_SECONDS:
                raise rendezvous_api().RendezvousError(refusal)
            return refusal
        if objection := max(answer.objection for answer in answers.values()):
            if self._keeper is not None and not has_leader and objection == _ENDED:
                self._keeper.stop()  # Its member would keep the data of the ended launch, and this objection, for ever.
                self._keeper = None
            return objection
        if has_leader and (obstacle := self._find_rival()):  # A new launch adds no member to an old one.
            return obstacle
        causes = [answer.call_error for answer in answers.values() if answer.call_error]
        if self._keeper is None:
            if causes and self._tries_left:  # A slow member may belong to a launch that has ended.
                self._tries_left -= 1
                return "; ".join(causes)
            self._keeper = Keeper(self.settings, self._may_claim)
            self._resources.callback(self._keeper.stop)
        if has_leader:
            return ""
        if closed := [f"{host} ({one.connection_error})" for host, one in answers.items() if one.connection_error]:
            causes.append(f"no member runs at {' or '.join(closed)}. {self._advice(self._keeper)}")
        ports = ", ".join(str(host.peer) for host in answers)
        return "; ".join(causes) or f"the members have no leader; they must reach each other at {ports}"

    def _find_rival(self) -> str:
        try:
            return self.rank_claim.find_obstacle() if self.rank_claim else ""
        except (*_TRANSIENT, NotFound) as error:  # New members do not know a lease of the last ones.
            return f"the members do not answer: {error}"
        except RallypointError:  # A member that refuses keys may still serve the job.
            return ""

    def _advice(self, keeper: Keeper) -> str:
        if self.settings.host_file:
            return "That host has written its name to the shared file; --local_addr sets another one"
        if static := self.settings.static:
            if not static.node_rank:
                return "This agent has --node_rank=0, so --master_addr must lead to this machine"
            return (
                f"This agent has --node_rank={static.node_rank}. The one with 0 starts the member, if it has "
                f"this backend too. Port {static.member_port} must be open there, besides "
                f"--master_port={static.master_port}; {self.settings.port_option} chooses another one for all nodes"
            )
        if len(self.settings.hosts) > 1:
            text = "The first start needs an agent of this job on each host of --rdzv_endpoint"
        elif keeper.own is not None:
            return "This agent has started one, so that name must lead to this machine"
        else:
            text = "--rdzv_endpoint must name a node of this job, whose agent then starts the member"
        if self.settings.is_host is False:
            return text + ". This agent has is_host=false"
        return text if keeper.is_listed else f"{text}. This machine is {socket.gethostname()}, which is not listed"


def _ask(host: Host, settings: Settings) -> _Answer:
    if connection_error := host.connection_error():
        return _Answer(connection_error)
    with settings.connect([host], _CALL_SECONDS) as client:
        try:
            if objection := _other_list(_member_names(client, host, settings.port_option), host, settings.hosts):
                return _Answer(objection=objection)
            status = client.status()
            if not int(status["raftAppliedIndex"]):  # A read would wait for the cluster's data.
                return _Answer()
            if not settings.is_shared and _has_ended(client, settings.run):
                return _Answer(objection=_ENDED, has_leader=bool(int(status["leader"])))
            return _Answer(has_leader=bool(int(status["leader"])))
        except Unauthenticated:
            return _Answer(serves_other_job=True) if _may_go_on(host) else _Answer(objection=_ENDED)
        except RallypointError:
            text = f"{host} is open, but no member answers; another program may use that port ({settings.port_option})"
            return _Answer(call_error=text)


def _member_names(client: Client, host: Host, option: str) -> set[str]:
    try:
        names = {member["name"] for member in client.members()}
    except RallypointError as error:
        if isinstance(error, _TRANSIENT) or error.reason == "JOB_TOKEN_NEEDED":
            raise
        names = set()
    if not names or not all(name.startswith(MEMBER_PREFIX) for name in names):
        raise rendezvous_api().RendezvousConnectionError(
            f"{option}: port {host.port} on {host.name} is in use by a server that is not an embedded member; "
            "choose another port, or use --rdzv_backend=rallypoint if it is your cluster"
        )
    return names


def _other_list(names: set[str], host: Host, hosts: list[Host]) -> str:
    # A single host may have several names, and a member that waits for its cluster may list only itself.
    if len(hosts) == len(names) == 1 or names <= {listed.member_name for listed in hosts}:
        return ""
    theirs = ",".join(sorted(":".join(name.removeprefix(MEMBER_PREFIX).rsplit("-", 1)) for name in names))
    return (
        f"the member at {host} has --rdzv_endpoint={visible(theirs)}; "
        "all nodes of a job need the same list, and a separate job needs another port"
    )


def _has_ended(client: Client, run: str) -> bool:
    """The next command of a batch script must not use members that are about to end."""
    with contextlib.suppress(NotFound):
        answer = client.call("/rallypoint.v1.JobStatus/Detail", {"job": run, "allow_stale": True}, repeatable=True)
        return answer["summary"]["state"].removeprefix("JOB_") in FINAL
    return False


def _may_go_on(host: Host) -> bool:
    """Of another job, only the public metrics can be read."""
    connection = http.client.HTTPConnection(host.name, host.port, timeout=_CALL_SECONDS)
    with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
        connection.request("GET", "/metrics")
        states = re.findall(
            r'^rallypoint_jobs\{state="(\w+)"\} [1-9]', connection.getresponse().read().decode(), re.MULTILINE
        )
        return not any(state.upper() in FINAL for state in states)
    return False
