"""Reads torch's RendezvousParameters as c10d would, or as the backend `static` would."""

from __future__ import annotations

import contextlib
import dataclasses
import os
from collections.abc import Iterable
from typing import Any

from ... import conf
from ..._times import parse_seconds
from ...client import Client
from ...errors import InvalidArgument
from ...security import LOGIN_SETTINGS, TLS_SETTINGS, environment_settings, variable_of
from ..core.values import SAVE_SECONDS
from ..job_key import command_key, slow_hash
from ..membership import log
from ..torch_adapter import StaticOptions, given_log_dir
from .hosts import Host, parse_hosts, reserve_port
from .static import PORT_OPTION, StaticLaunch, read_static_launch


@dataclasses.dataclass(frozen=True)
class Settings:
    run: str
    key: str = dataclasses.field(repr=False)  # The members serve only clients that have it.
    hosts: list[Host]
    is_host: bool | None  # With None, the name of the host decides.
    host_file: str  # With it, the last two fields come from that file.
    local_address: str | None
    member_dir: str | None
    report_dir: str  # empty if no report is saved
    min_nodes: int
    join_seconds: float
    has_join_timeout: bool  # The user has set it.
    read_seconds: float  # c10d waits so long for its host; 0 if it is not set
    save_seconds: float
    conf: dict[str, Any]  # the keys of --rdzv_conf that the handler takes
    static: StaticLaunch | None
    is_shared: bool  # Other groups of a Lighthouse may use the members.

    @property
    def port_option(self) -> str:
        """Where the user sets the member's port."""
        return PORT_OPTION if self.static else "--rdzv_endpoint"

    @property
    def arrival_seconds(self) -> float:
        return max(self.join_seconds, self.read_seconds)

    def connect(self, hosts: Iterable[Host], seconds: float) -> Client:
        return Client(list(map(str, hosts)), timeout=seconds, token=self.key, use_environment=False)


def _read_seconds(options: dict[str, Any]) -> float:
    with contextlib.suppress(TypeError, ValueError):  # Release 0.4.0 accepts any value.
        return parse_seconds(options.get("read_timeout", 0))
    return 0.0


def _report_dir(given: object) -> str:
    folder = str(given or given_log_dir() or os.devnull)
    return "" if folder == os.devnull else os.path.abspath(os.path.expanduser(folder))


def _refuse_security(given: dict[str, Any]) -> None:
    found = [f"{key} in --rdzv_conf" for key in given if conf.main_key(key) in TLS_SETTINGS + LOGIN_SETTINGS]
    if str(given.get("protocol")).strip().lower() == "https":
        found.append("protocol=https in --rdzv_conf")
    variables = [variable_of(name) for name in environment_settings() if name != "token"]  # of another job
    variables += [name for name in os.environ if name.startswith("TORCH_TCPSTORE_TLS_")]
    found += [f"the variable {name}" for name in variables if os.environ[name].lower() not in ("", *conf.FALSE_WORDS)]
    if found:
        raise InvalidArgument(
            "embedded members have neither TLS nor logins, so this backend cannot give the protection that "
            f"{' and '.join(found)} would promise; remove that, or use a cluster with --rdzv_backend=rallypoint"
        )


def _find_hosts(
    params: Any, is_host: bool | None, uses_file: bool, resources: contextlib.ExitStack
) -> tuple[list[Host], bool | None]:
    endpoint = (params.endpoint or "").strip()
    if uses_file and endpoint:
        return [], False
    hosts = parse_hosts(endpoint) or parse_hosts("localhost:0" if params.max_nodes == 1 or uses_file else "localhost")
    if not hosts[0].port:
        if params.min_nodes > 1:
            raise InvalidArgument("--rdzv_endpoint: the other nodes cannot find a free port; name a host and a port")
        return [Host("127.0.0.1", reserve_port(resources))], True
    if hosts[0].is_loopback and params.max_nodes > 1:
        text = "only agents of this machine can reach %s; for others, name a host in --rdzv_endpoint%s"
        log.warning(text, hosts[0], "" if endpoint else ", or give every node its --node_rank")
    if len(hosts) > 1 and is_host is not None:
        log.warning("--rdzv_conf: is_host is ignored, because each of the listed hosts runs a member")
        return hosts, None
    return hosts, is_host


def read_settings(params: Any, static_options: StaticOptions, resources: contextlib.ExitStack) -> Settings:
    """`resources` gets the ports and locks that the job must keep."""
    _refuse_security(params.config)
    given = dict(params.config)
    member_dir, uses_file = given.pop("member_dir", None), str(given.pop("store_type", "")).strip().lower() == "file"
    for key in [key for key in given if not conf.is_known(key) and not conf.similar_key(key)]:
        log.warning("--rdzv_conf: the key %r is unknown, and is ignored as in c10d%s", key, conf.hint_for(key, given))
        del given[key]
    if static := read_static_launch(params, static_options, conf.check(given)[1]):
        given = static.conf(given)
    run_config, options = conf.check(given)
    hosts, is_host = (
        ([static.host], not static.node_rank)
        if static
        else _find_hosts(params, options.get("is_host"), uses_file, resources)
    )
    run = "default" if params.run_id in (None, "", "none") else str(params.run_id)
    min_nodes = int(params.max_nodes if static else params.min_nodes)  # Only then can each node have its rank.
    # The groups of a Lighthouse share their members. They differ in their ids, and often in their sizes and arguments.
    lighthouse = str(options.get("lighthouse", ""))
    if "job_key" in params.config:
        key = slow_hash(lighthouse or run, [str(params.config["job_key"])])
    elif lighthouse:
        key = command_key(lighthouse, 0, 0, with_arguments=False)
    else:  # The ranks that the agents claim keep two static launches apart.
        key = command_key(run, min_nodes, int(params.max_nodes), with_arguments=not static)
        given.setdefault("job_key", "embedded")  # The members check the real one.
    return Settings(
        run=run,
        key="key-" + key,  # The library knows an agent by this prefix (client/channel/login.cc).
        hosts=hosts,
        is_host=is_host,
        host_file="" if hosts else params.endpoint.strip(),
        local_address=getattr(params, "local_addr", None),
        member_dir=member_dir and os.path.abspath(os.path.expanduser(member_dir)),
        report_dir=_report_dir(given.pop("report_dir", None)),
        min_nodes=min_nodes,
        join_seconds=run_config.get("join_timeout_ms", 600_000) / 1000,
        has_join_timeout="join_timeout" in params.config,
        read_seconds=_read_seconds(options),
        save_seconds=options.get("save_timeout", SAVE_SECONDS),
        conf=given,
        static=static,
        is_shared=bool(lighthouse),
    )
