"""Turns the answers of a node's probes into the NodeEvidence of rendezvous/diagnosis.proto."""

from __future__ import annotations

import os
import re
import time

from .membership import Message
from .recorder import Entry, entries_of
from .victims import is_consequence, open_exception
from .worker import Answer, Frame, Worker

_OPERATIONS_MAX, _POSITIONS_MAX, _RANGES_MAX = 16, 32, 64  # The cluster takes no more.
_EXCEPTION_CHARACTERS_MAX = 200  # A verdict has little room. The agent's log has the rest.
_LIBRARY = re.compile(r"^<|/(site|dist)-packages/|/lib(64)?/python3[.\d]*t?/|/rallypoint/_[^/]*(/[^/]*){0,2}\.py$")
_COLLECTIVES = ("all_", "barrier", "broadcast", "gather", "monitored_barrier", "reduce", "scatter")


def is_library(path: str) -> bool:
    return bool(_LIBRARY.search(path))


def location(frames: list[Frame]) -> str:
    """Returns the innermost line of the user's code. If all code is in packages, it is the innermost one outside torch."""
    for is_foreign in (is_library, lambda path: "/torch/" in path, lambda _: False):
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


def _is_in_distributed(frames: list[Frame]) -> bool:
    return bool(frames) and "/torch/distributed/" in frames[0][0]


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
        found["still_ms"] = int(1000 * (time.monotonic() - worker.moved_at))
        if not worker.uses_cuda:  # A thread that waits for CUDA spins, so it would seem to work.
            found["cpu_percent"] = worker.cpu_percent
        if not worker.communicated_after and self._world_size > 1:
            found["is_starting"] = True
        threads = worker.answer["stacks"] if worker.answer else worker.dump_stacks()
        if threads and threads[0]:
            found.update(location=location(threads[0]), stack=self._index("stacks", stack_text(threads)))
        if worker.has_ended:  # Its main thread only waits, so a line of the user's code is in another one.
            own = [frames for frames in threads if not all(is_library(path) for path, _, _ in frames)]
            found.update(has_ended=True, location=location(own[0]) if own else "")
        if worker.answer:
            found.update(self._operations(worker.answer))
        elif threads and threads[0]:  # On a busy machine, the probe of a rank that only waits can be late too.
            found["in_communication"] = _is_in_distributed(threads[0]) or _is_in_backward(threads[0])
        if (link := open_exception(worker)) and is_consequence(worker, link):
            found["in_communication"] = True  # Its wait has ended with an error, and the others may now wait for it.
        elif link:
            text = " ".join(link[0].split())[:_EXCEPTION_CHARACTERS_MAX] + f" ({location(link[2])})" * bool(link[2])
            found["exception"] = text.encode(errors="replace").decode()

    def fitted(self, stack_bytes_max: int) -> Message:
        """Returns the message. If the stacks are too long together, each one loses its end."""
        stacks = [text.encode(errors="replace") for text in self.message["stacks"]]
        share = stack_bytes_max // len(stacks) if sum(map(len, stacks)) > stack_bytes_max else None
        return {**self.message, "stacks": [text[:share].decode(errors="ignore") for text in stacks]}

    @staticmethod
    def _state(worker: Worker, has_moved: bool) -> str:
        if not worker.is_visible:
            return "EXITED" if worker.has_exited and not worker.exit_code() else "STATE_UNSPECIFIED"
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
        entries, call, stack = entries_of(answer), answer["call"], answer["stacks"][0]
        # With NCCL that call waits for the others. But it takes no part in their collectives, so they wait for this rank.
        is_leaving = call is not None and call["name"] == "destroy_process_group"
        call = None if is_leaving else call
        if entries:
            operations, entered = self._recorded(entries)
            ranks.update({entry.group: entry.ranks for entry in entries})
            entered.update({name: 0 for name, count in counts.items() if not count and name not in entered})
            knows_operations, is_in_call = True, call is not None
        else:
            operations, entered = self._unrecorded(call, stack, ranks, counts), counts
            is_in_call = call is not None or (_is_in_distributed(stack) and not is_leaving)
            # A rank that creates a group waits for others, but shows no operation. One in its backward pass may not wait.
            knows_operations = bool(operations) if is_in_call else not operations
        positions = [{"group": self._group(name, ranks[name]), "entered": count} for name, count in entered.items()]
        return {
            "knows_operations": knows_operations,
            "operations": operations[:_OPERATIONS_MAX],
            "positions": [start, *positions][:_POSITIONS_MAX],
            "in_communication": is_in_call,
        }

    def _recorded(self, entries: list[Entry]) -> tuple[list[Message], dict[str, int]]:
        """Returns the operations that matter, the most important first, and the groups' positions."""
        waiting: dict[str, Entry] = {}  # NCCL queues further collectives behind the one that hangs.
        exchanges: dict[int | None, Entry] = {}  # by peer
        finished: dict[str, Entry] = {}
        entered: dict[str, int] = {}
        for entry in entries:
            # The group that was used last comes last.
            entered[entry.group] = max(entered.pop(entry.group, 0), entry.sequence)
            if entry.is_p2p and not entry.is_finished:
                exchanges.setdefault(entry.peer, entry)
            elif not entry.is_finished:
                waiting.setdefault(entry.group, entry)
            elif not entry.is_p2p:
                finished[entry.group] = entry
        listed = [*waiting.values(), *exchanges.values(), *finished.values()]
        return [self._operation(entry) for entry in listed], dict(reversed(entered.items()))

    def _operation(self, entry: Entry) -> Message:
        operation: Message = {"group": self._group(entry.group, entry.ranks), "name": entry.name}
        if entry.is_p2p:
            return {**operation, "is_p2p": True, **({} if entry.peer is None else {"peer": entry.peer})}
        optional = {"shape": entry.shape, "is_finished": entry.is_finished}
        return {**operation, "sequence": entry.sequence, **{name: value for name, value in optional.items() if value}}

    def _unrecorded(
        self, call: Answer | None, stack: list[Frame], ranks: dict[str, list[int]], counts: dict[str, int]
    ) -> list[Message]:
        """Without a flight recorder, the stack shows the operation, and the group's counter is its number."""
        if call is None:
            if not _is_in_backward(stack):
                return []
            call = {"name": "all_reduce", "group": None}
        group = call["group"] or next(iter(ranks))
        operation: Message = {"group": self._group(group, ranks[group]), "name": call["name"]}
        if call["name"] in ("send", "recv"):
            return [{**operation, "is_p2p": True, **({} if call["peer"] is None else {"peer": call["peer"]})}]
        return [{**operation, "sequence": counts[group]}] if call["name"].startswith(_COLLECTIVES) else []
