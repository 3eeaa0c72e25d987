"""What --rdzv_conf may say: settings of the run, by names and units for people, and of the agent."""
import difflib
import ipaddress
import math
import re
from typing import Any, Dict, List, NamedTuple, Optional, Tuple

from ._times import parse_seconds
from .errors import InvalidArgument


class Key(NamedTuple):
    """A key of --rdzv_conf. deploy/reference/generate makes docs/reference/rdzv-conf.md from the first three fields."""

    default: str
    allowed: str
    meaning: str
    field: str = ""  # of the run's config, if the key has one; the plug-in only passes it on, and a member checks it
    hint: str = ""  # what an error message says about the key


_CHOICES = {
    "on_lost": ("stop", "continue", "peers"),
    "store": ("shared", "local"),
    "protocol": ("http", "https"),
    "rank_order": ("text", "numeric"),
}


def _one_of(key: str) -> str:
    return ", ".join(f"`{choice}`" for choice in _CHOICES[key])


# All keys by subject. A key that is neither here nor in IGNORED or ALIASES is unknown.
KEYS: Dict[str, Dict[str, Key]] = {
    "Rounds and lost nodes": {
        "join_timeout": Key(
            "10m", "1ms to 30d",
            "How long a node waits for a round before it gives up. Spares and drained nodes wait without a limit.",
            "join_timeout_ms", "seconds that a node waits for its round before it gives up, told whom it waited for",
        ),
        "last_call_timeout": Key(
            "30s", "0 to 1d",
            "How long a job that has the minimum of --nnodes waits for more nodes. After the loss of a node, the wait "
            "is shorter.",
            "last_call_ms", "seconds that a round with the least number of nodes waits for more",
        ),
        "reconnect_timeout": Key(
            "3s", "0 to 1d",
            "A node is lost if its connection breaks and it does not reconnect within this time.",
            "reconnect_ms", "seconds in which a node whose connection broke may come back",
        ),
        "heartbeat_timeout": Key(
            "30s", "100ms to 1d",
            "A node is lost if it is silent for this time. It always gets at least `reconnect_timeout` plus 9 s, or "
            "plus 18 s after a leader election or the loss of the member that it was connected to.",
            "heartbeat_ms", "seconds of silence after which a node is lost",
        ),
        "rejoin_timeout": Key(
            "1m", "0 to 1d",
            "How long the nodes of a failed round have to stop their workers and join again. They always get at least "
            "`heartbeat_timeout` plus 9 s, so that a silent node has frozen its workers by then.",
            "rejoin_ms", "seconds that members of a broken round have to stop their workers and come back",
        ),
        "abandon_timeout": Key(
            "1d", "0 to 365d",
            "An unfinished job fails after this time without agents. 0 means never.",
            "abandon_ms",
            "seconds after which a run that all agents have left without an end has failed; 0 = never (default: a day)",
        ),
        "on_lost": Key(
            "`stop`", _one_of("on_lost"),
            "What happens to the workers when their agent cannot reach the cluster. With `stop` they are frozen. With "
            "`peers` they run while all agents of their round reach each other and none reaches the cluster; set it "
            "on all nodes. With `continue` they are never frozen, and also survive the death of their agent.",
        ),
    },
    "Nodes and ranks": {
        "node_name": Key(
            "the host name", "up to 256 bytes",
            "The name by which a restarted agent is recognized and gets its rank back. By default, further agents of "
            "the job on one host are named `HOST_1` and so on.",
        ),
        "topology": Key(
            "none", "up to 8 labels with `/` between them",
            "The node's place, widest label first, such as `fabric/rack/host`. The first round assigns the ranks in "
            "the order of these labels.",
        ),
        "rank_order": Key(
            "that of the installed c10d", _one_of("rank_order"),
            "How the first round orders the nodes. `numeric` puts `gpu9` before `gpu10`, by adding a last `topology` "
            "label. `text` compares their names as text. Set it on all nodes.",
        ),
        "job_key": Key(
            "a hash of the script's name, its arguments and --nnodes", "up to 4096 bytes",
            "An agent is refused if its key differs from that of the job's other agents. Set the same text on all "
            "nodes if their commands differ. In an embedded launch with --node_rank and without an endpoint, the "
            "default leaves the arguments out.",
        ),
        "take_over": Key(
            "`false`", "`true`, `false`",
            "With `true`, this agent gets its node's name at once, and no round waits for that node's last workers. "
            "Use it only if you know that they are gone.",
        ),
        "reopen": Key(
            "not set", "`true`, `false`",
            "Whether this launch may run a job again that has ended. If the key is not set, a cancelled job stays "
            "cancelled, and a success stands until agents with the same command fill the maximum of --nnodes.",
        ),
        "local_world_size": Key(
            "--nproc_per_node", "1 to 4096",
            "The number of workers that the cluster shows for this node. It does not change how many start.",
        ),
        "data": Key("none", "up to 64 KiB", "Free JSON about this node, which the other nodes can read."),
    },
    "The workers' store": {
        "store": Key(
            "`shared`", _one_of("store"),
            "With `shared`, MASTER_ADDR and MASTER_PORT lead to the agent of rank 0. With `local`, they lead to each "
            "node's own agent on 127.0.0.1. `local` cannot be combined with `on_lost=peers`.",
        ),
        "node_address": Key(
            "--local_addr, or the address from which the node reaches the cluster", "a host name or address",
            "MASTER_ADDR, if this node has rank 0.",
        ),
        "master_port": Key(
            "a free port from 15100 to 18990", "0 to 65535",
            "MASTER_PORT, if this node has rank 0. 0 means the default.",
        ),
        "store_clients": Key(
            "none", "addresses or networks with `+` between them",
            "Further machines that MASTER_PORT admits, such as `10.1.2.3+172.17.0.0/16`. Those of the job need not be "
            "listed.",
        ),
    },
    "Hangs and progress": {
        "stall_timeout": Key(
            "0", "0 to 49d",
            "The workers restart after this time without progress. 0 means never. It also applies before the first "
            "step, so set it above your longest start, evaluation and checkpoint. It is refused with `diagnosis=off`.",
            "stall_ms",
            "seconds without progress after which other workers have failed, also before their first step; 0 = never",
        ),
        "hang_timeout": Key(
            "0", "0 to 1d",
            "For scripts that call `job.report()`: the workers restart if one of them reports no step for this time. "
            "0 means never. If it is set, it replaces `stall_timeout` once the round has reported a step.",
            "hang_ms", "seconds without a step after which a worker that reports steps has failed; 0 = never",
        ),
        "suspect_after": Key(
            "10s", "a time above 0",
            "After this time without progress, the agent asks the cluster which rank hangs. That stops no worker. The "
            "default grows to 30 s after false alarms, and is at most `stall_timeout`.",
        ),
        "diagnosis": Key(
            "not set", "`on`, `off`",
            "Whether the agent adds its probe to the workers, a module that reports their stacks, exceptions and "
            "steps. If the key is not set, it does, with one exception: a shell script under --no-python gets no "
            "probe if `PYTHONPATH` is empty and `stall_timeout` is not set. `on` adds the probe there too, by setting "
            "`PYTHONPATH`. With `off`, no steps are counted, no slow node is named, and only `hang_timeout` notices a "
            "hang.",
        ),
        "straggler_steps": Key(
            "0", "0 to 1099511627776",
            "A worker that is this many steps behind the median is reported as a straggler. 0 means never. It is for "
            "asynchronous jobs that call `job.report()`, because no rank of a synchronous job falls behind.",
            "straggler_steps", "steps behind the median that make a straggler; 0 = nobody is one",
        ),
        "max_rounds_without_step": Key(
            "0", "0 to 100",
            "The job fails when this many rounds in a row have failed without a new step. 0 means never. Give all "
            "agents the same value, because the one that joined last decides.",
        ),
    },
    "Restarts": {
        "restart_budget": Key(
            "100", "0 to 1000000",
            "How many failures the job survives on all nodes together, including hangs and lost nodes. Each hour that "
            "a round runs gives one back.",
            "restart_budget", "failures that the whole run may survive; each hour of running gives one back",
        ),
        "backoff": Key(
            "0", "0 to 1d",
            "The pause after the first failure. It doubles with each further failure.",
            "backoff_ms", "seconds of pause after the first failure; doubles with each one",
        ),
        "backoff_max": Key(
            "5m", "0 to 1d",
            "The longest pause after a failure.",
            "backoff_max_ms", "it grows no further",
        ),
        "cool_down": Key(
            "0", "0 to 30d",
            "A node that fails `flap_failures` times within `flap_window` is left out of the rounds for this time. 0 "
            "leaves no node out.",
            "cool_down_ms", "seconds for which it is left out; 0 = never",
        ),
        "flap_failures": Key(
            "3", "1 to 1000",
            "The number of failures of one node that starts its `cool_down`.",
            "flap_failures", "failures of one node in flap_window before its cool-down",
        ),
        "flap_window": Key(
            "10m", "1ms to 30d",
            "The time within which those failures count.",
            "flap_window_ms", "seconds in which flap_failures of one node exclude it",
        ),
        "check_command": Key(
            "none", "a shell command without commas",
            "The agent runs it before each round. The node takes part only if it exits with 0.",
        ),
        "check_timeout": Key(
            "5m", "a time above 0",
            "`check_command` has failed if it takes longer. A value above 86,000 s counts as 86,000 s.",
        ),
        "warm_restarts": Key(
            "`false`, or `true` with `warm_imports`", "`true`, `false`",
            "With `true`, the agent keeps interpreters that have already imported torch. They become the workers of "
            "the next round.",
        ),
        "warm_imports": Key(
            "none", "names of modules with `+` between them",
            "Further modules that these interpreters import, such as `lightning+my_package.models`.",
        ),
    },
    "Saves": {
        "save_timeout": Key(
            "10m", "a time above 0, up to 1d",
            "How long all workers have to reach the step of a planned save, and to save. It also limits the wait for "
            "a worker that is saving when its round ends.",
        ),
        "restart_after_signal": Key(
            "`true`", "`true`, `false`",
            "With `true`, workers start again if they exit with 0 after an agent of the job got a signal, or after a "
            "planned save. With `false`, they have finished. Use that for a script that must not run again after its "
            "end.",
        ),
    },
    "TLS and logins": {
        "cacert": Key("none", "a file", "The CAs that have signed the members' certificates."),
        "cert": Key("none", "a file", "This node's client certificate."),
        "key": Key("none", "a file", "The private key of that certificate."),
        "server_name": Key("the endpoint's host", "a host name", "The name in the members' certificates."),
        "protocol": Key(
            "`http`", _one_of("protocol"),
            "`https` turns TLS on, with the system's CAs unless `cacert` is set. Each of the keys above turns TLS on "
            "too, even with `http`.",
        ),
        "user": Key("none", "a name", "The user that the agent logs in as."),
        "password_file": Key("none", "a file", "The file with that user's password."),
    },
    "Embedded jobs": {
        "is_host": Key(
            "whether the agent runs on the listed host", "`true`, `false`",
            "Whether this agent starts the member. Use it behind NAT or a service address. It is ignored if "
            "--rdzv_endpoint lists several hosts.",
        ),
        "member_port": Key(
            "--master_port minus 1013", "0 to 65535, except 2379 and the master port",
            "The member's port on node 0, in a command with --master_addr or --node_rank. Set it on all nodes. 0 "
            "means the default.",
        ),
        "member_dir": Key(
            "`TMPDIR`", "a folder",
            "Where the member creates its temporary folder.",
        ),
        "report_dir": Key(
            "--log_dir", "a folder, or `/dev/null`",
            "Where the job's report is saved as HTML and JSON. With `/dev/null`, or without a folder, none is saved.",
        ),
        "read_timeout": Key(
            "none", "a time",
            "An agent waits for the first answer of the members for this time or `join_timeout`, whichever is longer.",
        ),
        "timeout": Key(
            "900", "whole seconds",
            "The default of `join_timeout` in a command with --master_addr or --node_rank, as with plain torchrun. It "
            "has no effect in other commands.",
        ),
        "store_type": Key(
            "none", "`file`",
            "As in c10d, --rdzv_endpoint is then a path that all nodes share. The first agent starts the only member, "
            "and writes its address to `PATH.rallypoint`. Other values have no effect.",
        ),
    },
    "torchft": {
        "lighthouse": Key(
            "none", "a name, not a URL",
            "The name of the Lighthouse that all replica groups of the job share. The keys below need it.",
            hint="the name of the Lighthouse that all replica groups of a torchft job share",
        ),
        "lighthouse_min_replicas": Key(
            "none", "1 to 1024",
            "The fewest replica groups that form a quorum. It is required with `lighthouse`.",
            hint="the fewest replica groups that form a quorum",
        ),
        "lighthouse_join_timeout": Key(
            "1m", "0 to 1d",
            "How long a majority of the groups waits for living groups that have not yet asked for a quorum.",
        ),
        "lighthouse_heartbeat_timeout": Key(
            "5s", "1ms to 1d",
            "This group counts as dead after this time of silence. Below 3 s, the failure of a member can exclude the "
            "group for some steps.",
        ),
    },
    "Keys of c10d": {
        "keep_alive_interval": Key(
            "5s", "0 to 65535s",
            "If this time, multiplied by `keep_alive_max_attempt`, is above 30 s, the product is the default of "
            "`heartbeat_timeout`.",
        ),
        "keep_alive_max_attempt": Key("3", "0 to 65535", "The factor for `keep_alive_interval`."),
    },
}
# Keys of torch's own backends -> why they have no effect here. The embedded backend takes store_type out before.
IGNORED = {
    "close_timeout": "closing a run waits for no other node",
    "store_type": "the store is in the cluster",
    "use_libuv": "the store is in the cluster",
    "cas_backoff_max_seconds": "nodes do not compete for a key when they join",
    "rank": "the cluster assigns the ranks",
    "etcd_prefix": "runs are not stored under keys; --rdzv_id separates jobs",
}
ALIASES = {"ca_cert": "cacert", "ssl_cert": "cert", "ssl_cert_key": "key", "username": "user", "min_replicas": "lighthouse_min_replicas"}

_ALL = {name: key for keys in KEYS.values() for name, key in keys.items()}
# Key -> (field of the run's config, hint).
_SECONDS = {name: (key.field, key.hint) for name, key in _ALL.items() if key.field.endswith("_ms")}
_NUMBERS = {name: (key.field, key.hint) for name, key in _ALL.items() if key.field and name not in _SECONDS}
_OTHERS = [name for name, key in _ALL.items() if not key.field and name not in IGNORED]
_LIGHTHOUSE_KEYS = {name: key.hint for name, key in KEYS["torchft"].items()}
FALSE_WORDS = ("0", "false", "f", "no", "n", "off")
_SWITCHES = [name for name, key in _ALL.items() if key.allowed in ("`true`, `false`", "`on`, `off`")]
_HEARTBEAT_DEFAULT_MS = 30_000


_NODES = {
    "min_nodes": ("min_nodes", "fewer never start"),
    "max_nodes": ("max_nodes", "more stand by"),
}


def main_key(key: str) -> str:
    return ALIASES.get(key, key)


def is_known(key: str) -> bool:
    return any(main_key(key) in keys for keys in (_SECONDS, _NUMBERS, _OTHERS, IGNORED))


def similar_key(key: str) -> str:
    """Returns the known key that this one resembles, or nothing."""
    known = [*_SECONDS, *_NUMBERS, *_OTHERS, *ALIASES, "store_type"]
    return "".join(difflib.get_close_matches(key.lower().replace("-", "_"), known, 1, 0.8))


def hint_for(key: str, config: Dict[str, Any]) -> str:
    """Returns the end of a message about an unknown key."""
    if similar := similar_key(key):
        return f". Did you mean {similar}?"
    if "check_command" in config or "warm_imports" in config:
        return ". A comma ends a value, so put a command with commas into a script, and + between modules."
    return ""


def _unknown_key(key: str, config: Dict[str, Any]) -> InvalidArgument:
    allowed = sorted([*_SECONDS, *_NUMBERS, *_OTHERS])
    advice = "" if similar_key(key) else f"; allowed are {', '.join(allowed)}"
    return InvalidArgument(f"--rdzv_conf: there is no key \"{key}\"{advice}{hint_for(key, config)}")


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


def parse_switch(name: str, value: Any) -> bool:
    """`name` says where the user has written the value."""
    text = str(value).strip().lower()
    if text not in ("1", "true", "t", "yes", "y", "on", *FALSE_WORDS):
        raise InvalidArgument(f"{name}={value!r} is not true or false")
    return text not in FALSE_WORDS


def _networks(key: str, value: Any) -> List[str]:
    try:
        return [str(ipaddress.ip_network(text, strict=False)) for text in re.findall(r"[^\s+;,]+", str(value))]
    except ValueError as error:
        raise InvalidArgument(f"--rdzv_conf: {key}: {error}; write it as in {key}=10.1.2.3+172.17.0.0/16") from None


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
    return [f"{key} is ignored, because {IGNORED[key]}" for key in others if key in IGNORED]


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
        elif key in _SWITCHES:
            others[key] = parse_switch(f"--rdzv_conf: {key}", value)
        elif key == "store_clients":
            others[key] = _networks(key, value)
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
        elif key == "warm_imports":
            others[key] = _module_names(key, value)
        elif key == "check_timeout":
            others[key] = _positive_seconds(key, value)
        elif key == "save_timeout":
            others[key] = _positive_seconds(key, value)
            if others[key] > 24 * 3600:
                raise InvalidArgument(f"--rdzv_conf: {key}={value!r} is more than a day")
        elif key in _OTHERS or key in IGNORED:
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
