"""Turns the answers of a node's probes into the NodeEvidence of rendezvous/diagnosis.proto."""

from __future__ import annotations

import json
import os
import re
import time
from typing import Any

from ._membership import Message
from ._worker import Answer, Frame, Worker

_OPERATIONS_MAX, _POSITIONS_MAX, _RANGES_MAX = 16, 32, 64  # The cluster takes no more.
_LIBRARY = re.compile(r"^<|/(site|dist)-packages/|/lib(64)?/python3[.\d]*t?/|/rallypoint/_[^/]*(/[^/]*)?\.py$")
# "gloo:all_reduce", "nccl:send 0->1" or "gloo:recv 0<-?". The numbers are ranks of the group.
_PROFILING_NAME = re.compile(r"(?:[^:]*:)?(\S*)(?: \d+(?:->|<-)(\d+))?")
_EQUAL_SHAPES = ("all_reduce", "broadcast", "reduce")
_COLLECTIVES = ("all_", "barrier", "broadcast", "gather", "monitored_barrier", "reduce", "scatter")


def location(frames: list[Frame]) -> str:
    """Returns the innermost line of the user's code. If all code is in packages, it is the innermost one outside torch."""
    for is_foreign in (_LIBRARY.search, lambda path: "/torch/" in path, lambda _: False):
        for path, line, function in frames:
            if not is_foreign(path):
                return f"{os.path.basename(path)}:{line} in {function}"
    return ""


def stack_text(threads: list[list[Frame]]) -> str:
    """The main thread comes first. The others are sorted, so that the texts of equal workers are equal."""
    threads = [[frame for frame in frames if not frame[0].endswith("/_warm_worker.py")] for frames in threads]
    main, *others = ["\n".join(f"{path}:{line} in {name}" for path, line, name in frames) for frames in threads] or [""]
    return "\n\nanother thread:\n".join([main, *sorted(set(filter(None, others)))])


def rank_ranges(ranks: list[int]) -> list[Message]:
    ranges: list[Message] = []
    for rank in sorted(ranks):
        last = ranges[-1] if ranges else None
        if last and last["count"] == 1:
            last.update(count=2, stride=rank - last["first"])
        elif last and rank == last["first"] + last["count"] * last["stride"]:
            last["count"] += 1
        else:
            ranges.append({"first": rank, "count": 1, "stride": 1})
    return ranges if len(ranges) <= _RANGES_MAX else []


def _is_in_backward(frames: list[Frame]) -> bool:
    """DistributedDataParallel waits for its all-reduce at the end of the backward pass."""
    return bool(frames) and "/torch/autograd/" in frames[0][0] and "backward" in frames[0][2]


def _entries(recorders: list[bytes]) -> list[dict[str, Any]]:
    entries = [entry for text in set(recorders) for entry in json.loads(text).get("entries", [])]
    return sorted(entries, key=lambda entry: (entry.get("time_created_ns", 0), entry.get("record_id", 0)))


class NodeEvidence:
    def __init__(self, world_size: int) -> None:
        self.message: Message = {"workers": [], "groups": [], "stacks": []}
        self._world_size = world_size

    def add(self, worker: Worker, has_moved: bool) -> None:
        """`worker` was just observed with details."""
        found: Message = {"rank": worker.rank, "state": self._state(worker, has_moved)}
        self.message["workers"].append(found)
        if not worker.is_visible:
            return
        found.update(still_ms=int(1000 * (time.monotonic() - worker.moved_at)), cpu_percent=worker.cpu_percent)
        threads = worker.answer["stacks"] if worker.answer else worker.dump_stacks()
        if threads and threads[0]:
            found.update(location=location(threads[0]), stack=self._index("stacks", stack_text(threads)))
        if worker.answer:
            found.update(self._operations(worker.answer))
        elif threads and threads[0]:  # On a busy machine, the probe of a rank that only waits can be late too.
            found["in_communication"] = "/torch/distributed/" in threads[0][0][0] or _is_in_backward(threads[0])

    def fitted(self, stack_bytes_max: int) -> Message:
        """Returns the message. If the stacks are too long together, each one loses its end."""
        stacks = [text.encode(errors="replace") for text in self.message["stacks"]]
        share = stack_bytes_max // len(stacks) if sum(map(len, stacks)) > stack_bytes_max else None
        return {**self.message, "stacks": [text[:share].decode(errors="ignore") for text in stacks]}

    @staticmethod
    def _state(worker: Worker, has_moved: bool) -> str:
        if not worker.is_visible:
            return "EXITED" if worker.has_exited else "STATE_UNSPECIFIED"
        if worker.is_stopped:
            return "STOPPED"
        return "MOVING" if has_moved else "STILL" if worker.answer else "SILENT"

    def _index(self, table: str, item: object) -> int:
        items: list[object] = self.message[table]
        if item not in items:
            items.append(item)
        return items.index(item)

    def _group(self, name: str, ranks: list[int]) -> int:
        return self._index("groups", {"name": name, "ranks": rank_ranges(ranks)})

    def _operations(self, answer: Answer) -> Message:
        # init_process_group() counts as the only collective of a group of all ranks.
        init = self._group("init", list(range(self._world_size)))
        start = {"group": init, "entered": int(answer["is_joining"] or bool(answer["groups"]))}
        if answer["is_joining"] or not answer["groups"]:
            waits = [{"group": init, "sequence": 1, "name": "init_process_group"}] if answer["is_joining"] else []
            return {"knows_operations": True, "operations": waits, "positions": [start]}
        ranks = {name: members for name, members, _ in answer["groups"]}
        counts = {name: count for name, _, count in answer["groups"]}
        entries = [entry for entry in _entries(answer["recorders"]) if entry["process_group"][0] in ranks]
        call = answer["call"]
        if entries:
            operations, entered = self._recorded(entries, ranks)
            entered.update({name: 0 for name, count in counts.items() if not count and name not in entered})
        else:
            operations, entered = self._unrecorded(answer, ranks, counts), counts
        positions = [{"group": self._group(name, ranks[name]), "entered": count} for name, count in entered.items()]
        is_waiting = any(not operation.get("is_finished") for operation in operations)
        return {
            # A rank that creates a group waits for others, but no recorder shows that.
            "knows_operations": bool(entries) or is_waiting or call is None,
            "operations": operations[:_OPERATIONS_MAX],
            "positions": [start, *positions][:_POSITIONS_MAX],
            "in_communication": call is not None,
        }

    def _recorded(
        self, entries: list[dict[str, Any]], ranks: dict[str, list[int]]
    ) -> tuple[list[Message], dict[str, int]]:
        """Returns the unfinished operations, then each group's last finished one, and the groups' positions."""
        waiting: list[dict[str, Any]] = []
        finished: dict[str, dict[str, Any]] = {}
        entered: dict[str, int] = {}
        blocked = set()
        for entry in entries:
            name, is_p2p = entry["process_group"][0], entry.get("is_p2p", False)
            # The group that was used last comes last.
            entered[name] = max(entered.pop(name, 0), entry.get("collective_seq_id", 0))
            if entry.get("retired") or entry.get("state") == "completed":
                if not is_p2p:
                    finished[name] = entry
            elif is_p2p or name not in blocked:  # NCCL queues further collectives behind the one that hangs.
                waiting.append(entry)
                blocked.update([] if is_p2p else [name])
        operations = [self._operation(entry, ranks) for entry in waiting]
        operations += [{**self._operation(entry, ranks), "is_finished": True} for entry in finished.values()]
        return operations, dict(reversed(entered.items()))

    def _operation(self, entry: dict[str, Any], ranks: dict[str, list[int]]) -> Message:
        group = entry["process_group"][0]
        match = _PROFILING_NAME.match(entry["profiling_name"])
        assert match is not None
        name, peer = match.groups()
        operation: Message = {"group": self._group(group, ranks[group]), "name": name}
        if entry.get("is_p2p"):
            is_known = peer is not None and int(peer) < len(ranks[group])
            return {**operation, "is_p2p": True, **({"peer": ranks[group][int(peer)]} if is_known else {})}
        if name in _EQUAL_SHAPES:
            operation["shape"] = ", ".join(map("{}{}".format, entry["input_dtypes"], entry["input_sizes"]))[:100]
        return {**operation, "sequence": entry.get("collective_seq_id", 0)}

    def _unrecorded(self, answer: Answer, ranks: dict[str, list[int]], counts: dict[str, int]) -> list[Message]:
        """Without a flight recorder, the stack shows the operation, and the group's counter is its number."""
        call, default = answer["call"], answer["groups"][0][0]
        if call is None:
            if not _is_in_backward(answer["stacks"][0]):
                return []
            call = {"name": "all_reduce", "group": None}
        group = call["group"] or default
        operation: Message = {"group": self._group(group, ranks[group]), "name": call["name"]}
        if call["name"] in ("send", "recv"):
            return [{**operation, "is_p2p": True, **({} if call["peer"] is None else {"peer": call["peer"]})}]
        return [{**operation, "sequence": counts[group]}] if call["name"].startswith(_COLLECTIVES) else []
