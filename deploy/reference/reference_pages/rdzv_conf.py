"""rdzv-conf.md, from the table of keys by which the torchrun plug-in checks --rdzv_conf."""

import importlib
import sys
import types

from . import markdown
from .sources import REPOSITORY, SourceError

SOURCE = "client/python/rallypoint/conf.py"
INTRODUCTION = """\
Give the options of the torchrun plug-in as one list, such as `--rdzv_conf=join_timeout=20m,node_name=gpu-01`, or in the
variable `PET_RDZV_CONF`. A comma ends a value. A time is a number of seconds, or has a unit, as in `500ms`, `10m` or `1d12h`.
The backend `rallypoint` refuses an unknown key. `rallypoint-embedded` refuses one that resembles a known key, and warns of any other, because c10d ignores unknown keys.

A key with the scope *job* holds for all nodes. The first agent that joins a job without agents sets these keys, and `--nnodes`.
A later agent with other values warns that they are ignored. [`job.configure()`](../clients/python.md) changes them from Python.
Each agent reads the keys with the scope *agent* for itself. The [glossary](../glossary.md) explains the terms."""
# By the subjects of the table.
INTRODUCTIONS = {
    "Rounds and lost nodes": """\
In a command with `--master_addr` or `--node_rank`, `join_timeout` and `heartbeat_timeout` have
[other defaults](torchrun.md#lost-nodes-in-a-static-launch). Unless you set `join_timeout`, an embedded job of
[Slurm's tasks](../training/slurm.md) waits only 30 s for a node that is gone. [Outages](../training/outages.md) explains `on_lost`.""",
    "The workers' store": "See [the rules for MASTER_ADDR and MASTER_PORT](torchrun.md#master_addr-and-master_port).",
    "Hangs and progress": "The guides are [Hangs](../training/hangs.md) and [Goodput](../training/goodput.md).",
    "Restarts": "The guide is [Restarts](../training/restarts.md).",
    "Saves": "The guide is [Saves](../training/saves.md).",
    "TLS and logins": """\
These keys are for [a job on a cluster](../training/cluster.md), and `rallypoint-embedded` refuses them. They take precedence over
the [client's environment variables](../clients/python.md). A password or token in `--rdzv_conf` is refused, because process lists
and torchrun's log show that option.""",
    "Embedded jobs": "These keys have an effect only with [`rallypoint-embedded`](../training/embedded.md).",
    "torchft": "The guide is [torchft](../training/torchft.md).",
}


def load_conf() -> types.ModuleType:
    """Imports the file of this checkout, even if a package rallypoint is installed, and not the package's __init__."""
    package = sys.modules.setdefault("plug_in_source", types.ModuleType("plug_in_source"))
    package.__path__ = [str((REPOSITORY / SOURCE).parent)]
    return importlib.import_module("plug_in_source.conf")


def key_row(conf: types.ModuleType, subject: str, name: str) -> list[str]:
    key = conf.KEYS[subject][name]
    texts = [markdown.prose(text) for text in (key.default, key.allowed, key.meaning)]
    if not all(texts):
        raise SourceError(f"the key {name} in {SOURCE} lacks its default, allowed values or meaning; add them")
    names = [name, *(alias for alias, main_key in conf.ALIASES.items() if main_key == name)]
    return [markdown.target(name) + " or ".join(f"`{each}`" for each in names), "job" if key.field else "agent", *texts]


def make_page(_binary: str) -> str:
    conf = load_conf()
    if unknown := INTRODUCTIONS.keys() - conf.KEYS.keys():
        raise SourceError(f"{SOURCE} has no subject {min(unknown)!r}; adapt deploy/reference/reference_pages")
    blocks = [INTRODUCTION, markdown.contents([*conf.KEYS, "Ignored keys"])]
    for subject, keys in conf.KEYS.items():
        rows = [key_row(conf, subject, name) for name in keys]
        table = markdown.table(["key", "scope", "default", "allowed", "meaning"], rows)
        blocks += [f"## {subject}", INTRODUCTIONS.get(subject, ""), table]
    reasons = [[f"`{name}`", markdown.prose(reason)] for name, reason in conf.IGNORED.items()]
    blocks += [
        "## Ignored keys",
        "These keys of PyTorch's own backends get a warning and have no effect, except `store_type` in an embedded job.",
        markdown.table(["key", "reason"], reasons),
    ]
    return markdown.page("Keys of `--rdzv_conf`", SOURCE, blocks)
