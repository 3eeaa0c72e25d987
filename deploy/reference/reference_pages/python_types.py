"""The types of the messages that the core of the torchrun agent sends and reads, from the protos."""

import textwrap

from .protos import Entry, Protos

PATH = "../../client/python/rallypoint/_agent/core/messages.py"
ROOTS = (
    *("AgreeRequest", "AgreeResponse", "ConfirmRequest", "ConfirmResponse", "DescribeRequest", "HoldRequest"),
    *("JoinResponse", "MoveRequest", "RunResponse", "WatchRequest"),
)
HEAD = '''\
"""The cluster's messages as JSON. deploy/reference/generate writes this file from the protos, so do not edit it.

A request may leave out any field. An answer leaves out only messages and optional fields that are not set.
An enum that is not set has a name that ends with UNSPECIFIED, which is not listed here.
"""

from __future__ import annotations

from typing import Literal, TypedDict, Union

Int64 = Union[int, str]  # An answer has it as text.
'''
SCALARS = {"string": "str", "bytes": "str", "bool": "bool", "double": "float", "float": "float"}
WIDTH = 120


def class_name(name: str) -> str:
    return name.replace(".", "")


def annotation(entry: Entry, protos: Protos) -> str:
    if entry.type in protos.types:
        text = class_name(entry.type)
    else:
        text = SCALARS.get(entry.type) or ("Int64" if entry.type.endswith("64") else "int")
    return f"list[{text}]" if entry.label == "repeated" else text


def definition(name: str, protos: Protos) -> str:
    entries = protos.types[name].entries
    if not protos.types[name].is_enum:
        fields = "".join(f"    {entry.name}: {annotation(entry, protos)}\n" for entry in entries)
        return f"class {class_name(name)}(TypedDict, total=False):\n{fields}"
    values = ", ".join(f'"{entry.name}"' for entry in entries)
    lines = textwrap.fill(values, WIDTH, initial_indent="    ", subsequent_indent="    ")
    return f"{class_name(name)} = Literal[\n{lines}\n]  # fmt: skip\n"


def make_page(_binary: str) -> str:
    protos, names = Protos(), list(ROOTS)
    for name in names:
        names += sorted({entry.type for entry in protos.types[name].entries} & protos.types.keys() - {*names})
    return "\n\n".join([HEAD, *(definition(name, protos) for name in sorted(names))])
