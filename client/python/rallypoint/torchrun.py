"""The torchrun plug-in: `torchrun --rdzv_backend=rallypoint --rdzv_endpoint=a:2379,b:2379 --rdzv_id=my-job train.py`.
With `--rdzv_backend=rallypoint-embedded`, the agents on the endpoint's hosts start the members themselves.

PyTorch 2.6 and later find it by its entry point. With older ones (from 1.13), run `rallypoint-torchrun` instead of
`torchrun`, or call `rallypoint.torchrun.register()` before torch's own main.

This module has the rendezvous handler and the entry points. The package _agent has its parts.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import os
import signal
import socket
import sys
from collections.abc import Callable, Iterable
from typing import Any

from . import _native, _torch_versions, node_name
from ._agent import torch_adapter
from ._agent.core import events
from ._agent.core.workers import Phase
from ._agent.credentials import agent_security
from ._agent.embedded.cluster import EmbeddedCluster
from ._agent.failures import describe_exit, shortened
from ._agent.join_errors import print_without_traceback
from ._agent.job_key import command_key
from ._agent.leaving import Leaving
from ._agent.lighthouse import AgentLighthouse
from ._agent.membership import Membership, log
from ._agent.rank_order import sort_name, topology_labels
from ._agent.restarts import wants_warm_restarts
from ._agent.round_setup import Master, RoundSetup
from ._agent.slurm import shell_warning
from ._agent.supervisor import Supervisor
from ._agent.torch_adapter import Feature, TorchAgent
from ._agent.torch_adapter import dialect as _dialect
from ._torch_versions import rendezvous_api
from ._worker.compat import read_compat
from .conf import check as _conf
from .conf import notes as _conf_notes

# Programs may import these names from here.
from .errors import (  # noqa: F401
    AlreadyExists,
    DeadlineExceeded,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    RallypointError,
    Unavailable,
)
from .jobs import FINAL  # noqa: F401
from .security import Security


class RallypointRendezvousHandler:
    """Torch's RendezvousHandler for one node of a run."""

    def __init__(
        self,
        endpoints: list[str],
        run: str,
        min_nodes: int,
        max_nodes: int,
        local_addr: str | None = None,
        conf: dict[str, Any] | None = None,
        *,
        _embedded: EmbeddedCluster | None = None,
    ) -> None:
        run_config, options = _conf(conf or {})
        torch_adapter.check_agent_class(is_fenced := options.get("on_lost") != "continue")
        security = Security(token=_embedded.settings.key) if _embedded else agent_security(options, endpoints, run)
        self._lighthouse = AgentLighthouse(options, endpoints, security)
        _torch_versions.store_tls()  # Wrong settings must fail before this node joins a round.
        for note in _conf_notes(options):
            log.warning("--rdzv_conf: %s", note)
        name, self._name_holder = options.get("node_name"), None
        if not name:
            name, self._name_holder = node_name.take(local_addr or socket.gethostname(), run)
        address = options.get("node_address") or local_addr
        settings = {
            "run": run,
            "node": {
                "name": name,
                "address": address or socket.gethostname(),
                "local_world_size": int(options.get("local_world_size", 1)),
                "topology": topology_labels(options, local_addr),
                "data": str(options.get("data", "")),
                "gives_evidence": options.get("diagnosis", True),
            },
            "config": {"min_nodes": min_nodes, "max_nodes": max_nodes, **run_config},
            "job_key": options.get("job_key", ""),
            "command_key": "" if "job_key" in options else command_key(run, min_nodes, max_nodes),
            "sort_name": sort_name(options, local_addr) if max_nodes > 1 else "",
            "runs_with_peers": options.get("on_lost") == "peers",
            "dialect": _dialect(),
            "take_over": options.get("take_over", False),
            "fenced": is_fenced,
        }
        if rounds_max := options.get("max_rounds_without_step"):  # An older library refuses the key.
            settings["max_rounds_without_step"] = rounds_max
        self._options, self._embedded = options, _embedded
        self._membership = Membership(
            endpoints, settings, security, options, _embedded.embedding if _embedded else None
        )
        self._agent, self._leaving = self._membership.agent, Leaving(self._membership)
        self._static_options = torch_adapter.static_options()
        self._setup = RoundSetup(
            self._membership,
            options,
            self._lighthouse,
            self._chosen_master(address, max_nodes),
            _embedded.check_round if _embedded else None,
        )
        self._supervisor: Supervisor | None = None  # None if the handler is used without torch's agent
        self._torch_agent: TorchAgent | None = None
        self._has_started = False
        self._pid = os.getpid()
        if _embedded is not None:
            _embedded.attach(self._membership)
        torch_adapter.call_before_each_run(_introduce)
        atexit.register(self._at_exit)

    def _chosen_master(self, address: str | None, max_nodes: int) -> Master:
        if self._embedded and (static := self._embedded.settings.static):
            return Master(static.master_addr, static.master_port, "--master_port", seen_as=static.master_addr)
        port = (self._static_options.master_port or 0) if max_nodes == 1 else 0
        return Master(address, self._options.get("master_port", 0), preferred_port=port if 0 < port < 2**16 else 0)

    def _supervise(self, agent: Any) -> None:
        if agent is None or self._torch_agent is not None:
            return
        options, membership = self._options, self._membership
        uses = {Feature.WARM_RESTARTS: wants_warm_restarts(options), Feature.OPERATIONS: options.get("diagnosis", True)}
        self._torch_agent = TorchAgent(
            agent, membership.settings.is_fenced, {feature for feature in uses if not uses[feature]}
        )
        if self._torch_agent.has(Feature.SUPERVISION):
            on_left = self._embedded.close if self._embedded else lambda _: None
            self._supervisor = Supervisor(self._torch_agent, membership, self._leaving, self._setup, options, on_left)
        if warning := shell_warning():
            log.warning("run %s: %s", membership.run, warning)

    @property
    def _phase(self) -> Phase:
        return self._membership.state.workers.phase

    def get_backend(self) -> str:
        return _torch_versions.backend_name(self._embedded is not None)

    def get_run_id(self) -> str:
        return self._embedded.given_id if self._embedded else self._membership.run

    @property
    def use_agent_store(self) -> bool:
        return not _torch_versions.lacks_libuv()

    def next_rendezvous(self) -> Any:
        if self._torch_agent is None:  # The agent may override run(), or know this handler only through a wrapper.
            self._supervise(torch_adapter.calling_agent())
        signals = torch_adapter.handled_signals() if self._embedded else [signal.SIGTERM]
        with self._supervisor.leaving_on_signals(signals) if self._supervisor else contextlib.nullcontext():
            master = self._begin_round()
        run, round_ = self._membership.run, self._membership.round
        if self._has_started:
            cause = round_.previous_cause or "the round has ended"
            size = "1 node" if round_.nodes == 1 else f"{round_.nodes} nodes"
            log.warning("run %s: %s; workers restart as round %d with %s", run, cause, round_.number, size)
        elif (
            self._embedded is not None
            and self._static_options.node_rank not in (None, round_.rank)
            and round_.nodes > 1
        ):
            text = "run %s: this node has rank %d, because --node_rank=%d counts only without --rdzv_endpoint"
            log.warning(text, run, round_.rank, self._static_options.node_rank)
        self._has_started = True
        text = "run %s: round %d, node %s has rank %d of %d"
        log.info(text, run, round_.number, self._membership.name, round_.rank, round_.nodes)
        return _torch_versions.rendezvous_result(self._setup.own_port, round_.rank, round_.nodes, master)

    def _begin_round(self) -> tuple[str, int]:
        """Joins rounds until one lasts long enough for its agents to meet. Returns MASTER_ADDR and MASTER_PORT."""
        membership = self._membership
        if self._phase == Phase.NEW:  # A run that is closed later stays closed, because that ends this job.
            self._setup.open()
            self._lighthouse.open()
            membership.open(self._options.get("reopen"))
        membership.core.post(events.Joining())
        round_ = (self._supervisor.take_next_round() if self._supervisor else None) or membership.join()
        while (master := self._setup.begin(round_)) is None:
            cause = membership.end_cause or "a node was lost"
            log.warning("run %s: round %d ended before its workers started: %s", membership.run, round_.number, cause)
            round_ = membership.join()
        return master

    def is_closed(self) -> bool:
        return self._membership.is_closed

    def set_closed(self) -> None:
        self._leaving.close_run("closed by an agent")

    def num_nodes_waiting(self) -> int:
        """If the result is above 0, the agent stops its workers and calls next_rendezvous(). That costs no restart."""
        waiting = self._membership.state.nodes_waiting(self._supervisor is not None and self._supervisor.has_next_round)
        if not waiting and not self._membership.state.outcome.is_finishing and not self._membership.has_left:
            self._membership.check_frozen_time()
        return waiting

    def shutdown(self) -> bool:
        """Ends this node's part. Workers that have failed for good close the run; otherwise the other nodes go on."""
        if self._phase == Phase.CLOSED:
            return True
        atexit.unregister(self._at_exit)
        try:
            self._close()
        finally:
            if self._embedded is not None:
                error = sys.exc_info()[1]
                self._embedded.close(torch_adapter.signal_of(error), has_failed=error is not None)
        return True

    def _close(self) -> None:
        try:
            for decision in self._membership.core.post(self._describe_end(sys.exc_info()[1])):
                self._leaving.execute(decision)
            self._leaving.end_roll_calls()
        except RallypointError as error:
            log.warning("run %s: %s", self._membership.run, error)
        self._membership.stop()
        self._setup.end()
        self._lighthouse.close()
        if self._supervisor is not None:
            self._supervisor.close()
        if self._torch_agent is not None:
            self._torch_agent.detach()
            if (end := self._membership.state.outcome.job_end) and end.state == "CANCELLED":
                print_without_traceback(end)
        if self._name_holder is not None:
            self._name_holder.close()

    def _describe_end(self, error: BaseException | None) -> events.Shutdown:
        if error is None or torch_adapter.signal_of(error):
            return events.Shutdown(is_signal=error is not None)
        if hasattr(error, "get_first_failure"):
            rank, first = error.get_first_failure()
            failure = describe_exit(rank, first.exitcode, first.error_file, "failed")
            return events.Shutdown(failure=f"node {self._membership.name}: {failure}")
        has_timed_out = isinstance(error, rendezvous_api().RendezvousTimeoutError)  # Its text names the node.
        text = str(error) if has_timed_out else f"{type(error).__name__}: {error}"
        return events.Shutdown(error=shortened(text) or type(error).__name__, has_timed_out=has_timed_out)

    def _at_exit(self) -> None:
        """After a signal, torch does not call shutdown()."""
        if os.getpid() != self._pid:
            return
        if self._phase != Phase.NEW:
            self._leaving.leave_after_signal()
        if self._embedded is not None:
            self._embedded.close(signal.SIGTERM)


def _introduce(agent: Any) -> None:
    """Gives our handler its agent. Agents with other handlers run unchanged."""
    handler = agent.get_worker_group().spec.rdzv_handler
    if isinstance(handler, RallypointRendezvousHandler):
        handler._supervise(agent)


@functools.cache
def _handler_class() -> type[RallypointRendezvousHandler]:
    """Adds torch's base class, which cannot be imported while torch loads this module."""
    bases = (RallypointRendezvousHandler, rendezvous_api().RendezvousHandler)
    return type("RallypointRendezvousHandler", bases, {})


def create_handler(params: Any) -> RallypointRendezvousHandler:
    """Returns a handler for torch's RendezvousParameters."""
    if not params.run_id or params.run_id == "none":
        raise InvalidArgument(
            '--rdzv_id: name the job; under torchrun\'s default id "none" unrelated jobs would meet. With accelerate, '
            "set PET_RDZV_ID in the environment; in a PyTorchJob, set rdzvId in elasticPolicy"
        )
    _warn_of_unknown_compat()
    endpoints = _native.endpoints_of(endpoints=params.endpoint or None)
    return _new_handler(params, endpoints, str(params.run_id), params.min_nodes, dict(params.config))


def create_embedded_handler(params: Any) -> RallypointRendezvousHandler:
    """Starts a member if this is a host of the endpoint. Like c10d, it returns a handler when the endpoint serves."""
    _warn_of_unknown_compat()
    cluster = EmbeddedCluster(params)
    try:
        return _new_handler(
            params, cluster.endpoints, cluster.settings.run, cluster.settings.min_nodes, cluster.conf, cluster
        )
    except BaseException:
        cluster.close()
        raise


def _warn_of_unknown_compat() -> None:
    try:
        read_compat(is_strict=True)
    except InvalidArgument as error:
        log.warning("%s", error)


def _new_handler(
    params: Any,
    endpoints: list[str],
    run: str,
    min_nodes: int,
    conf: dict[str, Any],
    embedded: EmbeddedCluster | None = None,
) -> RallypointRendezvousHandler:
    if (workers := torch_adapter.workers_per_node()) is not None:
        conf.setdefault("local_world_size", workers)
    local_addr = getattr(params, "local_addr", None)
    return _handler_class()(endpoints, run, min_nodes, params.max_nodes, local_addr, conf, _embedded=embedded)


def get_handler() -> Callable[[Any], RallypointRendezvousHandler]:
    """The entry point `rallypoint` of torchrun.handlers."""
    return create_handler


def get_embedded_handler() -> Callable[[Any], RallypointRendezvousHandler]:
    """The entry point `rallypoint-embedded` of torchrun.handlers."""
    return create_embedded_handler


def register() -> None:
    """Makes both backends known to a PyTorch that does not look for entry points (before 2.6)."""
    from torch.distributed.elastic.rendezvous import rendezvous_handler_registry

    creators = {_torch_versions.BACKEND: create_handler, _torch_versions.EMBEDDED_BACKEND: create_embedded_handler}
    for name, creator in creators.items():
        with contextlib.suppress(ValueError):  # It is registered already.
            rendezvous_handler_registry.register(name, creator)


def main(arguments: Iterable[str] | None = None) -> None:
    """Runs torchrun with our backends registered. --rdzv_backend defaults to rallypoint."""
    from torch.distributed import run

    register()
    torch_adapter.repair_redirects()
    words = list(sys.argv[1:] if arguments is None else arguments)
    if os.environ.get("PET_RDZV_BACKEND") != _torch_versions.EMBEDDED_BACKEND and not any(
        word.startswith(("--rdzv_backend", "--rdzv-backend", "--standalone")) for word in words
    ):
        words.insert(0, "--rdzv_backend=rallypoint")
    run.main(words)


if __name__ == "__main__":
    main()
