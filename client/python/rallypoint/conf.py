"""What --rdzv_conf may say: settings of the run, by names and units for people, and of the agent."""
import difflib
import math
import re
from typing import Any, Dict, List, Optional, Tuple

from ._times import parse_seconds
from .errors import InvalidArgument

# Key -> (field of the run's config, what it is).
_SECONDS = {
    "join_timeout": ("join_timeout_ms", "seconds that a node waits for its round before it gives up, told whom it waited for"),
    "last_call_timeout": ("last_call_ms", "seconds that a round with the least number of nodes waits for more"),
    "heartbeat_timeout": ("heartbeat_ms", "seconds of silence after which a node is lost"),
    "reconnect_timeout": ("reconnect_ms", "seconds in which a node whose connection broke may come back"),
    "rejoin_timeout": ("rejoin_ms", "seconds that members of a broken round have to stop their workers and come back"),
    "backoff": ("backoff_ms", "seconds of pause after the first failure; doubles with each one"),
    "backoff_max": ("backoff_max_ms", "it grows no further"),
    "flap_window": ("flap_window_ms", "seconds in which flap_failures of one node exclude it"),
    "cool_down": ("cool_down_ms", "seconds for which it is left out; 0 = never"),
    "abandon_timeout": ("abandon_ms", "seconds after which a run that all agents have left without an end has failed; 0 = never (default: a day)"),
    "hang_timeout": ("hang_ms", "seconds without a step after which a worker that reports steps has failed; 0 = never"),
    "stall_timeout": ("stall_ms", "seconds without progress after which other workers have failed, also before their first step; 0 = never"),
}
_NUMBERS = {
    "restart_budget": ("restart_budget", "failures that the whole run may survive; each hour of running gives one back"),
    "flap_failures": ("flap_failures", "failures of one node in flap_window before its cool-down"),
    "straggler_steps": ("straggler_steps", "steps behind the median that make a straggler; 0 = nobody is one"),
}
_LIGHTHOUSE_KEYS = {
    "lighthouse": "the name of the Lighthouse that all replica groups of a torchft job share",
    "lighthouse_min_replicas": "the fewest replica groups that form a quorum",
    "lighthouse_join_timeout": "seconds that a quorum waits for living groups that have not asked (default: 60)",
    "lighthouse_heartbeat_timeout": "seconds of silence after which a group is dead (default: 5)",
}
_OTHERS = {
    "node_name": "this node's identity over restarts; ranks hang on it (default: the host's name, and a number if it has several agents of the run)",
    "topology": "labels of where it is, widest first, with / between: fabric/rack/host",
    "rank_order": "text (default): gpu10 gets its first rank before gpu9; numeric: after it, as with the current c10d",
    "job_key": "what must be equal for all who meet under this id; another job's agents are refused",
    "local_world_size": "workers on this node, for display (default: torchrun's --nproc_per_node)",
    "take_over": "true: whoever had this node's name before is known to be gone",
    "reopen": "true: opens the run again if an earlier launch has closed it (default: it is opened again unless it was cancelled)",
    "max_rounds_without_step": "the job fails after so many rounds in a row that broke without a new step; 0 = never (default)",
    "on_lost": "stop (default): workers are frozen while the cluster may have given this node up; continue: they are not; peers: they run while all agents of their round reach each other, and none reaches the cluster",
    "warm_restarts": "true: interpreters that have imported torch wait for the next round",
    "warm_imports": "further modules that they import, with + between them; turns warm_restarts on",
    "diagnosis": "on (default): a thread in each worker tells the agent where it stands and what it has raised; off: workers get none",
    "suspect_after": "seconds without progress after which this agent asks for a verdict (default: 10, or stall_timeout if that is shorter)",
    "save_timeout": "seconds in which all workers must reach the step of a planned save, and save (600)",
    "restart_after_signal": "true (default): workers that exit with 0 after an agent got a signal, or after a planned save, start again; false: they have finished",
    "store": "shared (default): MASTER_ADDR and MASTER_PORT lead to rank 0's node; local: to each node's own agent",
    "node_address": "MASTER_ADDR if this node has rank 0 (default: --local_addr, or the address that reaches the cluster)",
    "master_port": "MASTER_PORT if this node has rank 0 (default: a free port)",
    "check_command": "a shell command that runs before each round; a node on which it fails gets no seat",
    "check_timeout": "seconds after which check_command has failed (300)",
    "data": "free JSON about this node for the others",
    **_LIGHTHOUSE_KEYS,
    "protocol": "https: use TLS even if no certificate is named",
    "cacert": "file with the CAs of the members",
    "cert": "file with this node's certificate",
    "key": "file with its private key",
    "server_name": "the name in the members' certificates (default: the endpoint's host)",
    "user": "the user that the agent logs in as",
    "password_file": "file with that user's password",
    "timeout": "torchrun's own; not used",
    "read_timeout": "with rallypoint-embedded: seconds that a node waits for the listed hosts, if that is longer than join_timeout",
    "is_host": "with rallypoint-embedded and one host: whether this agent starts the member (default: if it runs on that host)",
    "member_dir": "with rallypoint-embedded: the place for the member's temporary folder (default: /dev/shm, or TMPDIR if that has more room)",
    "report_dir": "with rallypoint-embedded: the folder for the job's report as HTML and JSON (default: --log_dir; without that, or with /dev/null, none is saved)",
    "member_port": "with rallypoint-embedded and --master_addr or --node_rank: the member's port on node 0 (default: --master_port minus 1013)",
    "keep_alive_interval": "of c10d; times keep_alive_max_attempt, it can lengthen the default heartbeat_timeout",
    "keep_alive_max_attempt": "see keep_alive_interval",
}
_CHOICES = {"on_lost": ("stop", "continue", "peers"), "store": ("shared", "local"), "protocol": ("http", "https"), "rank_order": ("text", "numeric")}
# Keys of torch's own backends -> why they have no effect here.
_IGNORED = {
    "close_timeout": "closing a run waits for no other node",
    "store_type": "the store is in the cluster",
    "use_libuv": "the store is in the cluster",
    "cas_backoff_max_seconds": "nodes do not compete for a key when they join",
    "rank": "the cluster assigns the ranks",
    "etcd_prefix": "runs are not stored under keys; --rdzv_id separates jobs",
}
_ALIASES = {"ca_cert": "cacert", "ssl_cert": "cert", "ssl_cert_key": "key", "username": "user", "min_replicas": "lighthouse_min_replicas"}
_HEARTBEAT_DEFAULT_MS = 30_000


_NODES = {
    "min_nodes": ("min_nodes", "fewer never start"),
    "max_nodes": ("max_nodes", "more stand by"),
}


def main_key(key: str) -> str:
    return _ALIASES.get(key, key)


def is_known(key: str) -> bool:
    return any(main_key(key) in keys for keys in (_SECONDS, _NUMBERS, _OTHERS, _IGNORED))


def hint_for(key: str, config: Dict[str, Any]) -> str:
    """Returns the end of a message about an unknown key."""
    if similar := difflib.get_close_matches(key, [*_SECONDS, *_NUMBERS, *_OTHERS], 1, 0.8):
        return f". Did you mean {similar[0]}?"
    if "check_command" in config or "warm_imports" in config:
        return ". A comma ends a value, so put a command with commas into a script, and + between modules."
    return ""


def _unknown_key(key: str, config: Dict[str, Any]) -> InvalidArgument:
    allowed = sorted([*_SECONDS, *_NUMBERS, *_OTHERS])
    return InvalidArgument(f"--rdzv_conf: there is no key \"{key}\"; allowed are {', '.join(allowed)}{hint_for(key, config)}")


def _field(key: str, value: Any, numbers: Dict[str, Tuple[str, str]]) -> Optional[Tuple[str, int]]:
    """(field of the run's config, its value), or None if the key is not one of the run's."""
    try:
        if key in _SECONDS:
            return _SECONDS[key][0], int(parse_seconds(value) * 1000) or int(parse_seconds(value) > 0)  # 0 would mean no limit
        return (numbers[key][0], int(value)) if key in numbers else None
    except (TypeError, ValueError, OverflowError):
        raise InvalidArgument(f"{key}={value!r} is not a number ({(_SECONDS.get(key) or numbers[key])[1]})") from None


def of_run(settings: Dict[str, Any]) -> Dict[str, int]:
    """Settings of the run alone, as RunConfig has them."""
    numbers, config = {**_NUMBERS, **_NODES}, {}
    for key, value in settings.items():
        field = _field(key, value, numbers)
        if field is None:
            raise InvalidArgument(f"a run has no setting \"{key}\"; allowed are {', '.join(sorted([*_SECONDS, *numbers]))}")
        config[field[0]] = field[1]
    return config


def _whole_number(key: str, value: Any, most: int) -> int:
    if not str(value).strip().isdecimal() or int(value) > most:
        raise InvalidArgument(f"--rdzv_conf: {key}={value!r} is not a whole number from 0 to {most}")
    return int(value)


def _switch(key: str, value: Any) -> bool:
    text = str(value).strip().lower()
    if text not in ("1", "true", "t", "yes", "y", "on", "0", "false", "f", "no", "n", "off"):
        raise InvalidArgument(f"--rdzv_conf: {key}={value!r} is not true or false")
    return text not in ("0", "false", "f", "no", "n", "off")


def _module_names(key: str, value: Any) -> List[str]:
    names = list(value) if isinstance(value, (list, tuple)) else re.findall(r"[^\s+:;,/]+", str(value))
    for name in names:
        if name.endswith(".py") or not all(part.isidentifier() for part in name.split(".")):
            raise InvalidArgument(f"--rdzv_conf: {key} has {name!r}, which is not the name of a module; write it as after import, such as {key}=transformers+my_package.models")
    return names


def _positive_seconds(key: str, value: Any) -> float:
    try:
        if 0 < parse_seconds(value) < float("inf"):
            return parse_seconds(value)
    except (TypeError, ValueError):
        pass
    raise InvalidArgument(f"--rdzv_conf: {key}={value!r} is not a number of seconds above 0")


def as_written(field: str, value: int) -> str:
    """A field of the run's config as --rdzv_conf has it."""
    keys = [key for key, (name, _) in _SECONDS.items() if name == field]
    return f"{keys[0]}={value / 1000:.15g}" if keys else f"{field}={value}"


def notes(others: Dict[str, Any]) -> List[str]:
    """Explains the accepted keys that have no effect."""
    return [f"{key} is ignored, because {_IGNORED[key]}" for key in others if key in _IGNORED]


def check(config: Dict[str, Any]) -> Tuple[Dict[str, int], Dict[str, Any]]:
    """rdzv_conf checked: (config of the run, the other keys)."""
    run_config: Dict[str, int] = {}
    others: Dict[str, Any] = {}
    for key, value in config.items():
        key = main_key(key)
        field = _field(key, value, _NUMBERS)
        if field is not None:
            run_config[field[0]] = field[1]
        elif key in ("password", "token") or (key == "user" and ":" in str(value) and "password_file" not in config):
            raise InvalidArgument("--rdzv_conf appears in process lists and in torchrun's log, so it takes no password or token; "
                                  "use password_file=PATH, RALLYPOINT_PASSWORD or RALLYPOINT_TOKEN")
        elif key == "diagnosis":
            others[key] = _switch(key, value)
        elif key == "suspect_after":
            others[key] = _positive_seconds(key, value)
        elif key in _CHOICES:
            others[key] = str(value).strip().lower()
            if others[key] not in _CHOICES[key]:
                raise InvalidArgument(f"--rdzv_conf: {key}={value!r} is not one of {', '.join(_CHOICES[key])}")
        elif key == "keep_alive_interval" and not str(value).strip().isdecimal():
            others[key] = _whole_number(key, math.ceil(_positive_seconds(key, value)), 65535)
        elif key in ("master_port", "member_port", "keep_alive_interval", "keep_alive_max_attempt"):
            others[key] = _whole_number(key, value, 65535)
        elif key == "max_rounds_without_step":
            others[key] = _whole_number(key, value, 100)
        elif key in ("warm_restarts", "restart_after_signal"):
            others[key] = _switch(key, value)
        elif key == "warm_imports":
            others[key] = _module_names(key, value)
        elif key == "check_timeout":
            others[key] = _positive_seconds(key, value)
        elif key == "save_timeout":
            others[key] = _positive_seconds(key, value)
            if others[key] > 24 * 3600:
                raise InvalidArgument(f"--rdzv_conf: {key}={value!r} is more than a day")
        elif key in _OTHERS or key in _IGNORED:
            others[key] = value
        else:
            raise _unknown_key(key, config)
    if run_config.get("stall_ms") and not others.get("diagnosis", True):
        raise InvalidArgument("--rdzv_conf: with diagnosis=off the agent cannot see that workers stand still, so stall_timeout "
                              "would have no effect; remove one of them")
    if others.get("on_lost") == "peers" and others.get("store") == "local":
        raise InvalidArgument("--rdzv_conf: store=local keeps the workers' keys in the cluster, so on_lost=peers could not "
                              "outlast an outage; remove one of them")
    silence_ms = 1000 * others.get("keep_alive_interval", 5) * others.get("keep_alive_max_attempt", 3)  # c10d's defaults
    if silence_ms > _HEARTBEAT_DEFAULT_MS:
        run_config.setdefault("heartbeat_ms", silence_ms)
    return run_config, others
