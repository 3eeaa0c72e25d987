"""The wait until the embedded members serve. It says what is missing meanwhile."""

from __future__ import annotations

import contextlib
import socket
import time

from ..._torch_versions import rendezvous_api
from ..._visible import visible
from ...client import Client
from ...errors import DeadlineExceeded, NotFound, RallypointError, ResourceExhausted, Unavailable
from ...jobs import FINAL, Job
from ..membership import log
from .hosts import MEMBER_PREFIX, Host
from .keeper import Keeper
from .presence import hosting_runs
from .settings import Settings

_CALL_SECONDS = 2.0
_FIRST_WARNING_SECONDS = 5.0
_PAUSE_SECONDS_MIN, _PAUSE_SECONDS_MAX = 0.02, 0.25
_TRANSIENT = (Unavailable, DeadlineExceeded, ResourceExhausted)


def wait_for_members(settings: Settings, keeper: Keeper, seconds: float) -> None:
    """Raises torch's RendezvousConnectionError after that time, or as soon as the wait is in vain."""
    began, warn_at = time.monotonic(), _FIRST_WARNING_SECONDS
    while obstacle := _find_obstacle(settings, keeper):
        waited = time.monotonic() - began
        if keeper.failure:
            raise rendezvous_api().RendezvousConnectionError(keeper.failure)
        if waited >= seconds:
            raise rendezvous_api().RendezvousConnectionError(
                f"no start within {seconds:g} s (join_timeout): {obstacle}"
            )
        if waited >= warn_at:
            warn_at = 3 * waited
            log.warning("run %s: no workers here after %.0f s: %s", settings.run, waited, obstacle)
        time.sleep(min(_PAUSE_SECONDS_MIN + waited / 20, _PAUSE_SECONDS_MAX))


def _find_obstacle(settings: Settings, keeper: Keeper) -> str:
    """Returns an empty text if the agent can join."""
    closed = {host: error for host in settings.hosts if (error := host.connection_error())}
    obstacles = []
    with contextlib.ExitStack() as clients:
        answering = []
        for host in (host for host in settings.hosts if host not in closed):
            client = clients.enter_context(Client(str(host), timeout=_CALL_SECONDS, use_environment=False))
            try:
                _check_embedded(client, host, settings)
                answering.append(client)
            except _TRANSIENT as error:
                obstacles.append(f"the program at {host} does not answer as a member ({error})")
        for client in answering:
            with contextlib.suppress(RallypointError):
                if int(client.status()["leader"]):
                    return _earlier_launch(client, settings.run, keeper)
    if closed:
        obstacles.append(_missing_hosts(closed, settings, keeper))
    ports = ", ".join(str(host.peer) for host in settings.hosts)
    return "; ".join(obstacles) or f"the members have no leader; they must reach each other at {ports}"


def _check_embedded(client: Client, host: Host, settings: Settings) -> None:
    try:
        names = {member["name"] for member in client.members()}
    except _TRANSIENT:
        raise
    except RallypointError:
        names = set()
    if not names or not all(name.startswith(MEMBER_PREFIX) for name in names):
        raise rendezvous_api().RendezvousConnectionError(
            f"--rdzv_endpoint: the server at {host} is not an embedded member; "
            "choose another port, or use --rdzv_backend=rallypoint if it is your cluster"
        )
    # A single host may have several names, and a member that waits for its cluster lists only itself.
    if len(settings.hosts) > 1 and not names <= {listed.member_name for listed in settings.hosts}:
        theirs = visible(",".join(sorted(":".join(name.removeprefix(MEMBER_PREFIX).rsplit("-", 1)) for name in names)))
        raise Unavailable(f"its --rdzv_endpoint is {theirs}; all nodes of a job need the same list")


def _earlier_launch(client: Client, run: str, keeper: Keeper) -> str:
    """The next command of a batch script must not join members that are about to end."""
    owners = hosting_runs(client)
    for owner in owners:
        with contextlib.suppress(NotFound):
            if Job(client, owner).show().state in FINAL:
                return f"the members belong to a launch of job {visible(owner)} that has ended, and will stop soon"
    if owners - {run} and keeper.own is None:
        text = "run %s: the members belong to job %s, and end with it; a separate job should have its own port"
        log.warning(text, run, visible(min(owners - {run})))
    return ""


def _missing_hosts(closed: dict[Host, str], settings: Settings, keeper: Keeper) -> str:
    text = "no member runs at " + " or ".join(f"{host} ({error})" for host, error in closed.items())
    if len(settings.hosts) > 1:
        text += ". The first start needs an agent of this job on each host of --rdzv_endpoint"
    elif keeper.own is not None:
        return text + ". This agent has started one, so that name must lead to this machine"
    else:
        text += ". --rdzv_endpoint must name a node of this job, whose agent then starts the member"
    if settings.is_host is False:
        return text + ". This agent has is_host=false"
    return text if keeper.is_listed else f"{text}. This machine is {socket.gethostname()}, and does not match"
