"""Reads the entries of PyTorch's flight recorders, as a probe sends them."""

from __future__ import annotations

import dataclasses
import json
import re
from typing import Any

from .worker import Answer

# "gloo:all_reduce", "nccl:send 0->1" or "gloo:recv 0<-?". The numbers are ranks of the group.
_PROFILING_NAME = re.compile(r"(?:([^:]*):)?(\S*)(?: \d+(?:->|<-)(\d+))?")
_EQUAL_SHAPES = ("all_reduce", "broadcast", "reduce")


@dataclasses.dataclass
class Entry:
    group: str
    ranks: list[int]  # of the group
    backend: str
    name: str
    sequence: int  # of the group's newest collective
    is_p2p: bool
    peer: int | None  # a global rank
    shape: str  # empty unless all ranks must pass the same one
    is_finished: bool
    is_first: bool = False  # of all that its recorder has ever had
    created_ns: int = 0  # by the wall clock
    # Its time in communication; None if that is not known. Only with gloo does it begin at `created_ns`.
    duration_ns: int | None = None


def _duration_ns(found: dict[str, Any], backend: str | None) -> int | None:
    """With NCCL the times of an entry say when the CPU has queued it, and when a watchdog has looked at it."""
    if backend != "gloo":
        return None if found.get("duration_ms") is None else round(found["duration_ms"] * 1e6)
    completed_ns = found.get("time_discovered_completed_ns")
    return max(0, completed_ns - found["time_created_ns"]) if completed_ns else None


def _entry(found: dict[str, Any], ranks: list[int]) -> Entry:
    match = _PROFILING_NAME.match(found["profiling_name"])
    assert match is not None
    backend, name, peer = match.groups()
    shapes = map("{}{}".format, found["input_dtypes"], found["input_sizes"]) if name in _EQUAL_SHAPES else ()
    return Entry(
        group=found["process_group"][0],
        ranks=ranks,
        backend=backend or "",
        name=name,
        sequence=found.get("collective_seq_id", 0),
        is_p2p=found.get("is_p2p", False),
        peer=ranks[int(peer)] if peer is not None and int(peer) < len(ranks) else None,
        shape=", ".join(shapes)[:100],
        is_finished=bool(found.get("retired")) or found.get("state") == "completed",
        is_first=found.get("record_id") == 0,
        created_ns=found.get("time_created_ns", 0),
        duration_ns=_duration_ns(found, backend),
    )


def _separate_halves(entries: list[Entry], mixed: list[str]) -> None:
    """The backends of a group such as "cpu:gloo,cuda:nccl" count their collectives separately, under one name."""
    others = {*mixed, *(entry.group for entry in entries if entry.backend != "gloo")}
    for entry in entries:
        if entry.backend == "gloo" and entry.group in others:
            entry.group += " (gloo)"


def _finish_batches(entries: list[Entry]) -> None:
    """The parts of a batch, as of batch_isend_irecv(), never finish in the recorder (pytorch#137969).

    The old NCCL backend adds an entry "coalesced" for the whole batch. The new one does not, but it runs the operations
    of a group in order.
    """
    parts: dict[str, list[Entry]] = {}  # by group: the unfinished entries since the last finished one
    for entry in entries:
        if not entry.is_finished and entry.name != "coalesced":
            parts.setdefault(entry.group, []).append(entry)
            continue
        for part in parts.pop(entry.group, []):
            is_part = entry.name == "coalesced" and (part.is_p2p or part.sequence == entry.sequence)
            part.is_finished = entry.is_finished and (is_part or entry.backend == "nccl2")
            if is_part:
                part.duration_ns = 0  # The entry of the batch has it.


def entries_of(answer: Answer) -> list[Entry]:
    """Returns the entries of the worker's present groups, oldest first."""
    ranks = {name: members for name, members, _ in answer["groups"]}
    found = [entry for text in set(answer["recorders"]) for entry in json.loads(text).get("entries", [])]
    found.sort(key=lambda entry: (entry.get("time_created_ns", 0), entry.get("record_id", 0)))
    entries = [_entry(entry, ranks[name]) for entry in found if (name := entry["process_group"][0]) in ranks]
    _separate_halves(entries, answer.get("mixed_groups", []))
    _finish_batches(entries)
    return entries
